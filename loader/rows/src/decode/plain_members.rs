//! The fast path of the JSON decoder, for the members that most records consist of.
//!
//! A member is *plain* if its key is the predicted one, at most one space follows its colon, and its value is a null, a
//! string without escapes or a short integer that its column takes. The general decoder reads all other members, and
//! reports all faults.

use super::JsonCursor;
use super::builder::Values;
use super::object::{FieldBuilder, ObjectBuilder};

/// The fields that have a value in the current row.
pub(super) struct FilledFields {
    pub(super) count: usize,
    /// The index of the one that was filled last; at first, the number of fields.
    pub(super) last: usize,
}

/// The place at which the general decoder continues.
#[derive(PartialEq, Eq)]
pub(super) enum Stop {
    AtKey,
    AfterValue,
}

impl ObjectBuilder {
    /// Reads any number of consecutive plain members.
    #[inline(never)]
    pub(super) fn read_plain_members(
        &mut self,
        cursor: &mut JsonCursor<'_>,
        filled: &mut FilledFields,
    ) -> Stop {
        // The copy stays in registers.
        let (mut ahead, row) = (cursor.clone(), self.len());
        loop {
            let (index, key_at) = (self.likely_after(filled.last), ahead.at());
            let unfilled = self
                .fields
                .get_mut(index)
                .filter(|field| field.column.len() == row);
            if unfilled
                .and_then(|field| plain_member(field, &mut ahead))
                .is_none()
            {
                cursor.seek(key_at);
                cursor.skip_space();
                return Stop::AtKey;
            }
            (filled.count, filled.last) = (filled.count + 1, index);
            if !ahead.accept_separator(b',') {
                cursor.seek(ahead.at());
                return Stop::AfterValue;
            }
        }
    }
}

/// Appends the next member's value to `field`. Returns `None`, with the cursor anywhere, if the member is not plain.
#[inline(always)]
fn plain_member(field: &mut FieldBuilder, cursor: &mut JsonCursor<'_>) -> Option<()> {
    if !(cursor.accept_key(&field.quoted) && cursor.accept_separator(b':')) {
        return None;
    }
    match (cursor.peek()?, &mut field.column.values) {
        // If the array is full, the general decoder fails too, and its truncation removes these bytes.
        (b'"', Values::String(values)) => values.push(cursor.plain_string()?).ok()?,
        (b'n', _) if field.nullable => {
            return cursor.accept_all(b"null").then(|| field.column.push_null());
        }
        (_, Values::Int64(values)) => values.push(cursor.short_integer()?),
        _ => return None,
    }
    field.column.mark_valid();
    Some(())
}
