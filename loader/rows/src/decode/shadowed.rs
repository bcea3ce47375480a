//! The values of aliases that lose to another field of the same record.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array as _, ArrayRef, StringArray};
use arrow_schema::{ArrowError, Field};

use crate::columns::Shadowed;
use crate::merge::{member, merge, write_stored};

/// Returns the rest column with the shadowed values under their own fields.
pub(super) fn added_to_rest(
    rest: &ArrayRef,
    shadowed: &[Shadowed<'_>],
) -> Result<ArrayRef, ArrowError> {
    let invalid = |what: &str| ArrowError::CastError(format!("{what} has no JSON"));
    let rest = rest.as_string_opt::<i32>();
    let rest = rest.ok_or_else(|| invalid("the rest column"))?;
    let stored = |row| rest.is_valid(row).then(|| rest.value(row));

    let mut changed = BTreeMap::<usize, String>::new();
    for lost in shadowed {
        let field = Field::new(lost.path, lost.column_type.to_arrow(), true);
        for row in lost.rows.iter().copied() {
            let mut json = String::new();
            write_stored(lost.column_type, &field, &lost.values, row, &mut json)
                .ok_or_else(|| invalid(lost.path))?;
            for key in lost.path.rsplitn(lost.depth, '.') {
                json = format!("{{{}}}", member(key, &json));
            }

            let earlier = changed
                .get(&row)
                .map(String::as_str)
                .or_else(|| stored(row));
            let mut merged = String::new();
            merge(&json, earlier.unwrap_or("{}"), &mut merged);
            changed.insert(row, merged);
        }
    }

    let text = |row| {
        changed
            .get(&row)
            .map(String::as_str)
            .or_else(|| stored(row))
    };
    Ok(Arc::new(StringArray::from_iter((0..rest.len()).map(text))))
}
