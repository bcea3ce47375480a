//! Times that are finer than their column of microseconds. The rest column has their exact text.

use std::sync::Arc;

use datafusion::arrow::array::{Array as _, ArrayRef, StringArray};
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{cast, is_not_null};
use datafusion::arrow::datatypes::{DataType, FieldRef, TimeUnit};
use datafusion::arrow::error::ArrowError;
use datafusion::error::DataFusionError;

use crate::error::Error;

/// Returns the same type with nanoseconds in place of microseconds, at any depth.
pub(super) fn in_nanoseconds(known: &DataType) -> DataType {
    let finer = |field: &FieldRef| {
        let data_type = in_nanoseconds(field.data_type());
        Arc::new(field.as_ref().clone().with_data_type(data_type))
    };
    match known {
        DataType::Timestamp(TimeUnit::Microsecond, zone) => {
            DataType::Timestamp(TimeUnit::Nanosecond, zone.clone())
        }
        DataType::List(element) => DataType::List(finer(element)),
        DataType::Map(entries, is_sorted) => DataType::Map(finer(entries), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(finer).collect()),
        other => other.clone(),
    }
}

/// Returns the `stored` times with the `wanted` type of nanoseconds, each from its exact text if it has one.
///
/// # Errors
/// A time is outside the range of that type.
pub(super) fn exact(
    stored: &ArrayRef,
    texts: &StringArray,
    wanted: &DataType,
) -> Result<ArrayRef, ArrowError> {
    let rounded = cast(stored, wanted)?;
    if rounded.null_count() > stored.null_count() {
        let refusal = Error::refused(
            "a column has nanoseconds and also a time outside the years 1678 to 2261, and no type holds both",
            "to replay such records, use `logferry cat --output json` in place of `sql`",
        );
        return Err(ArrowError::ExternalError(Box::new(DataFusionError::from(
            refusal,
        ))));
    }

    let exact = cast(texts, wanted)?;
    zip(&is_not_null(&exact)?, &exact, &rounded)
}
