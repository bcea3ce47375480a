//! Reads the rejected records of a published run.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array as _, BinaryArray, RecordBatch};
use loader_store::chain;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use tokio::runtime::Handle;

use crate::DatasetLocation;
use crate::cached_file::CachedFile;
use crate::error::Error;
use crate::layout::RunNumber;
use crate::manifest::PublishedFile;
use crate::removals::Removals;

/// The rows that are decoded at once. Rejected records may be large.
const BATCH_ROWS: usize = 64;

type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// A rejected record.
#[derive(Debug)]
#[non_exhaustive]
pub struct Rejected<'a> {
    /// Its topic.
    pub topic: &'a str,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its timestamp, or -1.
    pub timestamp_ms: i64,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Its value.
    pub value: Option<&'a [u8]>,
    /// The names and values of its headers.
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
    /// The reason that it did not become a row.
    pub reason: &'a str,
}

/// Passes each record of a run's file of rejected records to `visit`, on a thread that may block, and returns `state`.
///
/// # Errors
/// [`Error::Inconsistent`] if the file is damaged; any store error.
pub async fn fold_rejected<S: Send + 'static>(
    location: &DatasetLocation,
    (run, file): (RunNumber, &PublishedFile),
    mut state: S,
    visit: fn(&mut S, &Rejected<'_>),
) -> Result<S, Error> {
    let damaged = |path, error: &dyn std::error::Error| Error::Inconsistent {
        path,
        problem: format!("cannot be read: {}", chain(error)),
    };
    let removals = if location.is_in_bucket() {
        Removals::read(location).await?
    } else {
        Removals::default()
    };
    let path = location
        .run_files(run, None)
        .locate(removals.located(run, file).stored_path())?;
    let store = Arc::clone(&location.store);
    // An erasure may have replaced the file.
    let length = store
        .stat(&path)
        .await?
        .map_or(file.bytes, |entry| entry.len);
    let blocks = CachedFile::new(store, path.clone(), length, Handle::current());
    let fold = move || match read(&blocks, &mut |rejected| visit(&mut state, rejected)) {
        Ok(()) => Ok(state),
        Err(error) => Err(blocks
            .failure()
            .map_or_else(|| damaged(path, &*error), Error::from)),
    };
    let folded = tokio::task::spawn_blocking(fold).await;
    folded.map_err(|panicked| Error::Internal {
        what: format!("cannot read {}", file.path),
        source: Some(Box::new(panicked)),
    })?
}

fn read(blocks: &CachedFile, visit: &mut dyn FnMut(&Rejected<'_>)) -> Result<(), ReadError> {
    let reader = ParquetRecordBatchReaderBuilder::try_new(blocks.clone())?;
    for batch in reader.with_batch_size(BATCH_ROWS).build()? {
        each_rejected(&batch?, visit).ok_or("it lacks the columns of rejected records")?;
    }
    Ok(())
}

/// Visits the records of a batch. Returns `None` if it lacks the columns of rejected records.
#[doc(hidden)]
pub fn each_rejected(batch: &RecordBatch, visit: &mut dyn FnMut(&Rejected<'_>)) -> Option<()> {
    let column = |name| batch.column_by_name(name);
    let topics = column("topic")?.as_string_opt::<i32>()?;
    let partitions = column("partition")?.as_primitive_opt::<Int32Type>()?;
    let offsets = column("offset")?.as_primitive_opt::<Int64Type>()?;
    let times = column("timestamp")?.as_primitive_opt::<TimestampMillisecondType>()?;
    let keys = column("key")?.as_binary_opt::<i32>()?;
    let values = column("value")?.as_binary_opt::<i32>()?;
    let headers = column("headers")?.as_list_opt::<i32>()?;
    let reasons = column("reason")?.as_string_opt::<i32>()?;
    for (row, time) in times.iter().enumerate() {
        let pairs = headers.value(row);
        let pairs = pairs.as_struct_opt()?;
        let names = pairs.column_by_name("name")?.as_string_opt::<i32>()?;
        let contents = pairs.column_by_name("value")?.as_binary_opt::<i32>()?;
        visit(&Rejected {
            topic: topics.value(row),
            partition: partitions.value(row),
            offset: offsets.value(row),
            timestamp_ms: time.unwrap_or(-1),
            key: nullable(keys, row),
            value: nullable(values, row),
            headers: (0..pairs.len())
                .map(|at| (names.value(at).as_bytes(), nullable(contents, at)))
                .collect(),
            reason: reasons.value(row),
        });
    }
    Some(())
}

fn nullable(values: &BinaryArray, row: usize) -> Option<&[u8]> {
    values.is_valid(row).then(|| values.value(row))
}
