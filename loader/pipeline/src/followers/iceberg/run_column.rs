//! The column in which a rewritten file keeps the run of each row. The table's schema lacks it, so no reader sees it.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, Int64Array, RecordBatch};
use arrow_schema::{ArrowError, DataType, Field, Fields, Schema, SchemaRef};
use loader_dataset::layout::RunNumber;
use loader_iceberg::schema::{HIDDEN_FIELD_ID, LEGACY_HIDDEN_FIELD_ID};
use loader_rows::conform::{field_id, position_by_name};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use parquet::file::metadata::ParquetMetaData;

const NAME: &str = "_logferry_run";

/// Returns `fields` followed by the column.
pub(crate) fn append_to(fields: &Fields) -> SchemaRef {
    let mut name = NAME.to_owned();
    while position_by_name(fields, &name).is_some() {
        name.push('_');
    }
    let id = (
        PARQUET_FIELD_ID_META_KEY.to_owned(),
        HIDDEN_FIELD_ID.to_string(),
    );
    let column = Field::new(name, DataType::Int64, true).with_metadata(HashMap::from([id]));
    let all = fields.iter().cloned().chain([Arc::new(column)]);
    Arc::new(Schema::new(all.collect::<Fields>()))
}

/// Returns the run of each row, from rows that end with the column. It is `None` if another writer has written the row.
pub(crate) fn runs_of(rows: &RecordBatch) -> Vec<Option<RunNumber>> {
    let number = |run: i64| RunNumber(run.cast_unsigned());
    match column_of(rows) {
        Some(runs) => runs.iter().map(|run| run.map(number)).collect(),
        None => vec![None; rows.num_rows()],
    }
}

fn column_of(rows: &RecordBatch) -> Option<&Int64Array> {
    let field = rows.schema_ref().fields().last()?;
    let values = rows.columns().last()?.as_primitive_opt::<Int64Type>();
    values.filter(|_| field_id(field) == Some(HIDDEN_FIELD_ID))
}

/// Returns true if a file has the column under the id that version 0.8.0 gave it.
pub(crate) fn has_legacy_id(footer: &ParquetMetaData) -> bool {
    let last = footer.file_metadata().schema().get_fields().last();
    last.map(|column| column.get_basic_info())
        .is_some_and(|column| column.has_id() && column.id() == LEGACY_HIDDEN_FIELD_ID)
}

/// Sets the column to `run`, if the rows have it.
pub(super) fn fill(rows: RecordBatch, run: Option<RunNumber>) -> Result<RecordBatch, ArrowError> {
    let Some(run) = run.filter(|_| column_of(&rows).is_some()) else {
        return Ok(rows);
    };
    let (schema, mut columns, count) = rows.into_parts();
    let runs: ArrayRef = Arc::new(Int64Array::from_value(run.0.cast_signed(), count));
    columns.pop();
    columns.push(runs);
    RecordBatch::try_new(schema, columns)
}
