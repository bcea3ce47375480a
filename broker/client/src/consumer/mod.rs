//! Consumers that share topics through the broker's group coordinator.
//!
//! They use the classic group protocol and the `range` assignor, so they can share a group with Java's and
//! librdkafka's consumers.
//!
//! ```text
//!  membership (a task):  join ─► heartbeats ───────────────► revoke                 join ─► …
//!                          │                                   │                     ▲
//!  Consumer::next:         └─► read offsets ─► fetch, commit ─► stop, commit, release ┘
//! ```
//!
//! Partitions are released only inside [`Consumer::next`], so none moves while the caller processes a batch, unless
//! the group removes the consumer.

mod assignor;
mod config;
mod election;
mod membership;
mod offsets;
mod takeover;

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

pub use self::config::ConsumerConfig;
pub use self::election::Candidate;
use self::membership::{Generation, Membership};
use self::offsets::{GroupOffsets, Offsets};
use self::takeover::Ranges;
use crate::assignment::Assignment;
pub use crate::assignment::Batch;
use crate::client::Client;
use crate::error::{Error, Result};
pub use crate::position::Position;

/// One member of a group. The group gets each committed record at least once.
///
/// Heartbeats run on the client's runtime, so a caller that blocks its thread needs a runtime with another one.
/// Dropping the consumer leaves the group without a commit; [`close`](Self::close) commits first.
///
/// ```no_run
/// use broker_client::consumer::{Consumer, ConsumerConfig};
///
/// # async fn read(client: broker_client::Client, topic: broker_client::protocol::TopicName) -> broker_client::Result<()> {
/// let mut consumer = Consumer::open(&client, ConsumerConfig::new("dashboard", [topic])).await?;
/// while let Some(batch) = consumer.next().await? {
///     println!("{}-{}: {:?}", batch.topic, batch.partition, batch.offsets);
///     consumer.mark(&batch, batch.offsets.end);
/// }
/// consumer.close().await
/// # }
/// ```
pub struct Consumer {
    group: Arc<GroupOffsets>,
    membership: Membership,
    generation: Option<Generation>,
    assignment: Assignment,
    /// The requests in flight. They outlive a cancelled call, so a caller with a short timeout still makes progress.
    pending: Option<BoxFuture<'static, Result<RequestOutcome>>>,
    commit_at: Instant,
}

/// The result of [`Consumer::pending`].
enum RequestOutcome {
    Commit(Offsets),
    Takeover(Ranges),
}

