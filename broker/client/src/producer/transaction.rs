//! A producer whose records all belong to transactions, one at a time.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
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
    /// The number of transactions that the producer has committed.
    pub(super) number: AtomicU64,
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
            number: AtomicU64::new(0),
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

    /// Sends the queued records, commits, and begins the producer's next transaction. Unlike another
    /// [`Client::transaction`], this never takes the id back from a producer that has fenced this one.
    ///
    /// No clone of the producer may send meanwhile. Not cancel safe.
    ///
    /// # Errors
    /// See [`commit`](Self::commit). Only [`abort`](Self::abort) may follow an error.
    pub async fn commit_and_continue(&mut self) -> Result<()> {
        let flushed = self.producer.flush().await;
        self.progress.failure.get().cloned().map_or(flushed, Err)?;
        self.end(true).await?;
        self.progress.has_begun.store(false, Ordering::Release);
        self.progress.number.fetch_add(1, Ordering::AcqRel);
        Ok(())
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
