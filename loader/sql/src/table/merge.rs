//! Merges the values of a column with their leftovers in the rest column, which have the shape of the record.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array as _, ArrayRef, AsArray as _, LargeStringArray, ListArray, MapArray, StringArray,
    StructArray, TimestampMicrosecondArray, UInt32Array, new_null_array,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{cast, is_not_null, take};
use datafusion::arrow::datatypes::DataType::Timestamp;
use datafusion::arrow::datatypes::TimeUnit::Nanosecond;
use datafusion::arrow::datatypes::{DataType, FieldRef, Fields, Int64Type};
use datafusion::arrow::error::ArrowError;
use loader_rows::decode::json::{elements, members, string_of};
use loader_rows::merge::merged_json;

use super::fine_times;
use crate::json::{self, JSON};
use crate::statement::{Mentions, Selection};

/// The JSON of each row's leftover, unless it has none or that is null.
type Leftovers<'a> = [Option<&'a str>];

#[derive(Debug, Default)]
pub(super) struct ColumnMerge {
    /// The values that the wanted type does not hold exactly.
    pub(super) misfits: u64,
    /// The stored times that were rounded to microseconds, although a leftover has their exact text.
    pub(super) rounded_times: Vec<i64>,
    /// True if the values were merged before, and only their times are still to become text.
    converts_only_times: bool,
}

/// Turns the times among merged `values` into text with all their digits. `wanted` is the type for that, from
/// [`fine_times::as_text`]. Also returns the number of times whose leftovers do not show their nanoseconds.
pub(crate) fn times_as_text(
    values: &ArrayRef,
    leftovers: &Leftovers<'_>,
    wanted: &DataType,
) -> Result<(ArrayRef, usize), ArrowError> {
    let mut merge = ColumnMerge {
        converts_only_times: true,
        ..ColumnMerge::default()
    };
    let all = Mentions::of_all_columns();
    let texts = merge.merge(values, leftovers, wanted, all.selection())?;
    Ok((texts, merge.rounded_times.len()))
}

impl ColumnMerge {
    /// `wanted` is the type of `stored`, or a widened one. A column that the rows lack has the type null.
    pub(super) fn merge(
        &mut self,
        stored: &ArrayRef,
        leftovers: &Leftovers<'_>,
        wanted: &DataType,
        selection: Selection<'_>,
    ) -> Result<ArrayRef, ArrowError> {
        if stored.data_type() == wanted
            && (self.converts_only_times || leftovers.iter().all(Option::is_none))
        {
            return Ok(Arc::clone(stored));
        }
        if self.converts_only_times
            && let Some(times) = stored.as_primitive_opt()
        {
            return self.times(times, leftovers, wanted);
        }
        if stored.data_type().is_null() {
            return self.merge(
                &new_null_array(wanted, stored.len()),
                leftovers,
                wanted,
                selection,
            );
        }
        match (wanted, stored.as_struct_opt(), stored.as_list_opt()) {
            (&JSON, ..) => {
                let texts = json::as_in_records(stored)?;
                let merged = texts
                    .iter()
                    .zip(leftovers)
                    .map(|(stored, rest)| merged_json(stored.as_deref(), *rest));
                Ok(Arc::new(LargeStringArray::from_iter(merged)))
            }
            (DataType::Struct(fields), Some(stored), _) => {
                self.structs(stored, leftovers, fields, selection)
            }
            (DataType::List(element), _, Some(stored)) => {
                self.lists(stored, leftovers, element, selection)
            }
            (DataType::Map(entries, is_sorted), ..)
                if let Some(stored) = stored.as_map_opt()
                    && let DataType::Struct(fields) = entries.data_type()
                    && let Some(value) = fields.last() =>
            {
                let values = self.map_values(stored, leftovers, value.data_type(), selection)?;
                let merged = StructArray::try_new(
                    fields.clone(),
                    vec![Arc::clone(stored.keys()), values],
                    None,
                )?;
                Ok(Arc::new(MapArray::try_new(
                    Arc::clone(entries),
                    stored.offsets().clone(),
                    merged,
                    stored.nulls().cloned(),
                    *is_sorted,
                )?))
            }
            _ => self.scalars(stored, leftovers, wanted),
        }
    }

    fn structs(
        &mut self,
        stored: &StructArray,
        leftovers: &Leftovers<'_>,
        fields: &Fields,
        selection: Selection<'_>,
    ) -> Result<ArrayRef, ArrowError> {
        let objects = Vec::from_iter(leftovers.iter().map(|json| members((*json)?.as_bytes())));
        let (absent, mut columns) = (new_null_array(&DataType::Null, stored.len()), Vec::new());
        for field in fields {
            let inner = selection.below(field.name());
            let own = Vec::from_iter(objects.iter().map(|object| {
                let (_, json) = inner
                    .and(object.as_ref())?
                    .iter()
                    .find(|(key, _)| key == field.name())?;
                Some(*json).filter(|json| *json != "null")
            }));
            columns.push(self.merge(
                stored.column_by_name(field.name()).unwrap_or(&absent),
                &own,
                field.data_type(),
                inner.unwrap_or(selection),
            )?);
        }
        let has_required = |row| {
            fields
                .iter()
                .zip(&columns)
                .all(|(field, column)| field.is_nullable() || column.is_valid(row))
        };
        let valid =
            NullBuffer::from_iter(objects.iter().enumerate().map(|(row, object)| {
                stored.is_valid(row) || (object.is_some() && has_required(row))
            }));
        self.count_lost(leftovers, |row| valid.is_null(row));
        Ok(Arc::new(StructArray::try_new(
            fields.clone(),
            columns,
            Some(valid),
        )?))
    }

