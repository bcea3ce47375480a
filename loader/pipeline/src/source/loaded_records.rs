//! Recognises loaded records in a copy of their topic, where they have other offsets.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use broker_client::protocol::TopicName;
use broker_client::protocol::record::{ContentHash, Record, RecordFingerprint, TimestampType};
use broker_client::{BatchKind, Client, FetchOptions};
use loader_dataset::manifest::PartitionState;

use crate::error::Error;
use crate::job::JobConfig;
use crate::job::clients::isolation;
use crate::scan::range::decompressed_cap;

/// The most records without a content hash in a set. Each of them costs a checksum of every record that is compared.
const MAX_UNHASHED: usize = 12;

/// A record of the copy.
pub(crate) struct CopiedRecord<'a> {
    pub(crate) record: Record<'a>,
    pub(crate) content: ContentHash,
    /// True if the copy's broker has replaced the time, so that only key and value can be compared.
    pub(crate) has_new_time: bool,
}

impl<'a> CopiedRecord<'a> {
    fn new(record: Record<'a>, time: TimestampType) -> Self {
        Self {
            content: ContentHash::of(&record),
            record,
            has_new_time: time == TimestampType::LogAppendTime,
        }
    }

    /// Returns true if this is the last record that was loaded before a position.
    pub(crate) fn is_last_of(&self, position: &PartitionState) -> bool {
        match position.last_content {
            Some(content) if content != self.content => false,
            Some(_) if self.has_new_time => true,
            _ => position.last_record.is_some_and(|last| self.matches(last)),
        }
    }

    fn matches(&self, loaded: RecordFingerprint) -> bool {
        RecordFingerprint::of(&Record {
            offset: loaded.offset,
            ..self.record
        }) == loaded
    }
}

/// A set of records that a dataset has.
#[derive(Debug, Default)]
pub(crate) struct LoadedRecords {
    by_content: HashMap<ContentHash, HashSet<RecordFingerprint>>,
    /// The first records of leader epochs, and the last records in manifests before 0.10.0.
    unhashed: Vec<RecordFingerprint>,
}

impl LoadedRecords {
    pub(crate) fn insert(&mut self, record: RecordFingerprint, content: Option<ContentHash>) {
        if let Some(content) = content {
            self.by_content.entry(content).or_default().insert(record);
        } else if self.unhashed.len() < MAX_UNHASHED && !self.unhashed.contains(&record) {
            self.unhashed.push(record);
        }
    }

    pub(crate) fn contains(&self, copied: &CopiedRecord<'_>) -> bool {
        let same_content = self.by_content.get(&copied.content);
        if copied.has_new_time && same_content.is_some() {
            return true;
        }
        same_content
            .into_iter()
            .flatten()
            .chain(&self.unhashed)
            .any(|loaded| copied.matches(*loaded))
    }
}

/// Calls `visit` with each record within `offsets` that the job would load.
pub(crate) async fn read_copy(
    client: &Client,
    job: &JobConfig,
    topic: &TopicName,
    partition: i32,
    offsets: Range<i64>,
    mut visit: impl FnMut(&CopiedRecord<'_>) + Send,
) -> Result<(), Error> {
    let options = FetchOptions {
        isolation: isolation(job.source.isolation),
        prefetch_bytes: None,
    };
    let mut fetch = client.fetch_range(topic.clone(), partition, offsets.clone(), options);
    while let Some(fetched) = fetch.next().await? {
        if fetched.kind != BatchKind::Data {
            continue;
        }
        // A load reports a batch that cannot be read.
        let Ok(records) = fetched.batch.records(decompressed_cap(0)) else {
            continue;
        };
        for record in records.iter().map_while(Result::ok) {
            if offsets.contains(&record.offset) {
                visit(&CopiedRecord::new(
                    record,
                    fetched.batch.header().timestamp_type(),
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use broker_client::protocol::record::Headers;
    use loader_dataset::manifest::PartitionKey;

    use super::*;

    fn record(offset: i64, timestamp: i64, value: &str) -> Record<'_> {
        Record {
            offset,
            timestamp,
            key: None,
            value: Some(value.as_bytes()),
            headers: Headers::default(),
        }
    }

    #[test]
    fn the_time_counts_unless_the_broker_has_replaced_it() {
        use TimestampType::{CreateTime, LogAppendTime};
        let loaded = record(9, 50, "a");
        for (has_hash, time, kind, value, is_same) in [
            (true, 50, CreateTime, "a", true),
            (true, 51, CreateTime, "a", false),
            (true, 51, LogAppendTime, "a", true),
            (true, 50, LogAppendTime, "b", false),
            (false, 50, CreateTime, "a", true),
            (false, 51, LogAppendTime, "b", false),
        ] {
            let key = PartitionKey {
                cluster_id: "old".to_owned(),
                topic: "t".parse().unwrap(),
                partition: 0,
            };
            let mut position = PartitionState::new(key, 10);
            position.last_record = Some(RecordFingerprint::of(&loaded));
            position.last_content = has_hash.then(|| ContentHash::of(&loaded));
            let mut set = LoadedRecords::default();
            set.insert(RecordFingerprint::of(&loaded), position.last_content);

            let copied = CopiedRecord::new(record(3, time, value), kind);
            let verdicts = [copied.is_last_of(&position), set.contains(&copied)];
            assert_eq!(verdicts, [is_same; 2], "{has_hash} {time} {kind:?} {value}");
        }
    }
}
