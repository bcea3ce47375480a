//! Publishes an audited producer's counts: at the end of each window, and when it closes.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use broker_common::causes::in_full;
use broker_protocol::ids::TopicName;
use futures::future::join_all;
use tokio::sync::{Mutex, Notify};
use tracing::warn;

use super::window_counts::{WindowCount, window_start};
use super::{Producer, ProducerRecord, ProducerShared};
use crate::audit::{self, AuditOptions, Count, MAX_SERVER_BYTES};
use crate::client::Client;
use crate::config::ProducerConfig;
use crate::error::{Error, Result};

/// The open windows of a topic at which the counts are published early.
pub(super) const MAX_OPEN_WINDOWS: usize = 4096;
/// The counts that are kept through an outage. The audit notices the sequences of older ones.
const MAX_UNSENT: usize = 100_000;
/// The longest time between two readings of the clock, which may be set, and between two attempts.
const TICK: Duration = Duration::from_secs(1);

/// The state of a producer's audit.
#[derive(Debug)]
pub(super) struct AuditState {
    pub(super) server: Arc<str>,
    pub(super) window_ms: i64,
    /// Asks for an early publication.
    pub(super) crowded: Arc<Notify>,
    topic: TopicName,
    /// The counts are sent reliably, whatever the settings for the records are.
    producer: Producer,
    /// The counts that the broker has not confirmed. The lock also keeps publications in order.
    unsent: Mutex<VecDeque<Count>>,
}

impl Client {
    /// Creates a producer that marks each record with its server and sequence, and publishes
    /// [counts](crate::audit::Count). A record counts once [`Producer::send`] has accepted it, so the audit reports a
    /// record that later fails as missing. End with [`Producer::close`].
    ///
    /// # Errors
    /// [`Error::InvalidConfig`]; any error of [`Client::create_topic`] if the topic of the counts is absent.
    pub async fn audited_producer(
        &self,
        config: ProducerConfig,
        options: AuditOptions,
    ) -> Result<Producer> {
        let counts = AuditState::new(self, &config, options)?;
        self.require_counts_topic(&counts.topic).await?;
        let crowded = Arc::clone(&counts.crowded);
        let producer = self.producer_with(config, Some(counts), None)?;
        let publishing = publish_each_window(Arc::downgrade(&producer.inner), crowded);
        let stop = producer.inner.stop.clone();
        self.inner.tasks.spawn(async move {
            stop.run_until_cancelled(publishing).await;
        });
        Ok(producer)
    }
}

impl AuditState {
    fn new(client: &Client, config: &ProducerConfig, options: AuditOptions) -> Result<Self> {
        let invalid = |field, problem: String| Error::InvalidConfig { field, problem };
        let (instance, ..) = uuid::Uuid::new_v4().as_fields();
        let server = format!("{}/{instance:08x}", options.host);
        if options.host.is_empty() || server.len() > MAX_SERVER_BYTES {
            let most = MAX_SERVER_BYTES - (server.len() - options.host.len());
            return Err(invalid(
                "audit host",
                format!("must have 1 to {most} bytes"),
            ));
        }
        let window_ms = audit::window_ms(options.window).ok_or_else(|| {
            let problem = "must be whole seconds that divide an hour";
            invalid("audit window", problem.to_owned())
        })?;
        let topic = TopicName::new(options.counts_topic)
            .map_err(|error| invalid("audit topic", format!("is not usable: {error}")))?;
        Ok(Self {
            server: server.into(),
            window_ms,
            crowded: Arc::default(),
            topic,
            producer: client.producer(ProducerConfig {
                delivery_timeout: config.delivery_timeout,
                linger: Duration::ZERO,
                clock: Arc::clone(&config.clock),
                ..ProducerConfig::default()
            })?,
            unsent: Mutex::default(),
        })
    }

    /// Closes the open windows of all topics, and sends their counts after any that failed before.
    pub(super) async fn publish(&self, producer: &ProducerShared, closing: bool) -> Result<()> {
        let mut unsent = self.unsent.lock().await;
        let excess = unsent.len().saturating_sub(MAX_UNSENT);
        if excess > 0 {
            warn!(
                excess,
                "dropping the oldest audit counts, which could not be sent"
            );
            unsent.drain(..excess);
        }
        let now_ms = producer.config.clock.now_ms();
        let idle_start_ms = window_start(now_ms - self.window_ms, self.window_ms);
        for (topic, state) in &mut producer.state.lock().topics {
            let counts = state.tally.take(idle_start_ms);
            let last = counts.len() - 1;
            unsent.extend(counts.into_iter().enumerate().map(|(index, counted)| {
                self.count(topic, counted, now_ms, closing && index == last)
            }));
        }
        self.send(&mut unsent).await
    }

    fn count(&self, topic: &TopicName, counted: WindowCount, now_ms: i64, closing: bool) -> Count {
        Count {
            version: audit::version(),
            topic: topic.to_string(),
            server: self.server.to_string(),
            window_start_ms: counted.window_start_ms,
            window_end_ms: counted.window_start_ms.saturating_add(self.window_ms),
            count: counted.records,
            bytes: counted.bytes,
            first_sequence: counted.first,
            last_sequence: counted.last,
            sent_ms: Some(now_ms),
            closing,
        }
    }

    /// Sends the counts, and forgets them if all arrive. The audit ignores a count that comes twice.
    async fn send(&self, unsent: &mut VecDeque<Count>) -> Result<()> {
        let mut deliveries = Vec::new();
        for count in unsent.iter() {
            let json = serde_json::to_vec(count).unwrap_or_default();
            let record = ProducerRecord::new(self.topic.clone(), json);
            deliveries.push(
                self.producer
                    .send(record.with_key(count.server.clone()))
                    .await?,
            );
        }
        for delivered in join_all(deliveries).await {
            delivered?;
        }
        unsent.clear();
        Ok(())
    }
}

/// Runs until the producer is closed or dropped.
async fn publish_each_window(producer: Weak<ProducerShared>, crowded: Arc<Notify>) {
    let (mut window, mut is_crowded, mut is_failing) = (None, false, false);
    while let Some(inner) = producer.upgrade()
        && let Some(counts) = &inner.counts
    {
        let now_ms = inner.config.clock.now_ms();
        let start_ms = window_start(now_ms, counts.window_ms);
        let has_ended = window.replace(start_ms).is_some_and(|old| old != start_ms);
        let published = if has_ended || is_crowded {
            counts.publish(&inner, false).await
        } else {
            counts.send(&mut *counts.unsent.lock().await).await
        };
        if let (Err(error), false) = (&published, is_failing) {
            warn!(
                error = in_full(error),
                "cannot publish audit counts, retrying"
            );
        }
        is_failing = published.is_err();
        let left = Duration::from_millis((start_ms + counts.window_ms).abs_diff(now_ms));
        drop(inner);
        let waited = tokio::time::timeout(left.min(TICK), crowded.notified()).await;
        is_crowded = waited.is_ok();
    }
}
