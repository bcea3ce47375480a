//! A table: the files of a dataset, then the tail of its topics. A topic's table has only the tail.
//!
//! ```text
//! filters ─► pruning ─► archive: files ─► data_file, parquet_file ─┐
//!                   └─► log: ranges ─► loader_pipeline::tail ──────┴─► columns ─► fields ─► scan
//! ```
//! The manifests are read before the ends of the logs, and the tail begins where the newest of them ends. A record is
//! therefore in exactly one of the two, whatever loads do meanwhile.

mod archive;
mod columns;
mod data_file;
mod equalities;
mod fields;
pub(crate) mod fine_times;
mod keys;
mod local_file;
mod log;
mod merge;
mod newest;
mod pruning;
mod scan;
mod types;
mod whole_record;

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use broker_common::sync::Mutex;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::streaming::StreamingTableExec;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use loader_pipeline::error::Exit;
use loader_pipeline::tail::Tail;
use loader_rows::columns::TableSchema;
use loader_rows::decode::ValueFormat;
use loader_rows::field_counts::is_within;

pub(crate) use self::archive::Archive;
use self::fields::RecordFields;
use self::keys::DirectoryKeys;
use self::log::RAW_VALUE;
pub(crate) use self::log::{Log, LogRows};
pub(crate) use self::merge::times_as_text;
use self::newest::NewestScan;
pub(crate) use self::newest::NewestValues;
use self::pruning::Pruner;
pub(crate) use self::scan::TableScan;
pub(crate) use self::whole_record::WHOLE_RECORD;
use crate::error::Error;
use crate::json::JSON;
use crate::observer::Omissions;
use crate::statement::Mentions;

/// The batches of a part of a table.
pub(crate) type Batches = BoxStream<'static, Result<RecordBatch, Error>>;

type ScanRequest = (SchemaRef, Pruner, Option<usize>);

/// A table as one statement sees it. Clones are cheap.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub(crate) name: String,
    pub(crate) schema: SchemaRef,
    /// Set for a job.
    pub(crate) archive: Option<Arc<Archive>>,
    pub(crate) log: Option<Arc<Log>>,
    /// Set for a local file.
    pub(crate) file_rows: Option<Arc<[RecordBatch]>>,
    /// The columns, the filters and the limit of each scan whose rows may still widen a type.
    unsettled_scans: Arc<Mutex<Vec<ScanRequest>>>,
    /// True for `newest(TOPIC)`.
    pub(crate) is_newest_only: bool,
    /// True if only the present values give the columns their types.
    pub(crate) has_inferred_types: bool,
    keys: Arc<DirectoryKeys>,
    fields: Arc<RecordFields>,
    pub(crate) omissions: Arc<Omissions>,
}

/// The parts of a statement and of its settings that shape its tables.
#[derive(Debug, Clone)]
pub(crate) struct TableOptions {
    pub(crate) mentions: Arc<Mentions>,
    pub(crate) time_zone: String,
    pub(crate) shows_tombstones: bool,
    pub(crate) keeps_nanoseconds: bool,
}

impl Table {
    /// Returns the columns in which the records' fields have bytes, at any depth.
    pub(crate) fn byte_columns(&self) -> Vec<String> {
        let all = self.schema.fields().iter();
        let own = Vec::from_iter(all.filter(|column| !column.name().starts_with('_')));
        let is_raw = matches!(own[..], [only] if only.name() == "value");

        let has_bytes = |column: &FieldRef| {
            let column = Schema::new([Arc::clone(column)]);
            column
                .flattened_fields()
                .iter()
                .any(|field| field.data_type().is_binary())
        };
        let columns = own
            .into_iter()
            .filter(|column| !is_raw && has_bytes(column));
        columns.map(|column| column.name().clone()).collect()
    }

