//! The fetchers: one for each broker of the source that leads a mirrored partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::{Id, JoinSet};
use tokio_util::sync::CancellationToken;
use tracing::error;

use crate::context::MirrorContext;
use crate::fetcher::SourceFetcher;
use crate::mailbox::Mailbox;
use crate::partition::MirroredPartition;
use crate::topic::PartitionSlot;

/// All fetchers of a mirror.
pub(crate) struct FetcherManager {
    context: Arc<MirrorContext>,
    by_node: BTreeMap<i32, FetcherHandle>,
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

struct FetcherHandle {
    inbox: Arc<Mailbox>,
    task: Id,
    stop: CancellationToken,
}

impl FetcherManager {
    pub(crate) fn new(context: &Arc<MirrorContext>) -> Self {
        Self {
            context: Arc::clone(context),
            by_node: BTreeMap::new(),
            tasks: JoinSet::new(),
            stop: CancellationToken::new(),
        }
    }

    /// Assigns a partition to a broker's fetcher.
    pub(crate) fn give(&mut self, node_id: i32, copy: MirroredPartition) {
        let member = self.by_node.entry(node_id).or_insert_with(|| {
            let (inbox, stop) = (Arc::default(), self.stop.child_token());
            let follower = SourceFetcher::new(&self.context, node_id, &inbox);
            let task = self.tasks.spawn(follower.run(stop.clone())).id();
            FetcherHandle { inbox, task, stop }
        });
        member.inbox.give(copy);
    }

    /// Asks a partition's fetcher, if any, to return its copy. The next fetcher gets it only after it has been returned
    /// and looked up again, so two fetchers never write it at once.
    pub(crate) fn recall(&self, slot: &PartitionSlot) {
        let member = slot.recall().and_then(|node_id| self.by_node.get(&node_id));
        if let Some(member) = member {
            member.inbox.wake();
        }
    }

    /// Ends the fetchers of brokers that lead nothing any more.
    pub(crate) fn keep(&mut self, is_needed: impl Fn(i32) -> bool) {
        self.by_node.retain(|node_id, member| {
            let needed = is_needed(*node_id);
            if !needed {
                member.stop.cancel();
            }
            needed
        });
    }

    /// Waits for a fetcher to end. If it failed and dropped its copies, returns its broker id. Cancel safe.
    pub(crate) async fn ended(&mut self) -> Option<i32> {
        let Some(ended) = self.tasks.join_next_with_id().await else {
            // There is no fetcher to wait for.
            return std::future::pending().await;
        };
        let failed = ended.err()?;
        error!(error = %failed, "a follower failed; restarting its partitions");
        let whose = |member: &FetcherHandle| member.task == failed.id();
        let node_id = *self.by_node.iter().find(|(_, member)| whose(member))?.0;
        self.by_node.remove(&node_id);
        Some(node_id)
    }

    /// Stops all fetchers after their in-flight batches are appended.
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}
