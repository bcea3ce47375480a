//! Recovers the numbers that a record had, where a column's former type has given them another value.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Float64Type, TimestampMillisecondType};
use arrow_array::{Array as _, ArrayRef, ListArray, MapArray, RecordBatch, StructArray};
use arrow_schema::{ArrowError, DataType, Field, Fields};

use crate::columns::{ColumnType, TableSchema};
use crate::conform::field_id;
use crate::decode::epoch_unit;
use crate::field_counts::type_at;
use crate::partitioner::TimeUnit;

const DAY_MS: i64 = 86_400_000;

/// Returns a replacement for the values of a field that has no fields inside it, given the field's path.
type Mend<'a> = &'a dyn Fn(&Field, &str, &ArrayRef) -> Option<ArrayRef>;

/// Corrects the epoch seconds that a column of milliseconds has put into 1970, wherever a column of `new` would find the unit
/// of a number by its size. `path` is the field that the stored column has read.
pub(super) fn with_seconds_as_times(
    (field, path): (&Field, &str),
    values: &ArrayRef,
    new: &TableSchema,
) -> Result<ArrayRef, ArrowError> {
    mended(field, path, values, &|_, path, values| {
        let times = values.as_primitive_opt::<TimestampMillisecondType>()?;
        let mut types = new
            .columns
            .iter()
            .filter_map(|column| type_at(column, path));
        types.find(|new| matches!(new, ColumnType::TimestampUs | ColumnType::LocalTimestampUs))?;

        // Dates of birth can lie in early 1970 too. They are whole days, or other rows have times that are too old for any unit.
        let stored = || times.iter().flatten().filter(|number| *number != 0);
        let is_in_seconds =
            |number: &i64| matches!(epoch_unit(*number), Some((TimeUnit::Seconds, _)));
        if stored().any(|number| epoch_unit(number).is_none())
            || stored()
                .filter(is_in_seconds)
                .all(|number| number % DAY_MS == 0)
        {
            return None;
        }

        let corrected = times.unary::<_, TimestampMillisecondType>(|number| {
            if is_in_seconds(&number) {
                number * 1_000
            } else {
                number
            }
        });
        Some(Arc::new(
            corrected.with_data_type(values.data_type().clone()),
        ))
    })
}

/// Returns the ids of the fields, at any depth, that hold floats of 32 bits.
#[must_use]
pub fn narrow_floats(fields: &Fields) -> BTreeSet<i32> {
    fn ids_in(field: &Field) -> BTreeSet<i32> {
        match field.data_type() {
            DataType::Float32 => field_id(field).into_iter().collect(),
            DataType::Struct(fields) => narrow_floats(fields),
            DataType::List(inner) | DataType::Map(inner, _) => ids_in(inner),
            _ => BTreeSet::new(),
        }
    }
    fields.iter().flat_map(|field| ids_in(field)).collect()
}

/// Gives the doubles that were widened from the [`narrow_floats`] of a file the digits of those floats, so that
/// 19.989999771118164 is 19.99 again.
///
/// # Errors
/// The rows are not valid Arrow data.
#[expect(clippy::cast_possible_truncation, reason = "the values were floats")]
pub fn with_digits_of_floats(
    rows: &RecordBatch,
    ids: &BTreeSet<i32>,
) -> Result<RecordBatch, ArrowError> {
    let mend = |field: &Field, _: &str, values: &ArrayRef| -> Option<ArrayRef> {
        field_id(field).filter(|id| ids.contains(id))?;
        let doubles = values.as_primitive_opt::<Float64Type>()?;
        let shortest = |wide: f64| (wide as f32).to_string().parse().unwrap_or(wide);
        Some(Arc::new(doubles.unary::<_, Float64Type>(shortest)))
    };

    let columns = rows.schema_ref().fields().iter().zip(rows.columns());
    let columns = columns.map(|(field, values)| mended(field, "", values, &mend));
    RecordBatch::try_new(rows.schema(), columns.collect::<Result<_, _>>()?)
}

fn mended(
    field: &Field,
    path: &str,
    values: &ArrayRef,
    mend: Mend<'_>,
) -> Result<ArrayRef, ArrowError> {
    let nulls = values.nulls().cloned();
    Ok(match values.data_type() {
        DataType::Struct(fields) => {
            let inner = fields.iter().zip(values.as_struct().columns());
            let inner = inner.map(|(field, values)| {
                mended(field, &format!("{path}.{}", field.name()), values, mend)
            });
            Arc::new(StructArray::try_new(
                fields.clone(),
                inner.collect::<Result<_, _>>()?,
                nulls,
            )?)
        }
        DataType::List(element) => {
            let list = values.as_list::<i32>();
            let elements = mended(element, &format!("{path}[]"), list.values(), mend)?;
            Arc::new(ListArray::try_new(
                Arc::clone(element),
                list.offsets().clone(),
                elements,
                nulls,
            )?)
        }
        DataType::Map(entry, is_sorted) => {
            let map = values.as_map();
            let inner = mended(
                map.entries_fields().1,
                &format!("{path}[]"),
                map.values(),
                mend,
            )?;
            let sides = vec![Arc::clone(map.keys()), inner];
            let entries = StructArray::try_new(map.entries().fields().clone(), sides, None)?;
            Arc::new(MapArray::try_new(
                Arc::clone(entry),
                map.offsets().clone(),
                entries,
                nulls,
                *is_sorted,
            )?)
        }
        _ => mend(field, path, values).unwrap_or_else(|| Arc::clone(values)),
    })
}
