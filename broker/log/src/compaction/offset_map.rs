//! The last offset of each key in the part of the log that is being compacted, in a table of fixed size.
//!
//! Keys are stored as 16-byte hashes, as in Kafka's `SkimpyOffsetMap`, so colliding keys would be treated as
//! one. Kafka uses MD5. This map uses two `SipHash` values, randomly keyed per map, so that a producer cannot
//! craft collisions.

use std::hash::{BuildHasher, RandomState};

/// Two words of hash and the offset plus one; 0 marks an empty slot.
type Slot = [u64; 3];

/// The maximum load factor.
const LOAD: (usize, usize) = (3, 4);

#[derive(Debug)]
pub(super) struct OffsetMap {
    /// Zeroed memory, which the operating system allocates page by page on first use.
    slots: Vec<Slot>,
    hashers: [RandomState; 2],
    len: usize,
}

impl OffsetMap {
    /// Creates a map for `entries` keys, at 32 bytes each.
    pub(super) fn new(entries: usize) -> Self {
        let slots = entries.saturating_mul(LOAD.1) / LOAD.0 + 1;
        Self {
            slots: vec![[0; 3]; slots],
            hashers: [RandomState::new(), RandomState::new()],
            len: 0,
        }
    }

    /// Returns the number of entries that fit in `bytes`.
    pub(super) fn entries_in(bytes: usize) -> usize {
        bytes / size_of::<Slot>() / LOAD.1 * LOAD.0
    }

    /// Returns the number of keys.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the maximum number of keys.
    pub(super) fn capacity(&self) -> usize {
        self.slots.len() * LOAD.0 / LOAD.1
    }

    /// The slot of a key, or the empty one where it belongs.
    fn find(&self, key: &[u8]) -> (usize, Slot) {
        let [first, second] = &self.hashers;
        let (first, second) = (first.hash_one(key), second.hash_one(key));
        let slots = self.slots.len();
        let mut at = usize::try_from(first % slots as u64).unwrap_or(0);
        // An empty slot always exists, because the map never exceeds its capacity.
        for _ in 0..slots {
            let slot = self.slots.get(at).copied().unwrap_or_default();
            if slot == [0; 3] || (slot.first() == Some(&first) && slot.get(1) == Some(&second)) {
                return (at, [first, second, slot[2]]);
            }
            at = if at + 1 == slots { 0 } else { at + 1 };
        }
        (slots, [first, second, 0])
    }

    /// Sets a key's offset. Offsets must arrive in order. Keys beyond the capacity are dropped.
    pub(super) fn put(&mut self, key: &[u8], offset: i64) {
        let (at, [first, second, before]) = self.find(key);
        if before == 0 && self.len >= self.capacity() {
            return;
        }
        if let Some(slot) = self.slots.get_mut(at) {
            *slot = [first, second, offset.cast_unsigned().wrapping_add(1)];
            self.len += usize::from(before == 0);
        }
    }

    /// The last offset of a key.
    pub(super) fn get(&self, key: &[u8]) -> Option<i64> {
        let (_, [_, _, stored]) = self.find(key);
        stored.checked_sub(1).map(u64::cast_signed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_last_offset_up_to_the_capacity() {
        let mut map = OffsetMap::new(1000);
        assert!(map.capacity() >= 999, "{}", map.capacity());
        for round in 0..3i64 {
            for key in 0..900i64 {
                map.put(&key.to_be_bytes(), round * 900 + key);
            }
        }
        assert_eq!(map.len(), 900);
        for key in 0..900i64 {
            assert_eq!(map.get(&key.to_be_bytes()), Some(1800 + key));
        }
        assert_eq!(map.get(b"absent"), None);
        map.put(b"zero", 0);
        assert_eq!(map.get(b"zero"), Some(0));
        for key in 0..5000i64 {
            map.put(&(key + 10_000).to_be_bytes(), key);
        }
        assert_eq!(map.len(), map.capacity());
        assert_eq!(map.get(&5i64.to_be_bytes()), Some(1805));
    }

    #[test]
    fn few_keys_fit_as_well() {
        for entries in 1..50 {
            assert!(OffsetMap::new(entries).capacity() >= entries);
        }
    }

    #[test]
    fn memory_use_matches_the_requested_size() {
        let entries = OffsetMap::entries_in(1 << 20);
        let map = OffsetMap::new(entries);
        assert!(map.slots.len() * size_of::<Slot>() <= (1 << 20) + 100);
        assert!(map.capacity() * 33 > 1 << 20);
    }
}
