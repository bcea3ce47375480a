//! Corrects the header of a batch whose max timestamp is missing, or which claims to carry the broker's time.
//!
//! Apache Kafka computes the max timestamp of every batch. This broker does so only where the header is
//! visibly wrong, so that the batches of other producers are neither copied nor decompressed.

use broker_log::lacks_max_timestamp;
use broker_protocol::{
    ErrorCode,
    record::{self, BatchHeader, Compression, RecordBatch, TimestampType},
};

use super::{super::Context, BatchError, refuse, validate::MAX_DECOMPRESSED};
use crate::{cluster::topics::Topic, pool::JobFailed};

pub(super) fn is_needed(header: &BatchHeader) -> bool {
    lacks_max_timestamp(header) || header.timestamp_type() == TimestampType::LogAppendTime
}

/// Returns the batch as it is to be appended.
pub(super) async fn run(
    context: &Context<'_>,
    topic: &Topic,
    batch: RecordBatch,
) -> Result<RecordBatch, BatchError> {
    let (header, log) = (batch.header(), &topic.config.log);
    let stamps = log.timestamp_type == TimestampType::LogAppendTime;
    if stamps && header.timestamp_type() == TimestampType::LogAppendTime {
        return refuse(
            ErrorCode::InvalidTimestamp,
            "the batch is marked LogAppendTime, which only the broker may set; send it as CreateTime",
        );
    }
    // The log stamps the first kind and refuses the second.
    if stamps || batch.bytes().len() > log.max_batch_bytes {
        return Ok(batch);
    }
    if matches!(header.compression(), Ok(Compression::None)) {
        return checked(&batch);
    }
    let restated = context
        .broker
        .computing
        .run(context.client(), move || checked(&batch))
        .await;
    restated
        .unwrap_or_else(|JobFailed| refuse(ErrorCode::InvalidRecord, "cannot inspect the records"))
}

fn checked(batch: &RecordBatch) -> Result<RecordBatch, BatchError> {
    // A new checksum would hide damage.
    if let Err(error) = batch.check_crc() {
        return refuse(ErrorCode::CorruptMessage, error.to_string());
    }
    restated(batch).or_else(|error| refuse(ErrorCode::InvalidRecord, error.to_string()))
}

fn restated(batch: &RecordBatch) -> Result<RecordBatch, record::Error> {
    // `LogAppendTime` hides the records' own timestamps, so clear it first.
    let batch = match batch.header().timestamp_type() {
        TimestampType::LogAppendTime => &with_create_time(batch, -1)?,
        TimestampType::CreateTime => batch,
    };
    let mut largest = -1;
    for record in &batch.records(MAX_DECOMPRESSED)? {
        largest = record?.timestamp.max(largest);
    }
    with_create_time(batch, largest)
}

/// A copy of the batch that is marked `CreateTime`, with this max timestamp and a matching checksum.
fn with_create_time(batch: &RecordBatch, max_timestamp: i64) -> Result<RecordBatch, record::Error> {
    let mut bytes = batch.bytes().to_vec();
    if let Some((head, body)) = bytes.split_first_chunk_mut::<{ BatchHeader::LEN }>() {
        head[22] &= !0x08;
        head[35..43].copy_from_slice(&max_timestamp.to_be_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c(&head[21..]), body);
        head[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    RecordBatch::parse(bytes.into())
}
