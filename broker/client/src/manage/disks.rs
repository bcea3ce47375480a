//! A broker's data directories, and moves of logs between them.

use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use broker_protocol::messages::describe_configs::DescribeConfigsResource;
use broker_protocol::messages::describe_log_dirs::DescribeLogDirsResult;
use broker_protocol::messages::{
    AlterReplicaLogDirsRequest, DescribeConfigsRequest, DescribeLogDirsRequest, Message as _,
};

use super::check;
use crate::client::Client;
use crate::error::Result;
use crate::metadata::Broker;
use crate::pool::ConnectionPurpose;
use crate::request_context::RequestContext;
use crate::versions::ANY;

/// Kafka's resource type for a broker in config requests.
const BROKER_RESOURCE: i8 = 4;

/// One of a broker's data directories.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DataDirectory {
    /// Its absolute path.
    pub path: String,
    /// The size of its file system; `None` before Kafka 3.3.
    pub total_bytes: Option<u64>,
    /// The free bytes of its file system; `None` before Kafka 3.3.
    pub free_bytes: Option<u64>,
    /// Its logs.
    pub logs: Vec<StoredLog>,
}

/// A replica's log in a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredLog {
    /// The topic.
    pub topic: TopicName,
    /// The partition index.
    pub partition: i32,
    /// The size of its segments.
    pub bytes: u64,
    /// True for the incomplete copy of a log that is moving here from another directory.
    pub is_future: bool,
}

impl DataDirectory {
    fn of(result: DescribeLogDirsResult) -> Self {
        let mut logs = Vec::new();
        for described in result.topics {
            let Ok(topic) = TopicName::try_from(described.name) else {
                continue;
            };
            logs.extend(described.partitions.iter().map(|log| StoredLog {
                topic: topic.clone(),
                partition: log.partition_index,
                bytes: log.partition_size.try_into().unwrap_or(0),
                is_future: log.is_future_key,
            }));
        }
        Self {
            path: result.log_dir.to_string(),
            total_bytes: result.total_bytes.try_into().ok(),
            free_bytes: result.usable_bytes.try_into().ok(),
            logs,
        }
    }
}

impl Client {
    /// Asks a broker once for its directories, without those that are offline.
    ///
    /// # Errors
    /// `CLUSTER_AUTHORIZATION_FAILED` without Describe on the cluster; connection errors.
    pub async fn data_directories(&self, broker: &Broker) -> Result<Vec<DataDirectory>> {
        let request = |_| DescribeLogDirsRequest { topics: None };
        let response = self
            .call(&broker.address, ConnectionPurpose::Control, &ANY, request)
            .await?;
        check::<DescribeLogDirsRequest>(response.error_code, None)?;

        let results = response.results.into_iter();
        let online = results.filter(|result| result.error_code == ErrorCode::None.code());
        Ok(online.map(DataDirectory::of).collect())
    }

    /// Asks a broker once for one of its settings. Returns `None` if it lacks the setting, or does not show it to this user.
    ///
    /// # Errors
    /// Connection errors.
    pub async fn broker_setting(&self, broker: &Broker, name: &str) -> Result<Option<String>> {
        let request = |_| DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: BROKER_RESOURCE,
                resource_name: broker.node_id.to_string().into(),
                configuration_keys: Some(vec![name.into()]),
            }],
            ..Default::default()
        };
        let response = self
            .call(&broker.address, ConnectionPurpose::Control, &ANY, request)
            .await?;
        let mut configs = response.results.iter().flat_map(|result| &result.configs);
        Ok(configs.find_map(|config| Some(config.value.as_ref()?.to_string())))
    }

    /// Asks a broker once to move its log of a partition to the directory with this path, which it does by itself. The
    /// log's present directory cancels a move. A broker that lacks the log refuses, but will create it there.
    ///
    /// # Errors
    /// `LOG_DIR_NOT_FOUND`; `REPLICA_NOT_AVAILABLE` if the broker has no such log; `KAFKA_STORAGE_ERROR` if the directory
    /// has no room for it; connection errors.
    pub async fn move_log(
        &self,
        broker: &Broker,
        topic: &TopicName,
        partition: i32,
        path: &str,
    ) -> Result<()> {
        let request = |_| AlterReplicaLogDirsRequest {
            dirs: vec![AlterReplicaLogDir {
                path: path.into(),
                topics: vec![AlterReplicaLogDirTopic {
                    name: topic.to_byte_string(),
                    partitions: vec![partition],
                }],
            }],
        };
        let response = self
            .call(&broker.address, ConnectionPurpose::Control, &ANY, request)
            .await?;

        let subject = RequestContext::new(AlterReplicaLogDirsRequest::NAME)
            .topic(topic)
            .partition(partition);
        let mut results = response.results.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|result| subject.check(result.error_code, None))
    }
}
