//! Ranks the manual's sections for a few words.
//!
//! The base is Okapi BM25. A section gains if the words stand together, and most if they stand in its heading or
//! in the first cell of a table's row, which is where the manual defines a setting, a flag or an exit code.

use std::collections::BTreeMap;

use super::sections::{Section, words};
use super::synonyms::SYNONYMS;
use super::vocabulary::{Vocabulary, stem, stems};
use super::{flags, names};

/// BM25's usual parameters: how soon repetitions stop counting, and how much a section's length counts.
const SATURATION: f64 = 1.2;
const LENGTH_WEIGHT: f64 = 0.6;

/// These words of a question say nothing about its subject.
const FILLERS: [&str; 16] = [
    "a", "an", "and", "can", "do", "does", "for", "how", "i", "in", "is", "my", "of", "the", "to",
    "what",
];

/// The pages that users want less often than a guide or the reference, with the share of its score that a section keeps.
const MINOR_PAGES: [(&str, f64); 11] = [
    (flags::PAGE, 0.85),
    ("commands", 0.7),
    ("compatibility", 0.7),
    ("performance", 0.7),
    ("older-upgrades", 0.5),
    ("append-api", 0.5),
    ("architecture", 0.5),
    ("contributing", 0.5),
    ("-protocol", 0.6),
    ("walkthrough", 0.85),
    ("cases", 0.3),
];

/// The result of a search.
pub(super) struct Found {
    /// The words that were searched, after their spelling was corrected.
    pub(super) words: Vec<String>,
    /// The words that were left out, because the manual has nothing like them.
    pub(super) unknown: Vec<String>,
    /// The flag or the variable that was searched, if the manual has it. Every hit then mentions it.
    pub(super) name: Option<String>,
    /// The best section comes first.
    pub(super) hits: Vec<Hit>,
}

pub(super) struct Hit {
    pub(super) section: Section,
    /// The stems that have found the section.
    pub(super) terms: Vec<String>,
    score: f64,
}

/// The stems of a section's words.
struct Entry {
    section: Section,
    title: Vec<String>,
    heading: Vec<String>,
    body: Vec<String>,
    /// The first cell of each row of a table.
    defined: Vec<Vec<String>>,
    /// The texts of the links that lead here.
    called: Vec<String>,
}

pub(super) struct Index {
    entries: Vec<Entry>,
    pub(super) vocabulary: Vocabulary,
    average_length: f64,
}

impl Index {
    pub(super) fn new(sections: &[Section]) -> Self {
        let mut vocabulary = Vocabulary::default();
        let mut read = |text: &str| {
            let words = words(&without_links(text));
            let stems = Vec::from_iter(words.iter().map(|word| stem(word)));
            for word in words {
                vocabulary.add(word, 1);
            }
            stems
        };

        let links = link_texts(sections);
        let entry = |section: &Section| {
            let rows = section
                .body
                .lines()
                .filter_map(|line| line.strip_prefix('|'));
            Entry {
                section: *section,
                title: stems(&format!("{} {}", section.page, section.title)),
                heading: read(section.heading),
                body: read(section.body),
                called: links.get(&section.address()).cloned().unwrap_or_default(),
                defined: rows
                    .filter_map(|row| row.split('|').next())
                    .map(stems)
                    .collect(),
            }
        };
        let entries: Vec<Entry> = sections.iter().map(entry).collect();

        for word in SYNONYMS.iter().flat_map(|(typed, _)| words(typed)) {
            vocabulary.add(word, 0);
        }
        let length: usize = entries.iter().map(|entry| entry.body.len()).sum();
        let average_length = real(length.max(1)) / real(entries.len().max(1));
        Self {
            entries,
            vocabulary,
            average_length,
        }
    }

    pub(super) fn search(&self, query: &str) -> Found {
        let (mut known, unknown) = self.vocabulary.read(query);
        let typed = Vec::from_iter(known.iter().map(|word| stem(word)));

        // The scores of different wordings are not comparable, so the best section of each gets the same score.
        let mut hits = Vec::new();
        for terms in translations(&typed).iter().chain([&typed]) {
            let mut ranked = self.rank(terms);
            let best = ranked.iter().map(|hit| hit.score).fold(0.0, f64::max);
            ranked.iter_mut().for_each(|hit| hit.score /= best);
            hits.extend(ranked);
        }

        hits.sort_by(|one, other| other.score.total_cmp(&one.score));
        let mut seen = std::collections::BTreeSet::new();
        hits.retain(|hit| seen.insert(hit.section.address()));

        // Keep only the sections that mention the flag or variable. If none does, keep the results for its words.
        let has_name = |hit: &Hit, name: &str| names::mentions(hit.section.body, name);
        let name = names::in_query(query).filter(|name| hits.iter().any(|hit| has_name(hit, name)));
        if let Some(name) = &name {
            hits.retain(|hit| has_name(hit, name));
            known = vec![name.clone()];
        }
        Found {
            words: known,
            name,
            unknown,
            hits,
        }
    }

    fn rank(&self, terms: &[String]) -> Vec<Hit> {
        let telling = without_fillers(terms);
        let weights = Vec::from_iter(telling.iter().map(|term| (term, self.rarity(term))));

        let hit = |entry: &Entry| {
            let score = entry.score(terms, &weights, self.average_length);
            (score > 0.0).then(|| Hit {
                section: entry.section,
                terms: terms.to_vec(),
                score,
            })
        };
        self.entries.iter().filter_map(hit).collect()
    }

    /// Returns the term's inverse document frequency.
    fn rarity(&self, term: &String) -> f64 {
        let having = self
            .entries
            .iter()
            .filter(|entry| entry.body.contains(term));
        (1.0 + real(self.entries.len()) / (real(having.count()) + 0.5)).ln()
    }
}

