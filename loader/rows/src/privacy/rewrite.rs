//! Applies the rules to JSON, including JSON that is packed into text, into bytes or into base64.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_avro::to_json::quote;

use super::MaskKey;
use super::hashes::{RecentHashes, hash_of};
use super::rules::{Action, Rules};
use super::unopened::{as_text, is_plain, may_hide_fields};
use crate::decode::json::string_of;
use crate::decode::{Fault, JsonCursor, MAX_DEPTH};
use crate::untaken::{Kind, Untaken};

/// The number of braces in one text that may turn out to begin no JSON. Each may cost a pass through the text.
const MAX_FALSE_STARTS: usize = 16;
/// The length at which the path of an unopened value is cut.
const MAX_PATH_CHARS: usize = 255;

/// Returns true for exactly one JSON object, array or string within the limit of nesting.
fn is_structure(text: &str, depth: usize) -> bool {
    let first_value = || JsonCursor::new(text.as_bytes())?.value_text(depth);
    text.starts_with(['{', '[', '"']) && first_value().is_ok_and(|value| value.len() == text.len())
}

/// Rewrites values. Its methods return `None` for a value that the rules leave as it is.
#[derive(Default)]
pub(super) struct Rewriter<'a> {
    pub(super) key: Option<&'a MaskKey>,
    pub(super) unopened: Untaken,
    pub(super) hashes: RecentHashes,
    /// The path of the current value, with a dot before each key.
    path: String,
    out: String,
    has_changed: bool,
}

impl<'a> Rewriter<'a> {
    pub(super) fn new(key: Option<&'a MaskKey>) -> Self {
        Self {
            key,
            ..Self::default()
        }
    }

    /// Calls `rewrite` with a field of the current value as the current one.
    pub(super) fn in_field<T>(&mut self, key: &str, rewrite: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.path.len();
        self.path.extend([".", key]);
        let result = rewrite(self);
        self.path.truncate(outer);
        result
    }

    fn count_unopened(&mut self) {
        // The key of a map may be a private value, such as an address.
        let keys = self
            .path
            .split('.')
            .skip(1)
            .enumerate()
            .take_while(|(depth, key)| {
                *depth == 0
                    || !(key.contains(['@', ':', '+'])
                        || key.starts_with(|c: char| c.is_ascii_digit()))
            });
        let path: String = Vec::from_iter(keys.map(|(_, key)| key))
            .join(".")
            .chars()
            .take(MAX_PATH_CHARS)
            .collect();
        self.unopened.add(Kind::UnopenedValues, &path, 1, || None);
    }

    /// Rewrites valid JSON. Fails if it is nested too deep.
    pub(super) fn json(
        &mut self,
        rules: &Rules<'_>,
        json: &str,
        depth: usize,
    ) -> Result<Option<String>, Fault> {
        let mut cursor = JsonCursor::new(json.as_bytes())?;
        let outer = std::mem::replace(&mut self.out, String::with_capacity(json.len()));
        let had_changed = std::mem::take(&mut self.has_changed);
        let read = self.value(rules, &mut cursor, depth);
        let rewritten = std::mem::replace(&mut self.out, outer);
        let has_changed = std::mem::replace(&mut self.has_changed, had_changed);
        read.map(|()| has_changed.then_some(rewritten))
    }

    pub(super) fn bytes(&mut self, rules: &Rules<'_>, bytes: &[u8]) -> Option<String> {
        let Some(text) = as_text(bytes) else {
            self.count_unopened();
            return None;
        };
        self.text(rules, text, 0)
    }

    pub(super) fn text(&mut self, rules: &Rules<'_>, text: &str, depth: usize) -> Option<String> {
        if depth > MAX_DEPTH {
            self.count_unopened();
            return None;
        }
        if is_plain(rules, text) {
            return None;
        }
        self.unpack(rules, text, depth)
    }

    fn unpack(&mut self, rules: &Rules<'_>, text: &str, depth: usize) -> Option<String> {
        if is_structure(text.trim_ascii(), depth)
            && let Ok(rewritten) = self.json(&rules.by_name(), text, depth)
        {
            return rewritten;
        }
        if !text.is_empty()
            && text.len().is_multiple_of(4)
            && memchr::memchr3(b' ', b'.', b':', text.as_bytes()).is_none()
            && let Ok(bytes) = STANDARD.decode(text)
            && let Some(decoded) = as_text(&bytes)
        {
            return self
                .text(rules, decoded, depth)
                .map(|rewritten| STANDARD.encode(rewritten));
        }
        self.embedded_objects(rules, text, depth)
    }

    /// Rewrites the JSON objects within other text, and counts the value if the remainder may hide a private field.
    fn embedded_objects(&mut self, rules: &Rules<'_>, text: &str, depth: usize) -> Option<String> {
        let mut cursor = JsonCursor::new(text.as_bytes()).ok()?;
        let (mut out, mut copied, mut read, mut false_starts, mut is_unopened) =
            (String::new(), 0, 0, 0, false);
        for start in memchr::memchr_iter(b'{', text.as_bytes()) {
            if start < read || false_starts == MAX_FALSE_STARTS {
                continue;
            }
            cursor.seek(start);
            let Ok(object) = cursor.value_text(depth) else {
                false_starts += 1;
                continue;
            };
            read = start + object.len();
            if let Ok(Some(rewritten)) = self.json(&rules.by_name(), object, depth) {
                let before = text.get(copied..start).unwrap_or_default();
                is_unopened |= may_hide_fields(rules, before);
                out.extend([before, &rewritten]);
                copied = read;
            }
        }
        let after = text.get(copied..).unwrap_or_default();
        if is_unopened || may_hide_fields(rules, after) {
            self.count_unopened();
        }
        (copied > 0).then(|| out + after)
    }

