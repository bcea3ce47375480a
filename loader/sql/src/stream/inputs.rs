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
use datafusion::logical_expr::{ColumnarValue, Expr, TableType, Volatility, create_udf};
use datafusion::physical_plan::ExecutionPlan;

use crate::context::Context;
use crate::statement::WINDOW_BOUNDS;

/// A table whose rows are replaced between executions. They need only the columns that the statement uses.
#[derive(Debug)]
pub(super) struct InputTable {
    schema: SchemaRef,
    rows: Mutex<Vec<RecordBatch>>,
}

impl InputTable {
    pub(super) fn new(schema: &SchemaRef) -> Self {
        Self {
            schema: Arc::clone(schema),
            rows: Mutex::default(),
        }
    }

    pub(super) fn set(&self, rows: Vec<RecordBatch>) {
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
        let project = |rows: &RecordBatch| {
            let columns = wanted
                .fields()
                .iter()
                .map(|field| rows.schema_ref().index_of(field.name()));
            rows.project(&columns.collect::<Result<Vec<_>, _>>()?)
        };
        let rows = self
            .rows
            .lock()
            .iter()
            .map(project)
            .collect::<Result<Vec<_>, _>>()?;
        Ok(MemorySourceConfig::try_new_exec(&[rows], wanted, None)?)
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
    pub(super) fn register(&self, context: &Context) -> Vec<Expr> {
        let zone = || Some(Arc::from("UTC"));
        let define = |(index, name): (usize, &str)| {
            let window = self.clone();
            let bound = move |_: &[ColumnarValue]| {
                let time = window.0.lock().get(index).copied();
                Ok(ColumnarValue::Scalar(ScalarValue::TimestampMillisecond(
                    time,
                    zone(),
                )))
            };
            let result = DataType::Timestamp(TimeUnit::Millisecond, zone());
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
