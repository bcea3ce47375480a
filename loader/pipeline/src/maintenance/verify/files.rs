//! Checks one file: its checksum, its number of rows, its columns and its coordinate columns.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{Array, RecordBatch, StringArray};
use arrow_schema::Schema;
use loader_dataset::cached_file::CachedFile;
use loader_dataset::manifest::{FileFormat, FileKind, Manifest, PublishedFile};
use loader_dataset::{DatasetLocation, envelope};
use loader_store::StorePath;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::file::reader::ChunkReader as _;
use tokio::runtime::Handle;

use super::Problem;
use super::avro::AvroFile;
use super::offsets::{FileOffsets, OffsetChecker};
use crate::columns::{OFFSET, TOPIC};
use crate::encode::avro::field_names;
use crate::error::{Error, internal};
use crate::rejected::rejected_schema;

/// Reads a file whose length matches the manifest, and passes its offsets to the `OffsetChecker`, if any.
///
/// # Errors
/// Fails if the store is unusable. Defects of the file are returned as problems.
pub(super) async fn check_file(
    place: &DatasetLocation,
    path: StorePath,
    (file, is_replaced): (PublishedFile, bool),
    columns: Arc<ColumnNames>,
    audit: Option<Arc<OffsetChecker>>,
) -> Result<Vec<Problem>, Error> {
    let store = Arc::clone(&place.store);
    let blocks = CachedFile::new(store, path.clone(), file.bytes, Handle::current());
    let mut inspection = FileInspection {
        path: place.store.uri(&path),
        file,
        is_replaced,
        columns,
        audit,
        problems: Vec::new(),
    };
    let inspect = move || {
        let inspected = inspection.run(&blocks);
        match (inspected, blocks.failure()) {
            (Err(_), Some(error)) if error.kind() == loader_store::ErrorKind::Unavailable => {
                return Err(Error::from(error));
            }
            (Err(_), Some(error)) => inspection.unreadable(&error),
            (Err(error), None) => inspection.unreadable(&*error),
            (Ok(()), _) => {}
        }
        Ok(inspection.problems)
    };
    let inspected = tokio::task::spawn_blocking(inspect).await;
    inspected.map_err(|panicked| internal(&format!("cannot inspect {path}"), panicked))?
}

/// Names of the columns that the files of a run have, by kind.
#[derive(Debug)]
pub(super) struct ColumnNames {
    data: Vec<String>,
    rejected: Vec<String>,
    format: FileFormat,
    /// The name of the column of partitions in data files.
    partition: &'static str,
}

impl ColumnNames {
    pub(super) fn of(manifest: &Manifest) -> Self {
        let schema = manifest.file_schema(FileKind::Data);
        let data = match manifest.file_format {
            FileFormat::Avro => field_names(schema.fields()),
            _ => names(&schema),
        };
        Self {
            data,
            format: manifest.file_format,
            partition: loader_dataset::data_file::Coordinates::names_in(manifest)[0],
            rejected: names(&rejected_schema()),
        }
    }
}

fn names(schema: &Schema) -> Vec<String> {
    schema.fields().iter().map(|f| f.name().clone()).collect()
}

pub(super) type FileError = Box<dyn std::error::Error + Send + Sync>;

struct FileInspection {
    path: String,
    file: PublishedFile,
    /// True if an erasure has written it.
    is_replaced: bool,
    columns: Arc<ColumnNames>,
    audit: Option<Arc<OffsetChecker>>,
    problems: Vec<Problem>,
}

impl FileInspection {
    fn add(&mut self, problem: String) {
        self.problems.push(Problem {
            path: self.path.clone(),
            problem,
        });
    }

    fn unreadable(&mut self, error: &dyn std::error::Error) {
        self.add(format!("cannot be read: {}", crate::error::chain(error)));
    }

    fn run(&mut self, blocks: &CachedFile) -> Result<(), FileError> {
        let checksum = envelope::format_checksum(blocks.crc32c()?);
        if checksum != self.file.checksum {
            let says = &self.file.checksum;
            self.add(format!("has checksum {checksum}, the manifest says {says}"));
            return Ok(());
        }
        let mut offsets = FileOffsets::new();
        match (self.file.kind, self.columns.format) {
            (FileKind::Data, FileFormat::Avro) => {
                let file = AvroFile::open(blocks.get_read(0)?)?;
                self.check_columns(&file.columns());
                self.check_rows(
                    "its blocks count",
                    file.count(self.audit.as_deref(), &mut offsets)?,
                );
            }
            _ => self.read_parquet(blocks, &mut offsets)?,
        }
        if self.audit.is_some() {
            self.offsets(&offsets);
        }
        Ok(())
    }

