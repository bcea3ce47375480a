//! Searches a topic in a new cluster for the records that a dataset has loaded from the old one.
//!
//! A tool such as `MirrorMaker` keeps each record's key and value, and usually its time, but not its offset. A position holds
//! checksums of these for its last record, so the place where that record lies is the place to continue.

use std::collections::BTreeMap;
use std::ops::Range;

use broker_client::protocol::TopicName;
use broker_client::{Client, OffsetSpec};
use futures::{StreamExt as _, TryStreamExt as _};
use loader_dataset::manifest::PartitionState;

use super::loaded_records::{CopiedRecord, LoadedRecords, read_copy};
use super::snapshot::TopicSnapshot;
use crate::error::Error;
use crate::job::JobConfig;
use crate::job::clients::isolation;

/// A first search begins this long before the last load, and [`OFFSETS_BEFORE`] earlier still, and runs to the log's end.
const TIME_BEFORE_MS: i64 = 3_600_000;
const OFFSETS_BEFORE: i64 = 100_000;
/// The most places of one record that are kept. Two already make it ambiguous.
const MAX_PLACES: usize = 4;
const MAX_CONCURRENT_PARTITIONS: usize = 4;

/// The loaded records of one topic that are looked for.
pub(crate) struct RecordSearch<'a> {
    pub(crate) client: &'a Client,
    pub(crate) job: &'a JobConfig,
    /// The topic in the new cluster.
    pub(crate) topic: &'a TopicSnapshot,
    /// The positions in the old cluster.
    pub(crate) positions: Vec<&'a PartitionState>,
    /// Loaded records that are looked for in every partition, in case the copy is behind or partitioned otherwise.
    pub(crate) probes: LoadedRecords,
    pub(crate) last_load_ms: i64,
    /// True if the load is about to read the whole topic, which justifies searching all of it.
    pub(crate) is_exhaustive: bool,
}

#[derive(Debug, Clone, Copy)]
enum SearchScope {
    Recent,
    WholeLog,
}

/// The result of the search in one partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct PartitionFindings {
    log: Range<i64>,
    /// The offsets that hold the last record loaded from the partition with this number.
    places: Vec<i64>,
    /// That record's time.
    time_ms: Option<i64>,
    /// True if the new broker has set that time.
    has_new_time: bool,
    /// An offset that has that record's key and value, whatever its time.
    same_content: Option<i64>,
    /// The lowest time of a record that was read.
    oldest_ms: Option<i64>,
    /// The highest offset that is known to hold a loaded record.
    pub(crate) last_loaded: Option<i64>,
}

pub(crate) type Findings = BTreeMap<i32, PartitionFindings>;

