//! Prints the sections that a search has found.

use super::flags;
use super::search::{Hit, stems, without_links};
use crate::cli::help;

/// The most sections that a search lists.
const MAX_HITS: usize = 6;
/// The words that a line of context shows before the first word that was searched.
const LEADING_WORDS: usize = 5;

/// Lists the best sections, each with its heading, a line of context and the command that prints it.
pub(super) fn list<'a>(hits: impl Iterator<Item = &'a Hit>) -> String {
    let entry = |hit: &Hit| {
        let section = hit.section;
        let place = if section.heading == section.title {
            section.title.to_owned()
        } else {
            format!("{} > {}", section.title, section.heading)
        };
        let context = context(section.body, &hit.terms);
        let arguments = if section.page == flags::PAGE {
            format!("{} --help", section.heading)
        } else {
            format!("docs {}", section.address())
        };
        format!("\n{place}\n  {context}\n  logferry {arguments}\n")
    };
    hits.take(MAX_HITS).map(entry).collect()
}

/// Returns the part of the body that has most of the terms, short enough for one line.
fn context(body: &str, terms: &[String]) -> String {
    // Prose is wrapped anywhere, so its sentences are the candidates, beside the rows of tables and the lines of code.
    let mut candidates = Vec::new();
    for paragraph in without_links(body).split("\n\n").map(str::trim) {
        if paragraph.starts_with('|') || paragraph.starts_with("```") {
            let lines = paragraph.lines().filter(|line| !line.starts_with("```"));
            candidates.extend(lines.map(|line| line.trim_matches(['|', ' ']).to_owned()));
        } else {
            candidates.extend(
                paragraph
                    .replace('\n', " ")
                    .split_inclusive(". ")
                    .map(str::to_owned),
            );
        }
    }

    let matches = |text: &str| {
        let stems = stems(text);
        terms.iter().filter(|term| stems.contains(term)).count()
    };
    let best = candidates.iter().rev().max_by_key(|text| matches(text));
    let words = Vec::from_iter(best.into_iter().flat_map(|text| text.split_whitespace()));

    let room = help::WIDTH - 6;
    let is_short = words.join(" ").chars().count() <= room;
    let first_match = words
        .iter()
        .position(|word| matches(word) > 0)
        .filter(|_| !is_short);
    let skipped = first_match.unwrap_or(0).saturating_sub(LEADING_WORDS);
    let mut line = if skipped > 0 {
        "… ".to_owned()
    } else {
        String::new()
    };
    for word in words.iter().skip(skipped) {
        if line.chars().count() + word.chars().count() > room {
            return line + "…";
        }
        line = line + word + " ";
    }
    line.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_context_is_the_sentence_or_the_row_with_most_of_the_words() {
        let body = "Loads run. A [lease](a.md) ends\nafter its timeout. Good.\n\n| `a` | One. |\n| `lease` | Two. |\n";
        assert_eq!(
            context(body, &stems("lease timeout")),
            "A lease ends after its timeout."
        );
        assert_eq!(context(body, &stems("two")), "`lease` | Two.");
        assert_eq!(context(body, &stems("absent")), "Loads run.");
    }

    #[test]
    fn a_long_sentence_is_cut_around_the_word() {
        let line = context(
            &format!("{0}lease {0}", "wörd ".repeat(50)),
            &stems("lease"),
        );
        assert!(
            line.starts_with("… wörd") && line.contains("lease") && line.ends_with('…'),
            "{line}"
        );
        assert!(line.chars().count() < help::WIDTH, "{line}");
    }
}
