//! Topic administration: creation, deletion, partition counts, settings and sizes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use broker_protocol::ByteString;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::create_partitions::CreatePartitionsTopic;
use broker_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use broker_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use broker_protocol::messages::delete_topics::DeleteTopicState;
use broker_protocol::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResult};
use broker_protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use broker_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use broker_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteRecordsRequest, DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    DescribeConfigsRequest, DescribeLogDirsRequest, DescribeLogDirsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, Message,
};
use broker_protocol::topic_settings::{MIRROR, RESTORE_SOURCE_PREFIX};

use crate::backoff::retry;
use crate::client::Client;
use crate::connection::FrameFault;
use crate::error::{Error, Result};
use crate::metadata::Leader;
use crate::pool::ConnectionPurpose;
use crate::request_context::RequestContext;
use crate::versions::ANY;

/// Kafka's resource type for a topic in config requests.
pub(crate) const TOPIC_RESOURCE: i8 = 2;

/// Kafka's config source for a topic-level override.
const SET_BY_TOPIC: i8 = 1;

/// Kafka's `IncrementalAlterConfigs` operation codes.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// A setting of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSetting {
    /// Its Kafka name.
    pub name: String,
    /// The value; `None` if it is unset or hidden.
    pub value: Option<String>,
    /// True for a topic-level override, false for a broker setting or a default.
    pub set: bool,
}

impl TopicSetting {
    /// Finds the value of a setting by its name.
    #[must_use]
    pub fn value_in<'a>(settings: &'a [Self], name: &str) -> Option<&'a str> {
        settings
            .iter()
            .find(|setting| setting.name == name)?
            .value
            .as_deref()
    }

    /// Returns true if these are the settings of a topic whose restore has not ended.
    #[doc(hidden)]
    #[must_use]
    pub fn is_being_restored(settings: &[Self]) -> bool {
        Self::value_in(settings, MIRROR)
            .is_some_and(|source| source.starts_with(RESTORE_SOURCE_PREFIX))
    }
}

/// The versions of `CreateTopics` in which −1 stands for the broker's default.
const WITH_DEFAULTS: RangeInclusive<i16> = 4..=i16::MAX;

/// First version of `DeleteTopics` with a struct per topic.
const DELETE_BY_STATE: i16 = 6;

fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

/// Converts a topic's error code to a result. An unknown topic has its own error variant.
pub(crate) fn check(
    operation: &'static str,
    code: i16,
    topic: &TopicName,
    message: Option<&ByteString>,
) -> Result<()> {
    if ErrorCode::from_i16(code) == ErrorCode::UnknownTopicOrPartition {
        return Err(Error::UnknownTopic {
            topic: topic.clone(),
        });
    }
    RequestContext::new(operation)
        .topic(topic)
        .check(code, message)
}

/// Unwraps the response entry for the single requested item.
pub(crate) fn only<T>(found: Option<T>, what: &'static str) -> Result<T> {
    found.ok_or_else(|| FrameFault::Incomplete(what).at(&Arc::from("the broker")))
}

impl Client {
    /// Creates a topic with the given Kafka settings. The topic may take a moment to reach every broker; this
    /// client's calls wait for it. For `partitions` and `replication`, −1 is the cluster's default.
    ///
    /// Cancel safe, but the topic may or may not have been created. The same applies to a lost response: the
    /// retry may report `TOPIC_ALREADY_EXISTS` for the topic it just created.
    ///
    /// # Errors
    /// [`Error::Kafka`], such as `TOPIC_ALREADY_EXISTS` or `INVALID_CONFIG`; [`Error::Timeout`].
    pub async fn create_topic(
        &self,
        topic: &TopicName,
        partitions: i32,
        replication: i16,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let created =
            self.create_topic_in(&WITH_DEFAULTS, topic, (partitions, replication), configs);
        match created.await {
            Err(Error::UnsupportedApi { .. }) => {}
            created => return created,
        }
        let mut size = (partitions, replication);
        if partitions == -1 {
            let refusal = ErrorCode::InvalidPartitions;
            size.0 = self.topic_default(topic, "num.partitions", refusal).await?;
        }
        if replication == -1 {
            let (key, refusal) = (
                "default.replication.factor",
                ErrorCode::InvalidReplicationFactor,
            );
            size.1 = self.topic_default(topic, key, refusal).await?;
        }
        self.create_topic_in(&ANY, topic, size, configs).await
    }

