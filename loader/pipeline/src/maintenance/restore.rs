//! Reads a raw dataset as the record batches of its topics, for `logferry restore`. It is internal to logferry.
//!
//! ```text
//! backup: runs and table ─► files, by their first offsets ─► reader: rows ─► reorder: offset order ─► batches
//! ```

mod backup;
mod batches;
mod file;
mod missed_deletes;
mod reader;
mod reorder;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use broker_client::protocol::ids::{TopicId, TopicName};
use loader_dataset::layout::RunNumber;
use loader_dataset::topic_states::{MissedDeletes, TopicState};

pub use self::backup::{Backup, MissingRecords};

/// The part of a dataset to restore.
#[derive(Debug, Clone, Default)]
pub struct RecordSelection {
    /// Older runs are ignored.
    pub first_run: RunNumber,
    /// Newer runs are ignored.
    pub last_run: Option<RunNumber>,
    /// The timestamps of the records.
    pub times_ms: Option<Range<i64>>,
}

impl RecordSelection {
    fn has_run(&self, run: RunNumber) -> bool {
        self.first_run <= run && self.last_run.is_none_or(|last| run <= last)
    }
}

/// A topic as the last selected run knows it.
#[derive(Debug, Clone)]
pub struct ArchivedTopic {
    pub name: TopicName,
    pub topic_id: TopicId,
    pub cluster_id: String,
    /// The end offset of each partition.
    pub ends: Vec<i64>,
    /// Its settings, and the groups whose offsets refer to the selected records, if a backup has recorded them.
    pub state: Option<TopicState>,
    /// Its names in all runs.
    names: BTreeSet<String>,
    /// The run and the last leader epoch of each loaded range, by its partition and its end.
    ranges: BTreeMap<(i32, i64), (RunNumber, i32)>,
}

impl ArchivedTopic {
    /// Returns the offsets that any group has, by partition. No batch has records on both sides of one.
    #[must_use]
    pub fn group_offsets(&self) -> BTreeMap<i32, BTreeSet<i64>> {
        let mut offsets = BTreeMap::<_, BTreeSet<_>>::new();
        let groups = self.state.iter().flat_map(|state| state.groups.values());
        for (partition, commit) in groups.flatten() {
            offsets.entry(*partition).or_default().insert(commit.offset);
        }
        offsets
    }

    /// Returns the deletes that the selected runs have missed.
    pub fn missed_deletes(&self) -> impl Iterator<Item = &MissedDeletes> {
        self.state.iter().flat_map(|state| &state.deletes.missed)
    }

    /// Returns true if the record at an offset is the last value of a key whose tombstone the backup has missed.
    fn is_deleted(&self, partition: i32, offset: i64) -> bool {
        self.missed_deletes()
            .filter_map(|missed| missed.offsets.get(&partition))
            .any(|offsets| offsets.contains(&offset))
    }

    /// Returns the end, the run and the leader epoch of the range that has an offset.
    fn range_at(&self, partition: i32, offset: i64) -> Option<(i64, RunNumber, i32)> {
        let ((_, end), (run, epoch)) = self
            .ranges
            .range((partition, offset.saturating_add(1))..=(partition, i64::MAX))
            .next()?;
        Some((*end, *run, *epoch))
    }
}