    fn check_rows(&mut self, counts: &str, rows: u64) {
        let says = self.file.rows;
        if rows != says {
            self.add(format!("{counts} {rows} rows, the manifest says {says}"));
        }
    }

    fn check_columns(&mut self, found: &[String]) {
        let expected = match self.file.kind {
            FileKind::Data => &self.columns.data,
            FileKind::Rejected => &self.columns.rejected,
        };
        if found != expected {
            let (found, expected) = (found.join(", "), expected.join(", "));
            self.add(format!("has the columns {found}; expected {expected}"));
        }
    }

    /// Checks the footer, and gives the offsets to the `OffsetChecker`.
    fn read_parquet(
        &mut self,
        blocks: &CachedFile,
        offsets: &mut FileOffsets,
    ) -> Result<(), FileError> {
        let reader = ParquetRecordBatchReaderBuilder::try_new(blocks.clone())?;
        let rows = u64::try_from(reader.metadata().file_metadata().num_rows())?;
        self.check_rows("its footer counts", rows);
        self.check_columns(&names(reader.schema()));
        let coordinates = match self.file.kind {
            FileKind::Data => [TOPIC, self.columns.partition, OFFSET],
            FileKind::Rejected => ["topic", "partition", "offset"],
        };
        if let Some(audit) = &self.audit {
            let columns = ProjectionMask::columns(reader.parquet_schema(), coordinates);
            for batch in reader.with_projection(columns).build()? {
                collect(&batch?, coordinates, self.file.kind, audit, offsets)?;
            }
        }
        Ok(())
    }

    /// Compares the file's offsets with the manifest.
    fn offsets(&mut self, found: &FileOffsets) {
        for ((topic, partition), held) in found {
            for (count, what) in held.problems() {
                self.add(format!(
                    "{count} offsets of {topic}-{partition} {what} (I4)"
                ));
            }
        }
        if self.is_replaced || (self.file.kind == FileKind::Rejected && self.file.ranges.is_empty())
        {
            // Tasks record no spans for rejected records, and an erasure may have removed the rows at their ends.
            return;
        }
        let spans = self.file.ranges.iter();
        let spans: BTreeMap<_, _> = spans
            .map(|s| ((s.topic.to_string(), s.partition), (s.start, s.end)))
            .collect();
        let found: BTreeMap<_, _> = found
            .iter()
            .map(|(key, held)| (key.clone(), (held.smallest, held.largest.saturating_add(1))))
            .collect();
        for (at, (start, end)) in spans
            .iter()
            .filter(|(at, span)| found.get(at) != Some(span))
        {
            let held = found.get(at).map_or_else(
                || "none".to_owned(),
                |(start, end)| format!("{start} to {end}"),
            );
            self.add(format!(
                "holds offsets {held} of {}-{}, the manifest says {start} to {end}",
                at.0, at.1
            ));
        }
        for (topic, partition) in found.keys().filter(|at| !spans.contains_key(at)) {
            self.add(format!(
                "holds offsets of {topic}-{partition}, the manifest says none"
            ));
        }
    }
}

/// Gives a batch's coordinates to the `OffsetChecker`, rows of one partition at a time.
fn collect(
    batch: &RecordBatch,
    names: [&str; 3],
    kind: FileKind,
    audit: &OffsetChecker,
    into: &mut FileOffsets,
) -> Result<(), FileError> {
    let [topic, partition, offset] = names.map(|name| batch.column_by_name(name));
    let (Some(topic), Some(partition), Some(offset)) = (topic, partition, offset) else {
        return Err("a coordinate column is missing".into());
    };
    let topics: &StringArray = topic
        .as_string_opt()
        .ok_or("the topic column is not a string")?;
    let partitions = partition
        .as_primitive_opt::<Int32Type>()
        .ok_or("the partition column is not an int32")?;
    let offsets = offset
        .as_primitive_opt::<Int64Type>()
        .ok_or("the offset column is not an int64")?;
    if topics.null_count() + partitions.null_count() + offsets.null_count() > 0 {
        return Err("a coordinate is null".into());
    }
    let mut row = 0;
    while row < batch.num_rows() {
        let at = (topics.value(row), partitions.value(row));
        let same = |row: &usize| (topics.value(*row), partitions.value(*row)) == at;
        let end = row + (row..batch.num_rows()).take_while(same).count();
        audit.add(kind, at, (row..end).map(|row| offsets.value(row)), into);
        row = end;
    }
    Ok(())
}
