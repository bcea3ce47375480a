//! Copies the records that did not become rows out of their batches.

use std::sync::Arc;

use arrow_array::RecordBatch;

use super::{PendingReject, Piece, RejectSample, TransformError};
use crate::rejected::RejectedBuilder;

/// Rejected records named in a drain's result, for the log.
const SAMPLES: usize = 10;

/// Copies the rejected records out of their pieces; `rejects` are in input order.
pub(super) fn collect(
    pieces: &[Piece],
    rejects: Vec<PendingReject>,
    withholds_data: bool,
) -> Result<(Option<RecordBatch>, Vec<RejectSample>), TransformError> {
    if rejects.is_empty() {
        return Ok((None, Vec::new()));
    }
    let mut builder = RejectedBuilder::new(withholds_data);
    let mut samples = Vec::new();
    let mut rejects = rejects.into_iter().peekable();
    for (index, piece) in pieces.iter().enumerate() {
        if rejects.peek().is_none_or(|reject| reject.piece != index) {
            continue;
        }
        let Piece {
            topic, partition, ..
        } = piece;
        for record in piece.records() {
            let record = record.map_err(|source| TransformError::Undecodable {
                topic: Arc::clone(topic),
                partition: *partition,
                source,
            })?;
            let next =
                |reject: &PendingReject| reject.piece == index && reject.offset == record.offset;
            let Some(PendingReject { offset, reason, .. }) = rejects.next_if(next) else {
                continue;
            };
            builder.push(topic, *partition, &record, &reason);
            if samples.len() < SAMPLES {
                let (topic, partition) = (Arc::clone(topic), *partition);
                samples.push(RejectSample {
                    topic,
                    partition,
                    offset,
                    reason,
                });
            }
        }
    }
    Ok((Some(builder.finish()?), samples))
}