    async fn create_topic_in(
        &self,
        versions: &RangeInclusive<i16>,
        topic: &TopicName,
        (partitions, replication): (i32, i16),
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: ByteString::from(*name),
            value: Some(ByteString::from(*value)),
        };
        let request = |_| CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: topic.to_byte_string(),
                num_partitions: partitions,
                replication_factor: replication,
                assignments: Vec::new(),
                configs: configs.iter().map(config).collect(),
            }],
            timeout_ms: millis(self.inner.config.request_timeout),
            validate_only: false,
        };
        let read = |response: CreateTopicsResponse| {
            let result = only(response.topics.first(), "created topic")?;
            let message = result.error_message.as_ref();
            check(CreateTopicsRequest::NAME, result.error_code, topic, message)
        };
        self.on_controller(topic, versions, request, read).await
    }

    /// Raises the number of partitions of a topic to `total`. As cancel safe as
    /// [`create_topic`](Self::create_topic).
    ///
    /// # Errors
    /// [`Error::UnknownTopic`]; [`Error::Kafka`], such as `INVALID_PARTITIONS`; [`Error::Timeout`].
    pub async fn create_partitions(&self, topic: &TopicName, total: i32) -> Result<()> {
        let request = |_| CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: topic.to_byte_string(),
                count: total,
                assignments: None,
            }],
            timeout_ms: millis(self.inner.config.request_timeout),
            validate_only: false,
        };
        let read = |response: CreatePartitionsResponse| {
            let result = only(response.results.first(), "grown topic")?;
            let message = result.error_message.as_ref();
            check(
                CreatePartitionsRequest::NAME,
                result.error_code,
                topic,
                message,
            )
        };
        self.on_controller(topic, &ANY, request, read).await?;
        self.inner.metadata.forget(topic, u64::MAX);
        Ok(())
    }

    /// Deletes a topic. As cancel safe as [`create_topic`](Self::create_topic).
    ///
    /// # Errors
    /// [`Error::UnknownTopic`]; [`Error::Kafka`], such as `TOPIC_DELETION_DISABLED`;
    /// [`Error::Timeout`].
    pub async fn delete_topic(&self, topic: &TopicName) -> Result<()> {
        let request = |version| {
            let name = topic.to_byte_string();
            let timeout_ms = millis(self.inner.config.request_timeout);
            if version < DELETE_BY_STATE {
                let topic_names = vec![name];
                return DeleteTopicsRequest {
                    topic_names,
                    timeout_ms,
                    ..Default::default()
                };
            }
            let topics = vec![DeleteTopicState {
                name: Some(name),
                ..Default::default()
            }];
            DeleteTopicsRequest {
                topics,
                timeout_ms,
                ..Default::default()
            }
        };
        let read = |response: DeleteTopicsResponse| {
            let result = only(response.responses.first(), "deleted topic")?;
            let message = result.error_message.as_ref();
            check(DeleteTopicsRequest::NAME, result.error_code, topic, message)
        };
        self.on_controller(topic, &ANY, request, read).await?;
        self.inner.metadata.forget(topic, u64::MAX);
        Ok(())
    }

    /// Deletes the records of a partition below `before_offset` (exclusive; -1 deletes all). Returns the new
    /// log start offset. Cancel safe and idempotent.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`], [`Error::UnknownPartition`], [`Error::NoLeader`],
    /// [`Error::Timeout`]; [`Error::Kafka`] with `OFFSET_OUT_OF_RANGE` beyond the end.
    pub async fn delete_records(
        &self,
        topic: &TopicName,
        partition: i32,
        before_offset: i64,
    ) -> Result<i64> {
        let request = |_: &Leader| DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: topic.to_byte_string(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: partition,
                    offset: before_offset,
                }],
            }],
            timeout_ms: millis(self.inner.config.request_timeout),
        };
        let read = |response: DeleteRecordsResponse| {
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            let result = results.find(|result| result.partition_index == partition);
            let result = only(result, "partition whose records were deleted")?;
            RequestContext::new(DeleteRecordsRequest::NAME)
                .topic(topic)
                .partition(partition)
                .check(result.error_code, None)?;
            Ok(result.low_watermark)
        };
        self.on_leader(topic, partition, &ANY, request, read).await
    }

    /// A setting of a topic, or its default; `None` if the broker does not know it or does not show
    /// it. Cancel safe.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`], [`Error::UnsupportedApi`], [`Error::Kafka`], [`Error::Timeout`].
    pub async fn topic_config(&self, topic: &TopicName, key: &str) -> Result<Option<String>> {
        let settings = self.describe(topic, Some(key)).await?;
        let found = settings.into_iter().find(|setting| setting.name == key);
        Ok(found.and_then(|setting| setting.value))
    }

    /// Returns all settings of a topic by name, including defaults. Cancel safe.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`], [`Error::UnsupportedApi`], [`Error::Kafka`], [`Error::Timeout`].
    pub async fn topic_settings(&self, topic: &TopicName) -> Result<Vec<TopicSetting>> {
        let mut settings = self.describe(topic, None).await?;
        settings.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(settings)
    }

    async fn describe(&self, topic: &TopicName, key: Option<&str>) -> Result<Vec<TopicSetting>> {
        let operation = DescribeConfigsRequest::NAME;
        let subject = RequestContext::new(operation).topic(topic);
        retry(&self.policy(), subject, || async move {
            let request = |_| DescribeConfigsRequest {
                resources: vec![DescribeConfigsResource {
                    resource_type: TOPIC_RESOURCE,
                    resource_name: topic.to_byte_string(),
                    configuration_keys: key.map(|key| vec![ByteString::from(key)]),
                }],
                ..Default::default()
            };
            let response = self.on_any(&ANY, request).await?;
            let result = only(response.results.first(), "topic configuration")?;
            settings_in(topic, result)
        })
        .await
    }

    /// Like [`Self::topic_settings`], for many topics in one request. Results are unordered. Tries each
    /// broker once. Cancel safe.
    ///
    /// # Errors
    /// [`Error::UnsupportedApi`], [`Error::Timeout`] and other connection errors; per topic, the same as
    /// `topic_settings`. A topic missing from the response is omitted.
    pub async fn settings_of_topics(
        &self,
        topics: &[TopicName],
    ) -> Result<BTreeMap<TopicName, Result<Vec<TopicSetting>>>> {
        let subject = RequestContext::new(DescribeConfigsRequest::NAME);
        let resource = |topic: &TopicName| DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.to_byte_string(),
            configuration_keys: None,
        };
        let request = |_| DescribeConfigsRequest {
            resources: topics.iter().map(resource).collect(),
            ..Default::default()
        };
        let limit = self.policy().deadline;
        let answered = tokio::time::timeout(limit, self.on_any(&ANY, request)).await;
        let response = answered.map_err(|_| subject.timed_out(limit, None))??;
        let described = topics.iter().filter_map(|topic| {
            let mut results = response.results.iter();
            let result = results.find(|result| &*result.resource_name == topic.as_str())?;
            Some((topic.clone(), settings_in(topic, result)))
        });
        Ok(described.collect())
    }

    /// Atomically changes topic settings by their Kafka names; `None` restores the default. Idempotent.
    /// Cancel safe, but the change may or may not have been applied.
    ///
    /// Before Kafka 2.3 it reads all settings and writes them back, which undoes a concurrent change.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`]; [`Error::Kafka`], such as `INVALID_CONFIG`; [`Error::Timeout`].
    pub async fn alter_topic_config(
        &self,
        topic: &TopicName,
        changes: &[(&str, Option<&str>)],
    ) -> Result<()> {
        let change = |(name, value): &(&str, Option<&str>)| AlterableConfig {
            name: ByteString::from(*name),
            config_operation: if value.is_some() { SET } else { DELETE },
            value: value.map(ByteString::from),
        };
        let request = |_| IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: topic.to_byte_string(),
                configs: changes.iter().map(change).collect(),
            }],
            validate_only: false,
        };
        let read = |response: IncrementalAlterConfigsResponse| {
            let result = only(response.responses.first(), "changed topic")?;
            let message = result.error_message.as_ref();
            check(
                IncrementalAlterConfigsRequest::NAME,
                result.error_code,
                topic,
                message,
            )
        };
        match self.on_controller(topic, &ANY, request, read).await {
            Err(Error::UnsupportedApi { .. }) => self.replace_topic_config(topic, changes).await,
            changed => changed,
        }
    }

    /// Returns each partition's size in bytes on its leader's disk. Leaderless partitions are omitted. Cancel
    /// safe.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`]; [`Error::UnsupportedApi`] if a broker lacks it; [`Error::Kafka`];
    /// [`Error::Timeout`].
    pub async fn partition_sizes(&self, topic: &TopicName) -> Result<BTreeMap<i32, u64>> {
        let operation = DescribeLogDirsRequest::NAME;
        let subject = RequestContext::new(operation).topic(topic);
        retry(&self.policy(), subject, || async move {
            let entry = self.topic(topic).await?;
            let mut led: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
            for found in &entry.topic.partitions {
                if let Some(leader) = found.leader {
                    led.entry(leader).or_default().push(found.partition);
                }
            }
            let mut sizes = BTreeMap::new();
            let calls = led
                .iter()
                .map(|(node_id, partitions)| self.sizes_at(topic, *node_id, partitions));
            for asked in futures::future::join_all(calls).await {
                if asked.as_ref().is_err_and(Error::wants_refresh) {
                    self.inner.metadata.forget(topic, entry.generation);
                }
                sizes.extend(asked?);
            }
            Ok(sizes)
        })
        .await
    }

    async fn sizes_at(
        &self,
        topic: &TopicName,
        node_id: i32,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, u64>> {
        let partition = partitions.first().copied().unwrap_or(0);
        let no_leader = || Error::NoLeader {
            topic: topic.clone(),
            partition,
        };
        let address = self
            .inner
            .metadata
            .address_of(node_id)
            .ok_or_else(no_leader)?;
        let request = DescribeLogDirsRequest {
            topics: Some(vec![DescribableLogDirTopic {
                topic: topic.to_byte_string(),
                partitions: partitions.to_vec(),
            }]),
        };
        let response = self
            .call(&address, ConnectionPurpose::Control, &ANY, |_| request)
            .await?;
        sizes_in(topic, &response)
    }
}

