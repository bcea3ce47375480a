//! The fast path of the JSON decoder, for the members that most records consist of.
//!
//! A member is *plain* if its key is the predicted one, at most one space follows its colon, and its value is a null, a
//! string without escapes or an integer that its column takes. The general decoder reads all other members, and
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

impl FilledFields {
    #[inline(always)]
    pub(super) const fn add(&mut self, index: usize) {
        (self.count, self.last) = (self.count + 1, index);
    }
}

/// The place at which the general decoder continues.
pub(super) enum Stop {
    AtKey,
    /// After the predicted key, which begins at this position.
    AfterKey(usize),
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
            let likely = self.fields.get_mut(index);
            let Some(field) = likely.filter(|field| ahead.accept_key(&field.quoted)) else {
                cursor.seek(key_at);
                cursor.skip_space();
                return Stop::AtKey;
            };
            let key_end = ahead.at();
            if field.column.len() != row || read_plain_value(field, &mut ahead).is_none() {
                cursor.seek(key_end);
                return Stop::AfterKey(key_at);
            }
            filled.add(index);
            if !ahead.accept_separator(b',') {
                cursor.seek(ahead.at());
                return Stop::AfterValue;
            }
        }
    }
}

/// Appends the value after a key to `field`. Returns `None`, with the cursor anywhere, if the member is not plain.
#[inline(always)]
fn read_plain_value(field: &mut FieldBuilder, cursor: &mut JsonCursor<'_>) -> Option<()> {
    if !cursor.accept_separator(b':') {
        return None;
    }
    match (cursor.peek()?, &mut field.column.values) {
        // If the array is full, the general decoder fails too, and its truncation removes these bytes.
        (b'"', Values::String(values)) => values.push(cursor.plain_string()?).ok()?,
        (b'n', _) if field.nullable => {
            return cursor.accept_all(b"null").then(|| field.column.push_null());
        }
        (_, Values::Int64(values)) => values.push(cursor.plain_integer()?),
        _ => return None,
    }
    field.column.mark_valid();
    Some(())
}
