//! The compacted topic in which a transactional producer commits its progress. It is internal to logferry.

use std::collections::BTreeMap;

use broker_protocol::ErrorCode;
use broker_protocol::ids::{InvalidTopicName, TopicName};

use crate::{BatchKind, Client, Error, FetchOptions, IsolationLevel, ProducerRecord, Result};

/// Small segments let compaction keep the topic quick to read.
const SETTINGS: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("segment.bytes", "8388608")];

/// The topic `OUTPUT.checkpoints`.
#[derive(Debug)]
pub struct CheckpointTopic {
    client: Client,
    pub name: TopicName,
}

impl CheckpointTopic {
    pub fn of(client: &Client, output: &TopicName) -> std::result::Result<Self, InvalidTopicName> {
        Ok(Self {
            client: client.clone(),
            name: format!("{output}.checkpoints").parse()?,
        })
    }

    pub async fn create_if_missing(&self) -> Result<()> {
        let found = self
            .client
            .topics(Some(std::slice::from_ref(&self.name)))
            .await?;
        if found
            .iter()
            .all(|found| found.error != Some(ErrorCode::UnknownTopicOrPartition))
        {
            return Ok(());
        }
        match self.client.create_topic(&self.name, 1, -1, &SETTINGS).await {
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(()),
            created => created,
        }
    }

    /// The advice if it cannot be created.
    #[must_use]
    pub fn remedy(&self) -> String {
        format!(
            "have it created: logferry topics create {} --partitions 1 --config cleanup.policy=compact",
            self.name
        )
    }

    #[must_use]
    pub fn record(&self, key: &str, value: bytes::Bytes) -> ProducerRecord {
        ProducerRecord::new(self.name.clone(), value)
            .with_partition(0)
            .with_key(key.to_owned())
    }

    /// Returns the last committed value of each wanted key. Up to `ReadUncommitted`, it waits for the open transactions of
    /// other producers, which may hide later commits.
    pub async fn newest_values(
        &self,
        up_to: IsolationLevel,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<BTreeMap<String, Vec<u8>>> {
        let mut newest = BTreeMap::new();
        for (partition, offsets) in self.client.log_ranges(&self.name, &[0], up_to).await? {
            let mut fetch = self.client.fetch_range(
                self.name.clone(),
                partition,
                offsets?,
                FetchOptions::default(),
            );
            while let Some(fetched) = fetch.next().await? {
                if fetched.kind != BatchKind::Data {
                    continue;
                }
                let damaged = |source: broker_protocol::record::Error| Error::CorruptBatch {
                    topic: self.name.clone(),
                    partition,
                    offset: fetched.batch.header().base_offset,
                    source: source.into(),
                };
                for record in &fetched
                    .batch
                    .records(self.client.inner.config.max_batch_bytes)
                    .map_err(damaged)?
                {
                    let record = record.map_err(damaged)?;
                    let key = String::from_utf8_lossy(record.key.unwrap_or_default()).into_owned();
                    match record.value {
                        _ if !is_wanted(&key) => None,
                        Some(value) => newest.insert(key, value.to_vec()),
                        None => newest.remove(&key),
                    };
                }
            }
        }
        Ok(newest)
    }
}
