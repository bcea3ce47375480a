//! Offsets within transactions. They lie in `__consumer_offsets` as transactional batches, and count from the marker
//! on.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, MutexGuard},
};

use broker_log::Marker;
use broker_protocol::{ByteString, ErrorCode};

use super::GroupCoordinator;
use crate::{
    coordinator::{member::own, records::CommittedOffset, requests::RequestingMember},
    replica::partition::{AppendInfo, AppendTime, Partition, Precondition, VerificationGuard},
};

impl GroupCoordinator {
    pub(super) fn staged(&self) -> MutexGuard<'_, HashMap<(i32, i64), BTreeSet<ByteString>>> {
        self.staged.lock()
    }

    pub(super) fn note_staged(&self, producer_id: i64, group: &ByteString) {
        let home = self.partition_for(group);
        self.staged()
            .entry((home, producer_id))
            .or_default()
            .insert(own(group));
    }

    /// Returns the partition that a transaction must include before it commits offsets of a group.
    ///
    /// # Errors
    /// The group is unavailable.
    pub(crate) async fn partition_of(&self, group: &str) -> Result<Arc<Partition>, ErrorCode> {
        self.check_served(group)?;
        self.make_topic().await?;
        let topic = self
            .topic
            .state
            .existing()
            .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        topic
            .led(self.partition_for(group))
            .cloned()
            .map_err(|_| ErrorCode::NotCoordinator)
    }

    /// Writes offsets within the transaction of a verification guard, all or none.
    ///
    /// # Errors
    /// The member is outdated, the transaction has ended, or the offsets could not be written.
    pub(crate) async fn stage(
        &self,
        group: &ByteString,
        caller: &RequestingMember,
        guard: &VerificationGuard,
        offsets: Vec<(ByteString, i32, CommittedOffset)>,
    ) -> Result<(), ErrorCode> {
        let cell = self.cell_to_commit(group, caller).await?;
        self.change_with(&cell, Some(guard), |group, at| {
            group.check_offsets(caller, &offsets, true, at)?;
            // A marker that follows the write must find the group, and then waits for its lock.
            self.note_staged(guard.producer.id, &group.id);
            group.stage(guard.producer.id, offsets, at)
        })?;
        self.settle(&cell).await
    }

    /// Appends a marker to a partition of `__consumer_offsets`, and decides the offsets of its transaction.
    ///
    /// # Errors
    /// The partition's groups are not loaded, or the partition refuses the marker.
    pub(in crate::coordinator) fn end_transaction(
        &self,
        partition: &Partition,
        marker: &Marker,
        now: AppendTime,
    ) -> Result<AppendInfo, ErrorCode> {
        self.check_ready()?;
        let index = partition.id().partition;
        let leader_epoch = self.topic.state.held_in(index);
        if partition.is_replicated() && leader_epoch.is_none() {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let precondition = Precondition {
            leader_epoch,
            guards: &[],
        };
        let placed = partition
            .append_marker(marker, precondition, now)
            .map_err(|error| error.error_code())?;
        let groups = self.staged().remove(&(index, marker.producer_id));
        for cell in groups.iter().flatten().filter_map(|group| self.find(group)) {
            cell.lock()
                .group
                .offsets
                .end_transaction(marker.producer_id, marker.commits);
        }
        Ok(placed)
    }
}
