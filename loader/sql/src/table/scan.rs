//! One scan of a table: its files and ranges, shared among threads.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::UInt32Array;
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::{Field, SchemaRef};
use datafusion::common::Statistics;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as EngineResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, StatisticsArgs,
};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use loader_dataset::plan::TaskRange;

use super::archive::Archive;
use super::data_file::DataFile;
use super::pruning::Pruner;
use super::{Batches, Log, Table, columns, fine_times, keys};
use crate::error::Error;

/// The bytes that each thread fetches ahead, and decodes at once.
const BUFFER_BYTES: usize = 4 << 20;
/// The same for a scan that needs at most [`FEW_ROWS`].
const SMALL_BUFFER_BYTES: usize = 128 << 10;
const FEW_ROWS: usize = 10_000;
/// The files whose footers each thread reads ahead.
const OPEN_FILES: usize = 8;

/// The parts of a table that a statement reads. Clones are cheap.
#[derive(Debug, Clone)]
pub(crate) struct TableScan {
    table: Table,
    columns: SchemaRef,
    /// The columns that are read from files.
    inputs: SchemaRef,
    /// Selects the row groups.
    pruner: Arc<Pruner>,
    files: Arc<[Arc<DataFile>]>,
    ranges: Arc<[TaskRange]>,
    needs_few_rows: bool,
    properties: Arc<PlanProperties>,
}

impl TableScan {
    /// Plans to read `columns` of every row, on one thread.
    pub(crate) async fn whole(table: &Table, columns: SchemaRef) -> Result<Self, Error> {
        Self::plan(table, columns, Pruner::default(), 1, None).await
    }

    /// Plans to read the first rows, apart from the statement.
    pub(crate) async fn sample(table: &Table, columns: SchemaRef) -> Result<Self, Error> {
        Self::plan(
            &table.without_reports(),
            columns,
            Pruner::default(),
            1,
            Some(FEW_ROWS),
        )
        .await
    }

