//! A table that a followed statement holds whole: a job's rows, or the newest value of each key of a topic.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryReservation;
use futures::TryStreamExt as _;

use super::inputs::InputTable;
use crate::catalog::{Catalog, with_reopening};
use crate::error::Error;
use crate::table::{Table, TableScan, newest_values};

#[derive(Debug)]
pub(super) struct Lookup {
    /// The table as the statement was planned for it.
    table: Table,
    columns: SchemaRef,
    input: Arc<InputTable>,
    /// The memory that its rows have reserved.
    reserved: Option<MemoryReservation>,
}

impl Lookup {
    pub(super) fn new(table: Table, columns: SchemaRef, input: Arc<InputTable>) -> Self {
        Self {
            table,
            columns,
            input,
            reserved: None,
        }
    }

    /// Replaces the rows by the table's present ones.
    pub(super) async fn refresh(
        &mut self,
        catalog: &Catalog,
        memory: &MemoryReservation,
    ) -> Result<(), Error> {
        self.input.set(Vec::new());
        self.reserved = None;
        let (rows, reserved) = with_reopening(|| async {
            let (table, memory) = (&self.table, memory.new_empty());
            let rows = match &table.log {
                // A new sample of the topic could give other columns.
                Some(log) if table.archive.is_none() => {
                    newest_values(table, log, &self.columns, &memory).await?
                }
                _ => all_rows(&catalog.open(&table.name).await?, &self.columns, &memory).await?,
            };
            Ok((rows, memory))
        })
        .await?;
        self.input.set(rows);
        self.reserved = Some(reserved);
        Ok(())
    }
}

async fn all_rows(
    table: &Table,
    columns: &SchemaRef,
    memory: &MemoryReservation,
) -> Result<Vec<RecordBatch>, Error> {
    let mut batches = TableScan::whole(table, Arc::clone(columns))
        .await?
        .batches(0);
    let mut rows = Vec::new();
    while let Some(batch) = batches.try_next().await? {
        table.reserve(memory, memory.size() + batch.get_array_memory_size())?;
        rows.push(batch);
    }
    Ok(rows)
}
