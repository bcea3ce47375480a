//! The syntax of a variable's value: TOML's inline values, in which text needs no quotes.
//!
//! Deployed variables rely on its details, such as an empty variable being an empty text. `figment2` differs in several
//! of them, and its parser drops letters or panics where an escape follows one that is not ASCII.

use figment2::value::{Dict, Value};

/// Lists and tables that are nested deeper count as text, so that they cannot exhaust the stack.
const MAX_DEPTH: usize = 64;

/// Reads a boolean, a number, a text, a list or a table. Anything else, such as a password with a comma, stays as it is.
pub(super) fn value_of(text: &str) -> Value {
    let mut input = Input(text);
    let value = input.value(0).filter(|_| input.0.is_empty());
    value.unwrap_or_else(|| text.into())
}

/// The text that is still to be read.
struct Input<'a>(&'a str);

impl<'a> Input<'a> {
    fn value(&mut self, depth: usize) -> Option<Value> {
        if depth > MAX_DEPTH {
            return None;
        }

        self.skip_spaces();
        let value = if self.take("true") {
            true.into()
        } else if self.take("false") {
            false.into()
        } else if self.take("[") {
            self.items("]", |input| input.value(depth + 1))?.into()
        } else if self.take("{") {
            Dict::from_iter(self.items("}", |input| input.entry(depth + 1))?).into()
        } else if self.take("'") {
            self.letter().filter(|_| self.take("'"))?.into()
        } else if self.0.starts_with('"') {
            self.quoted()?.into()
        } else {
            number_or_text(self.take_while(|c| !",[]{}".contains(c)).trim())
        };
        self.skip_spaces();
        Some(value)
    }

    /// Reads items that are separated by commas, and the bracket after them.
    fn items<T>(&mut self, end: &str, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while !self.take(end) {
            items.push(item(self)?);
            if !self.take(",") {
                return self.take(end).then_some(items);
            }
        }
        Some(items)
    }

    /// Reads `key = value`.
    fn entry(&mut self, depth: usize) -> Option<(String, Value)> {
        self.skip_spaces();
        let key = match self.take_while(|c| c.is_ascii_alphanumeric() || "_-".contains(c)) {
            "" => self.quoted()?,
            bare => bare.to_owned(),
        };

        self.skip_spaces();
        self.0 = self.0.strip_prefix('=')?;
        Some((key, self.value(depth)?))
    }

    fn quoted(&mut self) -> Option<String> {
        self.0 = self.0.strip_prefix('"')?;
        let mut text = String::new();
        loop {
            match self.letter()? {
                '"' => return Some(text),
                '\\' => text.push(self.escaped()?),
                letter if letter.is_ascii_control() && letter != '\t' => return None,
                letter => text.push(letter),
            }
        }
    }

    /// Reads what follows a backslash.
    fn escaped(&mut self) -> Option<char> {
        match self.letter()? {
            'b' => Some('\u{8}'),
            'f' => Some('\u{c}'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'u' => self.code_point(4),
            'U' => self.code_point(8),
            letter @ ('"' | '\\') => Some(letter),
            _ => None,
        }
    }

    fn code_point(&mut self, digits: usize) -> Option<char> {
        let add_digit = |number: u32, _| Some(number * 16 + self.letter()?.to_digit(16)?);
        char::from_u32((0..digits).try_fold(0, add_digit)?)
    }

    fn letter(&mut self) -> Option<char> {
        let mut letters = self.0.chars();
        let first = letters.next();
        self.0 = letters.as_str();
        first
    }

    fn take(&mut self, start: &str) -> bool {
        let rest = self.0.strip_prefix(start);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn take_while(&mut self, is_wanted: impl Fn(char) -> bool) -> &'a str {
        let end = self.0.find(|c| !is_wanted(c)).unwrap_or(self.0.len());
        let (taken, rest) = self.0.split_at(end);
        self.0 = rest;
        taken
    }

    fn skip_spaces(&mut self) {
        self.0 = self.0.trim_ascii_start();
    }
}

fn number_or_text(text: &str) -> Value {
    let fraction = text.parse::<f64>().ok().filter(|_| text.contains('.'));
    fraction
        .map(Value::from)
        .or_else(|| text.parse::<usize>().ok().map(Value::from))
        .or_else(|| text.parse::<isize>().ok().map(Value::from))
        .unwrap_or_else(|| text.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_variable_keeps_the_meaning_that_releases_gave_it() {
        for (text, meaning) in [
            ("", json!("")),
            (" \n", json!("")),
            (" host:9092\n", json!("host:9092")),
            (" a,b ", json!(" a,b ")),
            ("true story ", json!("true story ")),
            ("\"open ", json!("\"open ")),
            (r#" " 12\t" "#, json!(" 12\t")),
            (r#""\q""#, json!(r#""\q""#)),
            (" true\n", json!(true)),
            ("007", json!(7)),
            ("-1", json!(-1)),
            ("0.5", json!(0.5)),
            ("1e3", json!("1e3")),
            (r#"[a:1, "b,c",]"#, json!(["a:1", "b,c"])),
            ("[a, ]", json!(["a", ""])),
            (r#"{a=1, "b.c" = [x]}"#, json!({"a": 1, "b.c": ["x"]})),
            ("{=1}", json!("{=1}")),
        ] {
            assert_eq!(json!(value_of(text)), meaning, "{text:?}");
        }
    }

    #[test]
    fn an_escape_after_a_letter_that_is_not_ascii_loses_nothing() {
        assert_eq!(value_of(r#""é\"""#).as_str(), Some("é\""));
        assert_eq!(
            value_of(r#""Grüße aus\u0021""#).as_str(),
            Some("Grüße aus!")
        );
    }

    #[test]
    fn endless_nesting_is_text() {
        let text = "[".repeat(100_000);
        assert_eq!(value_of(&text).as_str(), Some(&*text));
    }
}
