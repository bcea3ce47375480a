//! A table of hashed keys that stays within a memory limit by holding one share of the keys at a time.

use std::collections::HashMap;
use std::ops::Range;

/// A value for each hashed key of the current share. The caller reads its input once for each share.
#[derive(Debug)]
pub struct KeyShares<V> {
    values: HashMap<u64, V>,
    max_keys: usize,
    share: Range<u128>,
}

impl<V> KeyShares<V> {
    const END: u128 = 1 << u64::BITS;

    /// Returns an empty table, whose first share is all keys.
    #[must_use]
    pub fn new(max_keys: usize) -> Self {
        Self {
            values: HashMap::new(),
            max_keys: max_keys.max(1),
            share: 0..Self::END,
        }
    }

    /// Sets a key's value if the key is in the current share, and halves the share if the table is then too large.
    pub fn insert(&mut self, key: u64, value: V) {
        if self.share.contains(&key.into()) {
            self.values.insert(key, value);
        }
        while self.values.len() > self.max_keys {
            self.share.end = self.share.start.midpoint(self.share.end);
            self.values
                .retain(|key, _| self.share.contains(&(*key).into()));
        }
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: u64) -> Option<V> {
        self.values.remove(&key)
    }

    /// Removes all keys, and returns their values.
    pub fn drain(&mut self) -> impl Iterator<Item = V> {
        self.values.drain().map(|(_, value)| value)
    }

    /// Moves on to the next share of the same size. Returns false after the last.
    pub fn next_share(&mut self) -> bool {
        let Range { start, end } = self.share;
        self.share = end..(end + (end - start)).min(Self::END);
        !self.share.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher as _, RandomState};

    use super::*;

    #[test]
    fn keys_beyond_the_memory_are_each_in_one_share() {
        let hasher = RandomState::new();
        let mut keys = KeyShares::new(100);
        let mut found = Vec::new();
        loop {
            for offset in 0..1_000 {
                keys.insert(hasher.hash_one(offset), offset);
                assert!(keys.values.len() <= 100);
            }
            found.extend(keys.drain());
            if !keys.next_share() {
                break;
            }
        }
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter(0..1_000));
    }
}