fn settings_in(topic: &TopicName, result: &DescribeConfigsResult) -> Result<Vec<TopicSetting>> {
    check(
        DescribeConfigsRequest::NAME,
        result.error_code,
        topic,
        result.error_message.as_ref(),
    )?;
    let settings = result.configs.iter().map(|config| TopicSetting {
        name: config.name.to_string(),
        value: config.value.as_ref().map(ToString::to_string),
        set: config.config_source == SET_BY_TOPIC,
    });
    Ok(settings.collect())
}

/// Sizes by partition, without replicas that are being moved to another directory.
fn sizes_in(topic: &TopicName, response: &DescribeLogDirsResponse) -> Result<BTreeMap<i32, u64>> {
    check(
        DescribeLogDirsRequest::NAME,
        response.error_code,
        topic,
        None,
    )?;
    let mut sizes = BTreeMap::new();
    for directory in &response.results {
        if directory.error_code == ErrorCode::KafkaStorageError.code() {
            // An offline directory holds no leader replicas.
            continue;
        }
        check(
            DescribeLogDirsRequest::NAME,
            directory.error_code,
            topic,
            None,
        )?;
        let of_topic = directory
            .topics
            .iter()
            .filter(|found| &*found.name == topic.as_str());
        for found in of_topic.flat_map(|found| &found.partitions) {
            if !found.is_future_key {
                let size = u64::try_from(found.partition_size).unwrap_or(0);
                sizes.insert(found.partition_index, size);
            }
        }
    }
    Ok(sizes)
}
