//! Consumers that share a topic without a coordinator, by Algorithm 1 of the Kafka paper (Kreps, Narkhede and Rao,
//! 2011).
//!
//! ```text
//!  /consumers/<group>/ids/<consumer>               ephemeral    the subscription
//!                    /owners/<topic>/<partition>   ephemeral    the consumer that reads it
//!                    /offsets/<topic>/<partition>  persistent   the next offset to read
//!
//!  members or partitions change ─► split ─► stop, commit, release ─► claim ─► read offsets ─► fetch
//!                                    ▲                                 │ conflict
//!                                    └───────── release, wait ◄────────┘
//! ```
//!
//! All of this happens inside [`Consumer::next`], so a partition never moves while the caller processes a batch,
//! unless the session expires.

mod config;
mod error;
mod nodes;
mod registry;
mod split;
mod takeover;

use std::fmt;
use std::time::Duration;

use broker_common::causes::in_full;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, warn};

pub use self::config::ConsumerConfig;
pub use self::error::Error;
use self::error::Result;
use self::nodes::TopicNode;
use self::registry::{GroupRegistry, MembersWatch, each};
use crate::assignment::Assignment;
pub use crate::assignment::Batch;
use crate::client::Client;
use crate::config::{Clock as _, SystemClock};
pub use crate::position::Position;

/// The bounds of the pause between attempts. Between them, it is an eighth of the time spent so far.
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The time between warnings about a failure that lasts.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// One member of a group. Each record reaches one member at a time, and the group at least once.
///
/// Dropping it leaves the group without a commit; [`close`](Self::close) commits first.
///
/// ```no_run
/// use broker_client::zookeeper::consumer::{Consumer, ConsumerConfig, Error};
///
/// # async fn read(client: broker_client::Client, config: ConsumerConfig) -> Result<(), Error> {
/// let mut consumer = Consumer::open(&client, config).await?;
/// while let Some(batch) = consumer.next().await? {
///     println!("{}: {:?}", batch.partition, batch.offsets);
///     consumer.mark(&batch, batch.offsets.end);
/// }
/// consumer.close().await
/// # }
/// ```
pub struct Consumer {
    client: Client,
    config: ConsumerConfig,
    id: String,
    registry: GroupRegistry,
    watch: Option<MembersWatch>,
    share: Assignment,
    has_begun: bool,
    refresh_at: Instant,
    commit_at: Instant,
}

/// A series of failed attempts.
#[derive(Debug)]
struct RetryState {
    since: Instant,
    warned: Instant,
}

