//! A table: the files of a dataset, then the tail of its topics. A topic's table has only the tail.
//!
//! ```text
//! filters ─► pruning ─► archive: files ─► data_file, parquet_file ─┐
//!                   └─► log: ranges ─► loader_pipeline::tail ──────┴─► columns ─► scan
//! ```
//! The manifests are read before the ends of the logs, and the tail begins where the newest of them ends. A record is
//! therefore in exactly one of the two, whatever loads do meanwhile.

mod archive;
mod columns;
mod data_file;
mod keys;
mod log;
mod newest;
mod parquet_file;
mod pruning;
mod scan;

use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::streaming::StreamingTableExec;
use futures::stream::BoxStream;
use loader_pipeline::error::Exit;
use loader_pipeline::tail::Tail;
use loader_rows::columns::Column;

pub(crate) use self::archive::Archive;
use self::keys::DirectoryKeys;
pub(crate) use self::log::{Log, LogRows};
use self::newest::NewestScan;
pub(crate) use self::newest::newest_values;
use self::pruning::Pruner;
pub(crate) use self::scan::TableScan;
use crate::error::Error;
use crate::observer::Omissions;

/// The batches of a part of a table.
pub(crate) type Batches = BoxStream<'static, Result<RecordBatch, Error>>;

/// A table as one statement sees it. Clones are cheap.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub(crate) name: String,
    pub(crate) schema: SchemaRef,
    /// Set for a job.
    pub(crate) archive: Option<Arc<Archive>>,
    pub(crate) log: Option<Arc<Log>>,
    /// True for `newest(TOPIC)`.
    pub(crate) is_newest_only: bool,
    keys: Arc<DirectoryKeys>,
    pub(crate) omissions: Arc<Omissions>,
}

impl Table {
    /// Joins an archive and the tail that follows it.
    ///
    /// # Errors
    /// A partition of the tail has no leader, so its records would be missing.
    pub(crate) fn new(
        name: &str,
        archive: Option<Archive>,
        tail: Option<Tail>,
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
        let planned = plan.map(|plan| plan.schema.to_arrow());
        let stored = archive.iter().flat_map(Archive::schemas);
        let schema = columns::union(planned.into_iter().chain(stored), &keys);
        let keys = Arc::new(keys);
        Ok(Self {
            name: name.to_owned(),
            schema,
            archive: archive.map(Arc::new),
            log: tail.map(|tail| Arc::new(Log::new(name, tail, Arc::clone(&keys), omissions))),
            is_newest_only: false,
            keys,
            omissions: Arc::clone(omissions),
        })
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
    pub(crate) fn columns(&self) -> impl Iterator<Item = &Column> {
        let planned = self.log.as_ref().map(|log| &log.tail.plan().schema);
        let schema = planned.or_else(|| Some(&self.archive.as_ref()?.newest.as_ref()?.schema));
        schema.into_iter().flat_map(|schema| &schema.columns)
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
        let pruner = Pruner::new(state, &self.schema, filters);
        let threads = state.config().target_partitions();
        let scan = TableScan::plan(self, columns, pruner, threads, limit).await?;
        self.omissions.observer.planned(scan.records());
        Ok(Arc::new(scan))
    }
}
