//! The replicas of partitions: their placement, reassignments, and elections by an operator.

use broker_common::sync::Mutex;
use broker_protocol::ByteString;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::alter_partition_reassignments::{
    ReassignablePartition, ReassignableTopic,
};
use broker_protocol::messages::elect_leaders::TopicPartitions;
use broker_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use broker_protocol::messages::metadata::MetadataResponsePartition;
use broker_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    DescribeClusterRequest, ElectLeadersRequest, ElectLeadersResponse, Message as _,
};
use futures::future::BoxFuture;

use crate::backoff::retry;
use crate::client::Client;
use crate::error::Result;
use crate::metadata::metadata_request;
use crate::request_context::RequestContext;
use crate::versions::ANY;

/// Kafka's election type for any live replica.
const UNCLEAN: i8 = 1;

/// A topic, a partition, and its new brokers.
type Reassignment = (TopicName, i32, Vec<i32>);

/// The replicas of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replicas {
    /// The topic.
    pub topic: TopicName,
    /// The partition index.
    pub partition: i32,
    /// The leader, if there is one.
    pub leader: Option<i32>,
    /// The brokers that keep the partition, the preferred leader first.
    pub brokers: Vec<i32>,
    /// The brokers that have every committed record.
    pub in_sync: Vec<i32>,
    /// The brokers that are not running, or that cannot use their log.
    pub offline: Vec<i32>,
}

impl Replicas {
    fn of(topic: TopicName, partition: MetadataResponsePartition) -> Self {
        Self {
            topic,
            partition: partition.partition_index,
            leader: Some(partition.leader_id).filter(|leader| *leader >= 0),
            brokers: partition.replica_nodes,
            in_sync: partition.isr_nodes,
            offline: partition.offline_replicas,
        }
    }
}

impl Client {
    /// Returns the faults of a logferry cluster's running brokers, such as a full disk, each as a sentence with its
    /// remedy. Needs Describe on the cluster. Cancel safe.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn broker_faults(&self) -> Result<Vec<String>> {
        match self
            .on_any(&ANY, |_| DescribeClusterRequest::default())
            .await
        {
            Err(error) if matches!(error.root(), crate::Error::UnsupportedApi { .. }) => {
                Ok(Vec::new())
            }
            response => Ok(response?
                .error_message
                .unwrap_or_default()
                .lines()
                .map(str::to_owned)
                .collect()),
        }
    }

    /// Fetches the replicas of all partitions, sorted by topic and partition. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Timeout`](crate::Error::Timeout) if no broker responds before the deadline.
    pub async fn replicas(&self) -> Result<Vec<Replicas>> {
        self.replicas_in(None).await
    }

    /// Like [`Self::replicas`], for one topic. A topic that does not exist has none.
    ///
    /// # Errors
    /// The same as [`Self::replicas`].
    pub async fn replicas_of(&self, topic: &TopicName) -> Result<Vec<Replicas>> {
        self.replicas_in(Some(std::slice::from_ref(topic))).await
    }

    async fn replicas_in(&self, topics: Option<&[TopicName]>) -> Result<Vec<Replicas>> {
        let subject = RequestContext::new("Metadata");
        let ask = || self.on_any(&(4..=i16::MAX), |_| metadata_request(topics));
        let mut all = Vec::new();
        for topic in retry(&self.policy(), subject, ask).await?.topics {
            if let Some(name) = topic.name.and_then(|name| TopicName::try_from(name).ok()) {
                all.extend(
                    topic
                        .partitions
                        .into_iter()
                        .map(|partition| Replicas::of(name.clone(), partition)),
                );
            }
        }
        all.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Ok(all)
    }

    /// Starts to move partitions to other brokers, or cancels a move for `None`. The cluster copies the records and
    /// completes the moves by itself. Cancel safe, but some moves may have started.
    ///
    /// # Errors
    /// [`Error::Kafka`](crate::Error::Kafka) for the first partition that was refused; others may have started.
    pub async fn reassign(
        &self,
        topic: &TopicName,
        moves: &[(i32, Option<Vec<i32>>)],
    ) -> Result<()> {
        let one = |(partition_index, replicas): (i32, _)| ReassignablePartition {
            partition_index,
            replicas,
        };
        let request = |_| AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: topic.to_byte_string(),
                partitions: moves.iter().cloned().map(one).collect(),
            }],
            ..AlterPartitionReassignmentsRequest::default()
        };
        let read = |response: AlterPartitionReassignmentsResponse| {
            let check = checker(
                AlterPartitionReassignmentsRequest::NAME,
                topic,
                ErrorCode::NoReassignmentInProgress,
            );
            check(None, response.error_code, response.error_message.as_ref())?;
            let mut partitions = response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions);
            partitions.try_for_each(|one| {
                check(
                    Some(one.partition_index),
                    one.error_code,
                    one.error_message.as_ref(),
                )
            })
        };
        self.on_controller(topic, &ANY, request, read).await
    }

    /// Returns the partitions that are moving, each with the brokers that it is being copied to. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Kafka`](crate::Error::Kafka) without the right Describe on the cluster.
    pub fn reassignments(&self) -> BoxFuture<'_, Result<Vec<Reassignment>>> {
        Box::pin(async move {
            let moving = Mutex::new(Vec::new());
            let request = |_| ListPartitionReassignmentsRequest {
                topics: None,
                ..Default::default()
            };
            let read = |response: ListPartitionReassignmentsResponse| {
                RequestContext::new(ListPartitionReassignmentsRequest::NAME)
                    .check(response.error_code, response.error_message.as_ref())?;
                for topic in response.topics {
                    let Ok(name) = TopicName::try_from(topic.name) else {
                        continue;
                    };
                    moving.lock().extend(
                        topic
                            .partitions
                            .into_iter()
                            .map(|one| (name.clone(), one.partition_index, one.adding_replicas)),
                    );
                }
                Ok(())
            };
            self.on_controller(None, &ANY, request, read).await?;
            Ok(std::mem::take(&mut *moving.lock()))
        })
    }

    /// Gives a partition without a leader to a live replica, although that may lack acknowledged records. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Kafka`](crate::Error::Kafka), or a timeout while no replica is live.
    pub async fn elect_unclean(&self, topic: &TopicName, partition: i32) -> Result<()> {
        let request = |_| ElectLeadersRequest {
            election_type: UNCLEAN,
            topic_partitions: Some(vec![TopicPartitions {
                topic: topic.to_byte_string(),
                partitions: vec![partition],
            }]),
            ..ElectLeadersRequest::default()
        };
        let read = |response: ElectLeadersResponse| {
            let check = checker(
                ElectLeadersRequest::NAME,
                topic,
                ErrorCode::ElectionNotNeeded,
            );
            check(None, response.error_code, None)?;
            let mut results = response
                .replica_election_results
                .iter()
                .flat_map(|topic| &topic.partition_result);
            results.try_for_each(|one| {
                check(
                    Some(one.partition_id),
                    one.error_code,
                    one.error_message.as_ref(),
                )
            })
        };
        self.on_controller(topic, &(1..=i16::MAX), request, read)
            .await
    }
}

/// Returns a check of error codes that also accepts `done`, which a repeated request gets.
fn checker(
    operation: &'static str,
    topic: &TopicName,
    done: ErrorCode,
) -> impl Fn(Option<i32>, i16, Option<&ByteString>) -> Result<()> {
    move |partition, code, message| {
        let code = if code == done.code() { 0 } else { code };
        RequestContext::new(operation)
            .topic(topic)
            .partition(partition)
            .check(code, message)
    }
}
