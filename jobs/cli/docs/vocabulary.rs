//! Turns the words that a user has typed into words that the manual has.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::sections::words;

/// A shorter beginning fits too many words.
const MIN_BEGINNING: usize = 3;

/// The manual's words, each with the number of its occurrences.
#[derive(Default)]
pub(super) struct Vocabulary(BTreeMap<String, usize>);

impl Vocabulary {
    pub(super) fn add(&mut self, word: String, count: usize) {
        *self.0.entry(word).or_default() += count;
    }

    /// Returns the query's words as the manual spells them, and the words that resemble none of the manual's.
    pub(super) fn read(&self, query: &str) -> (Vec<String>, Vec<String>) {
        let query = query.to_lowercase().replace('’', "'");
        let parts = query.split(|c: char| !c.is_alphanumeric() && c != '\'' && c != '-');

        let mut known = Vec::new();
        let mut unknown = Vec::new();
        for word in parts.flat_map(|part| words(&self.spelt_out(part))) {
            match self.corrected(&word) {
                Some(corrected) => known.push(corrected),
                None => unknown.push(word),
            }
        }
        (known, unknown)
    }

    /// Lists the manual's words that are at most `edits` away from `word`: the nearest first, and then the commonest.
    pub(super) fn near(&self, word: &str, edits: usize) -> Vec<&str> {
        let mut near = Vec::new();
        for (known, count) in &self.0 {
            if known.len().abs_diff(word.len()) <= edits {
                near.push((
                    strsim::osa_distance(word, known),
                    Reverse(count),
                    known.as_str(),
                ));
            }
        }
        near.retain(|(distance, ..)| *distance <= edits);
        near.sort_unstable();
        near.into_iter().map(|(.., known)| known).collect()
    }

    /// Resolves a contraction or the prefix `re-`, which would leave a fragment such as `t` or `re`.
    fn spelt_out(&self, part: &str) -> String {
        let part = part.trim_matches('\'');
        if let Some(rest) = part.strip_prefix("re-") {
            let joined = format!("re{rest}");
            return if self.has(&joined) {
                joined
            } else {
                rest.to_owned()
            };
        }

        match part.rsplit_once('\'') {
            Some(("can", "t")) => "cannot",
            Some((_, "t")) => "not",
            Some((word, "s" | "re" | "ve" | "ll" | "d" | "m")) => word,
            _ => part,
        }
        .to_owned()
    }

    /// Returns true if the manual has some form of the word.
    fn has(&self, word: &str) -> bool {
        let wanted = stem(word);
        let is_form = |known: &String| known.starts_with(&wanted) && stem(known) == wanted;
        self.0.contains_key(word) || self.0.keys().any(is_form)
    }

    /// Returns the word if the manual has some form of it, or else the word that was probably meant.
    fn corrected(&self, word: &str) -> Option<String> {
        if self.has(word) {
            return Some(word.to_owned());
        }

        // Another number is never what was meant.
        if word.contains(|c: char| c.is_ascii_digit()) {
            return None;
        }

        // A word that is two edits away and has another first letter is usually a different word, such as `incident`
        // for `accident`.
        let is_likely = |known: &&str| {
            known.chars().next() == word.chars().next() || strsim::osa_distance(word, known) == 1
        };
        let respelt = || {
            self.near(word, (word.len() / 4).min(2))
                .into_iter()
                .find(is_likely)
        };
        self.completed(word).or_else(respelt).map(str::to_owned)
    }

    /// Returns the commonest word that begins with these letters.
    fn completed(&self, beginning: &str) -> Option<&str> {
        if beginning.len() < MIN_BEGINNING {
            return None;
        }
        let longer = self
            .0
            .iter()
            .filter(|(known, _)| known.starts_with(beginning));
        longer
            .max_by_key(|(_, count)| **count)
            .map(|(known, _)| known.as_str())
    }
}

pub(super) fn stems(text: &str) -> Vec<String> {
    words(text).iter().map(|word| stem(word)).collect()
}

/// Removes the ending of an English word, so that `merge`, `merges`, `merged` and `merging` are one term.
pub(super) fn stem(word: &str) -> String {
    let mut stem = word;
    for endings in [&["s"][..], &["ing", "ed", "ion"], &["e"], &["y", "i"]] {
        let shorter = endings.iter().find_map(|ending| stem.strip_suffix(ending));
        stem = shorter.filter(|shorter| shorter.len() >= 3).unwrap_or(stem);
    }

    // `overlapping` has one more `p` than `overlap`.
    match stem.as_bytes() {
        [_, _, .., one, other] if one == other && one.is_ascii_alphabetic() => {
            stem.split_at(stem.len() - 1).0
        }
        _ => stem,
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the known words of a query, followed by the unknown ones in brackets.
    fn read(query: &str) -> String {
        let mut vocabulary = Vocabulary::default();
        for word in
            words("cannot not we load recreated export report kerberos verb incident merging")
        {
            vocabulary.add(word, 1);
        }
        let (known, unknown) = vocabulary.read(query);
        format!("{} [{}]", known.join(" "), unknown.join(" "))
    }

    #[test]
    fn contractions_and_prefixes_leave_no_fragments() {
        assert_eq!(
            read("\"Can't, won’t\" we're 'load's'"),
            "cannot not we load []"
        );
        assert_eq!(read("re-create re-export"), "recreate export []");
    }

    #[test]
    fn the_beginning_of_a_word_is_completed_before_it_is_corrected() {
        assert_eq!(read("kerb ke"), "kerberos [ke]");
    }

    #[test]
    fn a_word_is_not_corrected_into_one_with_another_prefix() {
        assert_eq!(
            read("accident unmerging nerging"),
            "merging [accident unmerging]"
        );
    }
}
