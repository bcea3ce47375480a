//! The rows that a decoder has appended: each record adds one whole row or nothing.

use arrow_array::ArrayRef;
use arrow_schema::ArrowError;

use super::builder::{ColumnBuilder, OFFSET_BYTES, Values, slot_bytes};
use super::object::{ObjectBuilder, Scratch};
use super::value::decode_json_text;
use super::{Reject, json};
use crate::columns::{ColumnType, KEY_FIELD, TableSchema, VALUE};

/// The capacity that the text buffers keep after a large record.
const KEPT_TEXT_BYTES: usize = 1 << 20;

/// The builders of a schema's columns and of its rest column.
#[derive(Debug)]
pub(super) struct RowBuilder {
    pub(super) columns: ObjectBuilder,
    rest: Option<ColumnBuilder>,
    /// The bytes that each row takes, even one of nulls.
    pub(super) row_bytes: usize,
    pub(super) scratch: Scratch,
    /// The position of the column for the record's key, and the next row's key as JSON. Only if keys are decoded.
    key: Option<(usize, String)>,
    /// True if a null key makes its record bad.
    needs_key: bool,
    pub(super) has_exact_keys: bool,
    /// True if each key has all fields of its column, as a primary key does.
    pub(super) has_whole_keys: bool,
}

impl RowBuilder {
    pub(super) fn new(schema: &TableSchema, needs_key: bool) -> Self {
        let rest = schema.rest_column.as_ref();
        let types = schema.columns.iter().map(|column| &column.column_type);
        Self {
            row_bytes: types.map(slot_bytes).sum(),
            columns: ObjectBuilder::new(&schema.columns, String::new()),
            rest: rest.map(|_| ColumnBuilder::new(&ColumnType::String)),
            scratch: Scratch {
                units: schema.units_by_field(),
                ..Scratch::new(rest.is_some())
            },
            key: None,
            has_exact_keys: false,
            has_whole_keys: false,
            needs_key,
        }
    }

    /// Lets the column at `index` pass values that it cannot hold to the rest column, if there is one.
    pub(super) fn mark_guessed(&mut self, index: usize) {
        if self.rest.is_some() {
            self.columns.mark_guessed(index);
        }
    }

    /// Sets the key of the next row.
    pub(super) fn set_key(&mut self, json: &str) {
        if self.key.is_none() {
            let position = self.columns.position_of(KEY_FIELD);
            self.key = position.map(|position| (position, String::new()));
        }
        if let Some((_, key)) = &mut self.key {
            json.clone_into(key);
        }
    }

    /// Returns the key that was set last, or else nothing.
    pub(super) fn key_json(&self) -> &str {
        self.key.as_ref().map_or("", |(_, json)| json)
    }

    /// Replaces the null that the value has left in the key's column.
    #[cold]
    fn fill_key(&mut self) -> Result<(), String> {
        let row = self.len() - 1;
        let Some((field, json)) = self
            .key
            .as_ref()
            .and_then(|(position, json)| Some((self.columns.fields.get_mut(*position)?, json)))
        else {
            return Ok(());
        };
        let scratch = &mut self.scratch;
        scratch.rest.text.pop();
        let (leftover, unknown_fields) = (scratch.rest.len(), scratch.unknown_fields);
        field.column.truncate(row);
        field.column.pad_to(row);

        // A conversion would make equal keys of different ones.
        let coerces = std::mem::take(&mut scratch.coerces);
        let decoded = decode_json_text(&mut field.column, !self.needs_key, json, scratch);
        scratch.coerces = coerces;
        decoded.map_err(|fault| {
            scratch.path.push(KEY_FIELD.to_owned());
            json::describe(fault, json.as_bytes(), &scratch.path)
        })?;
        let lacks_field = self.has_whole_keys
            && match &mut field.column.values {
                Values::Struct(inner) => json::members(json.as_bytes())
                    .is_some_and(|members| members.len() < inner.object.fields.len()),
                _ => false,
            };
        if self.has_exact_keys
            && (lacks_field
                || scratch.rest.len() > leftover
                || scratch.unknown_fields > unknown_fields)
        {
            return Err("the key has other fields or types than its column, so `[current]` cannot compare it".to_owned());
        }
        field.count_rounded(scratch);
        scratch.rest.name(0, leftover, KEY_FIELD);
        scratch.rest.close(0, '}');
        Ok(())
    }

