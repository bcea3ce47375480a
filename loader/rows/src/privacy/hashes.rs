//! Hashes a column, and remembers recent hashes, because one user or device has many records.

use std::hash::BuildHasher as _;
use std::sync::Arc;

use arrow_array::{Array as _, ArrayRef, StringArray};
use arrow_buffer::OffsetBuffer;
use arrow_schema::ArrowError;
use foldhash::fast::RandomState;

use super::{Digits, MaskKey};
use crate::decode::json::string_of;

/// The hashes that are remembered, in less than a megabyte.
const SLOTS: usize = 8_192;
/// The hash of longer JSON is not remembered.
const MAX_JSON_BYTES: usize = 47;

/// Each value has one slot, which it takes from the value before.
#[derive(Default)]
pub(super) struct RecentHashes {
    slots: Vec<Slot>,
    hasher: RandomState,
}

#[derive(Clone)]
struct Slot {
    /// The length of the JSON, which is never 0.
    len: u8,
    json: [u8; MAX_JSON_BYTES],
    digits: Digits,
}

impl std::fmt::Debug for RecentHashes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RecentHashes")
    }
}

/// Hashes the text of a string, or else the JSON as it is, so that `7` and `"7"` have the same hash.
pub(super) fn hash_of(key: &MaskKey, json: &str) -> Digits {
    key.digits(string_of(json).as_deref().unwrap_or(json).as_bytes())
}

impl RecentHashes {
    /// Returns the hashes of a column of JSON. Every call must have the same key.
    pub(super) fn of_column(
        &mut self,
        key: &MaskKey,
        values: &StringArray,
    ) -> Result<ArrayRef, ArrowError> {
        let bytes = (values.len() - values.null_count()) * size_of::<Digits>();
        if i32::try_from(bytes).is_err() {
            return Err(ArrowError::OffsetOverflowError(bytes));
        }

        let mut digits = Vec::with_capacity(bytes);
        for json in values.iter().flatten() {
            digits.extend_from_slice(&self.of_value(key, json));
        }
        let lengths =
            (0..values.len()).map(|row| usize::from(values.is_valid(row)) * size_of::<Digits>());
        let offsets = OffsetBuffer::from_lengths(lengths);
        Ok(Arc::new(StringArray::try_new(
            offsets,
            digits.into(),
            values.nulls().cloned(),
        )?))
    }

    fn of_value(&mut self, key: &MaskKey, json: &str) -> Digits {
        if self.slots.is_empty() {
            let unused = Slot {
                len: 0,
                json: [0; _],
                digits: [0; _],
            };
            self.slots = vec![unused; SLOTS];
        }
        let index = usize::try_from(self.hasher.hash_one(json) % SLOTS as u64).unwrap_or(0);
        if let Ok(len @ 1..) = u8::try_from(json.len())
            && let Some(slot) = self.slots.get_mut(index)
            && let Some(known) = slot.json.get_mut(..json.len())
        {
            if slot.len != len || known != json.as_bytes() {
                known.copy_from_slice(json.as_bytes());
                (slot.len, slot.digits) = (len, hash_of(key, json));
            }
            return slot.digits;
        }
        hash_of(key, json)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remembered_hash_is_that_of_its_own_value() {
        let (key, mut recent) = (MaskKey::new(b"secret"), RecentHashes::default());
        let numbers = (0..2 * SLOTS).map(|number| number.to_string());
        let long = (40..60).map(|length| format!("\"{}\"", "a".repeat(length)));
        let values = Vec::from_iter(numbers.chain(long));
        for json in values.iter().chain(values.iter().rev()) {
            assert_eq!(recent.of_value(&key, json), hash_of(&key, json), "{json}");
        }
    }
}
