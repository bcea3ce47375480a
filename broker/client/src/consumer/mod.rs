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
mod membership;
mod takeover;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

pub use self::config::ConsumerConfig;
use self::membership::{Generation, Membership, ends_generation};
pub use crate::assignment::Batch;
use crate::assignment::{Assignment, TopicPartition};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::group::CommittedOffset;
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
    client: Client,
    config: ConsumerConfig,
    /// The partitions that the topics had when the consumer was opened.
    first_partitions: BTreeSet<TopicPartition>,
    membership: Membership,
    generation: Option<Generation>,
    share: Assignment,
    commit_at: Instant,
}

impl Consumer {
    /// Begins to join the group, in the background.
    ///
    /// # Errors
    /// The settings are invalid, or a topic does not exist.
    pub fn open(client: &Client, config: ConsumerConfig) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move {
            config.validate()?;
            let mut first_partitions = BTreeSet::new();
            for topic in &config.topics {
                let partitions = client.current_topic(topic).await?.partitions;
                first_partitions.extend(partitions.iter().map(|p| (topic.clone(), p.partition)));
            }
            Ok(Self {
                membership: Membership::start(client, &config),
                client: client.clone(),
                config,
                first_partitions,
                generation: None,
                share: Assignment::default(),
                commit_at: Instant::now(),
            })
        })
    }

    /// Waits for a batch, and meanwhile commits and takes part in rebalances. Returns `None` once this consumer's
    /// partitions are delivered up to [`ConsumerConfig::end`].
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
                || self.share.is_halted()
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
            if let Some(batch) = self.share.take_batch() {
                return Ok(Some(batch));
            }
            if self.config.end.is_some() && self.share.is_at_end() {
                return Ok(None);
            }
            tokio::select! {
                biased;
                () = generation.revoked.cancelled() => {}
                received = self.share.receive() => match received {
                    // The assignment is halted, and its restart reports or accepts the gap.
                    Ok(()) | Err(Error::OffsetOutOfRange { .. }) => {}
                    Err(error @ (Error::TopicReplaced { .. } | Error::UnknownTopic { .. })) => {
                        // A last commit would make the group skip records of the topic that now has the name.
                        self.share.clear();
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
        self.share.mark(batch, end);
    }

    /// Stores the marked offsets now. Cancel safe.
    ///
    /// # Errors
    /// [`Error::PartitionsLost`], after which the consumer joins again; [`Error::Kafka`]; [`Error::Timeout`].
    pub async fn commit(&mut self) -> Result<()> {
        let offsets = self.share.uncommitted();
        self.store(&offsets).await?;
        for (partition, offset) in &offsets {
            self.share.set_committed(partition, *offset);
        }
        Ok(())
    }

    /// Commits and leaves the group, whose other members take over at once.
    ///
    /// # Errors
    /// As [`commit`](Self::commit). The consumer leaves in any case.
    pub async fn close(mut self) -> Result<()> {
        self.share.halt();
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
            self.commit_at = Instant::now() + self.config.commit_interval;
            let Some(generation) = &self.generation else {
                return Ok(());
            };
            if generation.revoked.is_cancelled() {
                self.release();
            } else if self.share.is_halted() {
                self.share.clear();
                let takeover = takeover::plan(
                    &self.client,
                    &self.config,
                    &self.first_partitions,
                    &generation.partitions,
                )
                .await?;
                // The commit fixes the start of a new group for all later owners.
                self.store(&takeover.new_starts).await?;
                self.share.begin(&self.client, takeover.ranges);
            }
            Ok(())
        })
    }

    /// Commits offsets in the current generation, and releases it if the coordinator has ended it.
    async fn store(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        let Some(generation) = self.generation.as_ref().filter(|_| !offsets.is_empty()) else {
            return Ok(());
        };
        let mut topics: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for ((topic, partition), offset) in offsets {
            topics
                .entry(topic)
                .or_default()
                .insert(*partition, CommittedOffset::at(*offset));
        }
        let topics: Vec<_> = topics.iter().map(|(topic, of)| (*topic, of)).collect();
        let member = Some((&generation.member_id, generation.id));
        match self
            .client
            .commit_as(&self.config.group, member, &topics)
            .await
        {
            Err(Error::Kafka { code, .. }) if ends_generation(code) => {
                self.release();
                let group = self.config.group.clone();
                Err(Error::PartitionsLost { group, code })
            }
            stored => stored,
        }
    }

    /// Gives up all partitions, which lets the member join the next generation.
    fn release(&mut self) {
        self.share.clear();
        self.generation = None;
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut consumer = f.debug_struct("Consumer");
        consumer
            .field("group", &self.config.group)
            .finish_non_exhaustive()
    }
}
