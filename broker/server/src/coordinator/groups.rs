//! The group coordinator: looks up groups, runs their timers and awaits their responses.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
};

use broker_common::sync::{Mutex, RwLock};
use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        ConsumerGroupHeartbeatResponse, JoinGroupResponse, SyncGroupResponse,
        consumer_group_describe::DescribedGroup, leave_group::MemberIdentity,
        list_groups::ListedGroup,
    },
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{
    consumers::{Heartbeat, HeartbeatError, Requester},
    journal::{OffsetsTopic, UndecidedEntries},
    member::{ResponseSender, own},
    records::{CommittedOffset, JournalEntry},
    relocation::read_and_relocate,
    requests::{JoinParams, RequestingMember, SyncParams},
    restore::restore,
    state::{Group, GroupContext, GroupDescription, GroupState, refused_join, refused_sync},
    state_topic::PendingAck,
};
use crate::{
    cluster::node::Node, config::groups::GroupConfig, pool::budget,
    rate_limited::warn_rate_limited, replica::partition::VerificationGuard,
};

mod moving;
#[cfg(test)]
mod tests;
mod transactional;

/// The coordinator of all groups.
#[derive(Debug)]
pub(crate) struct GroupCoordinator {
    node: Arc<Node>,
    topic: Arc<OffsetsTopic>,
    loaded: AtomicBool,
    /// True in a cluster while a loaded group may have offsets of a deleted topic.
    unswept: AtomicBool,
    /// Topics deleted while the groups were loading. The lock is held while loading finishes.
    gone: Mutex<BTreeSet<String>>,
    stop: CancellationToken,
    groups: RwLock<HashMap<ByteString, Arc<GroupCell>>>,
    /// The remaining budget of `groups.max_members_bytes`.
    members_bytes: Arc<Semaphore>,
    /// The groups with offsets in an open transaction, by partition of `__consumer_offsets` and producer id. Locked
    /// last.
    staged: Mutex<HashMap<(i32, i64), BTreeSet<ByteString>>>,
}

/// A group and its lock.
#[derive(Debug)]
struct GroupCell {
    inner: Mutex<GroupSlot>,
    /// Notified when the next deadline may have moved earlier.
    sooner: Notify,
}

#[derive(Debug)]
struct GroupSlot {
    group: Group,
    /// True while the group's timer is running.
    timed: bool,
    /// The flush that the group's last record requires.
    pending_ack: Option<PendingAck>,
}

