//! The things that applications do to a site, and for which logferry has no command.

use std::collections::BTreeMap;

use broker_client::protocol::TopicName;
use broker_client::{
    Client, ClientConfig, CommittedOffset, FetchOptions, IsolationLevel, ProducerConfig,
    ProducerRecord,
};
use serde_json::Value;

use super::Site;

/// The settings that Kafka Streams gives a topic which it purges.
pub(super) const PURGED: &str = "--config retention.ms=-1";
/// The settings of a topic that a broker with [`QUICK_COMPACTION`] cleans at once, of its tombstones too.
pub(super) const COMPACTED: &str = "--config cleanup.policy=compact --config segment.ms=1 \
    --config min.cleanable.dirty.ratio=0 --config delete.retention.ms=1";
pub(super) const QUICK_COMPACTION: &str = "compaction_interval = '100ms'\n";

pub(super) fn name(topic: &str) -> TopicName {
    topic.parse().unwrap()
}

impl Site {
    /// Returns a site for brokers that run elsewhere.
    pub(super) fn at(brokers: &str) -> Self {
        Self {
            brokers: vec![brokers.to_owned()],
            ..Self::new(0)
        }
    }

    pub(super) fn ask<T>(&self, work: impl AsyncFnOnce(Client) -> broker_client::Result<T>) -> T {
        let config = ClientConfig::new(&self.brokers.join(","));
        let work = async { work(Client::connect(config).await?).await };
        tokio::runtime::Runtime::new()
            .unwrap()
            .block_on(work)
            .unwrap()
    }

    pub(super) fn put(&self, records: impl IntoIterator<Item = ProducerRecord>) {
        self.ask(async |client| {
            let producer = client.producer(ProducerConfig::default())?;
            for record in records {
                drop(producer.send(record).await?);
            }
            producer.close().await
        });
    }

    /// Deletes all records of a topic's only partition.
    pub(super) fn purge(&self, topic: &str) {
        self.ask(async |client| client.delete_records(&name(topic), 0, -1).await);
    }

    /// Deletes a key of a [`COMPACTED`] topic, and waits until even its tombstone is gone.
    pub(super) fn delete_without_trace(&self, topic: &str, key: &'static str) {
        self.put([ProducerRecord::tombstone(name(topic)).with_key(key)]);
        self.wait_for(|| {
            // Only a later record closes a segment.
            self.put([ProducerRecord::new(name(topic), "1").with_key("filler")]);
            !self.last_values(topic).contains_key(key)
        });
    }

    /// Returns each key's last value, which is null for a tombstone.
    pub(super) fn last_values(&self, topic: &str) -> BTreeMap<String, Value> {
        let printed = self.ok(&format!("cat {topic} --output json"));
        let records = printed.lines().map(|line| line.parse::<Value>().unwrap());
        let key = |record: &Value| record["key"].to_string().trim_matches('"').to_owned();
        records
            .map(|record| (key(&record), record["value"].clone()))
            .collect()
    }

    /// Returns a group's commit in partition 0.
    pub(super) fn commit_of(&self, group: &str, topic: &str) -> Option<CommittedOffset> {
        let offsets = self.ask(async |client| client.group_offsets(group).await);
        offsets.get(&(name(topic), 0)).cloned()
    }

    #[track_caller]
    pub(super) fn has_group_at(&self, group: &str, topic: &str, offset: i64) {
        self.wait_for(|| {
            self.commit_of(group, topic)
                .is_some_and(|at| at.offset == offset)
        });
    }

    /// Reads a topic as `MirrorMaker` would carry it to another cluster, after the first records of each partition have expired.
    pub(super) fn history(
        &self,
        topic: &str,
        partitions: i32,
        expired: i64,
    ) -> Vec<ProducerRecord> {
        let topic = name(topic);
        self.ask(async |client| {
            let partitions = Vec::from_iter(0..partitions);
            let logs = client.log_ranges(&topic, &partitions, IsolationLevel::ReadCommitted);
            let mut history = Vec::new();
            for (partition, log) in logs.await? {
                let log = log?;
                let kept = log.start + expired;
                let mut fetch =
                    client.fetch_range(topic.clone(), partition, log, FetchOptions::default());
                while let Some(fetched) = fetch.next().await? {
                    let records = fetched.batch.records(1 << 20).unwrap();
                    let records = records.iter().map(Result::unwrap);
                    history.extend(
                        records
                            .filter(|record| record.offset >= kept)
                            .map(|record| {
                                ProducerRecord::new(topic.clone(), record.value.unwrap().to_vec())
                                    .with_key(record.key.unwrap().to_vec())
                                    .with_timestamp_ms(record.timestamp)
                                    .with_partition(partition)
                            }),
                    );
                }
            }
            Ok(history)
        })
    }

    /// Runs the `printf` that an error advises, which writes `offsets.txt`.
    pub(super) fn save_offsets(&self, error: &str) {
        let printf = error.split('`').find(|part| part.starts_with("printf"));
        let mut shell = std::process::Command::new("sh");
        shell
            .args(["-c", printf.unwrap()])
            .current_dir(self.dir.path());
        assert!(shell.status().unwrap().success());
    }
}
