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

use std::collections::BTreeMap;
use std::fmt;

use broker_protocol::ids::{TopicId, TopicName};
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
use crate::position::look_up;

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
    /// The offset of [`ConsumerConfig::start`] in each partition when the consumer was opened.
    starts: BTreeMap<TopicPartition, i64>,
    /// The ids that the topics had then.
    topic_ids: BTreeMap<TopicName, Option<TopicId>>,
    /// True if the last commit timed out.
    has_timed_out: bool,
    membership: Membership,
    generation: Option<Generation>,
    assignment: Assignment,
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
            let (mut starts, mut topic_ids) = (BTreeMap::new(), BTreeMap::new());
            for topic in &config.topics {
                let metadata = client.current_topic(topic).await?;
                let partitions: Vec<_> = metadata.partitions.iter().map(|p| p.partition).collect();
                for (partition, start) in look_up(client, topic, &partitions, config.start).await? {
                    starts.insert((topic.clone(), partition), start);
                }
                topic_ids.insert(topic.clone(), metadata.topic_id);
            }
            Ok(Self {
                membership: Membership::start(client, &config),
                client: client.clone(),
                config,
                starts,
                topic_ids,
                has_timed_out: false,
                generation: None,
                assignment: Assignment::default(),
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
            if self.config.end.is_some() && self.assignment.is_at_end() {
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
    /// [`Error::PartitionsLost`], after which the consumer joins again; [`Error::Kafka`]; [`Error::Timeout`].
    pub async fn commit(&mut self) -> Result<()> {
        let offsets = self.assignment.uncommitted();
        let stored = self.store(&offsets).await;
        self.has_timed_out = matches!(stored, Err(Error::Timeout { .. }));
        stored?;
        for (partition, offset) in &offsets {
            self.assignment.set_committed(partition, *offset);
        }
        Ok(())
    }

    /// Commits, unless the last commit timed out, and leaves the group, whose other members take over at once.
    ///
    /// # Errors
    /// As [`commit`](Self::commit). The consumer leaves in any case.
    pub async fn close(mut self) -> Result<()> {
        self.assignment.halt();
        let committed = match self.has_timed_out {
            true => Ok(()),
            false => self.commit().await,
        };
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
            } else if self.assignment.is_halted() {
                self.assignment.clear();
                let takeover = takeover::plan(
                    &self.client,
                    &self.config,
                    &self.starts,
                    &generation.partitions,
                )
                .await?;
                // The commit fixes the start of a new group for all later owners.
                self.store(&takeover.new_starts).await?;
                self.assignment.begin(&self.client, takeover.ranges);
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
        for topic in topics.keys().copied() {
            // Batches of a deleted topic may still be buffered, and their offsets mean nothing in its successor.
            let current = self.client.current_topic(topic).await?.topic_id;
            if self.topic_ids.get(topic).is_some_and(|id| *id != current) {
                let topic = topic.clone();
                return Err(Error::TopicReplaced { topic });
            }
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
        self.assignment.clear();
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
