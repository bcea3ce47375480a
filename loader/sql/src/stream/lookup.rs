//! A table that a followed statement holds whole: the rows of a job or a file, or the newest value of each key of a topic.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryReservation;
use futures::TryStreamExt as _;

use super::inputs::InputTable;
use crate::catalog::{Catalog, with_reopening};
use crate::error::Error;
use crate::table::{NewestValues, Table, TableScan};

#[derive(Debug)]
pub(super) struct Lookup {
    /// The table as the statement was planned for it.
    table: Table,
    columns: SchemaRef,
    input: Arc<InputTable>,
    /// Empty for a job.
    newest: NewestValues,
    /// The memory that its rows have reserved.
    reserved: Option<MemoryReservation>,
}

impl Lookup {
    pub(super) fn new(table: Table, columns: SchemaRef, input: Arc<InputTable>) -> Self {
        Self {
            table,
            columns,
            input,
            newest: NewestValues::default(),
            reserved: None,
        }
    }

    /// Adds the records that a topic has gained. A job waits for [`Self::refresh`].
    pub(super) async fn catch_up(&mut self, memory: &MemoryReservation) -> Result<(), Error> {
        if let (Some(log), None) = (&self.table.log, &self.table.archive) {
            self.input.set(Vec::new());
            let reserved = self.reserved.get_or_insert_with(|| memory.new_empty());
            self.newest
                .catch_up(&self.table, log, &self.columns, reserved)
                .await?;
            self.input.set(self.newest.batches.clone());
        }
        Ok(())
    }

    /// Replaces the rows by the table's present ones.
    pub(super) async fn refresh(
        &mut self,
        catalog: &Catalog,
        memory: &MemoryReservation,
    ) -> Result<(), Error> {
        self.input.set(Vec::new());
        (self.reserved, self.newest) = Default::default();
        if self.table.is_topic() {
            return self.catch_up(memory).await;
        }
        let (rows, reserved) = with_reopening(|| async {
            let (table, memory) = (&self.table, memory.new_empty());
            let rows = all_rows(&catalog.open(&table.name).await?, &self.columns, &memory).await?;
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