    fn lists(
        &mut self,
        stored: &ListArray,
        leftovers: &Leftovers<'_>,
        element: &FieldRef,
        selection: Selection<'_>,
    ) -> Result<ArrayRef, ArrowError> {
        let (mut positions, mut inner, mut lengths, mut valid) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (row, (json, [start, end])) in leftovers
            .iter()
            .zip(stored.value_offsets().array_windows())
            .enumerate()
        {
            let items = json
                .and_then(elements)
                .filter(|_| stored.is_valid(row) || element.is_nullable());
            valid.push(stored.is_valid(row) || items.is_some());
            let (items, mut own) = (
                items.unwrap_or_default(),
                start.unsigned_abs()..end.unsigned_abs(),
            );
            let length = if stored.is_valid(row) {
                own.len()
            } else {
                items.len()
            };
            for index in 0..length {
                positions.push(own.next().filter(|_| stored.is_valid(row)));
                inner.push(items.get(index).copied().filter(|json| *json != "null"));
            }
            lengths.push(length);
        }
        let (values, valid) = (
            take(stored.values(), &UInt32Array::from(positions), None)?,
            NullBuffer::from(valid),
        );
        let values = self.merge(&values, &inner, element.data_type(), selection)?;
        self.count_lost(leftovers, |row| valid.is_null(row));
        Ok(Arc::new(ListArray::try_new(
            Arc::clone(element),
            OffsetBuffer::from_lengths(lengths),
            values,
            Some(valid),
        )?))
    }

    /// Merges the values of the stored entries. A leftover adds no entry.
    fn map_values(
        &mut self,
        stored: &MapArray,
        leftovers: &Leftovers<'_>,
        wanted: &DataType,
        selection: Selection<'_>,
    ) -> Result<ArrayRef, ArrowError> {
        let keys = cast(stored.keys(), &DataType::Utf8)?;
        let mut inner = vec![None; keys.len()];
        for (json, [start, end]) in leftovers.iter().zip(stored.value_offsets().array_windows()) {
            let Some(json) = json else { continue };
            let Some(object) = members(json.as_bytes()) else {
                self.misfits += 1;
                continue;
            };

            let mut unused = HashMap::<_, _>::from_iter(object);
            let own = start.unsigned_abs() as usize..end.unsigned_abs() as usize;
            for (entry, leftover) in own.clone().zip(inner.get_mut(own).unwrap_or_default()) {
                *leftover = unused.remove(keys.as_string::<i32>().value(entry));
            }
            self.misfits += unused.len() as u64;
        }

        self.merge(stored.values(), &inner, wanted, selection)
    }

    fn scalars(
        &mut self,
        stored: &ArrayRef,
        leftovers: &Leftovers<'_>,
        wanted: &DataType,
    ) -> Result<ArrayRef, ArrowError> {
        if wanted.is_floating() {
            let integers = stored
                .as_primitive_opt::<Int64Type>()
                .into_iter()
                .flatten()
                .flatten();
            let integers = integers.chain(
                leftovers
                    .iter()
                    .flatten()
                    .filter_map(|json| json.parse().ok()),
            );
            self.misfits += integers
                .filter(|number| number.unsigned_abs() > 1 << f64::MANTISSA_DIGITS)
                .count() as u64;
        }
        let texts = StringArray::from_iter(leftovers.iter().map(|json| text_for(wanted, (*json)?)));
        let mut merged = match stored.as_primitive_opt() {
            Some(times) => self.times(times, leftovers, wanted)?,
            None => cast(stored, wanted)?,
        };
        if texts.null_count() < texts.len() {
            merged = zip(&is_not_null(&merged)?, &merged, &cast(&texts, wanted)?)?;
        }
        self.count_lost(leftovers, |row| merged.is_null(row) || wanted.is_nested());
        Ok(merged)
    }

    /// Gives the stored times their nanoseconds back if the wanted type holds them, and notes those that stay rounded.
    fn times(
        &mut self,
        stored: &TimestampMicrosecondArray,
        leftovers: &Leftovers<'_>,
        wanted: &DataType,
    ) -> Result<ArrayRef, ArrowError> {
        let is_text = *wanted == DataType::Utf8;
        let keeps_nanos = is_text || matches!(wanted, Timestamp(Nanosecond, _));

        let mut lost = Vec::with_capacity(stored.len());
        for (time, json) in stored.iter().zip(leftovers) {
            let nanos = match time.zip(*json) {
                Some((time, json)) => fine_times::lost_nanos(json, time),
                None => Some(0),
            };
            if nanos.is_none_or(|nanos| nanos != 0 && !keeps_nanos) {
                self.rounded_times.extend(time);
            }
            lost.push(nanos);
        }

        match wanted {
            DataType::Utf8 => fine_times::texts(stored, &lost),
            Timestamp(Nanosecond, _) => fine_times::exact(stored, &lost, wanted),
            _ => cast(stored, wanted),
        }
    }

    fn count_lost(&mut self, leftovers: &Leftovers<'_>, is_lost: impl Fn(usize) -> bool) {
        self.misfits += leftovers
            .iter()
            .enumerate()
            .filter(|(row, json)| json.is_some() && is_lost(*row))
            .count() as u64;
    }
}

/// Returns the text from which a cast gives a JSON value exactly, or else null.
fn text_for<'a>(wanted: &DataType, json: &'a str) -> Option<Cow<'a, str>> {
    let fits = match wanted {
        DataType::Utf8 | Timestamp(..) | DataType::Date32 => return string_of(json),
        DataType::Boolean => matches!(json, "true" | "false"),
        DataType::Decimal128(_, scale) => {
            !json.contains(['e', 'E'])
                && json.split('.').nth(1).map_or(0, str::len) <= scale.unsigned_abs().into()
        }
        other => other.is_numeric(),
    };
    fits.then_some(json.into())
}
