//! Checks JSON as `serde_json::Value` does, without building one.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// Returns true for exactly one JSON value in UTF-8. Like many readers, it refuses lone surrogates, numbers beyond a
/// double and very deep nesting, which `IgnoredAny` lets pass.
///
/// Only logferry's command uses it. It is here because this crate is compiled for speed.
#[must_use]
pub fn is_json(bytes: &[u8]) -> bool {
    simdutf8::basic::from_utf8(bytes)
        .is_ok_and(|text| serde_json::from_str::<CheckedValue>(text).is_ok())
}

struct CheckedValue;

impl<'de> Deserialize<'de> for CheckedValue {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for CheckedValue {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E: Error>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self, A::Error> {
        while elements.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        while members.next_entry::<Self, Self>()?.is_some() {}
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::is_json;

    #[test]
    fn it_accepts_what_a_value_does() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        let (deep, too_deep) = (nested(127), nested(128));
        let valid = [
            r#" {"a": [1, -2, 0.5, null, true], "a": "\ud83d\ude00"} "#,
            "7",
            &deep,
        ];
        let invalid = [
            "",
            "{} {}",
            r#"{"\ud800": 1}"#,
            r#"["\ud800"]"#,
            "1e999",
            "[1,]",
            &too_deep,
        ];
        for (texts, expected) in [(&valid[..], true), (&invalid, false)] {
            for text in texts {
                let is_value = text.parse::<serde_json::Value>().is_ok();
                assert_eq!(
                    [is_json(text.as_bytes()), is_value],
                    [expected; 2],
                    "{text}"
                );
            }
        }
        assert!(!is_json(b"\"\xff\""));
    }
}
