//! Reads the wanted columns of the matching row groups of a Parquet file, and no other bytes of a large one.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Field, SchemaRef};
use futures::StreamExt as _;
use futures::stream::try_unfold;
use loader_dataset::store_ops::with_retries;
use parquet::DecodeResult;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::arrow::push_decoder::{ParquetPushDecoder, ParquetPushDecoderBuilder};
use parquet::errors::ParquetError;
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataPushDecoder};

use super::archive::{Archive, DataFile};
use super::pruning::{Bounds, Pruner};
use super::{Batches, columns};
use crate::error::Error;

/// The bytes that the first read takes from the end of a file: its footer, or all of a small one.
const SUFFIX_BYTES: u64 = 256 << 10;
/// Ranges that are closer than this are read together.
const MAX_GAP_BYTES: u64 = 256 << 10;
const BATCH_ROWS: usize = 8_192;
/// The size of decoded rows at which a batch gets fewer than [`BATCH_ROWS`].
const BATCH_BYTES: u64 = 8 << 20;

/// Reads the footer, and returns the file's own versions of the `wanted` columns.
pub(super) async fn open(
    archive: Arc<Archive>,
    file: Arc<DataFile>,
    wanted: &SchemaRef,
    pruner: &Pruner,
) -> Result<Batches, Error> {
    let mut source = FileBytes {
        suffix_start: file.bytes,
        suffix: Bytes::new(),
        archive,
        file,
    };
    let suffix_start = source.file.bytes.saturating_sub(SUFFIX_BYTES);
    source.suffix = source.read(suffix_start..source.file.bytes).await?;
    source.suffix_start = suffix_start;
    let footer = source.footer().await?;
    let decoder =
        decoder(footer, &source.file, wanted, pruner).map_err(|error| source.invalid(error))?;
    let batches = try_unfold((source, decoder), async |(source, mut decoder)| {
        let batch = source.next_batch(&mut decoder).await?;
        Ok(batch.map(|batch| (batch, (source, decoder))))
    });
    Ok(batches.boxed())
}

fn decoder(
    footer: ParquetMetaData,
    file: &DataFile,
    wanted: &SchemaRef,
    pruner: &Pruner,
) -> Result<ParquetPushDecoder, ParquetError> {
    let rows = footer.file_metadata().num_rows();
    if u64::try_from(rows) != Ok(file.rows) {
        return Err(ParquetError::General(format!(
            "it has {rows} rows, not {}",
            file.rows
        )));
    }
    let groups = footer.row_groups();
    let layout = footer.file_metadata().schema_descr();
    let bounds = |field: &Field| {
        // Statistics ignore NaN, which SQL sorts above all numbers.
        if field.data_type().is_floating() || field.data_type().is_nested() {
            return None;
        }
        let stored = StatisticsConverter::try_new(field.name(), &file.schema, layout).ok()?;
        Some(Bounds::new(
            stored.row_group_mins(groups).ok()?,
            stored.row_group_maxes(groups).ok()?,
        ))
    };
    let verdicts = pruner
        .may_match(groups.len(), bounds)
        .into_iter()
        .enumerate();
    let matching = verdicts
        .filter_map(|(group, may_match)| may_match.then_some(group))
        .collect();
    let names = wanted.fields().iter().map(|field| field.name());
    let projection = ProjectionMask::roots(
        layout,
        names.filter_map(|name| columns::position(file.schema.fields(), name)),
    );
    let bytes: u64 = groups
        .iter()
        .map(|group| group.total_byte_size().unsigned_abs())
        .sum();
    let fitting = BATCH_BYTES / (bytes / file.rows.max(1)).max(1);
    let batch_rows = usize::try_from(fitting).map_or(BATCH_ROWS, |rows| rows.clamp(1, BATCH_ROWS));
    // The manifest's types give the units of Hive 3's timestamps.
    let options = ArrowReaderOptions::new().with_schema(Arc::clone(&file.schema));
    ParquetPushDecoderBuilder::new_with_metadata(ArrowReaderMetadata::try_new(
        Arc::new(footer),
        options,
    )?)
    .with_projection(projection)
    .with_row_groups(matching)
    .with_batch_size(batch_rows)
    .build()
}

/// A file in a store, with its end in memory.
struct FileBytes {
    archive: Arc<Archive>,
    file: Arc<DataFile>,
    suffix_start: u64,
    suffix: Bytes,
}

impl FileBytes {
    fn invalid(&self, error: ParquetError) -> Error {
        self.archive.unreadable(&self.file, error)
    }

    async fn read(&self, range: Range<u64>) -> Result<Bytes, Error> {
        let too_short = || {
            self.invalid(ParquetError::EOF(format!(
                "it ends before byte {}",
                range.end
            )))
        };
        if range.end > self.file.bytes {
            return Err(too_short());
        }
        if let Some(start) = range.start.checked_sub(self.suffix_start) {
            let index = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
            let part = self
                .suffix
                .get(index(start)..index(range.end - self.suffix_start));
            return part
                .map(|part| self.suffix.slice_ref(part))
                .ok_or_else(too_short);
        }
        let (store, path) = (&*self.archive.place.store, self.archive.path(&self.file)?);
        match with_retries(store, || store.read_range(&path, range.clone())).await {
            Ok(bytes) if bytes.len() as u64 == range.end - range.start => Ok(bytes),
            Ok(_) => Err(too_short()),
            Err(error) => Err(self.archive.read_failed(&self.file, error).await),
        }
    }

    async fn footer(&self) -> Result<ParquetMetaData, Error> {
        let invalid = |error| self.invalid(error);
        let decoder = ParquetMetaDataPushDecoder::try_new(self.file.bytes).map_err(invalid)?;
        let mut decoder = decoder.with_page_index_policy(PageIndexPolicy::Skip);
        loop {
            match decoder.try_decode().map_err(invalid)? {
                DecodeResult::Data(footer) => return Ok(footer),
                DecodeResult::Finished => {
                    return Err(invalid(ParquetError::EOF("it has no footer".to_owned())));
                }
                DecodeResult::NeedsData(ranges) => {
                    for range in ranges {
                        let bytes = self.read(range.clone()).await?;
                        decoder.push_range(range, bytes).map_err(invalid)?;
                    }
                }
            }
        }
    }

    async fn next_batch(
        &self,
        decoder: &mut ParquetPushDecoder,
    ) -> Result<Option<RecordBatch>, Error> {
        let invalid = |error| self.invalid(error);
        loop {
            match decoder.try_decode().map_err(invalid)? {
                DecodeResult::Data(batch) => return Ok(Some(batch)),
                DecodeResult::Finished => return Ok(None),
                DecodeResult::NeedsData(ranges) => {
                    // The decoder frees only the exact ranges that it asked for, and these are a new row group's.
                    decoder.clear_all_ranges();
                    for range in coalesced(ranges) {
                        let bytes = self.read(range.clone()).await?;
                        decoder.push_range(range, bytes).map_err(invalid)?;
                    }
                }
            }
        }
    }
}

fn coalesced(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let is_near = next.start <= last.end.saturating_add(MAX_GAP_BYTES);
        if is_near {
            last.end = last.end.max(next.end);
        }
        is_near
    });
    ranges
}
