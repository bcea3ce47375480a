//! `DescribeProducers` 0: the unexpired producer ids that wrote to a partition.

use broker_log::ActiveProducer;
use broker_protocol::{
    ErrorCode, TopicName,
    messages::{
        DescribeProducersRequest, DescribeProducersResponse,
        describe_producers::{PartitionResponse, ProducerState, TopicResponse},
    },
};

use super::{Context, Operation, Resource, once_each};

pub(super) fn handle(
    context: &Context<'_>,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let topics = once_each(request.topics, |topic| topic.name.clone()).into_iter();
    let topics = topics.map(|topic| {
        let named = TopicName::try_from(topic.name.clone());
        let indexes = once_each(topic.partition_indexes, |index| *index);
        let partitions = indexes.into_iter().map(|partition_index| {
            let answer = PartitionResponse {
                partition_index,
                ..PartitionResponse::default()
            };
            let producers = match &named {
                Ok(name) => producers(context, name, partition_index),
                Err(error) => Err((ErrorCode::InvalidTopicException, error.to_string())),
            };
            match producers {
                Ok(producers) => PartitionResponse {
                    active_producers: producers.into_iter().map(state).collect(),
                    ..answer
                },
                Err((code, message)) => PartitionResponse {
                    error_code: code.code(),
                    error_message: Some(message.into()),
                    ..answer
                },
            }
        });
        TopicResponse {
            partitions: partitions.collect(),
            name: topic.name,
        }
    });
    DescribeProducersResponse {
        topics: topics.collect(),
        ..DescribeProducersResponse::default()
    }
}

fn producers(
    context: &Context<'_>,
    topic: &TopicName,
    index: i32,
) -> Result<Vec<ActiveProducer>, (ErrorCode, String)> {
    context.require(Operation::Read, Resource::Topic(topic.as_str()))?;
    let partition = context
        .led(topic.as_str(), index, Operation::Read)
        .map_err(|code| (code, "this broker leads no such partition".to_owned()))?;
    let producers = partition.with_log(|log| Ok(log.active_producers()));
    producers.map_err(|error| (error.error_code(), error.message()))
}

fn state(producer: ActiveProducer) -> ProducerState {
    ProducerState {
        producer_id: producer.producer_id,
        producer_epoch: i32::from(producer.producer_epoch),
        last_sequence: producer.last_sequence.unwrap_or(-1),
        last_timestamp: producer.last_timestamp_ms,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_start.unwrap_or(-1),
    }
}
