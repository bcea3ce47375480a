//! Finds the fields that repeat a private value or its name, and that no rule selects.

use std::collections::BTreeSet;

use percent_encoding::percent_decode_str;

use super::Privacy;
use super::rules::Rules;
use crate::aliases::is_same_name;
use crate::decode::json::{elements, is_json, members, string_of};

/// A shorter text occurs in other fields by chance.
const MIN_BYTES: usize = 6;
/// The most private texts of one record that are searched for.
const MAX_SEARCHED: usize = 32;
/// The limit on JSON inside strings inside JSON, each of which may be nested deeply.
const MAX_PACKINGS: usize = 3;

/// The strings and numbers of one record, in their normal form.
#[derive(Default)]
struct RecordTexts<'a> {
    all_rules: Rules<'a>,
    /// The last name in the path of each rule.
    names: Vec<&'a str>,
    /// The paths of the stored fields that have the name of a private one, also as a key in their text.
    same_names: Vec<String>,
    /// The number of strings around the current value.
    packings: usize,
    private: BTreeSet<String>,
    /// Each after its path.
    stored: Vec<(String, String)>,
}

/// Removes the differences of case and of the encoding in URLs.
fn normalize(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().to_lowercase()
}

impl<'a> RecordTexts<'a> {
    fn of(json: &str, rules: &Rules<'a>) -> Self {
        let mut texts = Self {
            all_rules: rules.clone(),
            names: rules.names().collect(),
            ..Self::default()
        };
        texts.add(json.trim_ascii(), &mut String::new(), Some(rules));
        texts
    }

    /// Adds the texts of a value. It has no `rules` if it is private as a whole.
    fn add(&mut self, json: &str, path: &mut String, rules: Option<&Rules<'_>>) {
        match json.bytes().next() {
            Some(b'"') => self.add_string(&string_of(json).unwrap_or_default(), path, rules),
            Some(b'-' | b'0'..=b'9') => self.add_text(json, path, rules.is_none()),
            Some(b'[') => {
                for element in elements(json).unwrap_or_default() {
                    self.add(element, path, rules);
                }
            }
            Some(b'{') => {
                let outer = path.len();
                for (key, member) in members(json.as_bytes()).unwrap_or_default() {
                    let inner = rules.and_then(|rules| rules.below(&key).ok());
                    path.extend([if outer == 0 { "" } else { "." }, &key]);
                    self.add(member, path, inner.as_ref());
                    if inner.is_some() && self.names.iter().any(|name| is_same_name(name, &key)) {
                        self.same_names.push(path.clone());
                    }
                    path.truncate(outer);
                }
            }
            _ => {}
        }
    }

    fn add_string(&mut self, text: &str, path: &mut String, rules: Option<&Rules<'_>>) {
        if self.packings < MAX_PACKINGS
            && text.trim_start().starts_with(['{', '['])
            && is_json(text.as_bytes())
        {
            self.packings += 1;
            self.add(text.trim_ascii(), path, rules);
            self.packings -= 1;
            return;
        }
        if rules.is_some_and(Rules::is_empty) && super::unopened::has_key(&self.all_rules, text) {
            self.same_names.push(path.clone());
        }
        self.add_text(text, path, rules.is_none());
    }

    fn add_text(&mut self, text: &str, path: &str, is_private: bool) {
        if text.len() < MIN_BYTES {
            return;
        }
        match normalize(text) {
            text if text.len() < MIN_BYTES => {}
            text if !is_private => self.stored.push((path.to_owned(), text)),
            text if self.private.len() < MAX_SEARCHED => _ = self.private.insert(text),
            _ => {}
        }
    }

    /// Returns true if a text contains a private one. Digits that are part of a longer number do not count.
    fn has_private(&self, text: &str) -> bool {
        let is_digit = |letter: char| letter.is_ascii_digit();
        self.private.iter().any(|private| {
            text.match_indices(private).any(|(at, found)| {
                let (before, after) = (text.split_at(at).0, text.split_at(at + found.len()).1);
                !found.chars().all(is_digit)
                    || !(before.ends_with(is_digit) || after.starts_with(is_digit))
            })
        })
    }

    fn same_names(&self) -> Vec<String> {
        let paths = self.same_names.iter();
        paths
            .filter(|path| !self.has_private(&normalize(path)))
            .cloned()
            .collect()
    }

    fn copies(&self) -> Vec<String> {
        let copies = self
            .stored
            .iter()
            .filter(|(path, text)| self.has_private(text) && !self.has_private(&normalize(path)));
        copies.map(|(path, _)| path.clone()).collect()
    }
}

impl Privacy {
    /// Like [`Self::copies_in`] for the stored fields that have the name of a private one, such as `old.email` beside
    /// `data.email`.
    #[must_use]
    pub fn same_names_in(&self, json: &str) -> Vec<String> {
        RecordTexts::of(json, &self.rules()).same_names()
    }

    /// Returns the paths of the stored texts in a JSON value that contain one of its private texts. A path that has
    /// such a text itself is left out, because it would show it.
    #[must_use]
    pub fn copies_in(&self, json: &str) -> Vec<String> {
        RecordTexts::of(json, &self.rules()).copies()
    }

    /// Returns the results of [`Self::same_names_in`] and [`Self::copies_in`] from one pass.
    #[must_use]
    #[doc(hidden)]
    pub fn same_names_and_copies_in(&self, json: &str) -> (Vec<String>, Vec<String>) {
        let texts = RecordTexts::of(json, &self.rules());
        (texts.same_names(), texts.copies())
    }
}
