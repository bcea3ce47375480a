//! The fast path of the JSON decoder, for the members that most records consist of.
//!
//! A member is *plain* if its key is the predicted one, at most one space follows its colon, and its value is a null, a
//! string without escapes, a boolean or an integer that its column takes. The general decoder reads all other members, and
//! reports all faults.

use super::JsonCursor;
use super::builder::Values;
use super::infinity::Infinity;
use super::object::{FieldBuilder, ObjectBuilder};

/// The place at which the general decoder continues.
pub(super) enum Stop {
    AtKey,
    /// After the predicted key, which begins at this position.
    AfterKey(usize),
    AfterValue,
}

impl ObjectBuilder {
    /// Reads any number of consecutive plain members. `previous` is the field before them, and then the last of them.
    #[inline(never)]
    pub(super) fn read_plain_members(
        &mut self,
        cursor: &mut JsonCursor<'_>,
        previous: &mut usize,
    ) -> Stop {
        // The copy stays in registers.
        let (mut ahead, row) = (cursor.clone(), self.len());
        loop {
            let (index, key_at) = (self.likely_after(*previous), ahead.at());
            let likely = self.fields.get_mut(index);
            let Some(field) = likely.filter(|field| ahead.accept_key(&field.quoted)) else {
                cursor.seek(key_at);
                cursor.skip_space();
                return Stop::AtKey;
            };
            let key_end = ahead.at();
            field.key_at = key_at;
            if !field.column.pad_to(row) || read_plain_value(field, &mut ahead).is_none() {
                cursor.seek(key_end);
                return Stop::AfterKey(key_at);
            }
            *previous = index;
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
        (_, Values::Int32(values)) => values.push(cursor.plain_integer()?.try_into().ok()?),
        (_, Values::TimestampMs(values)) => {
            values.push(
                cursor
                    .plain_integer()
                    .filter(|ticks| Infinity::of_ticks(*ticks).is_none())?,
            );
        }
        (b't', Values::Boolean(values)) if cursor.accept_all(b"true") => values.append(true),
        (b'f', Values::Boolean(values)) if cursor.accept_all(b"false") => values.append(false),
        _ => return None,
    }
    field.column.mark_valid();
    Some(())
}
