//! The single values that Java's serializers write, mostly as keys.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::columns::ColumnType;

/// The output of one of Java's serializers. Numbers are big-endian.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ScalarFormat {
    /// An integer of two bytes.
    Short,
    /// An integer of four bytes.
    Integer,
    /// An integer of eight bytes.
    Long,
    /// A float of four bytes.
    Float,
    /// A float of eight bytes.
    Double,
    /// A UUID as text, or as 16 bytes.
    Uuid,
}

impl ScalarFormat {
    /// The type of a column that holds these values.
    #[must_use]
    pub const fn column_type(self) -> ColumnType {
        match self {
            Self::Short | Self::Integer | Self::Long => ColumnType::Int64,
            Self::Float | Self::Double => ColumnType::Float64,
            Self::Uuid => ColumnType::String,
        }
    }

    /// Returns a value as JSON, unless the bytes are no such value.
    #[must_use]
    pub fn decode(self, bytes: &[u8]) -> Option<Value> {
        let float = |text: String| text.parse::<f64>().ok().filter(|number| number.is_finite());
        Some(match self {
            Self::Short => i16::from_be_bytes(bytes.try_into().ok()?).into(),
            Self::Integer => i32::from_be_bytes(bytes.try_into().ok()?).into(),
            Self::Long => i64::from_be_bytes(bytes.try_into().ok()?).into(),
            // By way of its text, 0.1 stays 0.1.
            Self::Float => float(f32::from_be_bytes(bytes.try_into().ok()?).to_string())?.into(),
            Self::Double => float(f64::from_be_bytes(bytes.try_into().ok()?).to_string())?.into(),
            Self::Uuid => Uuid::from_slice(bytes)
                .or_else(|_| Uuid::try_parse_ascii(bytes))
                .ok()?
                .to_string()
                .into(),
        })
    }

    /// Returns the bytes that Java writes for the value with this text.
    #[must_use]
    pub fn encode(self, text: &str) -> Option<Vec<u8>> {
        Some(match self {
            Self::Short => text.parse::<i16>().ok()?.to_be_bytes().into(),
            Self::Integer => text.parse::<i32>().ok()?.to_be_bytes().into(),
            Self::Long => text.parse::<i64>().ok()?.to_be_bytes().into(),
            Self::Float => text.parse::<f32>().ok()?.to_be_bytes().into(),
            Self::Double => text.parse::<f64>().ok()?.to_be_bytes().into(),
            Self::Uuid => Uuid::try_parse(text).ok()?.to_string().into(),
        })
    }

    /// Replaces `json` with the value. Bytes that are no such value become `{"hex":"…"}`, so that their record is not lost.
    pub(super) fn print(self, bytes: &[u8], json: &mut String) {
        json.clear();
        // Writing to a string cannot fail.
        let _ = match self.decode(bytes) {
            Some(value) => write!(json, "{value}"),
            None => {
                json.push_str(r#"{"hex":""#);
                let digits = bytes.iter().try_for_each(|byte| write!(json, "{byte:02x}"));
                json.push_str(r#""}"#);
                digits
            }
        };
    }
}
