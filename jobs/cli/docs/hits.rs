//! Prints the sections that a search has found.

use super::search::{Hit, without_links};
use super::vocabulary::stems;
use super::{flags, names};
use crate::cli::help;

/// The most sections that a search lists.
const MAX_HITS: usize = 6;
/// The words that a line of context shows before the first word that was searched.
const LEADING_WORDS: usize = 5;

/// Lists the best sections, each with its heading, a line of context and the command that prints it.
///
/// If a flag or a variable was searched, the context shows that `name`.
pub(super) fn list<'a>(hits: impl Iterator<Item = &'a Hit>, name: Option<&str>) -> String {
    let entry = |hit: &Hit| {
        let section = hit.section;
        let place = if section.heading == section.title {
            section.title.to_owned()
        } else {
            format!("{} > {}", section.title, section.heading)
        };

        // A heading that is followed at once by another one has only the text of its subsections.
        let has_body = !section.body.trim().is_empty();
        let text = if has_body { section.body } else { section.text };
        let context = match name {
            Some(name) => context(text, |part| names::mentions(part, name).into()),
            None => context(text, |part| count_terms(part, &hit.terms)),
        };

        let arguments = if section.page == flags::PAGE {
            format!("{} --help", section.heading)
        } else {
            format!("docs {}", section.address())
        };
        format!("\n{place}\n  {context}\n  logferry {arguments}\n")
    };
    hits.take(MAX_HITS).map(entry).collect()
}

/// Lists the commands whose help describes a flag.
pub(super) fn commands(flag: &str, commands: &[String]) -> String {
    let line = |command| format!("  logferry {command} --help\n");
    let lines = String::from_iter(commands.iter().map(line));
    format!("The help of these commands describes `{flag}`:\n\n{lines}")
}

fn count_terms(text: &str, terms: &[String]) -> usize {
    let stems = stems(text);
    terms.iter().filter(|term| stems.contains(term)).count()
}

/// Returns the part of the body that has most matches, short enough for one line.
fn context(body: &str, matches: impl Fn(&str) -> usize) -> String {
    // Prose is wrapped anywhere, so its sentences are the candidates, beside the rows of tables and the lines of code.
    let mut candidates = Vec::new();
    for paragraph in without_links(body).split("\n\n").map(str::trim) {
        if paragraph.starts_with('|') || paragraph.starts_with("```") {
            let has_header = paragraph.contains("\n|---");
            let lines = paragraph.lines().skip(if has_header { 2 } else { 0 });
            let lines = lines.filter(|line| !line.starts_with("```"));
            candidates.extend(lines.map(|line| line.trim_matches(['|', ' ']).to_owned()));
        } else if !paragraph.is_empty() && !paragraph.starts_with('#') {
            candidates.extend(
                paragraph
                    .replace('\n', " ")
                    .split_inclusive(". ")
                    .map(str::to_owned),
            );
        }
    }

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

    fn context_of(body: &str, query: &str) -> String {
        context(body, |part| count_terms(part, &stems(query)))
    }

    #[test]
    fn the_context_is_the_sentence_or_the_row_with_most_of_the_words() {
        let body = "Loads run. A [lease](a.md) ends\nafter its timeout. Good.\n\n| `a` | One. |\n| `lease` | Two. |\n";
        assert_eq!(
            context_of(body, "lease timeout"),
            "A lease ends after its timeout."
        );
        assert_eq!(context_of(body, "two"), "`lease` | Two.");
        assert_eq!(context_of(body, "absent"), "Loads run.");
    }

    #[test]
    fn the_context_is_neither_a_heading_nor_the_header_of_a_table() {
        let text = "# Codes\n\n| Code | Meaning |\n|---|---|\n| 2 | The usage is wrong. |\n";
        assert_eq!(context_of(text, "code"), "2 | The usage is wrong.");
    }

    #[test]
    fn a_long_sentence_is_cut_around_the_word() {
        let line = context_of(&format!("{0}lease {0}", "wörd ".repeat(50)), "lease");
        assert!(
            line.starts_with("… wörd") && line.contains("lease") && line.ends_with('…'),
            "{line}"
        );
        assert!(line.chars().count() < help::WIDTH, "{line}");
    }
}