impl RecordSearch<'_> {
    /// Searches each partition that has a leader.
    pub(crate) async fn run(&self) -> Result<Findings, Error> {
        let recent = self.search_all(SearchScope::Recent).await?;

        // The last loaded record is older if the job has a backlog.
        let has_history = recent.values().any(|found| found.last_loaded.is_some());
        let lacks_one = self.positions.iter().any(|state| {
            state.last_record.is_some()
                && recent
                    .get(&state.key.partition)
                    .is_some_and(|found| found.places.is_empty())
        });
        if lacks_one && (has_history || self.is_exhaustive) {
            return self.search_all(SearchScope::WholeLog).await;
        }
        Ok(recent)
    }

    async fn search_all(&self, scope: SearchScope) -> Result<Findings, Error> {
        let mut searches = Vec::new();
        for found in &self.topic.partitions {
            if let Ok(log) = &found.offsets {
                searches.push(self.search(found.partition, log.earliest..log.end, scope));
            }
        }
        futures::stream::iter(searches)
            .buffer_unordered(MAX_CONCURRENT_PARTITIONS)
            .try_collect()
            .await
    }

    async fn search(
        &self,
        partition: i32,
        log: Range<i64>,
        scope: SearchScope,
    ) -> Result<(i32, PartitionFindings), Error> {
        let start = match scope {
            SearchScope::WholeLog => log.start,
            SearchScope::Recent => {
                let recent = self
                    .first_offset_at(partition, self.last_load_ms - TIME_BEFORE_MS)
                    .await?;
                (recent.unwrap_or(log.end).min(log.end) - OFFSETS_BEFORE).max(log.start)
            }
        };
        let mut findings = PartitionFindings {
            log: log.clone(),
            ..PartitionFindings::default()
        };
        self.read(partition, start..log.end, &mut findings).await?;

        // A duplicate does not lie before the first record of the same time, unless the broker has set the times.
        if findings.has_new_time && log.start < start {
            self.read(partition, log.start..start, &mut findings)
                .await?;
        } else if let Some(time_ms) = findings.time_ms
            && let Some(first) = self.first_offset_at(partition, time_ms).await?
            && first < start
        {
            self.read(partition, first..start, &mut findings).await?;
        }
        findings.places.sort_unstable();
        Ok((partition, findings))
    }

    async fn first_offset_at(&self, partition: i32, time_ms: i64) -> Result<Option<i64>, Error> {
        let at = OffsetSpec::Timestamp(time_ms.max(0));
        let isolation = isolation(self.job.source.isolation);
        let mut listed = self
            .client
            .list_offsets(&self.topic.topic, &[partition], at, isolation)
            .await?;
        let found = listed.remove(&partition).transpose()?;
        Ok(found
            .map(|found| found.offset)
            .filter(|offset| *offset >= 0))
    }

    async fn read(
        &self,
        partition: i32,
        offsets: Range<i64>,
        findings: &mut PartitionFindings,
    ) -> Result<(), Error> {
        let position = self
            .positions
            .iter()
            .find(|state| state.key.partition == partition);

        let compare = |copied: &CopiedRecord<'_>| {
            let offset = copied.record.offset;
            let time_ms = copied.record.timestamp;
            findings.oldest_ms = Some(findings.oldest_ms.unwrap_or(time_ms).min(time_ms));

            let is_last = position.is_some_and(|position| copied.is_last_of(position));
            if is_last && findings.places.len() < MAX_PLACES {
                findings.places.push(offset);
                findings.time_ms = Some(time_ms);
                findings.has_new_time = copied.has_new_time;
            }

            if position.is_some_and(|position| position.last_content == Some(copied.content)) {
                findings.same_content = Some(offset);
            }
            if is_last || self.probes.contains(copied) {
                findings.last_loaded = findings.last_loaded.max(Some(offset));
            }
        };
        read_copy(
            self.client,
            self.job,
            &self.topic.topic,
            partition,
            offsets,
            compare,
        )
        .await
    }
}

/// Counts the last loaded records as found if each partition has their key and value, as after a copy through a producer
/// that sets new times. A match in only some partitions is taken for chance.
pub(crate) fn accept_other_times(positions: &[&PartitionState], findings: &mut Findings) {
    let has_content = |state: &&PartitionState| {
        state.last_content.is_none()
            || findings
                .get(&state.key.partition)
                .is_some_and(|found| found.same_content.is_some())
    };
    if positions.iter().all(has_content) {
        for found in findings.values_mut() {
            found.last_loaded = found.last_loaded.or(found.same_content);
        }
    }
}

/// Returns true if the last loaded keys and values lie at their old offsets, as when two datacentres send the same series.
pub(crate) fn have_same_offsets(positions: &[&PartitionState], findings: &Findings) -> bool {
    positions.iter().all(|state| {
        findings
            .get(&state.key.partition)
            .and_then(|found| found.same_content)
            == state.last_record.map(|last| last.offset)
    })
}

/// The offsets at which a dataset can continue.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Proposal {
    /// A line of a file of offsets for each partition whose place is unambiguous.
    pub(crate) lines: Vec<String>,
    /// The reason for each other partition.
    pub(crate) doubts: Vec<String>,
}

impl Proposal {
    pub(crate) fn add_topic(
        &mut self,
        topic: &TopicName,
        positions: &[&PartitionState],
        findings: &Findings,
    ) {
        let loaded: BTreeMap<_, _> = positions
            .iter()
            .filter(|state| state.end > 0)
            .map(|state| (state.key.partition, *state))
            .collect();
        if let Some(reason) = other_partitioning(&loaded, findings) {
            self.doubts.push(format!(
                "{topic} has other partitions than before: {reason}"
            ));
            return;
        }
        for (partition, found) in findings {
            match next_offset(loaded.get(partition).copied(), found) {
                Ok(offset) => self.lines.push(format!("{topic}:{partition}:{offset}")),
                Err(reason) => self.doubts.push(format!("{topic}-{partition} {reason}")),
            }
        }
    }
}

