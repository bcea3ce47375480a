//! Verifies a copy by comparing it with its source, offset by offset.
//!
//! ```text
//!  offset range of each side ─► common range ─► compare batch checksums, then records if they differ
//! ```
//! Identical batches are never decompressed. Checksums are recomputed on both sides, which also detects disk
//! corruption. Records that are not copied yet, or are below one side's log start, do not count as
//! differences.

#![expect(
    clippy::result_large_err,
    reason = "the fields of `VerifyError` are public, so they cannot be boxed"
)]

mod compare;
mod report;

use std::ops::Range;

use broker_client::description::TopicDescription;
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, Error, FetchOptions, IsolationLevel, TopicMetadata, TopicSetting};
use futures::StreamExt as _;
use futures::future::BoxFuture;

use compare::{LogCursor, MayLack, compare};
pub use report::{Compared, Difference, PartitionReport, Side, What};

const MAX_CONCURRENT_PARTITIONS: usize = 4;

/// The reason that a topic cannot be compared.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    /// One side has no such topic.
    #[error("there is no topic {topic} at the {side}")]
    NoTopic {
        /// The topic.
        topic: TopicName,
        /// The affected side.
        side: Side,
    },
    /// One side does not respond.
    #[error("topic {topic}: the request to the {side} failed")]
    Unanswered {
        /// The topic.
        topic: TopicName,
        /// The affected side.
        side: Side,
        /// The cause.
        source: Error,
    },
    /// The topics have the same name but different ids.
    #[error(
        "topic {topic} has different ids at the source and the copy: it was recreated on one side, or the copy \
         does not preserve offsets"
    )]
    OtherTopic {
        /// The topic.
        topic: TopicName,
    },
    /// The copy has more partitions than the source.
    #[error(
        "topic {topic} has {copy} partitions in the copy and {source_partitions} at the source"
    )]
    MorePartitions {
        /// The topic.
        topic: TopicName,
        /// In the copy.
        copy: usize,
        /// At the source.
        source_partitions: usize,
    },
}

/// Compares the copy `topic` with its original, which may have another name.
/// Returns the reports in partition order, omitting
/// partitions that the copy does not have yet.
///
/// Memory: four partitions at a time, each with what two range readers hold and one batch of each side decompressed.
///
/// # Errors
/// The topics cannot be compared. Problems of a single partition are in its report.
pub fn verify<'a>(
    source: &'a Client,
    copy: &'a Client,
    topic: &'a TopicName,
) -> BoxFuture<'a, Result<Vec<PartitionReport>, VerifyError>> {
    Box::pin(async move {
        let mut both = TopicPair {
            source,
            copy,
            topic,
            original: topic.clone(),
        };
        let partitions = both.check().await?;
        let source_settings = both.settings(Side::Source).await?;
        let copy_settings = both.settings(Side::Copy).await?;
        let original = TopicDescription::new(&both.original, &source_settings);
        let copy = TopicDescription::new(topic, &copy_settings);
        let may_lack = MayLack {
            source: original.is_compacted(),
            copy: copy.is_compacted() || original.is_purged(),
        };

        // Query the copy first: the source can only move further ahead meanwhile.
        let copied = both
            .ends(Side::Copy, &partitions, IsolationLevel::ReadUncommitted)
            .await?;
        let there = both
            .ends(Side::Source, &partitions, IsolationLevel::ReadUncommitted)
            .await?;
        let stable = both
            .ends(Side::Source, &partitions, IsolationLevel::ReadCommitted)
            .await?;
        let logs = partitions
            .iter()
            .zip(there.into_iter().zip(copied).zip(stable));
        let reports = logs.map(|(&partition, ((there, copied), stable))| {
            both.partition(
                partition,
                there,
                copied,
                may_lack,
                Restored {
                    end: copy.restored_end(partition),
                    stable_end: stable.end,
                },
            )
        });
        let reports = futures::stream::iter(reports.collect::<Vec<_>>());
        Ok(reports.buffered(MAX_CONCURRENT_PARTITIONS).collect().await)
    })
}

/// The restored part of a copy. To compare it, the source must say which transactions it has aborted.
#[derive(Clone, Copy)]
struct Restored {
    end: i64,
    /// The offset up to which the source can say that.
    stable_end: i64,
}

