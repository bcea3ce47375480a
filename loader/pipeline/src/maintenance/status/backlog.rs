//! `.logferry/backlog`: the oldest log ends that a load has seen and not reached. It is advisory.
//!
//! The records' own times cannot tell how long they have waited, because a producer may send old ones.

use std::collections::BTreeMap;

use loader_dataset::DatasetLocation;
use loader_store::StorePath;
use serde::{Deserialize, Serialize};

use super::PartitionStatus;
use crate::advisory;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Backlog {
    /// The time at which the logs had these ends.
    pub(super) since_ms: i64,
    /// By `TOPIC-PARTITION`, for the logs that the dataset was behind.
    ends: BTreeMap<String, i64>,
}

fn path(place: &DatasetLocation) -> StorePath {
    place.layout.hidden().join("backlog")
}

fn key(log: &PartitionStatus) -> String {
    format!("{}-{}", log.topic, log.partition)
}

fn behind(logs: &[PartitionStatus]) -> impl Iterator<Item = &PartitionStatus> {
    logs.iter().filter(|log| log.lag > Some(0))
}

impl Backlog {
    fn of(logs: &[PartitionStatus], now_ms: i64) -> Option<Self> {
        let ends = behind(logs).filter_map(|log| Some((key(log), log.log_end?)));
        let ends = BTreeMap::from_iter(ends);
        (!ends.is_empty()).then_some(Self {
            since_ms: now_ms,
            ends,
        })
    }

    /// Returns true if a log still has records before its noted end. One that has become shorter is another log.
    fn is_open(&self, logs: &[PartitionStatus]) -> bool {
        behind(logs).any(|log| {
            let noted = self.ends.get(&key(log)).copied();
            noted.is_some() && log.end < noted && noted <= log.log_end
        })
    }

    async fn read(place: &DatasetLocation) -> Option<Self> {
        advisory::read(place, &path(place)).await
    }

    /// Returns the time since which some of these logs' records have waited, if a load has noted it.
    pub(super) async fn waiting_since(
        place: &DatasetLocation,
        logs: &[PartitionStatus],
    ) -> Option<i64> {
        behind(logs).next()?;
        let backlog = Self::read(place).await?;
        backlog.is_open(logs).then_some(backlog.since_ms)
    }

    /// Notes the present ends, unless the dataset has yet to reach earlier ones.
    pub(super) async fn update(
        place: &DatasetLocation,
        logs: &[PartitionStatus],
        now_ms: i64,
    ) -> loader_store::Result<()> {
        let stored = Self::read(place).await;
        if stored.as_ref().is_some_and(|stored| stored.is_open(logs)) {
            return Ok(());
        }
        match Self::of(logs, now_ms) {
            Some(new) => {
                let text = advisory::encode(&new);
                place.store.replace(&path(place), text.into()).await
            }
            // After a rewind, an old note would count again.
            None if stored.is_some() => place.store.delete(&path(place)).await.map(drop),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(end: i64, log_end: i64) -> [PartitionStatus; 1] {
        [PartitionStatus {
            end: Some(end),
            log_end: Some(log_end),
            lag: Some(log_end - end),
            ..PartitionStatus::default()
        }]
    }

    #[test]
    fn a_backlog_ends_where_the_log_ended_when_it_was_seen() {
        assert_eq!(Backlog::of(&log(10, 10), 0), None);
        let backlog = Backlog::of(&log(10, 50), 0).unwrap();
        for (end, log_end, is_open) in [
            (10, 50, true),
            (49, 900, true),
            (50, 900, false),
            (3, 20, false),
        ] {
            assert_eq!(
                backlog.is_open(&log(end, log_end)),
                is_open,
                "{end} of {log_end}"
            );
        }
    }
}
