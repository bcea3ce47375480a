//! The offset range of each leader epoch (KIP-101), stored in `leader-epoch-checkpoint`.
//!
//! An entry `(epoch, start_offset)` says that the epoch's first record is at or after `start_offset`; it ends where
//! the next one starts. Epochs and start offsets both grow.

use std::path::PathBuf;

use tracing::warn;

use crate::checkpoint;
use crate::disk::Disk;
use crate::error::Result;
use crate::topic_partition::TopicPartition;

/// The end of a leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch not above the requested one that the log knows; -1 if unknown.
    pub leader_epoch: i32,
    /// The epoch's end offset (exclusive); -1 if unknown.
    pub end_offset: i64,
}

impl EpochEnd {
    /// Nothing is known about the epoch.
    pub const UNKNOWN: Self = Self {
        leader_epoch: -1,
        end_offset: -1,
    };
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaderEpochs {
    path: PathBuf,
    entries: Vec<(i32, i64)>,
    /// True if `entries` differs from the file.
    dirty: bool,
}

impl LeaderEpochs {
    /// Creates an empty cache.
    pub(crate) fn empty(path: PathBuf) -> Self {
        Self {
            path,
            entries: Vec::new(),
            dirty: false,
        }
    }

    /// Creates an empty cache that must overwrite the existing file.
    pub(crate) fn empty_and_dirty(path: PathBuf) -> Self {
        Self {
            path,
            entries: Vec::new(),
            dirty: true,
        }
    }

    /// Reads the file. Returns `Ok(None)` if its entries are not ascending.
    pub(crate) fn load(disk: &dyn Disk, path: PathBuf) -> Result<Option<Self>> {
        let entries = checkpoint::read_epochs(disk, &path)?;
        let grows = entries.windows(2).all(|pair| match pair {
            [a, b] => a.0 < b.0 && a.1 <= b.1,
            _ => true,
        });
        Ok(grows.then_some(Self {
            path,
            entries,
            dirty: false,
        }))
    }

    pub(crate) fn latest(&self) -> Option<i32> {
        self.entries.last().map(|(epoch, _)| *epoch)
    }

    /// Records that `leader_epoch` wrote from `start_offset` on. Returns true if that is new. Epochs below 0
    /// (none) and below the latest are ignored.
    pub(crate) fn assign(&mut self, leader_epoch: i32, start_offset: i64) -> bool {
        let is_new = leader_epoch >= 0 && self.latest().is_none_or(|latest| latest < leader_epoch);
        if is_new {
            // An epoch without records of its own ends where the new one begins.
            self.entries.retain(|(_, start)| *start < start_offset);
            self.entries.push((leader_epoch, start_offset));
            self.dirty = true;
        }
        is_new
    }

    /// Assigns the newer epochs of `other`.
    pub(crate) fn assign_all(&mut self, other: &Self) {
        for (epoch, start) in &other.entries {
            self.assign(*epoch, *start);
        }
    }

    /// Forgets epochs that start at or after `end_offset`.
    pub(crate) fn truncate_to(&mut self, end_offset: i64) {
        let before = self.entries.len();
        self.entries.retain(|(_, start)| *start < end_offset);
        self.dirty |= before != self.entries.len();
    }

    /// Removes the entries before `start_offset`. The epoch that covers it then starts there.
    pub(crate) fn advance_start(&mut self, start_offset: i64) {
        let covering = self
            .entries
            .iter()
            .rposition(|(_, start)| *start <= start_offset);
        if let Some(covering) = covering {
            self.dirty |= covering > 0;
            self.entries.drain(..covering);
            if let Some(first) = self.entries.first_mut() {
                self.dirty |= first.1 != start_offset;
                first.1 = start_offset;
            }
        }
    }

    pub(crate) fn clear(&mut self) {
        self.dirty |= !self.entries.is_empty();
        self.entries.clear();
    }

    /// Returns true if the file is stale.
    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Writes the file if it is stale. Opening the log drops the same entries, so the write may be deferred
    /// until the next append.
    pub(crate) fn write_if_dirty(&mut self, disk: &dyn Disk) -> Result<()> {
        if self.dirty {
            checkpoint::write_epochs(disk, &self.path, &self.entries)?;
            self.dirty = false;
        }
        Ok(())
    }

    /// Returns the epoch that wrote `offset`, if known.
    pub(crate) fn at(&self, offset: i64) -> Option<i32> {
        let begun = self.entries.partition_point(|(_, start)| *start <= offset);
        let (epoch, _) = self.entries.get(begun.checked_sub(1)?)?;
        Some(*epoch)
    }