    /// Joins an archive and the tail that follows it.
    ///
    /// # Errors
    /// A partition of the tail has no leader, so its records would be missing.
    pub(crate) fn new(
        name: &str,
        archive: Option<Archive>,
        tail: Option<Tail>,
        options: &TableOptions,
        omissions: &Arc<Omissions>,
    ) -> Result<Self, Error> {
        let plan = tail.as_ref().map(Tail::plan);
        if let Some(missing) = plan.and_then(|plan| plan.left_out.first()) {
            return Err(Error::new(
                Exit::Unavailable,
                format!(
                    "cannot read {}-{}: {}",
                    missing.topic, missing.partition, missing.reason
                ),
                "run the statement again when the partition has a leader",
            ));
        }
        let keys = archive
            .as_ref()
            .map_or_else(DirectoryKeys::default, |archive| archive.keys(plan));
        let runs = Vec::from_iter(
            plan.map(|plan| &plan.schema)
                .into_iter()
                .chain(archive.iter().flat_map(Archive::schemas)),
        );
        let shows_values = archive.is_none() && options.mentions.words.contains(RAW_VALUE);
        let raw = shows_values.then(|| {
            Arc::new(Schema::new(vec![Field::new(
                RAW_VALUE,
                DataType::Binary,
                true,
            )]))
        });
        let schema = columns::union(
            runs.iter()
                .map(|run| types::of_run(run, &options.time_zone))
                .chain(raw),
            &keys,
        );
        let fields = Arc::new(RecordFields::new(name, schema, &runs, options, omissions));
        let shows_tombstones = options.shows_tombstones && archive.is_none();
        let has_inferred_types = archive.is_none()
            && plan.is_some_and(|plan| {
                matches!(plan.format, ValueFormat::Json | ValueFormat::Lines(_))
            });
        let keys = Arc::new(keys);
        Ok(Self {
            name: name.to_owned(),
            schema: fields.schema(),
            archive: archive.map(Arc::new),
            log: tail.map(|tail| {
                Arc::new(Log::new(
                    name,
                    tail,
                    (Arc::clone(&keys), Arc::clone(&fields)),
                    shows_tombstones,
                    omissions,
                ))
            }),
            is_newest_only: false,
            has_inferred_types,
            file_rows: None,
            unsettled_scans: Arc::default(),
            fields,
            keys,
            omissions: Arc::clone(omissions),
        })
    }

    /// Reads a local file whose rows must fit into `max_bytes`.
    pub(crate) fn of_file(
        name: &str,
        (path, max_bytes): (&Path, usize),
        options: &TableOptions,
        omissions: &Arc<Omissions>,
    ) -> Result<Self, Error> {
        let ((schema, rows), has_inferred_types) =
            local_file::read(path, max_bytes, &options.time_zone, &omissions.observer)?;
        Ok(Self {
            fields: Arc::new(RecordFields::new(
                name,
                Arc::clone(&schema),
                &[],
                options,
                omissions,
            )),
            schema,
            file_rows: Some(rows.into()),
            has_inferred_types,
            ..Self::new(name, None, None, options, omissions)?
        })
    }

    pub(crate) const fn is_topic(&self) -> bool {
        self.archive.is_none() && self.log.is_some()
    }

    pub(crate) fn columns_where(&self, is_wanted: impl Fn(&Field) -> bool) -> SchemaRef {
        Arc::new(Schema::new(Vec::from_iter(
            self.schema
                .fields()
                .iter()
                .filter(|field| is_wanted(field))
                .cloned(),
        )))
    }

    /// Returns the same table with a hidden column for the leftovers of each column whose times may be rounded.
    pub(crate) fn with_leftovers_of_times(&self) -> Self {
        let rounded = self.schema.fields().iter().filter(|column| {
            self.fields.rest.is_some()
                && fine_times::has_microseconds(column.data_type())
                && !self.fields.keys_of(column).is_empty()
        });
        let hidden = rounded.map(|column| {
            Arc::new(Field::new(
                fine_times::leftovers_name(column.name()),
                JSON,
                true,
            ))
        });
        let columns = self.schema.fields().iter().cloned().chain(hidden);
        Self {
            schema: Arc::new(Schema::new(Vec::from_iter(columns))),
            ..self.clone()
        }
    }

    /// Learns the types of all values that the statement's scans will read.
    pub(crate) async fn read_ahead_for_types(&self) -> Result<(), Error> {
        let requests = std::mem::take(&mut *self.unsettled_scans.lock());
        let quiet = self.without_reports();
        for (columns, pruner, limit) in requests.into_iter().filter(|_| self.fields.rest.is_some())
        {
            let mut batches = TableScan::plan(&quiet, columns, pruner, 1, None)
                .await?
                .with_widening_rows_only()
                .batches(0);
            let mut count = 0;
            while limit.is_none_or(|limit| count < limit)
                && let Some(rows) = batches.try_next().await?
            {
                count += rows.num_rows();
            }
        }
        Ok(())
    }

    /// Returns the same table for a read whose progress and omissions are not the statement's.
    fn without_reports(&self) -> Self {
        let omissions = Omissions::unreported();
        let fields = Arc::new(self.fields.reporting_to(&omissions));
        Self {
            log: self
                .log
                .as_ref()
                .map(|log| Arc::new(log.reporting_to(&fields, &omissions))),
            fields,
            omissions,
            ..self.clone()
        }
    }

    /// Adopts the types that the scans so far have learnt. Returns true if that changes the columns.
    pub(crate) fn widen(&mut self) -> bool {
        self.unsettled_scans.lock().clear();
        std::mem::replace(&mut self.schema, self.fields.schema()) != self.schema
    }

