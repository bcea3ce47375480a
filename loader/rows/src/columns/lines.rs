//! Column types for the fields of lines, from samples of their text.

use super::{Column, ColumnType};
use crate::decode::json::{members, string_of};
use crate::decode::{LineFormat, UnusableFormat, is_number};

/// The digits that a double holds for certain.
const DOUBLE_DIGITS: usize = 15;

/// Learns the type of each field: a number or a boolean if all its values are written as in JSON, and otherwise text.
#[derive(Debug)]
pub struct LineSampler {
    /// Each field, the type that its format gives it, and the type of its values so far.
    fields: Vec<(String, Option<ColumnType>, Option<ColumnType>)>,
}

impl LineSampler {
    /// Creates a sampler.
    ///
    /// # Errors
    /// The format's settings are invalid.
    pub fn new(format: &LineFormat) -> Result<Self, UnusableFormat> {
        let fields = format.fields()?.into_iter();
        Ok(Self {
            fields: fields.map(|(name, stated)| (name, stated, None)).collect(),
        })
    }

    /// Learns from one line, as a decoder renders it.
    pub fn add(&mut self, json: &str) {
        for ((.., seen), (_, value)) in self
            .fields
            .iter_mut()
            .zip(members(json.as_bytes()).unwrap_or_default())
        {
            let Some(text) = string_of(value).filter(|text| !text.is_empty()) else {
                continue;
            };
            let digits = || text.bytes().filter(u8::is_ascii_digit).count();
            let is_boolean = text.to_ascii_lowercase().parse::<bool>().is_ok();
            *seen = Some(match seen {
                None | Some(ColumnType::Boolean) if is_boolean => ColumnType::Boolean,
                Some(ColumnType::String | ColumnType::Boolean) => ColumnType::String,
                _ if !is_number(&text) => ColumnType::String,
                None | Some(ColumnType::Int64) if text.parse::<i64>().is_ok() => ColumnType::Int64,
                _ if digits() <= DOUBLE_DIGITS
                    || text.contains('.') && digits() <= DOUBLE_DIGITS + 3 =>
                {
                    ColumnType::Float64
                }
                _ => ColumnType::String,
            });
        }
    }

    /// Returns true if the format itself gives each field its type.
    #[must_use]
    pub fn has_all_types(&self) -> bool {
        self.fields.iter().all(|(_, stated, _)| stated.is_some())
    }

    /// Returns a column for each field.
    #[must_use]
    pub fn columns(self) -> Vec<Column> {
        let column = |(name, stated, seen): (String, Option<_>, _)| {
            Column::new(name, stated.or(seen).unwrap_or(ColumnType::String))
        };
        self.fields.into_iter().map(column).collect()
    }
}
