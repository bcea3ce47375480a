//! Validates one partition's data before the append, avoiding decompression where possible.

use std::sync::Arc;

use broker_protocol::{
    ByteString, ErrorCode,
    messages::produce::{BatchIndexAndErrorMessage, PartitionProduceData},
    record::{BatchHeader, Compression, RecordBatch},
};
use bytes::Bytes;
use tracing::warn;

use super::{
    super::Context,
    BatchError, ValidatedBatch, fix_header, recompress, refuse,
    timestamps::{self, TimestampRange},
};
use crate::{
    cluster::topics::Topic,
    pool::JobFailed,
    replica::partition::{AppendTime, Partition},
};

/// First version that may carry zstd.
const ZSTD: i16 = 7;
/// The position of the magic byte in every record format.
const MAGIC_OFFSET: usize = 16;
/// Bound on the memory of one batch of a compacted topic while its keys are checked, in bytes.
pub(super) const MAX_DECOMPRESSED: usize = 128 << 20;

/// Runs all checks on one partition's data.
pub(super) async fn validate(
    context: &Context<'_>,
    version: i16,
    acks: i16,
    now: AppendTime,
    topic: &Arc<Topic>,
    data: PartitionProduceData,
) -> Result<ValidatedBatch, BatchError> {
    if !(-1..=1).contains(&acks) {
        return refuse(
            ErrorCode::InvalidRequiredAcks,
            format!("acks {acks} is not -1, 0 or 1"),
        );
    }
    if let Err(message) = topic.check_own() {
        return refuse(ErrorCode::PolicyViolation, message);
    }
    let partition = match topic.led(data.index) {
        Ok(partition) => partition,
        Err(code @ ErrorCode::KafkaStorageError) => {
            return refuse(
                code,
                "the partition is offline after a disk failure; check the broker's log and restart the broker",
            );
        }
        Err(code @ ErrorCode::NotLeaderOrFollower) => {
            return refuse(code, "this broker does not lead the partition");
        }
        Err(code) => return refuse(code, "no such partition"),
    };
    if acks == -1 {
        check_in_sync(topic, partition)?;
    }
    let mut batch = check(data.records, version, topic)?;
    if fix_header::is_needed(batch.header()) {
        batch = fix_header::run(context, topic, batch).await?;
    }
    if topic.config.log.compacted {
        let keyed = batch.clone();
        let checked = context
            .broker
            .computing
            .run(context.client(), move || check_keys(&keyed))
            .await;
        checked.unwrap_or_else(|JobFailed| {
            refuse(ErrorCode::InvalidRecord, "cannot inspect the records")
        })?;
    }
    check_times(context, &batch, topic, partition, now).await?;
    if let Some(codec) = topic.config.compression
        && batch.header().compression().is_ok_and(|sent| sent != codec)
    {
        batch = Box::pin(recompress::run(context, topic, batch, codec)).await?;
    }
    if let Err(full) = context
        .broker
        .take_space(partition.id(), batch.bytes().len(), now.monotonic)
    {
        return refuse(ErrorCode::KafkaStorageError, full.to_string());
    }
    Ok(ValidatedBatch {
        partition: Arc::clone(partition),
        batch,
        acks_all: acks == -1,
        claim: None,
        guard: None,
    })
}

fn check_in_sync(topic: &Topic, partition: &Partition) -> Result<(), BatchError> {
    let wanted = topic.config.min_insync_replicas;
    let in_sync = if wanted > 1 { partition.in_sync() } else { 1 };
    if wanted <= in_sync {
        return Ok(());
    }
    let message = match topic.stored(partition.id().partition) {
        None => format!("min.insync.replicas is {wanted}, but this broker has one replica"),
        Some(stored) => format!(
            "min.insync.replicas is {wanted}, but {in_sync} of the partition's {} replicas are in sync",
            stored.state.replicas.len()
        ),
    };
    refuse(ErrorCode::NotEnoughReplicas, message)
}

/// Runs the checks that need no decompression. The log checks size and CRC when it appends.
fn check(records: Option<Bytes>, version: i16, topic: &Topic) -> Result<RecordBatch, BatchError> {
    let records = records.unwrap_or_default();
    if records.is_empty() {
        return refuse(
            ErrorCode::InvalidRecord,
            "a produce request needs one record batch per partition, but has none",
        );
    }
    let Some(&magic) = records.get(MAGIC_OFFSET) else {
        return refuse(ErrorCode::CorruptMessage, "too short to be a record batch");
    };
    if magic != 2 {
        let message = format!(
            "record format {magic} is not supported: this request version requires format 2"
        );
        return refuse(ErrorCode::InvalidRecord, message);
    }
    // Corruption in transit is retriable; an invalid batch is not.
    let sent = records.clone();
    parse(records, version, topic).map_err(|refusal| match crc_fits(&sent) {
        true => refusal,
        false => BatchError {
            code: ErrorCode::CorruptMessage,
            ..refusal
        },
    })
}

/// Returns true if the first batch's CRC is valid.
fn crc_fits(records: &[u8]) -> bool {
    let length = records.get(8..12).and_then(|length| length.try_into().ok());
    let end = length.and_then(|length| usize::try_from(i32::from_be_bytes(length)).ok());
    let body = end.and_then(|end| records.get(21..end.saturating_add(12)));
    let stored = records
        .get(17..21)
        .and_then(|crc| crc.try_into().ok())
        .map(u32::from_be_bytes);
    body.is_some_and(|body| stored == Some(crc32c::crc32c(body)))
}