/// A topic on both sides.
struct TopicPair<'a> {
    source: &'a Client,
    copy: &'a Client,
    topic: &'a TopicName,
    /// Its name at the source.
    original: TopicName,
}

impl TopicPair<'_> {
    const fn client(&self, side: Side) -> &Client {
        match side {
            Side::Source => self.source,
            Side::Copy => self.copy,
        }
    }

    const fn name(&self, side: Side) -> &TopicName {
        match side {
            Side::Source => &self.original,
            Side::Copy => self.topic,
        }
    }

    fn unanswered(&self, side: Side) -> impl Fn(Error) -> VerifyError {
        let topic = self.topic.clone();
        move |source| VerifyError::Unanswered {
            topic: topic.clone(),
            side,
            source,
        }
    }

    async fn metadata(&self, side: Side) -> Result<TopicMetadata, VerifyError> {
        let only = std::slice::from_ref(self.name(side));
        let found = self.client(side).topics(Some(only)).await;
        let mut found = found.map_err(self.unanswered(side))?;
        let topic = found.pop().filter(|topic| topic.error.is_none());
        topic.ok_or_else(|| VerifyError::NoTopic {
            topic: self.name(side).clone(),
            side,
        })
    }

    /// Finds the original by the copy's id, and returns the copy's partitions.
    async fn check(&mut self) -> Result<Vec<i32>, VerifyError> {
        let copy = self.metadata(Side::Copy).await?;
        let source = self.source.counterpart_of(&copy).await;
        let Some(source) = source.map_err(self.unanswered(Side::Source))? else {
            if let Ok(Some(origin)) = self.copy.topic_origin(self.topic).await {
                self.original = origin.topic;
            }
            self.metadata(Side::Source).await?;
            return Err(VerifyError::OtherTopic {
                topic: self.topic.clone(),
            });
        };
        self.original = source.name;
        if copy.partitions.len() > source.partitions.len() {
            return Err(VerifyError::MorePartitions {
                topic: self.topic.clone(),
                copy: copy.partitions.len(),
                source_partitions: source.partitions.len(),
            });
        }
        let mut numbers: Vec<i32> = copy.partitions.iter().map(|one| one.partition).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    async fn settings(&self, side: Side) -> Result<Vec<TopicSetting>, VerifyError> {
        let settings = self.client(side).topic_settings(self.name(side));
        settings.await.map_err(self.unanswered(side))
    }

    /// Returns each partition's offset range.
    async fn ends(
        &self,
        side: Side,
        partitions: &[i32],
        isolation: IsolationLevel,
    ) -> Result<Vec<Range<i64>>, VerifyError> {
        let logs = self
            .client(side)
            .log_ranges(self.name(side), partitions, isolation);
        let logs = logs.await.and_then(|logs| logs.into_values().collect());
        logs.map_err(self.unanswered(side))
    }

    async fn partition(
        &self,
        partition: i32,
        there: Range<i64>,
        copied: Range<i64>,
        may_lack: MayLack,
        restored: Restored,
    ) -> PartitionReport {
        let start = there.start.max(copied.start);
        let (source_end, source_isolation) = match start < restored.end {
            true => (restored.stable_end, IsolationLevel::ReadCommitted),
            false => (there.end, IsolationLevel::ReadUncommitted),
        };
        let range = start..source_end.min(copied.end).max(start);
        let reader = |side, isolation| {
            let options = FetchOptions {
                isolation,
                ..FetchOptions::default()
            };
            let fetch = self.client(side).fetch_range(
                self.name(side).clone(),
                partition,
                range.clone(),
                options,
            );
            LogCursor::new(side, range.clone(), fetch, restored.end)
        };
        let mut compared = compare(
            reader(Side::Source, source_isolation),
            reader(Side::Copy, IsolationLevel::ReadUncommitted),
            may_lack,
        )
        .await;
        if copied.end > there.end {
            compared.add(there.end.max(copied.start)..copied.end, What::Extra);
        }
        // An empty copy begins where its source does.
        if !copied.is_empty() && copied.end < there.start {
            compared.add(copied.end..there.start, What::Lost);
        }
        PartitionReport {
            topic: self.topic.clone(),
            partition,
            source: there,
            copy: copied,
            range,
            compared,
        }
    }
}
