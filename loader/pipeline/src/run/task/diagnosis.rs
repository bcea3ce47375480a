//! Queries the source about an unreadable range, so that the error can suggest a fix.

use loader_dataset::skip::Skip;

use super::TaskContext;
use crate::error::Error;
use crate::scan::ScanSource;
use crate::source::snapshot::readable_settings;

/// Returns `error`, or a more specific one.
pub(super) async fn explained(context: &TaskContext, error: Error) -> Error {
    match error {
        Error::Source(source) => match damaged_offsets(context, &source).await {
            Some(skip) => Error::DamagedBatch {
                skip,
                source: Box::new(source),
            },
            None => Error::Source(source),
        },
        mut other => {
            if let Error::Range { topic, problem, .. } = &mut other
                && matches!(readable_settings(&context.client, topic).await, Ok(None))
            {
                *problem += " as far as this load knows: its principal lacks the DescribeConfigs permission on the topic";
            }
            other
        }
    }
}

/// Finds the planned offsets of a corrupt batch. Its own header cannot be trusted, so a binary search finds
/// the first offset for which the broker serves another batch.
async fn damaged_offsets(context: &TaskContext, error: &broker_client::Error) -> Option<Skip> {
    let broker_client::Error::CorruptBatch {
        topic,
        partition,
        offset,
        ..
    } = error.root()
    else {
        return None;
    };
    let plan = &context.plan;
    let planned = plan
        .partitions
        .iter()
        .find(|p| p.topic == *topic && p.partition == *partition)?;
    let source = ScanSource {
        prefetch_bytes: 1 << 20,
        ..context.source()
    };
    let start = planned.start.max(*offset);
    let (mut damaged, mut end) = (start, planned.end);
    while end - damaged > 1 {
        let middle = damaged.midpoint(end);
        let mut fetch = source.fetch(topic, *partition, middle..middle + 1);
        let base_offset = match fetch.next().await {
            Ok(found) => found.map_or(middle, |found| found.batch.header().base_offset),
            Err(broker_client::Error::CorruptBatch { offset, .. }) => offset,
            Err(_) => return None,
        };
        if base_offset == *offset {
            damaged = middle;
        } else {
            end = middle;
        }
    }
    (start < end).then(|| Skip {
        topic: topic.clone(),
        partition: *partition,
        start,
        end,
    })
}
