//! Finds out how far the copies among a source's topics may be behind their own sources.

use std::fmt;
use std::time::Duration;

use broker_client::OffsetSpec;
use broker_client::protocol::TopicName;
use broker_client::protocol::copies::Freshness;
use jiff::Timestamp;
use serde::Serialize;

use super::{LookupResults, OffsetLookup, SourceSnapshot, TopicSnapshot};
use crate::error::Error;

/// The time within which a working mirror reports again.
const REPORT_WAIT_S: i64 = 10;

/// A mirror's copy that may lack records which its source has had for over a minute.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct StaleCopy {
    /// The copy's name.
    pub topic: String,
    /// The time up to which it is complete, if a mirror has reported one; milliseconds since the epoch.
    pub complete_until_ms: Option<i64>,
}

impl fmt::Display for StaleCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self
            .complete_until_ms
            .and_then(|ms| Timestamp::from_second(ms / 1000).ok())
        {
            Some(time) => write!(
                f,
                "the copy {} may lack all records since {time}",
                self.topic
            ),
            None => write!(f, "no mirror reports on the copy {}", self.topic),
        }?;
        f.write_str(
            "; `logferry mirror status` says why; run `logferry mirror promote` only if its source is gone for good",
        )
    }
}

impl TopicSnapshot {
    fn freshness(&self) -> Option<Freshness> {
        let logs = self.partitions.iter();
        logs.filter_map(|p| p.offsets.as_ref().ok()?.freshness)
            .min()
    }

    pub(crate) fn is_stale_copy(&self, now_ms: i64) -> bool {
        self.freshness()
            .is_some_and(|oldest| oldest.is_stale(now_ms))
    }
}

impl SourceSnapshot {
    pub(crate) fn stale_copies(&self, now_ms: i64) -> impl Iterator<Item = StaleCopy> {
        self.topics.iter().filter_map(move |topic| {
            let oldest = topic.freshness()?;
            oldest.is_stale(now_ms).then(|| StaleCopy {
                topic: topic.topic.to_string(),
                complete_until_ms: oldest.time_ms(),
            })
        })
    }

    /// Returns the time, at most `now_ms`, up to which all logs have the records that producers wrote.
    pub(crate) fn complete_until_ms(&self, now_ms: i64) -> Option<i64> {
        let mut copies = self.logs().filter_map(|(.., log)| log.freshness);
        copies.try_fold(now_ms, |until, freshness| {
            Some(until.min(freshness.time_ms()?))
        })
    }
}

impl OffsetLookup<'_> {
    /// Returns the ends of logs. A load that starts just as an hour's grace ends waits for the mirror's next report.
    pub(super) async fn fresh_ends(
        &self,
        topic: &TopicName,
        partitions: &[i32],
    ) -> Result<LookupResults, Error> {
        let just_before = self
            .complete_at_ms
            .map_or(0..0, |ms| ms - REPORT_WAIT_S * 1000..ms);
        let mut waits = 0..REPORT_WAIT_S;
        loop {
            let ends = self.list(topic, partitions, OffsetSpec::Latest).await?;
            if !ends
                .values()
                .flatten()
                .any(|end| just_before.contains(&end.timestamp))
                || waits.next().is_none()
            {
                return Ok(ends);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}