impl Consumer {
    /// Opens a session. The consumer joins the group at the first call of [`next`](Self::next).
    ///
    /// # Errors
    /// The settings are invalid, the topic does not exist, or ZooKeeper does not answer within the session timeout.
    pub async fn open(client: &Client, config: ConsumerConfig) -> Result<Self> {
        config.validate()?;
        client.current_topic(&config.topic).await?;
        let mut host = config.host.clone();
        host.retain(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-'));
        let (random, ..) = uuid::Uuid::new_v4().as_fields();
        let id = format!(
            "{}_{host}-{}-{random:08x}",
            config.group,
            SystemClock.now_ms()
        );
        Ok(Self {
            client: client.clone(),
            registry: GroupRegistry::open(&config, &id).await?,
            config,
            id,
            watch: None,
            share: Assignment::default(),
            has_begun: false,
            refresh_at: Instant::now(),
            commit_at: Instant::now(),
        })
    }

    /// Returns the consumer's name in the registries.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Waits for a batch, and meanwhile commits, rebalances and replaces an expired session. Returns `None` once this
    /// consumer's assignment is delivered up to [`ConsumerConfig::end`].
    ///
    /// A batch is returned only within a third of the session timeout after ZooKeeper's quorum has confirmed the
    /// session. Other members wait for a consumer that does not call this.
    ///
    /// Cancel safe, but an interrupted rebalance starts over. A call after an error tries again.
    ///
    /// # Errors
    /// An outage of ZooKeeper or a conflict outlasts [`ConsumerConfig::patience`], a node holds junk, a stored offset
    /// is outside the log, or a fetch fails.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        loop {
            let mut trouble = None;
            while self.has_chores() {
                match Box::pin(self.do_chores()).await {
                    Ok(()) => break,
                    Err(error) => {
                        RetryState::endure(&mut trouble, error, self.config.patience).await?;
                    }
                }
            }
            if let Some(batch) = self.share.take_batch() {
                return Ok(Some(batch));
            }
            if self.config.end.is_some() && self.share.is_at_end() {
                return Ok(None);
            }
            tokio::select! {
                biased;
                () = fired(&mut self.watch) => self.refresh_at = Instant::now(),
                received = self.share.receive() => match received {
                    // The assignment is halted, and the rebalance reports or accepts the gap.
                    Ok(()) | Err(crate::Error::OffsetOutOfRange { .. }) => {}
                    Err(error) => return Err(error.into()),
                },
                () = sleep_until(self.refresh_at.min(self.commit_at)) => {}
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
    /// [`Error::Fenced`] if the session has expired or a partition has another owner; [`Error::Request`] if ZooKeeper
    /// refuses, or fails for a session timeout.
    pub async fn commit(&mut self) -> Result<()> {
        let mut trouble = None;
        loop {
            match self.commit_once().await {
                Err(error @ Error::Request { .. }) => {
                    RetryState::endure(&mut trouble, error, self.config.ensemble.session_timeout)
                        .await?;
                }
                committed => return committed,
            }
        }
    }

    /// Commits and leaves the group, whose other members take over at once.
    ///
    /// # Errors
    /// As [`commit`](Self::commit). The consumer leaves in any case.
    pub async fn close(mut self) -> Result<()> {
        self.share.halt();
        let committed = self.commit().await;
        self.registry.close().await;
        committed
    }

    fn has_chores(&self) -> bool {
        self.share.is_halted()
            || self.registry.has_ended()
            || Instant::now() >= self.refresh_at.min(self.commit_at)
            || (self.share.has_batch() && !self.registry.is_certain())
    }

    async fn do_chores(&mut self) -> Result<()> {
        if self.registry.has_ended() {
            self.share.clear();
            self.watch = None;
            self.registry = GroupRegistry::open(&self.config, &self.id).await?;
            warn!(
                consumer = self.id,
                "the ZooKeeper session has ended, joining again; records since the last commit will be repeated"
            );
        }
        if Instant::now() >= self.commit_at {
            self.commit_once().await?;
            self.commit_at = Instant::now() + self.config.commit_interval;
        }
        if self.share.is_halted() || Instant::now() >= self.refresh_at {
            self.rebalance().await?;
            self.refresh_at = Instant::now() + self.config.refresh_interval;
        }
        if self.share.has_batch() && !self.registry.is_certain() {
            self.registry.confirm().await?;
        }
        Ok(())
    }

    /// Runs Algorithm 1, unless the consumer already reads the assignment that it would get.
    async fn rebalance(&mut self) -> Result<()> {
        let topic = self.client.current_topic(&self.config.topic).await?;
        let partitions: Vec<i32> = topic.partitions.iter().map(|p| p.partition).collect();
        let members = self.registry.members(&mut self.watch).await?;
        let wanted = split::share_of(&self.id, members, &partitions);
        let named: Vec<_> = wanted.iter().map(|p| (topic.name.clone(), *p)).collect();
        if self.share.reads(&named) {
            return Ok(());
        }
        self.share.halt();
        self.commit_once().await?;
        self.share.clear();
        self.registry.release().await?;
        if let Err(error) = self.registry.claim(&wanted).await {
            self.registry.release().await?;
            return Err(error);
        }
        let present = TopicNode {
            // If the offsets vanish under a running group, `start` must not skip records: all partitions count as new.
            partitions: if self.has_begun { 0 } else { partitions.len() },
            topic_id: topic.topic_id.map(|id| id.to_string()),
        };
        let origin = self.registry.origin(present).await?;
        let first = origin.map_or(0, |origin| origin.partitions);
        let ranges =
            takeover::ranges(&self.client, &self.config, &self.registry, &wanted, first).await?;
        self.share.begin(&self.client, ranges);
        self.has_begun = true;
        debug!(consumer = self.id, partitions = ?wanted, "rebalanced");
        Ok(())
    }

    async fn commit_once(&mut self) -> Result<()> {
        let (registry, offsets) = (&self.registry, self.share.uncommitted());
        if let Some(((_, partition), _)) = offsets.first().filter(|_| registry.has_ended()) {
            return Err(registry.fenced(*partition));
        }
        let results = each(offsets.clone(), |((_, p), offset)| {
            registry.commit(p, offset)
        })
        .await;
        let mut outcome = Ok(());
        for ((partition, offset), result) in offsets.into_iter().zip(results) {
            match result {
                Ok(()) => self.share.set_committed(&partition, offset),
                Err(error @ Error::Fenced { .. }) => {
                    self.share.lose(&partition);
                    outcome = Err(error);
                }
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        outcome
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut consumer = f.debug_struct("Consumer");
        consumer.field("id", &self.id).finish_non_exhaustive()
    }
}

impl RetryState {
    /// Pauses before the next attempt, or returns the error if there will be none.
    async fn endure(trouble: &mut Option<Self>, error: Error, patience: Duration) -> Result<()> {
        let now = Instant::now();
        let trouble = trouble.get_or_insert(Self {
            since: now,
            warned: now,
        });
        let spent = now - trouble.since;
        if !error.may_pass() || spent >= patience {
            return Err(error);
        }
        if now - trouble.warned >= WARN_EVERY || matches!(error, Error::Fenced { .. }) {
            trouble.warned = now;
            warn!(error = in_full(&error), "the consumer is paused, retrying");
        }
        sleep((spent / 8).clamp(MIN_BACKOFF, MAX_BACKOFF)).await;
        Ok(())
    }
}

/// Waits for the watch and removes it. Cancel safe.
async fn fired(watch: &mut Option<MembersWatch>) {
    match watch {
        Some(pending) => pending.await,
        None => std::future::pending().await,
    }
    *watch = None;
}
