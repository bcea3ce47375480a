//! The leader epochs that a replicated copy's records had at their source.
//!
//! The copy's leader stamps its own epoch, so the log loses the source's, which a mirror needs to check that the two
//! logs have not diverged. The leader therefore stores each source epoch before it appends the first such record. The
//! local epoch and offset identify a record on every replica, so an entry whose records were never written, or were
//! truncated, is harmless.

use serde::{Deserialize, Serialize};

/// The number of entries kept before that of the last committed record, in case of an unclean election.
const SPARE: usize = 8;
/// The maximum number of entries, which keeps the node far below ZooKeeper's limit.
const MAX_RUNS: usize = 4096;

/// A run of records that one leader copied from one leader of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct SourceEpochRun {
    leader_epoch: i32,
    offset: i64,
    source_epoch: i32,
}

/// One partition's runs, as a leader knows them. The JSON is the content of their node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceEpochs {
    /// Ordered by leader epoch and offset.
    runs: Vec<SourceEpochRun>,
    /// The node's version; `None` if there is no node.
    #[serde(skip)]
    pub(crate) version: Option<i32>,
    /// The leader epoch in which this broker read the node.
    #[serde(skip)]
    pub(crate) read_in: i32,
    /// True once this leader has written the node, after which no earlier write can land.
    #[serde(skip)]
    pub(crate) is_settled: bool,
}

impl SourceEpochs {
    fn place_of(&self, leader_epoch: i32, offset: i64) -> Option<usize> {
        let mut runs = self.runs.iter();
        runs.rposition(|run| run.leader_epoch == leader_epoch && run.offset <= offset)
    }

    /// Returns the source epoch of the record at `offset` in `leader_epoch`; `None` if no mirror wrote it here.
    pub(crate) fn at(&self, leader_epoch: i32, offset: i64) -> Option<i32> {
        let run = self.runs.get(self.place_of(leader_epoch, offset)?)?;
        Some(run.source_epoch)
    }

    /// Returns the source epoch of the newest run that begins below `end`, for a log that has no records left.
    pub(crate) fn before(&self, end: i64) -> Option<i32> {
        let run = self.runs.iter().rfind(|run| run.offset < end)?;
        Some(run.source_epoch)
    }

    /// Forgets the runs from before a promotion.
    pub(crate) fn forget_before(&mut self, promoted_in: i32) {
        self.runs.retain(|run| run.leader_epoch >= promoted_in);
    }

    /// Returns the runs after an append at `log_end`, or `None` if the node needs no write. `batches` holds the source
    /// epoch and the offset of each batch, and `committed` the leader epoch and the offset of the last committed
    /// record.
    pub(crate) fn after(
        &self,
        leader_epoch: i32,
        log_end: i64,
        batches: impl Iterator<Item = (i32, i64)>,
        committed: Option<(i32, i64)>,
    ) -> Option<Self> {
        let mut new = self.clone();
        new.runs
            .retain(|run| (run.leader_epoch, run.offset) < (leader_epoch, log_end));
        for (source_epoch, offset) in batches {
            let last = new
                .runs
                .last()
                .filter(|last| last.leader_epoch == leader_epoch);
            // Records from before leader epochs get epoch 0, as on a single broker.
            let source_epoch = source_epoch.max(0);
            if last.is_none_or(|last| last.source_epoch < source_epoch) {
                new.runs.push(SourceEpochRun {
                    leader_epoch,
                    offset,
                    source_epoch,
                });
            }
        }
        if self.is_settled && new.runs == self.runs {
            return None;
        }
        let needed = committed.and_then(|(epoch, offset)| new.place_of(epoch, offset));
        let spent = needed.unwrap_or(0).saturating_sub(SPARE);
        new.runs
            .drain(..spent.max(new.runs.len().saturating_sub(MAX_RUNS)));
        new.version = Some(self.version.map_or(0, |version| version.wrapping_add(1)));
        new.is_settled = true;
        Some(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(
        old: &SourceEpochs,
        leader_epoch: i32,
        batches: &[(i32, i64)],
    ) -> Option<SourceEpochs> {
        old.after(leader_epoch, batches[0].1, batches.iter().copied(), None)
    }

    #[test]
    fn only_a_new_leader_or_source_epoch_needs_a_write() {
        let first = after(&SourceEpochs::default(), 0, &[(7, 0), (7, 5), (9, 10)]).unwrap();
        assert_eq!(
            [0, 9, 10].map(|offset| first.at(0, offset)),
            [Some(7), Some(7), Some(9)]
        );
        assert_eq!(after(&first, 0, &[(9, 20), (-1, 25)]), None);
        assert_eq!(after(&first, 1, &[(9, 20)]).unwrap().at(1, 20), Some(9));
    }

    #[test]
    fn two_leaders_that_copied_other_records_to_one_offset_are_told_apart() {
        let first = after(&SourceEpochs::default(), 0, &[(6, 0), (7, 100)]).unwrap();
        let second = after(&first, 1, &[(8, 100)]).unwrap();
        assert_eq!(
            (second.at(0, 105), second.at(1, 105), second.at(2, 105)),
            (Some(7), Some(8), None)
        );
    }

    #[test]
    fn a_run_whose_append_failed_is_replaced() {
        let failed = after(&SourceEpochs::default(), 0, &[(6, 0), (8, 100)]).unwrap();
        assert_eq!(after(&failed, 0, &[(6, 100)]).unwrap().at(0, 105), Some(6));
    }

    #[test]
    fn the_runs_before_the_last_committed_record_are_dropped() {
        let batches: Vec<_> = (0..50).map(|epoch| (epoch, i64::from(epoch))).collect();
        let many = after(&SourceEpochs::default(), 0, &batches).unwrap();
        let few = many
            .after(0, 50, [(50, 50)].into_iter(), Some((0, 40)))
            .unwrap();
        assert_eq!(
            [31, 32, 50].map(|offset| few.at(0, offset)),
            [None, Some(32), Some(50)]
        );
    }

    #[test]
    fn a_node_of_format_1_is_read() {
        let nodes: serde_json::Value =
            serde_json::from_str(include_str!("../../../tests/data/cluster-1/copy.json")).unwrap();
        let epochs = SourceEpochs::deserialize(&nodes["source_epochs"]).unwrap();
        assert_eq!(epochs.at(0, 3), Some(9));
    }
}
