//! The additions that rows need for a current-state table.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, StringArray};
use arrow_schema::Schema;

use super::TransformSettings;
use crate::columns::OPERATION;
use crate::current::{DELETE, TRUNCATE, has_key};
use crate::partitioner::Assignment;

/// Marks the rows of `tombstones` as deletes, and rejects the other rows without a key.
pub(super) fn complete(
    settings: &TransformSettings,
    (schema, columns): (&Schema, &mut Vec<ArrayRef>),
    tombstones: &[usize],
    assignment: &mut Assignment,
) {
    if settings.schema.operation {
        columns.push(Arc::new(StringArray::new_repeated(
            "u",
            assignment.group_of_row.len(),
        )));
    } else if settings.row_key.is_empty() {
        return;
    }
    let key = Vec::from_iter(
        settings
            .row_key
            .iter()
            .filter_map(|name| columns.get(schema.index_of(name).ok()?).cloned()),
    );
    let Some(column) = schema
        .index_of(OPERATION)
        .ok()
        .and_then(|at| columns.get_mut(at))
    else {
        return;
    };
    let operations = column
        .as_string_opt::<i32>()
        .into_iter()
        .flatten()
        .enumerate();
    let keyless = operations.clone().filter(|(row, operation)| {
        // The events from before a table had its key stay in the log.
        settings.schema.source_table.is_none()
            && !key.is_empty()
            && !has_key(&key, *row)
            && *operation != Some(TRUNCATE)
            && tombstones.binary_search(row).is_err()
    });
    assignment.reject_all(keyless.map(|(row, _)| row).collect(), &|| {
        format!(
            "it has no key (`{}`), which `[current]` needs",
            settings.row_key.join("`, `")
        )
    });
    if !tombstones.is_empty() {
        let marked = operations.map(|(row, operation)| {
            tombstones
                .binary_search(&row)
                .map_or(operation, |_| Some(DELETE))
        });
        *column = Arc::new(StringArray::from(Vec::from_iter(marked)));
    }
}
