//! Writes a finite source of batches into a target, from the position that the target has. It is internal to logferry.

use std::num::NonZeroU64;
use std::time::Duration;

use broker_client::protocol::record::RecordBatch;
use futures::TryStreamExt;
use futures::future::try_join_all;
use futures::stream::BoxStream;
use tokio::time::Instant;

use crate::rate_limit::RateLimit;
use crate::target::{SourceTopic, Standing, Target, TargetError};

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// One topic to write.
#[derive(Debug)]
pub struct Refill {
    topic: SourceTopic,
    rate: RateLimit,
    /// The time for which the target may fail.
    patience: Duration,
    /// The records that the target has acknowledged.
    records: u64,
    failing_since: Option<Instant>,
}

/// The side that has failed.
#[derive(Debug)]
pub enum RefillError<E> {
    /// The source of the batches.
    Source(E),
    /// The target.
    Target(TargetError),
}

impl<E> From<TargetError> for RefillError<E> {
    fn from(error: TargetError) -> Self {
        Self::Target(error)
    }
}

/// Each item has the next batches of each partition.
type Deliveries<'a, E> = BoxStream<'a, Result<Vec<Vec<RecordBatch>>, E>>;

impl Refill {
    /// Prepares to write a topic.
    #[must_use]
    pub fn new(
        topic: SourceTopic,
        bytes_per_second: Option<NonZeroU64>,
        patience: Duration,
    ) -> Self {
        Self {
            topic,
            rate: RateLimit::new(bytes_per_second),
            patience,
            records: 0,
            failing_since: None,
        }
    }

    /// Writes all that `read` gives from each partition's position on, and returns the number of records.
    ///
    /// # Errors
    /// The source fails, or the target refuses or stays unavailable.
    pub async fn run<'a, E: Send>(
        mut self,
        target: &impl Target,
        read: impl Fn(Vec<i64>) -> Deliveries<'a, E> + Send + Sync,
    ) -> Result<u64, RefillError<E>> {
        loop {
            match self.attempt(target, &read).await {
                Err(RefillError::Target(error))
                    if error.is_retriable()
                        && self
                            .failing_since
                            .get_or_insert_with(Instant::now)
                            .elapsed()
                            < self.patience =>
                {
                    tracing::info!(%error, "asking the target for its position again");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                ended => return ended.map(|()| self.records),
            }
        }
    }

    async fn attempt<'a, T: Target, E: Send>(
        &mut self,
        target: &T,
        read: &(impl Fn(Vec<i64>) -> Deliveries<'a, E> + Sync),
    ) -> Result<(), RefillError<E>> {
        let followed = self.in_time(target.follow(self.topic.clone())).await?;
        for setting in &followed.left_out {
            tracing::warn!("the target has refused a setting of the topic: {setting}");
        }
        let partitions: Vec<_> = followed.partitions.into_iter().collect::<Result<_, _>>()?;
        let mut standings = self
            .in_time(try_join_all(partitions.iter().map(|at| target.look(at))))
            .await?;
        let mut deliveries = read(standings.iter().map(|at| at.log_end_offset).collect());
        let mut next = deliveries.try_next().await.map_err(RefillError::Source)?;
        if next.is_some()
            && self
                .in_time(try_join_all(
                    partitions.iter().map(|at| target.has_foreign_records(at)),
                ))
                .await?
                .contains(&true)
        {
            return Err(TargetError::Refused(format!(
                "producers have written to {} since the last restore",
                self.topic.name
            ))
            .into());
        }
        while let Some(mut delivery) = next {
            let send = async {
                while delivery.iter().any(|batches| !batches.is_empty()) {
                    self.rate.paid().await;
                    let share = self.take_share(&mut delivery);
                    let records: u64 = share
                        .iter()
                        .flatten()
                        .map(|batch| u64::from(batch.header().records_count.unsigned_abs()))
                        .sum();
                    tracing::debug!(records, "appending");
                    let appends =
                        Vec::from_iter(partitions.iter().zip(&mut standings).zip(share).map(
                            |((to, standing), batches)| append(target, to, standing, batches),
                        ));
                    self.in_time(try_join_all(appends)).await?;
                    (self.records, self.failing_since) = (self.records + records, None);
                }
                Ok::<_, TargetError>(())
            };
            let (sent, read) = tokio::join!(send, deliveries.try_next());
            sent?;
            next = read.map_err(RefillError::Source)?;
        }
        Ok(())
    }

    /// Takes as many batches as the rate allows at once.
    fn take_share(&self, delivery: &mut [Vec<RecordBatch>]) -> Vec<Vec<RecordBatch>> {
        let (limit, mut bytes) = (self.rate.answer_bytes(usize::MAX), 0);
        let take = |batches: &mut Vec<RecordBatch>| {
            let mut count = 0;
            while bytes < limit
                && let Some(batch) = batches.get(count)
            {
                (count, bytes) = (count + 1, bytes + batch.bytes().len());
            }
            batches.drain(..count).collect()
        };
        let share = delivery.iter_mut().map(take).collect();
        self.rate.spend(bytes);
        share
    }

    async fn in_time<T>(
        &self,
        call: impl Future<Output = Result<T, TargetError>> + Send,
    ) -> Result<T, TargetError> {
        let answer = tokio::time::timeout(self.patience, call).await;
        answer.unwrap_or_else(|_| {
            Err(TargetError::Unavailable(
                "the target does not respond".to_owned(),
            ))
        })
    }
}

async fn append<T: Target>(
    target: &T,
    to: &T::Partition,
    standing: &mut Standing,
    batches: Vec<RecordBatch>,
) -> Result<(), TargetError> {
    let Some(first) = batches.first().map(RecordBatch::header) else {
        return Ok(());
    };
    let is_empty = standing
        .leader_epoch
        .replace(first.partition_leader_epoch)
        .is_none();
    if T::KEEPS_OFFSETS && is_empty && first.base_offset > standing.log_end_offset {
        target.begin_at(to, first.base_offset).await?;
    }
    target.append(to, batches).await.map(drop)
}
