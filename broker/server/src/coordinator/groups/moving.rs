//! Groups in a cluster: a broker coordinates the groups in the partitions of `__consumer_offsets` that it leads.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tracing::info;

use super::{GroupCell, GroupCoordinator};
use crate::{
    cluster::member::Member,
    coordinator::{
        journal::read_entries,
        state_topic::{LoadError, RETRY_FAILED, follow_leaderships},
    },
    replica::partition::Partition,
};

impl GroupCoordinator {
    /// Loads and forgets groups as the leaderships change, until the future is dropped.
    pub(crate) async fn follow_leaderships(self: &Arc<Self>, member: &Member) {
        member.wait_applied(|_| true).await;
        self.loaded.store(true, Ordering::Release);
        let this = Arc::clone(self);
        follow_leaderships(member, &self.node.pool, move || this.take_over()).await;
    }

    /// Returns the time after which a partition needs another look. Blocks on the disk.
    fn take_over(self: &Arc<Self>) -> Option<Duration> {
        let (loaded, pause) = self.topic.state.take_over(
            |index| self.forget_partition(index),
            |partition| self.load_partition(partition),
        );
        for cell in loaded.iter().flatten() {
            self.arm(cell);
            self.unswept.store(true, Ordering::Release);
        }
        pause.into_iter().chain(self.sweep()).min()
    }

    fn forget_partition(&self, index: i32) {
        let gone: Vec<_> = self
            .groups
            .write()
            .extract_if(|id, _| self.topic.state.partition_for(id) == index)
            .collect();
        for (_, cell) in gone {
            cell.lock().group.move_away();
            cell.sooner.notify_one();
        }
        self.staged().retain(|(home, _), _| *home != index);
    }

    fn load_partition(&self, partition: &Partition) -> Result<Vec<Arc<GroupCell>>, LoadError> {
        let mut entries = HashMap::new();
        let undecided = read_entries(partition, |entry| drop(entries.insert(entry.key(), entry)))?;
        // Older builds have left tombstones in other partitions than their group's.
        let live = entries
            .into_values()
            .filter(|entry| entry.written_ms().is_some());
        let cells = self.restore(live, undecided);
        if !cells.is_empty() {
            info!(partition = %partition.id(), groups = cells.len(), "groups taken over");
        }
        Ok(cells)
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
