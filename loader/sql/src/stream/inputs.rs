//! The inputs of one execution of a followed statement: the rows of its tables, and the bounds of its window.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use broker_common::sync::Mutex;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, SchemaRef, TimeUnit};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::ScalarValue;
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::error::Result as EngineResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{ColumnarValue, Expr, TableType, Volatility, create_udf};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};

use super::held_rows::HeldRows;
use crate::context::Context;
use crate::statement::WINDOW_BOUNDS;

/// A table whose rows are replaced between executions. They need only the columns that the statement uses.
#[derive(Debug)]
pub(super) struct InputTable {
    schema: SchemaRef,
    rows: Arc<Mutex<Vec<HeldRows>>>,
}

impl InputTable {
    pub(super) fn new(schema: &SchemaRef) -> Self {
        Self {
            schema: Arc::clone(schema),
            rows: Arc::default(),
        }
    }

    /// Returns a table with only some of the columns, which always has the same rows.
    pub(super) fn view(&self, schema: &SchemaRef) -> Self {
        Self {
            schema: Arc::clone(schema),
            rows: Arc::clone(&self.rows),
        }
    }

    pub(super) fn set(&self, rows: Vec<RecordBatch>) {
        self.set_held(rows.into_iter().map(HeldRows::InMemory).collect());
    }

    pub(super) fn set_held(&self, rows: Vec<HeldRows>) {
        *self.rows.lock() = rows;
    }
}

#[async_trait]
impl TableProvider for InputTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        _: &[Expr],
        _: Option<usize>,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        let wanted = match projection {
            Some(projection) => Arc::new(self.schema.project(projection)?),
            None => Arc::clone(&self.schema),
        };
        let scan = InputScan {
            columns: Arc::clone(&wanted),
            rows: self.rows.lock().clone(),
        };
        if scan.rows.iter().any(HeldRows::is_spilled) {
            return Ok(Arc::new(StreamingTableExec::try_new(
                wanted,
                vec![Arc::new(scan)],
                None,
                [],
                false,
                None,
            )?));
        }
        // This plan knows its size, so a join keeps its smaller side in memory.
        Ok(MemorySourceConfig::try_new_exec(
            &[scan.batches().collect::<Result<_, _>>()?],
            wanted,
            None,
        )?)
    }
}

#[derive(Debug, Clone)]
struct InputScan {
    columns: SchemaRef,
    rows: Vec<HeldRows>,
}

impl InputScan {
    fn batches(self) -> impl Iterator<Item = EngineResult<RecordBatch>> {
        self.rows.into_iter().map(move |held| {
            let rows = held.read()?;
            let columns = self
                .columns
                .fields()
                .iter()
                .map(|field| rows.schema_ref().index_of(field.name()));
            Ok(rows.project(&columns.collect::<Result<Vec<_>, _>>()?)?)
        })
    }
}

impl PartitionStream for InputScan {
    fn schema(&self) -> &SchemaRef {
        &self.columns
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&self.columns),
            futures::stream::iter(self.clone().batches()),
        ))
    }
}

/// The start and the end of the window for which the statement runs, in milliseconds since 1970.
#[derive(Debug, Clone, Default)]
pub(super) struct CurrentWindow(Arc<Mutex<[i64; 2]>>);

impl CurrentWindow {
    pub(super) fn set(&self, window: Range<i64>) {
        *self.0.lock() = [window.start, window.end];
    }

    /// Defines the functions that return the bounds, and returns a named call of each for the result.
    ///
    /// Those calls are volatile, so that one optimised plan serves all windows. The statement's own are not, because
    /// the optimiser moves a volatile filter below an aggregate.
    pub(super) fn register(&self, context: &Context, zone: &str) -> Vec<Expr> {
        let zone = Some(Arc::<str>::from(zone));
        let define = |(index, name): (usize, &str)| {
            let (window, own_zone) = (self.clone(), zone.clone());
            let bound = move |_: &[ColumnarValue]| {
                let time = window.0.lock().get(index).copied();
                Ok(ColumnarValue::Scalar(ScalarValue::TimestampMillisecond(
                    time,
                    own_zone.clone(),
                )))
            };
            let result = DataType::Timestamp(TimeUnit::Millisecond, zone.clone());
            let function = |volatility| {
                create_udf(
                    name,
                    Vec::new(),
                    result.clone(),
                    volatility,
                    Arc::new(bound.clone()),
                )
            };
            context.session.register_udf(function(Volatility::Stable));
            function(Volatility::Volatile).call(Vec::new()).alias(name)
        };
        WINDOW_BOUNDS.into_iter().enumerate().map(define).collect()
    }
}
