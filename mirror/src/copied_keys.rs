//! Follows the records of a copy, to find the keys that a consumer would end up with.

use std::collections::HashMap;

use broker_common::key_shares::KeyShares;

/// The last value of a key in the copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastValue {
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: i64,
    /// False if the end of a transaction that is still open decides whether the key has a value.
    pub(crate) is_certain: bool,
}

/// The keys that have a value, by their hashes.
pub(crate) type LiveKeys = KeyShares<LastValue>;

/// A key's hash, and its new value; `None` for a tombstone.
pub(crate) type Change = (u64, Option<LastValue>);

/// Applies a copy's changes in the order in which they are committed.
pub(crate) struct CopiedKeys<'a> {
    keys: &'a mut LiveKeys,
    /// The changes of the open transactions, by producer.
    open: HashMap<i64, Vec<Change>>,
}

impl<'a> CopiedKeys<'a> {
    pub(crate) fn new(keys: &'a mut LiveKeys) -> Self {
        let open = HashMap::new();
        Self { keys, open }
    }

    /// Adds a change, which waits for its marker if it is in the transaction of a producer.
    pub(crate) fn add(&mut self, producer: Option<i64>, (key, value): Change) {
        match (producer, value) {
            (Some(producer), _) => self.open.entry(producer).or_default().push((key, value)),
            (None, Some(value)) => self.keys.insert(key, value),
            (None, None) => _ = self.keys.remove(key),
        }
    }

    pub(crate) fn end_transaction(&mut self, producer: i64, is_committed: bool) {
        let changes = self.open.remove(&producer).filter(|_| is_committed);
        for change in changes.into_iter().flatten() {
            self.add(None, change);
        }
    }

    /// Marks the keys whose fate depends on the transactions that are still open.
    pub(crate) fn finish(self) {
        let uncertain = |value| LastValue {
            is_certain: false,
            ..value
        };
        for (key, change) in self.open.into_values().flatten() {
            let committed = self.keys.remove(key);
            let last = match change {
                Some(value) => committed.or_else(|| Some(uncertain(value))),
                None => committed.map(uncertain),
            };
            if let Some(last) = last {
                self.keys.insert(key, last);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_certain_only_if_it_has_a_value_however_the_open_transactions_end() {
        let value = |key: u64| {
            let value = LastValue {
                offset: key.cast_signed(),
                timestamp_ms: 0,
                is_certain: true,
            };
            (key, Some(value))
        };
        let mut keys = LiveKeys::new(100);
        let mut copied = CopiedKeys::new(&mut keys);
        for key in 0..5 {
            copied.add(None, value(key));
        }
        copied.add(None, (0, None));
        copied.add(Some(7), (1, None));
        copied.end_transaction(7, true);

        copied.add(Some(7), (2, None));
        copied.add(Some(7), value(5));
        copied.end_transaction(7, false);

        for change in [(3, None), value(4), value(6)] {
            copied.add(Some(7), change);
        }
        copied.finish();

        let mut found = Vec::from_iter(keys.drain().map(|last| (last.offset, last.is_certain)));
        found.sort_unstable();
        assert_eq!(found, [(2, true), (3, false), (4, true), (6, false)]);
    }
}
