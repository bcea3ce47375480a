//! Groups in a cluster: a broker coordinates the groups in the partitions of `__consumer_offsets` that it leads.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::timeout;
use tracing::info;

use super::Coordinator;
use crate::coordinator::journal::read_entries;
use crate::{cluster::member::Member, seldom::warn_seldom};

/// The time between two looks at a partition whose groups cannot be loaded yet.
const RETRY: Duration = Duration::from_millis(50);
/// The same after a failure.
const RETRY_FAILED: Duration = Duration::from_secs(5);

impl Coordinator {
    /// Loads and forgets groups as the leaderships change, until the future is dropped.
    pub(crate) async fn follow_leaderships(self: &Arc<Self>, member: &Member) {
        member.shows(|_| true).await;
        self.loaded.store(true, Ordering::Release);
        let mut applied = member.applied();
        loop {
            applied.mark_unchanged();
            let this = Arc::clone(self);
            let pause = self.pool.run(move || this.take_over()).await;
            match pause.unwrap_or(Some(RETRY_FAILED)) {
                Some(pause) => drop(timeout(pause, applied.changed()).await),
                None => drop(applied.changed().await),
            }
        }
    }

    /// Forgets the groups of ended leaderships and loads those of new ones. Returns the time after which a partition
    /// needs another look. Blocks on the disk.
    fn take_over(self: &Arc<Self>) -> Option<Duration> {
        for index in self.topic.state.give_up_ended() {
            let mut groups = self.write_groups();
            let gone: Vec<_> = groups
                .extract_if(|id, _| self.topic.state.home_of(id) == index)
                .collect();
            drop(groups);
            for (_, cell) in gone {
                cell.lock().group.move_away();
                cell.sooner.notify_one();
            }
        }
        let mut pause = None;
        for partition in self.topic.state.unloaded() {
            let leader_epoch = partition.leader_epoch();
            // Until then the log may end in records that are not committed.
            if !partition.knows_high_watermark() {
                pause = Some(RETRY);
                continue;
            }
            let mut entries = HashMap::new();
            let read = read_entries(&partition, |entry| drop(entries.insert(entry.key(), entry)));
            if let Err(error) = read {
                warn_seldom!(partition = %partition.id(), %error, "cannot read the groups; they are not served");
                pause = pause.or(Some(RETRY_FAILED));
                continue;
            }
            // Older builds have left tombstones in other partitions than their group's.
            let live = entries
                .into_values()
                .filter(|entry| entry.written_ms().is_some());
            let cells = self.restore(live);
            self.topic
                .state
                .hold(partition.id().partition, leader_epoch);
            cells.iter().for_each(|cell| self.arm(cell));
            if !cells.is_empty() {
                self.unswept.store(true, Ordering::Release);
                info!(partition = %partition.id(), groups = cells.len(), "groups taken over");
            }
        }
        pause.into_iter().chain(self.sweep()).min()
    }

    /// Removes the offsets of topics that were deleted while their groups were moving or could not be written, so that
    /// a topic of the same name does not inherit them. Returns the time after which to try again.
    fn sweep(&self) -> Option<Duration> {
        if !self.unswept.swap(false, Ordering::AcqRel) {
            return None;
        }
        let unknown = self.unknown_topics();
        unknown.iter().for_each(|topic| self.forget_loaded(topic));
        (!unknown.is_empty() && !self.unknown_topics().is_empty()).then(|| {
            self.unswept.store(true, Ordering::Release);
            RETRY_FAILED
        })
    }
}
