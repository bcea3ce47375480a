//! Writes that count only once their transaction commits.
//!
//! The order in the log decides between two writes of one key, not the order of their commits. Compaction keeps the
//! later record, so any other rule would give another result after a restart.

use std::{collections::HashMap, hash::Hash};

/// The undecided values of each key with their producer ids, oldest first.
#[derive(Debug)]
pub(crate) struct PendingCommits<K, V>(HashMap<K, Vec<(i64, V)>>);

impl<K, V> Default for PendingCommits<K, V> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Eq + Hash + Clone, V> PendingCommits<K, V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }

    /// Adds a transaction's write.
    pub(super) fn stage(&mut self, producer_id: i64, key: K, value: V) {
        let values = self.0.entry(key).or_default();
        values.retain(|(by, _)| *by != producer_id);
        values.push((producer_id, value));
    }

    /// Drops a key's values, because a write outside any transaction has followed them.
    pub(super) fn supersede(&mut self, key: &K) {
        self.0.remove(key);
    }

    /// Ends a producer's transaction, and returns the writes that now count.
    pub(super) fn end(&mut self, producer_id: i64, commits: bool) -> Vec<(K, V)> {
        let mut decided = Vec::new();
        self.0.retain(|key, values| {
            if let Some(at) = values.iter().position(|(by, _)| *by == producer_id) {
                let (_, value) = values.remove(at);
                if commits {
                    values.drain(..at);
                    decided.push((key.clone(), value));
                }
            }
            !values.is_empty()
        });
        decided
    }

    /// Returns the undecided writes, each key's in order.
    pub(super) fn into_writes(self) -> impl Iterator<Item = (i64, V)> {
        self.0.into_values().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_write_wins_whichever_commits_last() {
        let mut pending = PendingCommits::default();
        for (producer_id, value) in [(1, "first"), (2, "second"), (3, "third")] {
            pending.stage(producer_id, "key", value);
        }
        assert_eq!(pending.end(2, true), [("key", "second")]);
        assert_eq!(pending.end(1, true), []);
        assert!(pending.contains(&"key"));
        assert_eq!(pending.end(3, false), []);
        assert!(pending.is_empty());
    }
}
