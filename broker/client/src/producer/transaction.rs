//! A producer whose records all belong to one transaction.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use super::Producer;
use super::transaction_manager::TransactionManager;
use crate::client::Client;
use crate::config::{Acks, ProducerConfig};
use crate::error::{Error, Result};

/// One transaction. `read_committed` consumers see all its records or none. If it is dropped, they wait for its timeout
/// or for the next producer with its id.
#[derive(Debug)]
pub struct Transaction {
    producer: Producer,
    progress: Arc<TransactionProgress>,
}

/// The knowledge that a transaction shares with its partitions' senders.
#[derive(Debug)]
pub(super) struct TransactionProgress {
    pub(super) holder: TransactionManager,
    /// True once the coordinator may know a partition.
    pub(super) has_begun: AtomicBool,
    /// The first failure of a record.
    pub(super) failure: OnceLock<Error>,
}

impl Client {
    /// Begins a transaction, which the broker aborts `timeout` after its first record. This fences an earlier producer
    /// with the same id, and aborts its open transaction. The producer is always idempotent.
    ///
    /// Cancel safe, but the takeover may or may not have happened.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`]; [`Error::Kafka`], such as `INVALID_TRANSACTION_TIMEOUT`; [`Error::Timeout`].
    pub async fn transaction(
        &self,
        transactional_id: &str,
        timeout: Duration,
        config: ProducerConfig,
    ) -> Result<Transaction> {
        let config = ProducerConfig {
            acks: Acks::All,
            idempotent: true,
            ..config
        };
        config.validate()?;
        let holder = TransactionManager::take(self, transactional_id, timeout).await?;
        let progress = Arc::new(TransactionProgress {
            holder,
            has_begun: AtomicBool::new(false),
            failure: OnceLock::new(),
        });
        Ok(Transaction {
            producer: self.producer_with(config, None, Some(Arc::clone(&progress)))?,
            progress,
        })
    }
}

impl Transaction {
    /// Returns the producer of the transaction's records.
    #[must_use]
    pub const fn producer(&self) -> &Producer {
        &self.producer
    }

    /// Sends the queued records, stops the producer and commits.
    ///
    /// # Errors
    /// The first failure of a record, after which nothing is committed; or the coordinator's refusal. After
    /// [`Error::Timeout`] or another failure without a code, the commit may have happened.
    pub async fn commit(&self) -> Result<()> {
        let closed = self.producer.clone().close().await;
        self.progress.failure.get().cloned().map_or(closed, Err)?;
        self.end(true).await
    }

    /// Stops the producer and aborts.
    ///
    /// # Errors
    /// The coordinator's refusal, or [`Error::Timeout`]. The broker then aborts after the transaction's timeout.
    pub async fn abort(&self) -> Result<()> {
        self.producer.inner.stop.cancel();
        self.end(false).await
    }

    async fn end(&self, commits: bool) -> Result<()> {
        if !self.progress.has_begun.load(Ordering::Acquire) {
            return Ok(());
        }
        let (begun, attempts) = (Instant::now(), AtomicUsize::new(0));
        let count = || {
            attempts.fetch_add(1, Ordering::Relaxed);
        };
        match self.progress.holder.end(commits, count).await {
            // The refusal of a retry says nothing about an earlier attempt, whose response may have been lost.
            Err(error @ Error::Kafka { .. }) if commits && attempts.load(Ordering::Relaxed) > 1 => {
                Err(Error::Timeout {
                    operation: "EndTxn",
                    topic: None,
                    partition: None,
                    offset: None,
                    after: begun.elapsed(),
                    source: Some(Box::new(error)),
                })
            }
            ended => ended,
        }
    }
}