    pub(super) async fn plan(
        table: &Table,
        columns: SchemaRef,
        pruner: Pruner,
        threads: usize,
        limit: Option<usize>,
    ) -> Result<Self, Error> {
        // A value in the rest column may widen its column's type, and so change the answer, even in a row that does not match.
        let has_fixed_types = !columns
            .fields()
            .iter()
            .any(|column| table.differs_from_stored(column));
        let files = table.archive.as_ref().map(|archive| {
            archive.matching_files(&pruner, has_fixed_types, |column| {
                table.differs_from_stored(column)
            })
        });
        let files = files.unwrap_or_default();
        let mut keys = columns
            .fields()
            .iter()
            .flat_map(|column| table.fields.keys_of(column));
        for key in keys.clone() {
            let dropped = table
                .archive
                .as_ref()
                .and_then(|archive| archive.summary.dropped.get(key));
            table.omissions.add(
                &table.name,
                &format!("values of `{key}` that loads dropped"),
                dropped.copied().unwrap_or(0),
                || "those runs had no column for them, and no rest column".to_owned(),
            );
        }

        // Only the rest column shows which times the loads have rounded.
        let has_rounded_times = table.archive.as_ref().is_some_and(|archive| {
            !files.is_empty() && keys.any(|key| archive.has_rounded_times(key))
        });
        let wants_leftovers = columns
            .fields()
            .iter()
            .any(|column| fine_times::owner_of_leftovers(column.name()).is_some());
        let reads_rest = !has_fixed_types || (has_rounded_times && wants_leftovers);
        if has_rounded_times && !reads_rest {
            table.omissions.rounded_times.lock().add_unknown();
        }
        let inputs = table.fields.inputs(&columns, reads_rest);

        let ranges = match &table.log {
            Some(log) => log.matching_ranges(&pruner).await?,
            None => Vec::new(),
        };
        let needs_few_rows = limit.is_some_and(|rows| rows <= FEW_ROWS);
        let threads = if needs_few_rows {
            1
        } else {
            threads.min(files.len().max(ranges.len())).max(1)
        };
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::clone(&columns)),
            Partitioning::UnknownPartitioning(threads),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Ok(Self {
            table: table.clone(),
            columns,
            inputs,
            pruner: Arc::new(if has_fixed_types {
                pruner
            } else {
                Pruner::default()
            }),
            files: files.into(),
            ranges: ranges.into(),
            needs_few_rows,
            properties: Arc::new(properties),
        })
    }

    pub(super) fn with_leftovers_only(self) -> Self {
        Self {
            files: self
                .files
                .iter()
                .filter(|file| file.has_leftovers)
                .cloned()
                .collect(),
            ..self
        }
    }

    /// Keeps the tail, and the files whose rest column may have values of these columns.
    pub(super) fn with_widening_rows_only(self) -> Self {
        match self
            .columns
            .fields()
            .iter()
            .any(|column| self.table.differs_from_stored(column))
        {
            true => self.with_leftovers_only(),
            false => Self {
                files: Arc::default(),
                ..self
            },
        }
    }

    /// The rows of the files and the offsets of the ranges.
    pub(super) fn records(&self) -> u64 {
        self.files
            .iter()
            .map(|file| file.source.listed_rows())
            .sum::<u64>()
            + self.offsets()
            + self
                .table
                .file_rows
                .iter()
                .flat_map(|rows| rows.iter())
                .map(|rows| rows.num_rows() as u64)
                .sum::<u64>()
    }

    fn offsets(&self) -> u64 {
        self.ranges
            .iter()
            .map(|range| range.start.abs_diff(range.end))
            .sum()
    }

    fn threads(&self) -> usize {
        self.properties.partitioning.partition_count()
    }

    /// Reads one thread's share.
    pub(crate) fn batches(&self, thread: usize) -> Batches {
        fn share<T: Clone>(all: &[T], thread: usize, threads: usize) -> Vec<T> {
            all.iter().skip(thread).step_by(threads).cloned().collect()
        }
        let mut parts: Vec<Batches> = Vec::new();
        if let Some(rows) = &self.table.file_rows {
            let scan = self.clone();
            parts.push(
                stream::iter(rows.to_vec())
                    .map(move |rows| Ok(scan.table.fields.assemble(&rows, &scan.columns)?))
                    .boxed(),
            );
        }
        if let Some(archive) = self.table.archive.clone() {
            let scan = self.clone();
            let ahead = if self.needs_few_rows { 1 } else { OPEN_FILES };
            let files = share(&self.files, thread, self.threads());
            let opened = stream::iter(files)
                .map(move |file| scan.clone().read_file(Arc::clone(&archive), file));
            parts.push(opened.buffered(ahead).try_flatten().boxed());
        }
        if let Some(log) = &self.table.log {
            let scan = self.clone();
            let ranges = share(&self.ranges, thread, self.threads());
            let log = log.reading_ahead(&ranges, self.buffer_bytes());
            parts.push(
                stream::iter(ranges)
                    .flat_map(move |range| scan.read_range(&log, range))
                    .boxed(),
            );
        }
        // A join above may work long on each batch, and can be cancelled only while the scan yields.
        let yielding = stream::iter(parts).flatten().then(async |rows| {
            tokio::task::yield_now().await;
            rows
        });
        yielding.boxed()
    }

    async fn read_file(self, archive: Arc<Archive>, file: Arc<DataFile>) -> Result<Batches, Error> {
        let stored = match file.open(&self.inputs, &self.pruner).await {
            Ok(stored) => stored,
            Err(error) => {
                return Err(file
                    .read_failed(&archive.place, archive.seen(), error)
                    .await);
            }
        };
        let source = (Arc::clone(&archive), Arc::clone(&file));
        let stored = stored.or_else(move |error| {
            let (archive, file) = source.clone();
            async move {
                Err(file
                    .read_failed(&archive.place, archive.seen(), error)
                    .await)
            }
        });
        let remedy = "a column of this run has another type in later runs; select the runs with `where run …`";
        let conformed = stored.map(move |rows| {
            let rows = rows?;
            self.table
                .omissions
                .observer
                .advanced(rows.num_rows() as u64);
            let key = |field: &Field| {
                if let Some(source) = file
                    .key_sources()
                    .iter()
                    .find(|source| source.column.name() == field.name())
                {
                    return source.values(&rows, field);
                }
                let value = keys::values(field, [file.path.as_str()].into_iter())?;
                take(&value, &UInt32Array::from_value(0, rows.num_rows()), None)
            };
            let inputs = columns::conform(&rows, &self.inputs, &self.table.keys, key);
            inputs
                .and_then(|inputs| self.table.fields.assemble(&inputs, &self.columns))
                .map_err(|error| file.unreadable(error).with_remedy(remedy))
        });
        Ok(conformed.boxed())
    }

    const fn buffer_bytes(&self) -> usize {
        if self.needs_few_rows {
            SMALL_BUFFER_BYTES
        } else {
            BUFFER_BYTES
        }
    }

    fn read_range(&self, log: &Arc<Log>, range: TaskRange) -> Batches {
        let start = range.start;

        let read = log.read(
            range,
            &self.columns,
            log.settings(&self.columns),
            self.buffer_bytes(),
        );
        log.with_progress(start, read)
            .map_ok(|read| read.rows)
            .boxed()
    }
}

impl DisplayAs for TableScan {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (table, files, offsets) = (&self.table.name, self.files.len(), self.offsets());
        write!(f, "TableScan: {table}, files={files}, offsets={offsets}")
    }
}

impl ExecutionPlan for TableScan {
    fn name(&self) -> &'static str {
        "TableScan"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> EngineResult<TreeNodeRecursion>,
    ) -> EngineResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(
        &self,
        thread: usize,
        _: Arc<TaskContext>,
    ) -> EngineResult<SendableRecordBatchStream> {
        let batches = self.batches(thread).err_into();
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&self.columns),
            batches,
        )))
    }

    /// The estimate lets a join keep its smaller side in memory.
    fn statistics_from_inputs(
        &self,
        _: &[Arc<Statistics>],
        args: &StatisticsArgs,
    ) -> EngineResult<Arc<Statistics>> {
        let shares = args.partition().map_or(1, |_| self.threads());
        let rows = usize::try_from(self.records()).unwrap_or(usize::MAX) / shares;
        Ok(Arc::new(
            Statistics::new_unknown(&self.columns).with_num_rows(Precision::Inexact(rows)),
        ))
    }
}
