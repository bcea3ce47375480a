//! Turns a mirror's board into the report that status, metrics and the web page show.

use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_server::{MirrorReport, MirrorStatus};
use mirror::{CopyNotes, PartitionStatus, State};
use mirror_targets::Naming as _;

use super::ConfiguredMirror;

/// The state of a partition that is copied, but has lost records that no operator has confirmed.
pub(crate) const INCOMPLETE: &str = "incomplete";
/// The state of a partition that is copied, while the mirrors' files or the copy disagree on the retention.
pub(crate) const CONFLICTING: &str = "conflicting";
/// The state of a partition whose topic was deleted at the source.
pub(crate) const ORPHANED: &str = "orphaned";

impl ConfiguredMirror {
    /// Builds the report, under the names of the copies. `now_ms` is the wall clock.
    pub(super) fn report(&self, now_ms: i64) -> MirrorReport {
        let orphans = self.board.orphans();
        let mut partitions = Vec::new();
        for ((topic, partition), status) in self.board.all() {
            if !orphans.contains_key(&topic) {
                partitions.push(self.partition_status(&topic, partition, &status, now_ms));
            }
        }
        for (topic, count) in orphans {
            let copy = self.copy_name(&topic);
            partitions.extend(
                (0..)
                    .take(count)
                    .map(|partition| orphan_status(&copy, partition)),
            );
        }

        MirrorReport {
            name: self.name.clone(),
            source_error: self.board.source_error(),
            unmet: self.board.unmet(),
            copied_bytes: self.board.copied_bytes(),
            group_sync_age: self.group_sync_age(),
            partitions,
        }
    }

    fn copy_name(&self, topic: &TopicName) -> TopicName {
        self.section
            .name_of_copy(topic)
            .unwrap_or_else(|_| topic.clone())
    }

    /// Time since the consumer groups were last in step, or since the start; `None` without `sync_groups`.
    fn group_sync_age(&self) -> Option<Duration> {
        let since = self
            .board
            .groups_synced_at()
            .max(*self.active_since.lock())?;
        (!self.section.sync_groups.is_empty()).then(|| since.elapsed())
    }

    fn partition_status(
        &self,
        topic: &TopicName,
        partition: i32,
        status: &PartitionStatus,
        now_ms: i64,
    ) -> MirrorStatus {
        let mut shown = MirrorStatus {
            topic: self.copy_name(topic),
            partition,
            state: status.state.word(),
            log_end_offset: status.end(),
            lag_records: status.lag(),
            lag_bytes: status.lag_bytes(),
            lag: status
                .lag_ms(now_ms)
                .map(|ms| Duration::from_millis(ms.unsigned_abs())),
            silent: status.answered_at.map(|at| at.elapsed()),
            copied_bytes: status.copied_bytes,
            last_error: status
                .last_error
                .clone()
                .map(|(reason, since)| (reason, since.elapsed())),
        };
        if status.state == State::Following
            && let Some(notes) = self.board.notes(topic)
            && let Some((state, reason)) = self.open_problem(&shown, &notes)
        {
            shown.state = state;
            shown.last_error = Some((reason, Duration::ZERO));
        }
        shown
    }

    /// Returns the state and the reason of a partition that needs an operator although it is being copied.
    fn open_problem(
        &self,
        status: &MirrorStatus,
        notes: &CopyNotes,
    ) -> Option<(&'static str, String)> {
        let mut gaps = notes.unconfirmed_gaps.iter();
        if let Some(gap) = gaps.rfind(|gap| gap.partition == status.partition) {
            let reason = format!(
                "the source has deleted offsets {:?} before they were copied, while --accept-gaps was still on; \
                 confirm the loss with `logferry mirror resume {}`",
                gap.offsets, status.topic
            );
            return Some((INCOMPLETE, reason));
        }
        let reason = match &notes.longer_retention {
            Some(longer) => longer.to_string(),
            None => self.differing_file.lock().clone()?,
        };
        Some((CONFLICTING, reason))
    }
}

fn orphan_status(copy: &TopicName, partition: i32) -> MirrorStatus {
    let reason = format!(
        "its topic no longer exists at the source, or is hidden from the mirror; keep the copy with `logferry mirror \
         promote {copy}`, or delete it once it is loaded"
    );
    MirrorStatus {
        topic: copy.clone(),
        partition,
        state: ORPHANED,
        log_end_offset: None,
        lag_records: None,
        lag_bytes: None,
        lag: None,
        silent: None,
        copied_bytes: 0,
        last_error: Some((reason, Duration::ZERO)),
    }
}