/// Returns the sign that records have changed their partitions. One that lies in its old partition then does so by chance.
fn other_partitioning(
    loaded: &BTreeMap<i32, &PartitionState>,
    findings: &Findings,
) -> Option<String> {
    if let Some(missing) = loaded
        .keys()
        .find(|partition| !findings.contains_key(partition))
    {
        return Some(format!("partition {missing} is missing or has no leader"));
    }
    let loaded_until_ms = findings.values().filter_map(|found| found.time_ms).max();
    let (added, _) = findings.iter().find(|(partition, found)| {
        let has_old_records = found.oldest_ms.is_some() && found.oldest_ms <= loaded_until_ms;
        !loaded.contains_key(partition) && (has_old_records || found.last_loaded.is_some())
    })?;
    Some(format!(
        "partition {added} has records from before the last load"
    ))
}

fn next_offset(
    position: Option<&PartitionState>,
    found: &PartitionFindings,
) -> Result<i64, String> {
    let Some(position) = position else {
        return Ok(found.log.start);
    };
    match found.places[..] {
        [place] if found.last_loaded == Some(place) => Ok(place + 1),
        [place] => Err(format!(
            "has further loaded records after the last one, which is at offset {place}"
        )),
        [] if position.last_record.is_none() => {
            Err("has no last loaded record to look for".to_owned())
        }
        [] if let Some(place) = found.same_content => Err(format!(
            "has the last loaded key and value with another time, at offset {place}"
        )),
        [] => Err("lacks the last loaded record".to_owned()),
        _ => Err(format!(
            "has the last loaded record more than once, at the offsets {:?}",
            found.places
        )),
    }
}

#[cfg(test)]
mod tests {
    use broker_client::protocol::record::RecordFingerprint;
    use loader_dataset::manifest::PartitionKey;

    use super::*;

    /// A partition that has the last loaded record, of time 50, at these offsets.
    fn holding(places: &[i64]) -> PartitionFindings {
        PartitionFindings {
            log: 0..100,
            places: places.to_vec(),
            time_ms: places.first().map(|_| 50),
            oldest_ms: Some(10),
            last_loaded: places.last().copied(),
            ..PartitionFindings::default()
        }
    }

    /// Proposes offsets for a dataset with two partitions.
    fn propose(partitions: &[PartitionFindings]) -> Proposal {
        let topic: TopicName = "t".parse().unwrap();
        let positions = [0, 1].map(|partition| {
            let key = PartitionKey {
                cluster_id: "old".to_owned(),
                topic: topic.clone(),
                partition,
            };
            let mut state = PartitionState::new(key, 500);
            state.last_record = Some(RecordFingerprint::new(499, 0));
            state
        });
        let mut proposal = Proposal::default();
        proposal.add_topic(
            &topic,
            &positions.each_ref(),
            &(0..).zip(partitions.to_vec()).collect(),
        );
        proposal
    }

    #[test]
    fn a_partition_continues_after_its_last_record_and_one_added_later_at_its_start() {
        let added = PartitionFindings {
            oldest_ms: Some(51),
            ..holding(&[])
        };
        let proposal = propose(&[holding(&[7]), holding(&[9]), added]);
        assert_eq!(proposal.lines, ["t:0:8", "t:1:10", "t:2:0"]);
        assert!(proposal.doubts.is_empty());
    }

    #[test]
    fn an_ambiguous_partition_gets_no_offset() {
        let reordered = PartitionFindings {
            last_loaded: Some(20),
            ..holding(&[9])
        };
        for (second, reason) in [
            (holding(&[]), "lacks"),
            (holding(&[3, 9]), "[3, 9]"),
            (reordered, "further"),
        ] {
            let proposal = propose(&[holding(&[7]), second]);
            assert_eq!(proposal.lines, ["t:0:8"]);
            assert!(proposal.doubts.concat().contains(reason), "{proposal:?}");
        }
    }

    #[test]
    fn a_topic_with_other_partitions_gets_no_offset_at_all() {
        for partitions in [
            &[holding(&[7])][..],
            &[holding(&[7]), holding(&[9]), holding(&[])],
        ] {
            let proposal = propose(partitions);
            assert!(proposal.lines.is_empty());
            assert!(proposal.doubts.concat().contains("other partitions"));
        }
    }
}
