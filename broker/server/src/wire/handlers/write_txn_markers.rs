//! `WriteTxnMarkers` 1–2: ends transactions in the partitions that this broker leads, and waits for the replicas.
//!
//! As in Apache Kafka, a marker for an unknown producer is appended and ends nothing. Deviation: a copy takes markers
//! only from its source (`POLICY_VIOLATION`), and `__transaction_state` takes none.

use broker_log::Marker;
use broker_protocol::{
    ErrorCode,
    messages::{
        WriteTxnMarkersRequest, WriteTxnMarkersResponse,
        write_txn_markers::{
            WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
            WritableTxnMarkerTopic, WritableTxnMarkerTopicResult,
        },
    },
};
use futures::{StreamExt as _, future::join_all, stream};

use super::{Context, Operation, Resource, code_of, once_each};
use crate::{cluster::topic_config::TRANSACTION_STATE, coordinator::transactions::write_marker};

/// The number of topics, and of each one's partitions, whose markers wait for their replicas together.
const TOGETHER: usize = 64;

pub(super) async fn handle(
    context: &Context<'_>,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let allowed = match context.may(Operation::Alter, Resource::Cluster) {
        true => Ok(()),
        false => context.check(Operation::ClusterAction, Resource::Cluster),
    };
    let mut markers = Vec::with_capacity(request.markers.len());
    for wanted in request.markers {
        let marker = allowed.and_then(|()| marker(&wanted));
        let topics = stream::iter(wanted.topics).map(|topic| write(context, marker, topic));
        let topics = topics.buffered(TOGETHER).collect().await;
        markers.push(WritableTxnMarkerResult {
            producer_id: wanted.producer_id,
            topics,
        });
    }
    WriteTxnMarkersResponse { markers }
}

fn marker(wanted: &WritableTxnMarker) -> Result<Marker, ErrorCode> {
    if wanted.producer_id < 0 || wanted.producer_epoch < 0 {
        return Err(ErrorCode::InvalidRequest);
    }
    Ok(Marker {
        producer_id: wanted.producer_id,
        producer_epoch: wanted.producer_epoch,
        commits: wanted.transaction_result,
        coordinator_epoch: wanted.coordinator_epoch,
        raises_epoch: wanted.transaction_version >= 2,
    })
}

async fn write(
    context: &Context<'_>,
    marker: Result<Marker, ErrorCode>,
    topic: WritableTxnMarkerTopic,
) -> WritableTxnMarkerTopicResult {
    let name = &topic.name;
    let write_one = |partition_index| async move {
        let written = match marker {
            Ok(_) if name == TRANSACTION_STATE => Err(ErrorCode::InvalidTopicException),
            Ok(marker) => {
                write_marker(&context.broker.transactions, name, partition_index, &marker).await
            }
            Err(code) => Err(code),
        };
        WritableTxnMarkerPartitionResult {
            partition_index,
            error_code: code_of(&written),
        }
    };
    let mut partitions = Vec::new();
    for some in once_each(topic.partition_indexes, |index| *index).chunks(TOGETHER) {
        partitions.extend(join_all(some.iter().copied().map(write_one)).await);
    }
    WritableTxnMarkerTopicResult {
        name: topic.name,
        partitions,
    }
}