impl Consumer {
    /// Begins to join the group, in the background.
    ///
    /// # Errors
    /// The settings are invalid, or a topic does not exist.
    pub fn open(client: &Client, config: ConsumerConfig) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move {
            let group = GroupOffsets::open(client, config).await?;
            Ok(Self {
                membership: Membership::start(client, &group.config),
                group: Arc::new(group),
                generation: None,
                assignment: Assignment::default(),
                pending: None,
                commit_at: Instant::now(),
            })
        })
    }

    /// Waits for a batch, and meanwhile commits and takes part in rebalances. Returns `None` once this consumer's
    /// partitions are delivered up to [`ConsumerConfig::end`] and the marked offsets are committed.
    ///
    /// A rebalance waits for this call, up to [`ConsumerConfig::rebalance_timeout`]. Cancel safe.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`] if the group's offset is outside the log; [`Error::Kafka`] if the coordinator
    /// refuses; [`Error::Timeout`]; the errors of [`RangeFetch::next`](crate::RangeFetch::next). Close the consumer
    /// after an error.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        loop {
            let Some(generation) = &self.generation else {
                self.generation = Some(self.membership.next().await?);
                continue;
            };
            if generation.revoked.is_cancelled()
                || self.pending.is_some()
                || self.assignment.is_halted()
                || Instant::now() >= self.commit_at
            {
                match self.commit_and_rebalance().await {
                    Err(error @ Error::PartitionsLost { .. }) => {
                        warn!("{error}; the records since the last commit will be repeated");
                    }
                    done => done?,
                }
            }
            let Some(generation) = &self.generation else {
                continue;
            };
            if let Some(batch) = self.assignment.take_batch() {
                return Ok(Some(batch));
            }
            if self.group.config.end.is_some() && self.assignment.is_at_end() {
                self.commit().await?;
                return Ok(None);
            }
            tokio::select! {
                biased;
                () = generation.revoked.cancelled() => {}
                received = self.assignment.receive() => match received {
                    // The assignment is halted, and its restart reports or accepts the gap.
                    Ok(()) | Err(Error::OffsetOutOfRange { .. }) => {}
                    Err(error @ (Error::TopicReplaced { .. } | Error::UnknownTopic { .. })) => {
                        // A last commit would make the group skip records of the topic that now has the name.
                        self.assignment.clear();
                        return Err(error);
                    }
                    Err(error) => return Err(error),
                },
                () = sleep_until(self.commit_at) => {}
            }
        }
    }

    /// Declares that the batch's partition is processed below `end`, which the next commit stores. Has no effect if
    /// the consumer has given up its partitions since it returned the batch.
    pub fn mark(&mut self, batch: &Batch, end: i64) {
        self.assignment.mark(batch, end);
    }

    /// Stores the marked offsets now. Cancel safe.
    ///
    /// # Errors
    /// [`Error::PartitionsLost`], after which the consumer joins again; [`Error::TopicReplaced`];
    /// [`Error::Kafka`]; [`Error::Timeout`]; the error of a rebalance that a cancelled [`next`](Self::next) began.
    pub async fn commit(&mut self) -> Result<()> {
        self.finish_pending().await?;
        let offsets = self.assignment.uncommitted();
        if let Some(generation) = self.generation.as_ref().filter(|_| !offsets.is_empty()) {
            let (group, member) = (Arc::clone(&self.group), generation.member.clone());
            self.start_pending(async move {
                group.commit(&member, &offsets).await?;
                Ok(RequestOutcome::Commit(offsets))
            });
        }
        self.finish_pending().await
    }

    /// Commits and leaves the group, whose other members take over at once.
    ///
    /// # Errors
    /// As [`commit`](Self::commit). The consumer leaves in any case.
    pub async fn close(mut self) -> Result<()> {
        self.assignment.halt();
        // The commit below includes the offsets of a pending one, and no partition will be read any more.
        self.pending = None;
        let committed = self.commit().await;
        self.leave().await;
        committed
    }

    /// Leaves the group without a commit.
    pub(crate) async fn leave(&mut self) {
        self.membership.leave().await;
    }

    /// Commits. Then releases a generation that is revoked, or starts reading one whose assignment is halted.
    fn commit_and_rebalance(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.commit().await?;
            self.commit_at = Instant::now() + self.group.config.commit_interval;
            let Some(generation) = &self.generation else {
                return Ok(());
            };
            if generation.revoked.is_cancelled() {
                self.release();
            } else if self.assignment.is_halted() {
                self.assignment.clear();
                let (group, member) = (Arc::clone(&self.group), generation.member.clone());
                let partitions = generation.partitions.clone();
                self.start_pending(async move {
                    let ranges = takeover::run(&group, &member, &partitions).await?;
                    Ok(RequestOutcome::Takeover(ranges))
                });
            }
            self.finish_pending().await
        })
    }

    fn start_pending(
        &mut self,
        requests: impl Future<Output = Result<RequestOutcome>> + Send + 'static,
    ) {
        self.pending = Some(self.group.client.inner.tasks.spawn_requests(requests));
    }

    /// Waits for the requests in flight, and applies their result. Cancel safe.
    async fn finish_pending(&mut self) -> Result<()> {
        let Some(pending) = &mut self.pending else {
            return Ok(());
        };
        let outcome = pending.await;
        self.pending = None;
        if matches!(outcome, Err(Error::PartitionsLost { .. })) {
            self.release();
        }
        match outcome? {
            RequestOutcome::Commit(offsets) => {
                for (partition, offset) in &offsets {
                    self.assignment.set_committed(partition, *offset);
                }
            }
            RequestOutcome::Takeover(ranges) => self.assignment.begin(&self.group.client, ranges),
        }
        Ok(())
    }

    /// Gives up all partitions, which lets the member join the next generation.
    fn release(&mut self) {
        self.assignment.clear();
        self.generation = None;
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut consumer = f.debug_struct("Consumer");
        consumer
            .field("group", &self.group.config.group)
            .finish_non_exhaustive()
    }
}
