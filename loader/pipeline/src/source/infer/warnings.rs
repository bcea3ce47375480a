//! Warnings about the values that a published run did not store as its job may suggest.

use crate::columns::TableSchema;
use crate::untaken::{Kind, Untaken};

/// Returns the warnings for a run with these columns and this account.
pub(crate) fn warnings_of_run(schema: &TableSchema, untaken: &Untaken) -> Vec<String> {
    let mut warnings = Vec::new();
    if untaken.total(Kind::MisfitValues) > 0 {
        warnings.push(format!(
            "{}. Their columns are null in these rows. To load them into a column, declare one with another name and \
             the same `field`; to fail instead, set `limits.max_untaken = {{ misfit_values = 0 }}`",
            untaken.line(Kind::MisfitValues)
        ));
    }
    let copies = [
        (schema.stores_key(), "key", "_key", "records.key"),
        (schema.headers, "headers", "_headers", "records.headers"),
    ];
    for (is_stored, part, column, setting) in copies {
        if is_stored && untaken.total(Kind::DroppedFields) > 0 {
            warnings.push(format!(
                "the run drops fields, but stores each record's {part} in `{column}`, even where that repeats one of \
                 them; `{setting} = false` leaves the column out"
            ));
        }
    }
    warnings
}