    /// Prepares the types for a stream, in which they cannot widen later.
    pub(crate) fn for_stream(mut self) -> Self {
        // Avro's schemas state the unit of each time, so none is finer than its column, except in an Iceberg table.
        let format = self.log.as_ref().map(|log| &log.tail.plan().format);
        let is_avro = matches!(format, Some(ValueFormat::Avro { .. }));
        let was_rounded = |key: &str| {
            self.archive
                .as_ref()
                .is_some_and(|archive| archive.has_rounded_times(key))
        };
        self.fields
            .expect_finer_times(|key| !is_avro || was_rounded(key));
        self.widen();
        self
    }

    /// Searches the rest column of all rows for the fields that the statement names.
    pub(crate) async fn survey(&self) -> Result<(), Error> {
        let Some(rest) = &self.fields.rest else {
            return Ok(());
        };
        let rest = Arc::new(self.schema.project(&[self.schema.index_of(rest)?])?);
        let scan = match self.fields.add_renamed() {
            true => TableScan::whole(self, rest).await?,
            false => TableScan::whole(self, rest).await?.with_leftovers_only(),
        };
        self.omissions.observer.planned(scan.records());
        let mut batches = scan.batches(0);
        while let Some(rows) = batches.try_next().await? {
            self.fields.survey(&rows);
        }
        Ok(())
    }

    /// Counts the values that loads have left out of the columns in a `*`.
    fn count_stored_misfits(&self, wanted: &Schema) {
        for (path, count) in self
            .archive
            .iter()
            .flat_map(|archive| &archive.summary.misfits)
        {
            if wanted.fields().iter().any(|column| {
                self.fields.keys_of(column).is_empty() && is_within(path, column.name())
            }) {
                self.omissions.add(
                    &self.name,
                    &format!("values of `{path}` that loads have kept only in the rest column"),
                    *count,
                    || "name the column in the statement, so that its type can widen".to_owned(),
                );
            }
        }
    }

    /// Returns true if an archive's bounds of a column may not hold for the values that the statement sees.
    fn differs_from_stored(&self, column: &Field) -> bool {
        self.fields.is_changed(column)
            || self
                .archive
                .as_ref()
                .is_some_and(|archive| archive.has_leftovers(self.fields.keys_of(column)))
    }

    /// Returns true for the table of a compacted topic.
    pub(crate) async fn is_compacted(&self) -> Result<bool, Error> {
        let (Some(log), Ok(topic)) = (&self.log, self.name.parse()) else {
            return Ok(false);
        };
        let policy = log
            .tail
            .client()
            .topic_config(&topic, "cleanup.policy")
            .await?;
        Ok(policy.is_some_and(|policy| policy.contains("compact")))
    }

    /// Sets the memory for holding this table whole.
    pub(crate) fn reserve(&self, memory: &MemoryReservation, bytes: usize) -> Result<(), Error> {
        memory.try_resize(bytes).map_err(|_| {
            Error::refused(
                format!("the table {} does not fit into memory", self.name),
                "raise --memory, or use fewer of its columns",
            )
        })
    }

    /// The columns of the next load, or else of the newest run.
    pub(crate) fn present_schema(&self) -> Option<&TableSchema> {
        let planned = self.log.as_ref().map(|log| &log.tail.plan().schema);
        planned.or_else(|| Some(&self.archive.as_ref()?.newest.as_ref()?.schema))
    }

    /// Returns true if `name` is a key of the dataset's paths that does not hold a column's values.
    pub(crate) fn has_derived_key(&self, name: &str) -> bool {
        self.keys.derived.iter().any(|key| key == name)
    }
}

#[async_trait]
impl TableProvider for Table {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> datafusion::error::Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> datafusion::error::Result<Arc<dyn ExecutionPlan>> {
        let columns = match projection {
            Some(projection) => Arc::new(self.schema.project(projection)?),
            None => Arc::clone(&self.schema),
        };
        if let Some(log) = self.log.clone().filter(|_| self.is_newest_only) {
            let scan = NewestScan {
                table: self.clone(),
                log,
                columns: Arc::clone(&columns),
            };
            let plan =
                StreamingTableExec::try_new(columns, vec![Arc::new(scan)], None, [], false, limit)?;
            return Ok(Arc::new(plan));
        }
        self.count_stored_misfits(&columns);
        let pruner = Pruner::new(state, &self.schema, filters);
        self.unsettled_scans.lock().push((
            Arc::clone(&columns),
            Pruner::new(state, &self.schema, filters),
            limit,
        ));
        let threads = state.config().target_partitions();
        let scan = TableScan::plan(self, columns, pruner, threads, limit).await?;
        self.omissions.observer.planned(scan.records());
        Ok(Arc::new(scan))
    }
}
