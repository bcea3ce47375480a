//! Reads the wanted columns of the matching row groups of a run's Parquet file.

use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, Fields, SchemaRef};
use loader_dataset::Error;
use loader_dataset::data_file::{FileRows, ParquetFile, StoredFile};
use loader_rows::conform::position_by_name;
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;

use super::pruning::{Bounds, Pruner};

/// Reads the footer of a file with the columns `schema`, and returns its own versions of the `wanted` ones.
pub(super) async fn open(
    file: StoredFile,
    (schema, rows): (&SchemaRef, Option<u64>),
    wanted: &SchemaRef,
    pruner: &Pruner,
) -> Result<FileRows, Error> {
    let opened = ParquetFile::open(file.clone()).await?;
    let footer = opened.footer();
    let found = footer.file_metadata().num_rows().unsigned_abs();
    if let Some(rows) = rows.filter(|rows| *rows != found) {
        return Err(file.invalid(format!("it has {found} rows, not {rows}")));
    }
    let (groups, layout) = (footer.row_groups(), footer.file_metadata().schema_descr());
    let bounds = |field: &Field| {
        // Statistics ignore NaN, which SQL sorts above all numbers.
        if field.data_type().is_floating() || field.data_type().is_nested() {
            return None;
        }
        let stored = StatisticsConverter::try_new(field.name(), schema, layout).ok()?;
        Some(Bounds::new(
            stored.row_group_mins(groups).ok()?,
            stored.row_group_maxes(groups).ok()?,
        ))
    };
    let verdicts = pruner
        .may_match(groups.len(), bounds)
        .into_iter()
        .enumerate();
    let matching = verdicts
        .filter_map(|(group, may_match)| may_match.then_some(group))
        .collect();
    let projection = |stored: &Fields| {
        wanted
            .fields()
            .iter()
            .filter_map(|field| position_by_name(stored, field.name()))
            .collect()
    };
    opened.rows(Some(Arc::clone(schema)), Some(&projection), Some(matching))
}
