//! Gives a produced batch the codec that its topic's `compression.type` demands.

use broker_protocol::{
    ErrorCode,
    record::{self, Compression, RecordBatch},
};

use super::{super::Context, BatchError, refuse, validate::MAX_DECOMPRESSED};
use crate::{cluster::topics::Topic, pool::JobFailed};

/// Returns the batch as it is to be appended.
pub(super) async fn run(
    context: &Context<'_>,
    topic: &Topic,
    batch: RecordBatch,
    codec: Compression,
) -> Result<RecordBatch, BatchError> {
    // As in Kafka, the limit holds both before and after. The log refuses this batch.
    let log = &topic.config.log;
    if batch.bytes().len() > log.max_batch_bytes {
        return Ok(batch);
    }

    let max_stored = log
        .max_batch_bytes
        .min(usize::try_from(log.segment_bytes).unwrap_or(usize::MAX));
    let work = move || recompressed(&batch, codec, max_stored);
    let done = context.broker.computing.run(context.client(), work).await;
    done.unwrap_or_else(|JobFailed| refuse(ErrorCode::InvalidRecord, "cannot compress the records"))
}

fn recompressed(
    batch: &RecordBatch,
    codec: Compression,
    max_stored: usize,
) -> Result<RecordBatch, BatchError> {
    // A new checksum would hide damage.
    if let Err(error) = batch.check_crc() {
        return refuse(ErrorCode::CorruptMessage, error.to_string());
    }

    // Records that will be stored as they are need not be decompressed beyond the size that can be stored.
    let max_decompressed = if codec == Compression::None {
        max_stored.min(MAX_DECOMPRESSED)
    } else {
        MAX_DECOMPRESSED
    };
    let too_large = |limit: usize| {
        let message = format!(
            "the batch exceeds {limit} bytes when it is converted to the topic's compression.type; send smaller batches"
        );
        refuse(ErrorCode::MessageTooLarge, message)
    };
    match batch.with_compression(codec, max_decompressed) {
        Ok(converted) if converted.bytes().len() > max_stored => too_large(max_stored),
        Ok(converted) => Ok(converted),
        Err(record::Error::DecompressedTooLarge { .. }) => too_large(max_decompressed),
        Err(error) => refuse(ErrorCode::InvalidRecord, error.to_string()),
    }
}