impl Entry {
    fn score(&self, phrase: &[String], weights: &[(&String, f64)], average_length: f64) -> f64 {
        let length = 1.0 - LENGTH_WEIGHT + LENGTH_WEIGHT * real(self.body.len()) / average_length;
        let frequency = |count: usize| real(count) / (real(count) + SATURATION * length);
        let bonus = |applies: bool, amount: f64| if applies { amount } else { 0.0 };

        let total: f64 = weights.iter().map(|(_, weight)| weight).sum();
        let mut score = 0.0;
        let mut matched = 0.0;
        for (term, weight) in weights {
            let count = self.body.iter().filter(|word| word == term).count();
            let here = frequency(count)
                + bonus(self.heading.contains(term), 0.7)
                + bonus(self.title.contains(term), 0.3)
                + bonus(self.called.contains(term), 0.3);
            score += weight * here;
            matched += bonus(here > 0.0, *weight);
        }
        if matched == 0.0 {
            return 0.0;
        }

        let together = |text: &[String]| {
            text.windows(phrase.len())
                .filter(|part| *part == phrase)
                .count()
        };
        // A cell such as `grouping.max_past` defines its last words.
        let is_defined = self.defined.iter().any(|cell| {
            cell.ends_with(phrase) && cell.len() <= phrase.len() + 1
                || cell.starts_with(phrase) && phrase.len() > 1
        });
        score += total
            * (bonus(
                phrase.len() > 1,
                frequency(together(&self.body)) + bonus(together(&self.heading) > 0, 0.4),
            ) + bonus(self.heading == phrase, 0.4)
                + bonus(is_defined, 0.45));

        let minor = MINOR_PAGES
            .iter()
            .find(|(end, _)| self.section.page.ends_with(end));
        score * (matched / total).powi(2) * minor.map_or(1.0, |(_, share)| *share)
    }
}

/// Returns the stems of the links' texts, by the address of the section to which they lead.
fn link_texts(sections: &[Section]) -> BTreeMap<String, Vec<String>> {
    let mut texts = BTreeMap::<_, Vec<_>>::new();
    for section in sections {
        for link in section.body.split('[') {
            let Some((text, (target, _))) = link
                .split_once("](")
                .and_then(|(text, rest)| Some((text, rest.split_once(')')?)))
            else {
                continue;
            };
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let page = file
                .rsplit('/')
                .next()
                .and_then(|name| name.strip_suffix(".md"))
                .unwrap_or(section.page);
            let address = format!("{page}/{}", words(anchor).join("-"));
            texts
                .entry(address.trim_end_matches('/').to_owned())
                .or_default()
                .extend(stems(text));
        }
    }
    texts
}

/// Returns the terms once for each synonym among them, with the manual's words in its place.
fn translations(terms: &[String]) -> Vec<Vec<String>> {
    let terms = without_fillers(terms);
    let translate = |(typed, ours): &(&str, &str)| {
        let mut phrases = typed.split(',').map(|typed| without_fillers(&stems(typed)));
        phrases.find_map(|typed| {
            let at = terms.windows(typed.len()).position(|part| part == typed)?;

            // A phrase names its subject by itself. The manual may lack the words around it, as in `unknown magic byte`.
            if typed.len() > 1 {
                return Some(stems(ours));
            }
            Some([terms.get(..at)?, &stems(ours), terms.get(at + 1..)?].concat())
        })
    };
    SYNONYMS.iter().filter_map(translate).collect()
}

/// Leaves out the fillers, unless the terms consist of nothing else.
fn without_fillers(terms: &[String]) -> Vec<String> {
    let is_telling = |term: &&String| !FILLERS.iter().any(|filler| stem(filler) == **term);
    let telling = Vec::from_iter(terms.iter().filter(is_telling).cloned());
    if telling.is_empty() {
        return terms.to_vec();
    }
    telling
}

/// Replaces each Markdown link by its text.
pub(super) fn without_links(text: &str) -> String {
    let mut parts = text.split("](");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if let Some(bracket) = plain.rfind('[') {
            plain.remove(bracket);
        }
        plain += part.split_once(')').map_or(part, |(_, rest)| rest);
    }
    plain
}

fn real(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::super::sections;
    use super::*;

    const PAGES: [sections::Page; 2] = [
        (
            "loads",
            "# Loads\nA load may use `max_past`, and see [past](max.md) runs.\n\
             ## Keys\n| `grouping.max_past` | The oldest event time. |\n| `other` | Not the past. |\n\
             ## Rejected records\nThey are kept.\n## Merging\nFiles grow.\n",
        ),
        (
            "tables",
            "# Tables\nA load merges files, and rejects nothing.\n",
        ),
    ];

    fn found(query: &str) -> Vec<String> {
        let hits = Index::new(&sections::all(&PAGES)).search(query).hits;
        hits.iter().map(|hit| hit.section.address()).collect()
    }

    #[test]
    fn a_definition_or_a_heading_precedes_a_mention() {
        assert_eq!(found("max_past"), ["loads/keys", "loads"]);
        assert_eq!(found("merged"), ["loads/merging", "tables"]);
    }

    #[test]
    fn case_spelling_punctuation_and_synonyms_do_not_matter() {
        for query in [
            "REJECTED Records",
            "rejceted recrods",
            "(rejected.*records?",
            "dlq",
            "what is a DLQ?",
            "oldest dead letter",
        ] {
            assert_eq!(found(query)[0], "loads/rejected-records", "{query}");
        }
    }

    #[test]
    fn nothing_is_found_without_a_known_word() {
        for query in ["", ".*", "zzzzzz", "md", "7"] {
            assert_eq!(found(query), [""; 0], "{query}");
        }
    }
}
