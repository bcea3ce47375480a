//! Restores the tombstones that compaction has removed at the source before they were copied.
//!
//! A removed tombstone leaves a hole in the source's offsets. So before a copy passes a hole, and unless it has caught up
//! within half of `delete.retention.ms`, its keys are compared with the source's (`key_comparison`). Each key that was
//! deleted meanwhile then gets a new tombstone in one of the next holes (`holes`), and a transaction that has lost
//! its marker is aborted there.
//!
//! Nothing of this is stored. Every missed key has left a hole of its own, and the copy passes no hole without filling it,
//! so a mirror that is killed halfway finds the remaining keys at the next hole.

use std::collections::BTreeSet;
use std::time::Duration;

use broker_client::protocol::record::{self, RecordBatch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use crate::error::PartitionError;
use crate::holes::{self, Missed};
use crate::read_log::LARGEST_DECOMPRESSED;

/// The result of comparing a copy's keys with its source's.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The last time at which the copy lacked no tombstone that the source had removed, apart from `missed`.
    pub(crate) complete_at: Option<Instant>,
    /// The time after `complete_at` in which the source removes no newer tombstone.
    pub(crate) trusted_for: Duration,
    /// The records that are still to be written.
    pub(crate) missed: Missed,
    /// The offsets of tombstones that the copy needs, and that the source may remove at any moment.
    pub(crate) awaited: BTreeSet<i64>,
}

/// Decides for one copy whether it may pass the holes in its source's offsets.
#[derive(Debug, Default)]
pub(crate) struct TombstoneWatch {
    findings: Findings,
    /// True until the first batches after a comparison are taken, so that a copy advances even if tombstones expire at once.
    is_just_compared: bool,
    /// Holds one task at most, which ends with the watch.
    comparison: JoinSet<Result<Findings, PartitionError>>,
    task: Option<AbortHandle>,
}

impl TombstoneWatch {
    /// Returns true while the copy has to wait for a comparison.
    pub(crate) fn is_comparing(&self) -> bool {
        self.task.as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Returns the last time at which the copy needed none of the source's tombstones; `None` while it needs some.
    pub(crate) fn complete_at(&self) -> Option<Instant> {
        let needs_none = self.findings.missed.is_empty() && self.findings.awaited.is_empty();
        self.findings.complete_at.filter(|_| needs_none)
    }

    /// Starts a comparison in a task of its own, so that the other partitions go on.
    pub(crate) fn compare(
        &mut self,
        comparison: impl Future<Output = Result<Findings, PartitionError>> + Send + 'static,
    ) {
        *self = Self::default();
        self.task = Some(self.comparison.spawn(comparison));
    }

    /// Takes over the findings of a comparison that has ended.
    pub(crate) fn collect(&mut self) -> Result<(), PartitionError> {
        let Some(outcome) = self.comparison.try_join_next() else {
            return Ok(());
        };
        self.findings = outcome.map_err(|error| PartitionError::Unclear(error.to_string()))??;
        self.is_just_compared = true;
        Ok(())
    }

    /// Notes that the copy needs none of the tombstones that the source had at this time, because it was empty or has caught up.
    pub(crate) fn note_complete(&mut self, at: Instant) {
        self.findings = Findings {
            complete_at: Some(at),
            ..Findings::default()
        };
    }

    /// Notes that the copy has taken batches.
    pub(crate) fn note_advance(&mut self) {
        self.is_just_compared = false;
    }

    /// Returns true if a copy that ends at `position` may take this batch without a comparison.
    pub(crate) fn admits(&self, position: i64, batch: &RecordBatch) -> record::Result<bool> {
        if holes::count(position, batch.header()) == 0 {
            return Ok(true);
        }

        let Findings {
            complete_at,
            trusted_for,
            awaited,
            ..
        } = &self.findings;
        if !self.is_just_compared && complete_at.is_none_or(|at| at.elapsed() >= *trusted_for) {
            return Ok(false);
        }

        let mut awaited = awaited
            .range(position..batch.header().next_offset())
            .peekable();
        if awaited.peek().is_some() {
            for record in &batch.records(LARGEST_DECOMPRESSED)? {
                let offset = record?.offset;
                awaited.next_if(|awaited| **awaited == offset);
            }
        }
        Ok(awaited.next().is_none())
    }

    /// Returns the records that must fill the next holes.
    pub(crate) const fn missed(&mut self) -> &mut Missed {
        &mut self.findings.missed
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::holes::tests::batch;

    fn watch(missed: &[&'static str], awaited: &[i64]) -> TombstoneWatch {
        TombstoneWatch {
            findings: Findings {
                complete_at: Some(Instant::now()),
                trusted_for: Duration::from_secs(60),
                missed: Missed {
                    keys: missed.iter().copied().map(Bytes::from).collect(),
                    ..Missed::default()
                },
                awaited: awaited.iter().copied().collect(),
            },
            ..TombstoneWatch::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hole_needs_a_comparison_after_a_long_time_or_in_place_of_an_awaited_tombstone() {
        let admits = |watch: &TombstoneWatch, position, deltas| {
            watch.admits(position, &batch(deltas)).unwrap()
        };
        assert!(admits(&TombstoneWatch::default(), 10, &[0, 1]));
        assert!(!admits(&TombstoneWatch::default(), 9, &[0, 1]));
        assert!(!admits(&TombstoneWatch::default(), 10, &[0, 2]));

        assert!(admits(&watch(&[], &[12, 13]), 9, &[0, 2]));
        assert!(!admits(&watch(&[], &[11]), 10, &[0, 2]));
        assert!(!admits(&watch(&[], &[9]), 9, &[0, 1]));

        let idle = watch(&[], &[]);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(!admits(&idle, 9, &[0]));
    }

    #[test]
    fn a_copy_that_still_needs_tombstones_is_not_spared_the_next_comparison() {
        assert!(watch(&[], &[]).complete_at().is_some());
        assert_eq!(watch(&["a"], &[]).complete_at(), None);
        assert_eq!(watch(&[], &[11]).complete_at(), None);
    }
}