impl GroupCell {
    fn new(group: Group) -> Arc<Self> {
        Arc::new(Self {
            inner: Mutex::new(GroupSlot {
                group,
                timed: false,
                pending_ack: None,
            }),
            sooner: Notify::new(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, GroupSlot> {
        // A transition that panicked may have left members without a response; their timers resolve that.
        self.inner.lock()
    }
}

impl GroupCoordinator {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self {
            topic: Arc::new(OffsetsTopic::new(&node)),
            loaded: AtomicBool::new(false),
            unswept: AtomicBool::new(false),
            gone: Mutex::default(),
            stop: CancellationToken::new(),
            groups: RwLock::default(),
            members_bytes: budget(node.config.groups.max_members_bytes.as_u64()),
            staged: Mutex::default(),
            node,
        }
    }

    fn config(&self) -> &GroupConfig {
        &self.node.config.groups
    }

    /// Loads the persisted groups. Until then, requests get a retriable error.
    pub(crate) async fn load(self: &Arc<Self>) {
        let this = Arc::clone(self);
        if self
            .node
            .pool
            .run(move || this.load_blocking())
            .await
            .is_err()
        {
            warn!("internal error while loading groups; group requests are not served");
        }
    }

    /// Adds the groups that the entries describe, and returns them without their timers.
    fn restore(
        &self,
        entries: impl Iterator<Item = JournalEntry>,
        undecided: UndecidedEntries,
    ) -> Vec<Arc<GroupCell>> {
        for (producer_id, entry) in &undecided {
            self.note_staged(*producer_id, &entry.key().group().into());
        }
        let groups = restore(entries, undecided, self.config(), self.node.clock.now_ms());
        let cells = groups.map(|group| {
            let (id, cell) = (group.id.clone(), GroupCell::new(group));
            self.groups.write().insert(id, Arc::clone(&cell));
            cell
        });
        cells.collect()
    }

    fn load_blocking(self: &Arc<Self>) {
        let (entries, undecided) = read_and_relocate(&self.topic);
        for cell in self.restore(entries, undecided) {
            self.arm(&cell);
        }
        // Topics that were deleted just before a shutdown or crash, and still have offsets.
        let unknown = self.unknown_topics();
        let gone = self.gone.lock();
        for topic in gone
            .iter()
            .map(String::as_str)
            .chain(unknown.iter().map(|name| &**name))
        {
            self.forget_loaded(topic);
        }
        self.loaded.store(true, Ordering::Release);
    }

    /// Returns the topics that do not exist, but have offsets in a loaded group.
    fn unknown_topics(&self) -> BTreeSet<ByteString> {
        let cells: Vec<Arc<GroupCell>> = self.groups.read().values().cloned().collect();
        let mut unknown = BTreeSet::new();
        for cell in cells {
            let inner = cell.lock();
            let topics = inner.group.offsets.topics().map(|(name, _)| name);
            unknown.extend(topics.filter(|name| !self.topic.knows(name)).cloned());
        }
        unknown
    }

    /// Completes all pending requests and stops the timers, for shutdown.
    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }

    /// Checks that groups can be served.
    ///
    /// # Errors
    /// The groups are still loading, or the broker is stopping.
    pub(crate) fn check_ready(&self) -> Result<(), ErrorCode> {
        if self.stop.is_cancelled() {
            Err(ErrorCode::CoordinatorNotAvailable)
        } else if self.loaded.load(Ordering::Acquire) {
            Ok(())
        } else {
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
    }

    /// Checks that this group can be served.
    ///
    /// # Errors
    /// See [`Self::check_ready`]. Also fails if the group's persisted state is unavailable.
    pub(crate) fn check_served(&self, group: &str) -> Result<(), ErrorCode> {
        self.check_ready()?;
        self.topic.check(group)
    }

    /// Returns the partition of `__consumer_offsets` whose leader coordinates a group.
    pub(crate) fn partition_for(&self, group: &str) -> i32 {
        self.topic.state.partition_for(group)
    }

    /// Returns true once the persisted groups are loaded.
    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded.load(Ordering::Acquire)
    }

    /// Returns the total numbers of groups and members.
    pub(crate) fn count(&self) -> (usize, usize) {
        let cells: Vec<Arc<GroupCell>> = self.groups.read().values().cloned().collect();
        let members = cells.iter().map(|cell| cell.lock().group.count_members());
        (cells.len(), members.sum())
    }

    fn find(&self, id: &str) -> Option<Arc<GroupCell>> {
        self.groups.read().get(id).cloned()
    }

    fn find_or_make(&self, id: &ByteString) -> Result<Arc<GroupCell>, ErrorCode> {
        if let Some(cell) = self.find(id) {
            return Ok(cell);
        }
        let mut groups = self.groups.write();
        if let Some(cell) = groups.get(id) {
            return Ok(Arc::clone(cell));
        }
        let limit = self.config().max_groups;
        if groups.len() >= limit {
            warn_rate_limited!(group = %id, limit, "group refused: groups.max_groups reached");
            return Err(ErrorCode::PolicyViolation);
        }
        let id = own(id);
        let cell = GroupCell::new(Group::new(id.clone(), self.node.clock.now_ms()));
        groups.insert(id, Arc::clone(&cell));
        Ok(cell)
    }

    /// Runs a transition under the group's lock.
    fn change<T>(
        &self,
        cell: &GroupCell,
        transition: impl FnOnce(&mut Group, &GroupContext<'_>) -> T,
    ) -> T {
        self.change_with(cell, None, transition)
    }

    /// Like [`Self::change`]. With a verification guard, the transition writes within that transaction.
    fn change_with<T>(
        &self,
        cell: &GroupCell,
        guard: Option<&VerificationGuard>,
        transition: impl FnOnce(&mut Group, &GroupContext<'_>) -> T,
    ) -> T {
        let mut inner = cell.lock();
        let journal = self.topic.of_group(inner.group.id.clone(), guard);
        let at = GroupContext {
            now: Instant::now(),
            wall_ms: self.node.clock.now_ms(),
            config: self.config(),
            journal: &journal,
            topics: &*self.topic,
        };
        let changed = transition(&mut inner.group, &at);
        if let Some(pending_ack) = journal.into_owed() {
            inner.pending_ack = Some(pending_ack);
        }
        changed
    }

    /// Waits for the flush that a group's records require (by `flush.messages` or flushed visibility), and for their
    /// replication. Cancel safe: a started flush runs to completion.
    async fn settle(&self, cell: &GroupCell) -> Result<(), ErrorCode> {
        let pending_ack = cell.lock().pending_ack.clone();
        let Some(pending_ack) = pending_ack else {
            return Ok(());
        };
        pending_ack
            .settle(&self.node.pool, &*self.node.clock)
            .await?;
        cell.lock()
            .pending_ack
            .take_if(|later| later.is(&pending_ack));
        Ok(())
    }

    /// Starts the group's timer if needed, and makes it recheck the deadlines.
    fn arm(self: &Arc<Self>, cell: &Arc<GroupCell>) {
        let mut inner = cell.lock();
        if inner.group.next_deadline().is_none() {
            return;
        }
        if inner.timed {
            cell.sooner.notify_one();
            return;
        }
        inner.timed = true;
        drop(inner);
        let (this, cell) = (Arc::clone(self), Arc::clone(cell));
        self.node
            .work
            .spawn(async move { this.keep_time(&cell).await });
    }

    async fn keep_time(&self, cell: &GroupCell) {
        loop {
            let Some(deadline) = next_deadline_or_untimed(cell) else {
                return;
            };
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = cell.sooner.notified() => {}
                () = sleep_until(deadline) => self.change(cell, Group::tick),
            }
        }
    }

    /// Creates the offsets topic if it is missing. Runs off the runtime's threads, before any group is
    /// locked.
    ///
    /// # Errors
    /// The topic cannot be created; clients retry.
    pub(crate) async fn make_topic(&self) -> Result<(), ErrorCode> {
        self.topic.state.make().await
    }

    /// Reserves `bytes` for a member's protocols.
    ///
    /// # Errors
    /// The budget shared by all groups is exhausted.
    pub(crate) fn hold(&self, bytes: usize) -> Result<Arc<OwnedSemaphorePermit>, ErrorCode> {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let held = Arc::clone(&self.members_bytes).try_acquire_many_owned(permits);
        held.map(Arc::new).map_err(|_| {
            warn_rate_limited!("member refused: groups.max_members_bytes reached");
            ErrorCode::GroupMaxSizeReached
        })
    }

    /// Joins a group and waits for the generation to complete. If cancelled, the member stays until its
    /// session times out.
    pub(crate) async fn join(
        self: &Arc<Self>,
        group: &ByteString,
        join: JoinParams,
    ) -> JoinGroupResponse {
        let member_id = join.member_id.clone();
        let refuse = |code| refused_join(code, member_id.clone());
        // An invalid join must not create a group.
        if self.check_served(group).is_ok() && self.find(group).is_none() {
            if !member_id.is_empty() {
                return refuse(ErrorCode::UnknownMemberId);
            }
            if join.protocol_type.is_empty() || join.profile.protocols.is_empty() {
                return refuse(ErrorCode::InconsistentGroupProtocol);
            }
        }
        let cell = match self.cell_to_change(group).await {
            Ok(cell) => cell,
            Err(code) => return refuse(code),
        };
        let ask = |group: &mut Group, answer, at: &GroupContext<'_>| group.join(join, answer, at);
        self.answer(&cell, ask).await.unwrap_or_else(refuse)
    }

    /// Waits for a member's assignment. If cancelled, the member stays until its session times out.
    pub(crate) async fn sync(self: &Arc<Self>, group: &str, sync: SyncParams) -> SyncGroupResponse {
        let cell = match self.cell(group) {
            Ok(cell) => cell,
            Err(code) => return refused_sync(code),
        };
        let ask = |group: &mut Group, answer, at: &GroupContext<'_>| group.sync(sync, answer, at);
        self.answer(&cell, ask).await.unwrap_or_else(refused_sync)
    }

    /// Submits a request whose response the group may defer.
    async fn answer<T>(
        self: &Arc<Self>,
        cell: &Arc<GroupCell>,
        ask: impl FnOnce(&mut Group, ResponseSender<T>, &GroupContext<'_>),
    ) -> Result<T, ErrorCode> {
        let (answer, answered) = oneshot::channel();
        self.change(cell, |group, at| ask(group, answer, at));
        self.arm(cell);
        let mut leaving = RequestGuard {
            coordinator: self,
            cell,
            answered: false,
        };
        let response = tokio::select! {
            biased;
            response = answered => response.map_err(|_| ErrorCode::CoordinatorNotAvailable),
            () = self.stop.cancelled() => Err(ErrorCode::CoordinatorNotAvailable),
        };
        leaving.answered = true;
        self.settle(cell).await?;
        response
    }

    /// Returns the group, creating it and the offsets topic if needed.
    async fn cell_to_change(&self, group: &ByteString) -> Result<Arc<GroupCell>, ErrorCode> {
        self.check_served(group)?;
        self.make_topic().await?;
        self.topic.state.settled(group).await;
        self.find_or_make(group)
    }

    /// Like [`Self::cell_to_change`]; only a caller from outside creates a group.
    async fn cell_to_commit(
        &self,
        group: &ByteString,
        caller: &RequestingMember,
    ) -> Result<Arc<GroupCell>, ErrorCode> {
        self.check_served(group)?;
        if caller.generation >= 0 && self.find(group).is_none() {
            return Err(ErrorCode::IllegalGeneration);
        }
        self.cell_to_change(group).await
    }

    /// Returns an existing group.
    fn cell(&self, group: &str) -> Result<Arc<GroupCell>, ErrorCode> {
        self.check_served(group)?;
        self.find(group).ok_or(ErrorCode::UnknownMemberId)
    }

    /// Handles a member's heartbeat.
    ///
    /// # Errors
    /// See [`Group::heartbeat`].
    pub(crate) fn heartbeat(
        self: &Arc<Self>,
        group: &str,
        caller: &RequestingMember,
    ) -> Result<(), ErrorCode> {
        let cell = self.cell(group)?;
        let outcome = self.change(&cell, |group, at| group.heartbeat(caller, at));
        outcome.inspect_err(|_| self.arm(&cell))
    }

    /// Handles the heartbeat of a member whose coordinator assigns.
    ///
    /// # Errors
    /// See [`Group::consumer_heartbeat`]; or the group could not be written.
    pub(crate) async fn consumer_heartbeat(
        self: &Arc<Self>,
        group: &ByteString,
        heartbeat: Heartbeat,
        requester: &(dyn Requester + Sync),
    ) -> Result<ConsumerGroupHeartbeatResponse, HeartbeatError> {
        let cell = if heartbeat.epoch == 0 {
            self.cell_to_change(group).await?
        } else {
            self.cell(group)?
        };
        let outcome = self.change(&cell, |group, at| {
            group.consumer_heartbeat(&heartbeat, requester, at)
        });
        // Only a new member or a new assignment brings a deadline forward.
        if !outcome
            .as_ref()
            .is_ok_and(|response| response.assignment.is_none())
        {
            self.arm(&cell);
        }
        self.settle(&cell).await?;
        outcome
    }

    /// Returns a member's pattern, and the stamp of its last match for a viewer.
    pub(crate) fn pattern_of(
        &self,
        group: &str,
        member_id: &str,
        viewer: u64,
    ) -> Option<(ByteString, Option<u64>)> {
        let cell = self.find(group)?;
        cell.lock()
            .group
            .consumers
            .as_ref()?
            .pattern_of(member_id, viewer)
    }

    /// Removes members from a group and returns a code for each.
    ///
    /// # Errors
    /// The group is unavailable or does not exist.
    pub(crate) fn leave(
        self: &Arc<Self>,
        group: &str,
        members: &[MemberIdentity],
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let cell = self.cell(group)?;
        let codes = self.change(&cell, |group, at| group.leave(members, at));
        self.arm(&cell);
        Ok(codes)
    }

    /// Commits offsets, all or none.
    ///
    /// # Errors
    /// See [`Group::check_commit`]; or they could not be written.
    pub(crate) async fn commit(
        &self,
        group: &ByteString,
        caller: &RequestingMember,
        offsets: Vec<(ByteString, i32, CommittedOffset)>,
    ) -> Result<(), ErrorCode> {
        let cell = self.cell_to_commit(group, caller).await?;
        self.change(&cell, |group, at| {
            group.check_offsets(caller, &offsets, false, at)?;
            group.commit(offsets, at)
        })?;
        self.settle(&cell).await
    }

    /// Inspects a group. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// The group is unavailable.
    pub(crate) fn look<T>(
        &self,
        group: &str,
        look: impl FnOnce(&Group) -> T,
    ) -> Result<Option<T>, ErrorCode> {
        self.check_served(group)?;
        let cell = self.find(group);
        Ok(cell.map(|cell| look(&cell.lock().group)))
    }

    /// State and members of a classic group; `None` if there is none.
    ///
    /// # Errors
    /// The group is unavailable.
    pub(crate) fn describe(&self, group: &str) -> Result<Option<GroupDescription>, ErrorCode> {
        let described = self
            .look(group, |group| {
                group.consumers.is_none().then(|| group.describe())
            })?
            .flatten();
        Ok(described.filter(|described| described.state != GroupState::Dead.name()))
    }

    /// Describes a group whose coordinator assigns; `None` if there is none.
    ///
    /// # Errors
    /// The group is unavailable.
    pub(crate) fn describe_consumers(
        &self,
        group: &str,
    ) -> Result<Option<DescribedGroup>, ErrorCode> {
        let describe = |group: &Group| Some(group.consumers.as_ref()?.describe(&*self.topic));
        Ok(self.look(group, describe)?.flatten())
    }

    /// All groups.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub(crate) fn list(&self) -> Result<Vec<ListedGroup>, ErrorCode> {
        self.check_ready()?;
        if !self.topic.state.unloaded().is_empty() {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let cells: Vec<Arc<GroupCell>> = self.groups.read().values().cloned().collect();
        let listed = cells.iter().filter_map(|cell| cell.lock().group.listed());
        Ok(listed.collect())
    }

    /// Deletes a group without members.
    ///
    /// # Errors
    /// No such group, it has members, or it could not be written.
    pub(crate) async fn delete(&self, group: &str) -> Result<(), ErrorCode> {
        self.check_served(group)?;
        let cell = self.find(group).ok_or(ErrorCode::GroupIdNotFound)?;
        self.change(&cell, Group::delete)?;
        self.drop_dead(group, &cell);
        self.settle(&cell).await
    }

    /// Returns the topics whose offsets must not be deleted from the group.
    ///
    /// # Errors
    /// The group does not exist, or none of its offsets may be deleted.
    pub(crate) fn check_delete_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeSet<ByteString>, ErrorCode> {
        let checked = self.look(group, Group::check_delete_offsets)?;
        checked.unwrap_or(Err(ErrorCode::GroupIdNotFound))
    }

    /// Deletes offsets of a group.
    ///
    /// # Errors
    /// No such group, or it could not be written.
    pub(crate) async fn delete_offsets(
        &self,
        group: &str,
        offsets: &[(ByteString, i32)],
    ) -> Result<(), ErrorCode> {
        self.check_served(group)?;
        let cell = self.find(group).ok_or(ErrorCode::GroupIdNotFound)?;
        self.change(&cell, |group, at| group.delete_offsets(offsets, at))?;
        self.settle(&cell).await
    }

    /// Removes a deleted topic's offsets from all groups. Deferred while the groups are loading.
    pub(crate) fn forget_topic(&self, topic: &str) {
        self.unswept.store(true, Ordering::Release);
        let mut gone = self.gone.lock();
        if self.is_loaded() {
            drop(gone);
            self.forget_loaded(topic);
        } else {
            gone.insert(topic.to_owned());
        }
    }

    /// Returns true if some groups are not served because their state is unreadable.
    pub(crate) fn are_damaged(&self) -> bool {
        self.is_loaded() && self.topic.is_damaged()
    }

    /// Calls `delete` to remove the offsets topic, and deletes all groups. Meanwhile, requests get a
    /// retriable error.
    ///
    /// # Errors
    /// Any error from `delete`, in which case the groups remain.
    pub(crate) fn reset_all<E>(&self, delete: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        // Blocks `forget_topic` until this is done.
        let _gone = self.gone.lock();
        self.loaded.store(false, Ordering::Release);
        let deleted = delete();
        if deleted.is_ok() {
            let groups = std::mem::take(&mut *self.groups.write());
            for cell in groups.values() {
                cell.lock().group.disband();
            }
            warn!(groups = groups.len(), "all groups were deleted");
        }
        self.loaded.store(true, Ordering::Release);
        deleted
    }

    fn forget_loaded(&self, topic: &str) {
        self.for_each(
            "cannot remove the offsets of a deleted topic",
            |group, at| group.forget_topic(topic, at),
        );
    }

    /// Removes expired offsets and vacant groups. `steady_ms` comes from the clock that does not jump.
    pub(crate) fn expire(&self, steady_ms: i64) {
        if self.check_ready().is_err() {
            return;
        }
        self.for_each("cannot remove expired offsets", |group, at| {
            let steady = GroupContext {
                wall_ms: steady_ms,
                ..*at
            };
            group.expire_offsets(&steady)?;
            group.bury_if_vacant(at).map(|_| ())
        });
    }

    fn for_each(
        &self,
        failure: &'static str,
        change: impl Fn(&mut Group, &GroupContext<'_>) -> Result<(), ErrorCode>,
    ) {
        let groups = self.groups.read();
        let cells: Vec<_> = groups
            .iter()
            .map(|(id, cell)| (id.clone(), Arc::clone(cell)))
            .collect();
        drop(groups);
        for (id, cell) in cells {
            if let Err(code) = self.change(&cell, &change) {
                warn!(group = %id, ?code, "{failure}");
            }
            self.drop_dead(&id, &cell);
        }
    }

    fn drop_dead(&self, id: &str, cell: &Arc<GroupCell>) {
        if cell.lock().group.state() == GroupState::Dead {
            let mut groups = self.groups.write();
            if groups.get(id).is_some_and(|now| Arc::ptr_eq(now, cell)) {
                groups.remove(id);
            }
        }
    }
}

/// The group's next deadline; without one its timer ends.
fn next_deadline_or_untimed(cell: &GroupCell) -> Option<Instant> {
    let mut inner = cell.lock();
    let deadline = inner.group.next_deadline();
    inner.timed = deadline.is_some();
    deadline
}

/// A guard for a pending request. Dropping it before the response means that the client disconnected.
struct RequestGuard<'a> {
    coordinator: &'a Arc<GroupCoordinator>,
    cell: &'a Arc<GroupCell>,
    answered: bool,
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.coordinator.change(self.cell, Group::abandon);
            self.coordinator.arm(self.cell);
        }
    }
}
