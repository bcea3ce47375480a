//! The names that a statement may use for fields of records. A name too many only costs time.

use std::collections::HashSet;

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

/// The tokens after a name among which its first key is sought, as in `_rest::json ->> 'key'`.
const KEY_DISTANCE: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Mentions {
    pub(crate) words: HashSet<String>,
    /// True if the result has a `*`.
    pub(crate) has_all_columns: bool,
    /// The texts, and their parts as paths.
    keys: HashSet<String>,
    /// The names that no dot or arrow follows, so that all their fields count.
    wholes: HashSet<String>,
    /// Each name with the keys that are looked up in it.
    lookups: HashSet<(String, String)>,
}

/// Returns a text, followed by the keys that it has as a path.
fn keys_in(text: &str) -> impl Iterator<Item = String> {
    let parts = text
        .split(['$', '.', '/', '[', ']', '{', '}', ',', '"', '\''])
        .map(str::trim);
    [text]
        .into_iter()
        .chain(parts.filter(|part| !part.is_empty()))
        .map(str::to_owned)
}

impl Mentions {
    pub(crate) fn of_all_columns() -> Self {
        Self {
            has_all_columns: true,
            ..Self::default()
        }
    }

    /// `tokens` has no white space.
    pub(super) fn of(tokens: &[TokenWithSpan]) -> Self {
        let (mut found, mut tokens) = (Self::default(), tokens.iter().map(|token| &token.token));
        while let Some(token) = tokens.next() {
            let is_whole = !matches!(
                tokens.clone().next(),
                Some(Token::Period | Token::Arrow | Token::LongArrow)
            );
            match token {
                Token::Word(word) => {
                    found.words.insert(word.value.clone());
                    found.wholes.extend(is_whole.then(|| word.value.clone()));
                    let first_text = tokens
                        .clone()
                        .take(KEY_DISTANCE)
                        .zip(tokens.clone().skip(1))
                        .find_map(|pair| match pair {
                            (Token::Eq | Token::Neq | Token::Word(_), _) => None,
                            (_, Token::SingleQuotedString(text)) => Some(text),
                            (Token::Period, Token::Word(field)) => Some(&field.value),
                            _ => None,
                        });
                    let keys = first_text
                        .into_iter()
                        .flat_map(|text| keys_in(text).take(2));
                    found
                        .lookups
                        .extend(keys.map(|key| (word.value.clone(), key)));
                }
                Token::SingleQuotedString(text) => {
                    found.keys.extend(keys_in(text));
                    found.wholes.extend(keys_in(text).filter(|_| is_whole));
                }
                _ => {}
            }
        }
        found
    }

    /// Returns true if the statement may look up `key` in the column `name`.
    pub(crate) fn looks_up(&self, name: &str, key: &str) -> bool {
        self.lookups.contains(&(name.to_owned(), key.to_owned()))
    }

    pub(crate) const fn selection(&self) -> Selection<'_> {
        Selection {
            mentions: self,
            is_whole: self.has_all_columns,
        }
    }
}

/// The parts of one value that a statement may use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selection<'a> {
    mentions: &'a Mentions,
    is_whole: bool,
}

impl Selection<'_> {
    pub(crate) fn names(self, key: &str) -> bool {
        self.mentions.words.contains(key) || self.mentions.keys.contains(key)
    }

    /// Returns the selection within a member; `None` if that is unused.
    pub(crate) fn below(self, key: &str) -> Option<Self> {
        (self.is_whole || self.names(key)).then(|| Self {
            is_whole: self.is_whole || self.mentions.wholes.contains(key),
            ..self
        })
    }
}