    fn string(&mut self, rules: &Rules<'_>, quoted: &str, depth: usize) {
        let text = string_of(quoted);
        // A string with a lone surrogate has no text.
        if text.is_none() && may_hide_fields(rules, quoted) {
            self.count_unopened();
        }
        match text.and_then(|text| self.text(rules, &text, depth)) {
            Some(rewritten) => {
                quote(&rewritten, &mut self.out);
                self.has_changed = true;
            }
            None => self.out.push_str(quoted),
        }
    }

    fn value(
        &mut self,
        rules: &Rules<'_>,
        cursor: &mut JsonCursor<'_>,
        depth: usize,
    ) -> Result<(), Fault> {
        cursor.skip_space();
        let close = match cursor.peek().filter(|_| !rules.is_empty()) {
            Some(b'{') => {
                self.out.push('{');
                cursor.each_member(depth, |key, quoted, cursor| {
                    self.in_field(key, |own| {
                        own.member(rules.below(key), quoted, cursor, depth + 1)
                    })
                })?;
                '}'
            }
            Some(b'[') => {
                self.out.push('[');
                cursor.each_element(depth, |cursor| {
                    self.value(rules, cursor, depth + 1)
                        .map(|()| self.out.push(','))
                })?;
                ']'
            }
            Some(b'"') if rules.has_names() => {
                return cursor
                    .value_text(depth)
                    .map(|quoted| self.string(rules, quoted, depth + 1));
            }
            _ => return cursor.value_text(depth).map(|text| self.out.push_str(text)),
        };
        self.out.truncate(self.out.trim_end_matches(',').len());
        self.out.push(close);
        Ok(())
    }

    fn member(
        &mut self,
        rules: Result<Rules<'_>, Action>,
        quoted_key: &str,
        cursor: &mut JsonCursor<'_>,
        depth: usize,
    ) -> Result<(), Fault> {
        let action = match rules {
            Ok(inner) => {
                let start = self.out.len();
                self.out.extend([quoted_key, ":"]);
                let had_changed = std::mem::take(&mut self.has_changed);
                self.value(&inner, cursor, depth)?;
                // An object that held only excluded fields goes with them.
                match self.has_changed && self.out.ends_with(":{}") {
                    true => self.out.truncate(start),
                    false => self.out.push(','),
                }
                self.has_changed |= had_changed;
                return Ok(());
            }
            Err(action) => action,
        };
        self.has_changed = true;
        match (
            cursor.value_text(depth)?,
            self.key.filter(|_| action == Action::Mask),
        ) {
            (_, None) => {}
            ("null", Some(_)) => self.out.extend([quoted_key, ":null,"]),
            (value, Some(key)) => {
                self.out.extend([quoted_key, ":\""]);
                self.out.extend(hash_of(key, value).map(char::from));
                self.out.push_str("\",");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOISE: &str = r#"[{}\[\]":,\\ aİ%1]{0,24}"#;

    /// Returns the stored text, and whether it counts as unopened.
    fn without_email(text: &str) -> (String, bool) {
        let mut rewriter = Rewriter::new(None);
        let rewritten = rewriter.text(&Rules::new([("*.email", Action::Exclude)]), text, 0);
        (
            rewritten.unwrap_or_else(|| text.to_owned()),
            !rewriter.unopened.is_empty(),
        )
    }

    #[test]
    fn packing_beyond_the_limit_of_nesting_is_counted() {
        let pack = |text: String, _| {
            format!(
                "\"{}\"",
                text.replace('\\', r"\u005c").replace('"', r"\u0022")
            )
        };
        assert!(without_email(&(0..200).fold(r#"{"email":1}"#.to_owned(), pack)).1);
    }

    #[test]
    fn hashes_and_tokens_are_not_counted() {
        let key = MaskKey::new(b"");
        for number in 0..2_000_u32 {
            let random = ring::digest::digest(&ring::digest::SHA256, &number.to_le_bytes());
            for text in [key.hash(&number.to_le_bytes()), STANDARD.encode(random)] {
                assert_eq!(without_email(&text), (text, false));
            }
        }
    }

    proptest! {
        #[test]
        fn the_general_path_finds_nothing_in_plain_text(
            text in "[ a-fiID0-9:=;<%{\"/+_.-]{0,20}",
            is_encoded: bool,
            path in "(\\*\\.)?(i|id|abc)",
        ) {
            let text = if is_encoded { STANDARD.encode(text) } else { text };
            let (rules, mut rewriter) = (Rules::new([(&*path, Action::Exclude)]), Rewriter::new(None));
            if is_plain(&rules, &text) {
                prop_assert!(rewriter.unpack(&rules, &text, 0).is_none() && rewriter.unopened.is_empty());
            }
        }

        #[test]
        fn a_private_field_in_any_text_is_removed_or_counted(before in NOISE, after in NOISE) {
            let (stored, is_counted) = without_email(&format!(r#"{before}{{"email":"PRIVATE"}}{after}"#));
            prop_assert!(is_counted || !stored.contains("PRIVATE"));
        }
    }
}