    /// Returns the end of an epoch, by Kafka's rules (`LeaderEpochFileCache.endOffsetFor`).
    pub(crate) fn end_offset_for(&self, leader_epoch: i32, log_end_offset: i64) -> EpochEnd {
        if leader_epoch < 0 {
            return EpochEnd::UNKNOWN;
        }
        if self.latest() == Some(leader_epoch) {
            return EpochEnd {
                leader_epoch,
                end_offset: log_end_offset,
            };
        }
        let higher = self
            .entries
            .partition_point(|(epoch, _)| *epoch <= leader_epoch);
        let Some((_, end_offset)) = self.entries.get(higher) else {
            return EpochEnd::UNKNOWN;
        };
        let floor = higher
            .checked_sub(1)
            .and_then(|floor| self.entries.get(floor));
        let leader_epoch = floor.map_or(leader_epoch, |(epoch, _)| *epoch);
        EpochEnd {
            leader_epoch,
            end_offset: *end_offset,
        }
    }
}

/// Writes the file if it is stale. A failure is logged and retried on the next append or flush.
pub(crate) fn write_or_warn(epochs: &mut LeaderEpochs, disk: &dyn Disk, id: &TopicPartition) {
    if let Err(error) = epochs.write_if_dirty(disk) {
        warn!(
            topic = %id.topic, partition = id.partition, error = &error as &dyn std::error::Error,
            "cannot write the leader epochs, retrying at the next flush"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    fn epochs(entries: &[(i32, i64)]) -> LeaderEpochs {
        let mut epochs = LeaderEpochs::empty(PathBuf::new());
        for (epoch, start) in entries {
            assert!(epochs.assign(*epoch, *start));
        }
        epochs
    }

    #[test]
    fn end_offset_follows_kafkas_rules() {
        let epochs = epochs(&[(2, 0), (3, 10), (7, 25)]);
        let end = |epoch| {
            let end = epochs.end_offset_for(epoch, 40);
            (end.leader_epoch, end.end_offset)
        };
        assert_eq!(end(7), (7, 40), "the latest ends at the log's end");
        assert_eq!(end(8), (-1, -1), "a newer one is unknown");
        assert_eq!(end(3), (3, 25));
        assert_eq!(
            end(5),
            (3, 25),
            "a missing epoch resolves to the previous one"
        );
        assert_eq!(
            end(1),
            (1, 0),
            "one before the first ends where the first begins"
        );
        assert_eq!(end(-1), (-1, -1));
        assert_eq!(
            LeaderEpochs::empty(PathBuf::new()).end_offset_for(0, 5),
            EpochEnd::UNKNOWN
        );
    }

    #[test]
    fn an_offset_has_the_epoch_that_began_last_before_it() {
        let epochs = epochs(&[(2, 5), (3, 10), (i32::MAX, 25)]);
        let at = [4, 5, 9, 10, 24, 25, 99].map(|offset| epochs.at(offset));
        let newest = Some(i32::MAX);
        assert_eq!(
            at,
            [None, Some(2), Some(2), Some(3), Some(3), newest, newest]
        );
    }

    #[test]
    fn assignments_and_cuts_keep_the_order() {
        let mut epochs = epochs(&[(2, 0), (3, 10), (7, 25)]);
        assert!(!epochs.assign(3, 30), "an old epoch is ignored");
        assert!(!epochs.assign(7, 30));
        assert!(
            epochs.assign(8, 25),
            "an epoch that wrote nothing is replaced"
        );
        assert_eq!(epochs.entries, [(2, 0), (3, 10), (8, 25)]);
        epochs.truncate_to(25);
        assert_eq!(epochs.entries, [(2, 0), (3, 10)]);
        epochs.advance_start(12);
        assert_eq!(epochs.entries, [(3, 12)]);
        epochs.advance_start(5);
        assert_eq!(epochs.entries, [(3, 12)], "the start never goes back");
        epochs.clear();
        assert_eq!(epochs.latest(), None);
    }

    #[test]
    fn file_round_trips_and_disorder_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(checkpoint::LEADER_EPOCHS);
        let mut epochs = LeaderEpochs::load(&RealDisk, path.clone())
            .unwrap()
            .unwrap();
        epochs.assign(0, 0);
        epochs.assign(4, 17);
        epochs.write_if_dirty(&RealDisk).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "0\n2\n0 0\n4 17\n");
        assert_eq!(
            LeaderEpochs::load(&RealDisk, path.clone())
                .unwrap()
                .unwrap(),
            epochs
        );
        std::fs::write(&path, "0\n2\n4 0\n3 17\n").unwrap();
        assert_eq!(LeaderEpochs::load(&RealDisk, path).unwrap(), None);
    }
}