fn parse(records: Bytes, version: i16, topic: &Topic) -> Result<RecordBatch, BatchError> {
    let header = match BatchHeader::parse(&records) {
        Ok(header) => header,
        Err(error) => return refuse(ErrorCode::InvalidRecord, error.to_string()),
    };
    if header.size_in_bytes() < records.len() {
        return refuse(
            ErrorCode::InvalidRecord,
            "more than one record batch per partition",
        );
    }
    let batch = match RecordBatch::parse(records) {
        Ok(batch) => batch,
        Err(error) => return refuse(ErrorCode::InvalidRecord, error.to_string()),
    };
    check_header(&header, version)?;
    if batch.bytes().len() as u64 > topic.config.log.segment_bytes {
        let message = format!(
            "a batch of {} bytes is larger than a segment of {} bytes",
            batch.bytes().len(),
            topic.config.log.segment_bytes
        );
        return refuse(ErrorCode::RecordListTooLarge, message);
    }
    Ok(batch)
}

fn check_header(header: &BatchHeader, version: i16) -> Result<(), BatchError> {
    match header.compression() {
        Err(error) => return refuse(ErrorCode::UnsupportedCompressionType, error.to_string()),
        Ok(Compression::Zstd) if version < ZSTD => {
            let message = format!("zstd needs produce version {ZSTD} or above, not {version}");
            return refuse(ErrorCode::UnsupportedCompressionType, message);
        }
        Ok(_) => {}
    }
    if header.is_control() {
        return refuse(
            ErrorCode::InvalidRecord,
            "clients may not write control batches",
        );
    }

    if header.base_offset != 0 {
        let message = format!(
            "the base offset of a produced batch must be 0, not {}",
            header.base_offset
        );
        return refuse(ErrorCode::InvalidRecord, message);
    }
    if header.records_count < 1
        || i64::from(header.last_offset_delta) + 1 != i64::from(header.records_count)
    {
        let message = format!(
            "a record count of {} does not match a last offset delta of {}",
            header.records_count, header.last_offset_delta
        );
        return refuse(ErrorCode::InvalidRecord, message);
    }
    if header.producer_id >= 0 && (header.base_sequence < 0 || header.producer_epoch < 0) {
        let message = format!(
            "sequence {} and epoch {} are not valid for producer id {}",
            header.base_sequence, header.producer_epoch, header.producer_id
        );
        return refuse(ErrorCode::InvalidRecord, message);
    }
    Ok(())
}

/// Refuses out-of-range timestamps, and warns about ones that are already past retention.
async fn check_times(
    context: &Context<'_>,
    batch: &RecordBatch,
    topic: &Topic,
    partition: &Partition,
    now: AppendTime,
) -> Result<(), BatchError> {
    let window = TimestampRange::new(&topic.config.log, now.wall_ms);
    if window.is_doubtful(batch.header()) {
        let doubtful = batch.clone();
        let look = move || {
            if let Err(error) = doubtful.check_crc() {
                return refuse(ErrorCode::CorruptMessage, error.to_string());
            }
            window
                .check(&doubtful, MAX_DECOMPRESSED)
                .map_err(|(message, records)| BatchError {
                    code: ErrorCode::InvalidTimestamp,
                    message,
                    records,
                })
        };
        let looked = context.broker.computing.run(context.client(), look).await;
        looked.unwrap_or_else(|JobFailed| {
            refuse(ErrorCode::InvalidTimestamp, "cannot inspect the records")
        })?;
    }
    let stamp_ms = batch.header().max_timestamp;
    if window.is_expired(stamp_ms) && partition.may_warn() {
        let unit = timestamps::likely_unit(stamp_ms);
        warn!(
            partition = %partition.id(), stamp_ms, unit,
            "produced records are already older than retention.ms: retention will delete them soon"
        );
    }
    Ok(())
}

/// Compaction keeps the last record of each key, so each record needs one.
fn check_keys(batch: &RecordBatch) -> Result<(), BatchError> {
    let unreadable =
        |error: &dyn std::error::Error| refuse(ErrorCode::InvalidRecord, error.to_string());
    if let Err(error) = batch.check_crc() {
        return refuse(ErrorCode::CorruptMessage, error.to_string());
    }
    let records = match batch.records(MAX_DECOMPRESSED) {
        Ok(records) => records,
        Err(error) => return unreadable(&error),
    };
    let mut keyless = Vec::new();
    for (batch_index, record) in (0..).zip(records.iter()) {
        match record {
            Ok(record) if record.key.is_some() => {}
            Ok(_) => keyless.push(BatchIndexAndErrorMessage {
                batch_index,
                batch_index_error_message: Some(ByteString::from_static(
                    "a record of a compacted topic needs a key",
                )),
            }),
            Err(error) => return unreadable(&error),
        }
    }
    if keyless.is_empty() {
        return Ok(());
    }
    Err(BatchError {
        code: ErrorCode::InvalidRecord,
        message:
            "one or more records have been refused: the topic is compacted and they have no key"
                .to_owned(),
        records: keyless,
    })
}
