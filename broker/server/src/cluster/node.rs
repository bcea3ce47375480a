//! The parts of an open broker that replication, the coordinators and the handlers all need.

use std::{sync::Arc, time::Duration};

use broker_common::sync::Mutex;
use broker_log::TopicPartition;
use broker_protocol::ErrorCode;
use broker_replication::BrokerId;
use tokio_util::task::TaskTracker;

use crate::{
    access::Access,
    clock::Clock,
    cluster::{member::Member, topics::Topics},
    config::BrokerConfig,
    error::{Error, cluster::ClusterError},
    metrics::Metrics,
    pool::{BlockingPool, JobFailed},
    rate_limited::warn_rate_limited,
    replica::{partition::AppendTime, space::DiskFull},
    security::Security,
    steady_clock::SteadyClock,
};

/// Producer ids taken from the metadata at a time; those not given out when the broker stops are lost.
const PRODUCER_ID_BLOCK: u32 = 1000;

/// This broker as a node: its logs, its membership and its access rules.
#[derive(Debug)]
pub(crate) struct Node {
    /// The validated configuration.
    pub(crate) config: Arc<BrokerConfig>,
    /// Wall clock.
    pub(crate) clock: Arc<dyn Clock>,
    /// The jump-resistant clock for irreversible operations.
    pub(crate) steady_clock: SteadyClock,
    /// Topics, their logs, the metadata.
    pub(crate) topics: Arc<Topics>,
    /// The membership in a cluster; `None` for a single broker.
    pub(crate) member: Option<Arc<Member>>,
    /// The pool for blocking work.
    pub(crate) pool: BlockingPool,
    /// Certificates, keys and users.
    pub(crate) security: Security,
    /// ACLs, quotas, and the users that Kafka's API keeps.
    pub(crate) access: Access,
    pub(crate) metrics: Metrics,
    pub(crate) producer_ids: Mutex<std::ops::Range<i64>>,
    pub(crate) work: TaskTracker,
}

impl Node {
    pub(crate) fn now(&self) -> AppendTime {
        AppendTime {
            wall_ms: self.clock.now_ms(),
            monotonic: self.clock.monotonic(),
        }
    }

    /// Returns the time for irreversible operations, in milliseconds.
    pub(crate) fn steady_now_ms(&self) -> i64 {
        self.steady_clock.now_ms(&*self.clock)
    }

    /// Reserves disk space for an append. `now` is monotonic time.
    ///
    /// # Errors
    /// Less than `min_free_bytes` would be left.
    pub(crate) fn take_space(
        &self,
        id: &TopicPartition,
        bytes: usize,
        now: Duration,
    ) -> Result<(), DiskFull> {
        self.topics.dirs().of(id).take_space(bytes, now)
    }

    /// Counts an append towards the writers of its disk. `writer` is called only now and then.
    pub(crate) fn note_write(
        &self,
        id: &TopicPartition,
        bytes: usize,
        writer: impl FnOnce() -> String,
    ) {
        let dir = self.topics.dirs().of(id);
        dir.writes.add(&id.topic, bytes, writer);
    }

    /// Returns the leader of a partition, if that is another broker.
    pub(crate) fn other_leader(&self, topic: &str, index: i32) -> Option<BrokerId> {
        let me = self.member.as_ref()?.id();
        self.topics
            .get(topic)?
            .stored(index)?
            .state
            .leader
            .filter(|leader| *leader != me)
    }

    /// Returns a producer id that no other producer of this broker or cluster has or had.
    ///
    /// # Errors
    /// A block of ids could not be reserved in the metadata.
    pub(crate) async fn fresh_producer_id(self: &Arc<Self>) -> Result<i64, ErrorCode> {
        self.next_producer_id().await.map_err(|error| {
            warn_rate_limited!(
                error = &error as &dyn std::error::Error,
                "cannot allocate a producer id"
            );
            // Producers retry this code. COORDINATOR_NOT_AVAILABLE makes an idempotent Java producer look for a
            // coordinator it lacks.
            ErrorCode::CoordinatorLoadInProgress
        })
    }

    async fn next_producer_id(self: &Arc<Self>) -> Result<i64, Error> {
        let take = |ids: &Mutex<std::ops::Range<i64>>| ids.lock().next();
        if let Some(id) = take(&self.producer_ids) {
            return Ok(id);
        }
        let mut block = self.reserve_producer_ids().await?;
        let id = block.next().unwrap_or(block.start);
        // Two concurrent callers each reserve a block, and one block is wasted.
        *self.producer_ids.lock() = block;
        Ok(id)
    }

    async fn reserve_producer_ids(self: &Arc<Self>) -> Result<std::ops::Range<i64>, Error> {
        if let Some(member) = &self.member {
            let unreachable = || ClusterError::from(broker_client::zookeeper::api::Error::Timeout);
            let session = member.session().ok_or_else(unreachable)?;
            let reserved = session.reserve_producer_ids(member.id(), 0, PRODUCER_ID_BLOCK);
            let reserved = tokio::time::timeout(session.timeout(), reserved).await;
            return Ok(reserved.map_err(|_| unreachable())??);
        }
        let this = Arc::clone(self);
        let reserved = self
            .pool
            .run(move || this.topics.reserve_producer_ids(PRODUCER_ID_BLOCK));
        reserved.await.unwrap_or_else(|JobFailed| {
            Err(Error::Internal {
                operation: "reserving producer ids",
            })
        })
    }
}