    /// Appends the row that `read` fills, and returns its number of unknown fields. If `read` gives a reason
    /// instead, or the row [exceeds the reserved memory](Self::exceeds_reserved), removes whatever it has filled.
    #[inline]
    pub(super) fn append(
        &mut self,
        record_bytes: usize,
        read: impl FnOnce(&mut ObjectBuilder, &mut Scratch) -> Result<(), String>,
    ) -> Result<u64, Reject> {
        self.columns.padded();
        self.append_sparse(record_bytes, read)
    }

    /// Like [`Self::append`] for a `read` that pads the columns to which it appends.
    #[inline]
    pub(super) fn append_sparse(
        &mut self,
        record_bytes: usize,
        read: impl FnOnce(&mut ObjectBuilder, &mut Scratch) -> Result<(), String>,
    ) -> Result<u64, Reject> {
        let rows = self.len();
        self.scratch.start_record(record_bytes);
        let mut filled = read(&mut self.columns, &mut self.scratch);
        if self.key.is_some() {
            filled = filled.and_then(|()| self.fill_key());
        }
        match filled.and_then(|()| self.push_rest()) {
            Ok(()) => Ok(self.scratch.unknown_fields),
            Err(reason) => {
                self.columns.truncate(rows);
                if let Some(column) = &mut self.rest {
                    column.truncate(rows);
                }
                Err(Reject { reason })
            }
        }
    }

    /// Returns the bytes by which the last record's row exceeds the record and [`Self::row_bytes`], at most.
    #[inline]
    pub(super) const fn expansion(&self) -> usize {
        self.scratch
            .expansion
            .bytes()
            .saturating_add(self.scratch.rest.len())
    }

    /// Returns true if the last record was refused for lack of reserved memory, whether or not it is bad.
    #[inline]
    pub(super) const fn exceeds_reserved(&self) -> bool {
        self.expansion() > self.scratch.expansion.reserved
    }

    #[inline(always)]
    fn push_rest(&mut self) -> Result<(), String> {
        if self.exceeds_reserved() {
            return Err("the row exceeds the reserved memory".to_owned());
        }
        let text = &self.scratch.rest.text;
        match &mut self.rest {
            // Most rows have no rest, so their nulls are appended in one step, before the next value.
            Some(column) if !text.is_empty() => {
                column.pad_to(self.columns.len().saturating_sub(1));
                if let Values::String(values) = &mut column.values {
                    let pushed = values.push(text.as_bytes());
                    pushed
                        .map_err(|_| "the rest column would grow beyond what one array may hold")?;
                }
                column.mark_valid();
            }
            _ => {}
        }
        Ok(())
    }

    /// Appends a row whose column `value` holds the whole value.
    pub(super) fn append_whole(&mut self, value: &[u8]) -> Result<u64, Reject> {
        self.append(value.len(), |columns, _| {
            for field in &mut columns.fields {
                field
                    .column
                    .push_bytes((&*field.key == VALUE).then_some(value));
            }
            columns.end_row();
            Ok(())
        })
    }

    pub(super) fn push_nulls(&mut self) {
        self.scratch.start_record(0);
        self.columns.push_nulls(1);
    }

    pub(super) const fn len(&self) -> usize {
        self.columns.len()
    }

    pub(super) fn bytes(&self) -> usize {
        let when_padded = |rest: &ColumnBuilder| {
            rest.bytes() + self.len().saturating_sub(rest.len()) * OFFSET_BYTES
        };
        self.columns.bytes() + self.rest.as_ref().map_or(0, when_padded)
    }

    /// Returns one array per column, with the rest column last, and resets the builders.
    pub(super) fn finish(&mut self) -> Result<Vec<ArrayRef>, ArrowError> {
        self.scratch.start_record(0);
        self.scratch.unescaped.clear();
        self.scratch.unescaped.shrink_to(KEPT_TEXT_BYTES);
        self.scratch.rest.text.shrink_to(KEPT_TEXT_BYTES);
        let rows = self.len();
        let mut arrays = self.columns.finish()?;
        if let Some(column) = &mut self.rest {
            column.pad_to(rows);
            arrays.push(column.finish()?);
        }
        Ok(arrays)
    }
}
