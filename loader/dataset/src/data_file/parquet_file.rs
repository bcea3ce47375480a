//! Reads the wanted columns and row groups of a Parquet file, and no other bytes of a large one.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::try_unfold;
use loader_rows::encode::parquet::EncodedGroup;
use loader_store::ops::with_retries;
use parquet::DecodeResult;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::arrow::push_decoder::{ParquetPushDecoder, ParquetPushDecoderBuilder};
use parquet::file::metadata::{
    FileMetaData, PageIndexPolicy, ParquetMetaData, ParquetMetaDataPushDecoder,
};

use super::{FileRows, Projection, StoredFile};
use crate::Error;

/// The first read takes all of a file up to this size, and at most this much from the end of a larger one.
const MAX_SUFFIX_BYTES: u64 = 256 << 10;
const MIN_SUFFIX_BYTES: u64 = 32 << 10;
/// Ranges that are closer than this are read together.
const MAX_GAP_BYTES: u64 = 256 << 10;
const BATCH_ROWS: usize = 8_192;
/// The size of decoded rows at which a batch gets fewer than [`BATCH_ROWS`].
const BATCH_BYTES: u64 = 8 << 20;
const NULL_BYTES: u64 = 4;

/// A Parquet file whose footer was read.
#[derive(Debug, Clone)]
pub struct ParquetFile {
    source: FileBytes,
    footer: Arc<ParquetMetaData>,
}

impl ParquetFile {
    /// Reads the footer.
    pub async fn open(file: StoredFile) -> Result<Self, Error> {
        let mut source = FileBytes {
            suffix_start: file.bytes,
            suffix: Bytes::new(),
            file,
        };
        let suffix_start = match source.file.bytes {
            ..=MAX_SUFFIX_BYTES => 0,
            bytes => bytes - (bytes / 100).clamp(MIN_SUFFIX_BYTES, MAX_SUFFIX_BYTES),
        };
        source.suffix = source.read(suffix_start..source.file.bytes).await?;
        source.suffix_start = suffix_start;
        let footer = Arc::new(with_counted_rows(
            source.footer(PageIndexPolicy::Skip).await?,
        ));
        Ok(Self { source, footer })
    }

    /// Reads the footer again, together with the page indexes.
    pub async fn with_page_indexes(self) -> Result<Self, Error> {
        let footer = Arc::new(self.source.footer(PageIndexPolicy::Optional).await?);
        Ok(Self { footer, ..self })
    }

    /// Reads the bytes of one row group.
    pub async fn encoded_group(&self, number: usize) -> Result<EncodedGroup<'_>, Error> {
        let chunks = self
            .footer
            .row_groups()
            .get(number)
            .into_iter()
            .flat_map(|group| group.columns());
        let ranges = chunks.map(|chunk| chunk.byte_range());
        let start = ranges.clone().map(|(start, _)| start).min().unwrap_or(0);
        let end = ranges
            .map(|(start, length)| start + length)
            .max()
            .unwrap_or(0);

        Ok(EncodedGroup {
            footer: &self.footer,
            number,
            start,
            bytes: self.source.read(start..end).await?,
        })
    }

    /// The footer.
    #[must_use]
    pub fn footer(&self) -> &ParquetMetaData {
        &self.footer
    }

    pub(super) async fn read(&self, range: Range<u64>) -> Result<Bytes, Error> {
        self.source.read(range).await
    }

    /// Reads some or all columns of some or all row groups, and holds the bytes of one row group at a time. `schema` has
    /// the types with which the file was written, which give the units of Hive 3's timestamps.
    pub fn rows(
        self,
        schema: Option<SchemaRef>,
        projection: Option<Projection<'_>>,
        groups: Option<Vec<usize>>,
    ) -> Result<FileRows, Error> {
        let Self { source, footer } = self;
        let invalid = |error| source.file.invalid(error);
        let bytes: u64 = footer
            .row_groups()
            .iter()
            .map(|group| group.total_byte_size().unsigned_abs())
            .sum();
        let row_bytes = bytes / footer.file_metadata().num_rows().unsigned_abs().max(1);
        let groups = groups.unwrap_or_else(|| (0..footer.num_row_groups()).collect());
        let options = match schema {
            Some(schema) => ArrowReaderOptions::new().with_schema(schema),
            None => ArrowReaderOptions::new().with_skip_arrow_metadata(true),
        };
        let metadata = ArrowReaderMetadata::try_new(footer, options).map_err(invalid)?;
        let columns = projection.map_or_else(ProjectionMask::all, |choose| {
            ProjectionMask::roots(
                metadata.parquet_schema(),
                choose(metadata.schema().fields()),
            )
        });
        // A null takes no room in the file, but does in a batch.
        let leaves = (0..metadata.parquet_schema().num_columns())
            .filter(|leaf| columns.leaf_included(*leaf));
        let fitting = BATCH_BYTES / row_bytes.max(NULL_BYTES * leaves.count() as u64).max(1);
        let batch_rows =
            usize::try_from(fitting).map_or(BATCH_ROWS, |rows| rows.clamp(1, BATCH_ROWS));
        let decoder = ParquetPushDecoderBuilder::new_with_metadata(metadata)
            .with_projection(columns)
            .with_row_groups(groups)
            .with_batch_size(batch_rows)
            .build()
            .map_err(invalid)?;
        let batches = try_unfold((source, decoder), async |(source, mut decoder)| {
            let batch = source.next_batch(&mut decoder).await?;
            Ok(batch.map(|batch| (batch, (source, decoder))))
        });
        Ok(batches.boxed())
    }
}

/// Gives a footer the number of rows that its row groups have. Some writers leave the total at 0, and the decoder would
/// then return no rows.
fn with_counted_rows(footer: ParquetMetaData) -> ParquetMetaData {
    let groups = footer.row_groups();
    let rows = groups
        .iter()
        .fold(0_i64, |sum, group| sum.saturating_add(group.num_rows()));
    let file = footer.file_metadata();
    if file.num_rows() == rows {
        return footer;
    }
    let counted = FileMetaData::new(
        file.version(),
        rows,
        file.created_by().map(str::to_owned),
        file.key_value_metadata().cloned(),
        file.schema_descr_ptr(),
        file.column_orders().cloned(),
    );
    ParquetMetaData::new(counted, groups.to_vec())
}

/// A file in a store, with its end in memory.
#[derive(Debug, Clone)]
struct FileBytes {
    file: StoredFile,
    suffix_start: u64,
    suffix: Bytes,
}

impl FileBytes {
    async fn read(&self, range: Range<u64>) -> Result<Bytes, Error> {
        let too_short = || {
            self.file
                .invalid(format!("it ends before byte {}", range.end))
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
        let (store, path) = (&*self.file.store, &self.file.path);
        match with_retries(store, || store.read_range(path, range.clone())).await {
            Ok(bytes) if bytes.len() as u64 == range.end - range.start => Ok(bytes),
            Ok(_) => Err(too_short()),
            Err(error) => Err(error.into()),
        }
    }

    async fn footer(&self, page_indexes: PageIndexPolicy) -> Result<ParquetMetaData, Error> {
        let invalid = |error| self.file.invalid(error);
        let decoder = ParquetMetaDataPushDecoder::try_new(self.file.bytes).map_err(invalid)?;
        let mut decoder = decoder.with_page_index_policy(page_indexes);
        loop {
            match decoder.try_decode().map_err(invalid)? {
                DecodeResult::Data(footer) => return Ok(footer),
                DecodeResult::Finished => {
                    return Err(self.file.invalid("it has no footer"));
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
        let invalid = |error| self.file.invalid(error);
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
