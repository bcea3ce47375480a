//! Judges the values at one place in a batch of rows.

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Decimal128Type, Float64Type, Int64Type};
use arrow_array::{Array, ArrayRef, BooleanArray, MapArray};
use arrow_schema::{DataType, FieldRef, Fields};
use uuid::Uuid;

use super::{ErasureFilter, FieldPlace, SeenValues, Verdict};
use crate::conform::{Matching, conform_array, position_of};

/// The search of one place in one batch.
pub(super) struct ColumnSearch<'a> {
    filter: &'a ErasureFilter,
    place: &'a FieldPlace,
    /// The keys of the maps that it has not entered yet.
    keys: std::slice::Iter<'a, String>,
    pub(super) seen: SeenValues,
}

impl<'a> ColumnSearch<'a> {
    pub(super) fn new(filter: &'a ErasureFilter, place: &'a FieldPlace) -> Self {
        Self {
            filter,
            place,
            keys: place.keys.iter(),
            seen: SeenValues::default(),
        }
    }

    /// Returns a verdict for each row, or none if the rows lack the field.
    pub(super) fn fields(
        &mut self,
        (fields, columns): (&Fields, &[ArrayRef]),
        steps: &[FieldRef],
    ) -> Vec<Verdict> {
        let found = steps
            .split_first()
            .and_then(|(step, rest)| Some((columns.get(position_of(fields, step)?)?, rest)));
        found
            .map(|(values, rest)| self.values(values, rest))
            .unwrap_or_default()
    }

    /// Returns a verdict for each entry. Values under other keys are not looked at, so they do not count as found.
    fn entries(&mut self, map: &MapArray, steps: &[FieldRef]) -> Option<Vec<Verdict>> {
        let keys = conform_array(map.keys(), &DataType::Utf8, Matching::Position).ok()?;
        let (wanted, keys) = (self.keys.next()?, keys.as_string_opt::<i32>()?);
        let is_wanted = BooleanArray::from_unary(keys, |key| key == wanted);
        let values = arrow_select::filter::filter(map.values(), &is_wanted).ok()?;
        let mut verdicts = self.values(&values, steps).into_iter();
        let of_entry = |is_wanted: bool| {
            is_wanted
                .then(|| verdicts.next())
                .flatten()
                .unwrap_or_default()
        };
        Some(is_wanted.values().iter().map(of_entry).collect())
    }

    fn values(&mut self, values: &ArrayRef, steps: &[FieldRef]) -> Vec<Verdict> {
        let (filter, inside) = (self.filter, &*self.place.inside);
        let number = |number: i128| Verdict::of(filter.values.find_number(number));
        let text = |text: &[u8]| Verdict::of(filter.values.find_text(text));
        let of_rows = |offsets: &[i32], items: &[Verdict]| {
            let of_row = |[start, end]: &[i32; 2]| {
                items.get(start.unsigned_abs() as usize..end.unsigned_abs() as usize)
            };
            each(offsets.array_windows().map(of_row), |row| {
                Verdict::greatest(row.iter().copied())
            })
        };
        self.seen.has_scalar |=
            !self.place.is_json && !values.data_type().is_nested() && !values.is_empty();
        match values.data_type() {
            DataType::Struct(fields) => self.fields((fields, values.as_struct().columns()), steps),
            DataType::List(_) => {
                let list = values.as_list::<i32>();
                of_rows(list.value_offsets(), &self.values(list.values(), steps))
            }
            DataType::Map(..) => {
                let map = values.as_map();
                of_rows(
                    map.value_offsets(),
                    &self.entries(map, steps).unwrap_or_default(),
                )
            }
            DataType::Utf8 if self.place.is_json => each(values.as_string::<i32>(), |json| {
                filter.judge_json(json, inside, &mut self.seen)
            }),
            DataType::Binary if self.place.is_json => each(values.as_binary::<i32>(), |json| {
                filter.judge_json(&String::from_utf8_lossy(json), inside, &mut self.seen)
            }),
            DataType::Utf8 => each(values.as_string::<i32>(), |value| text(value.as_bytes())),
            DataType::Binary => each(values.as_binary::<i32>(), text),
            DataType::FixedSizeBinary(_) => each(values.as_fixed_size_binary(), |bytes| {
                let as_uuid =
                    Uuid::from_slice(bytes).map(|id| Verdict::of(filter.values.find_uuid(id)));
                text(bytes).max(as_uuid.unwrap_or_default())
            }),
            DataType::Int64 => each(values.as_primitive::<Int64Type>(), |value| {
                number(value.into())
            }),
            DataType::Decimal128(..) => each(values.as_primitive::<Decimal128Type>(), number),
            DataType::Float64 => each(values.as_primitive::<Float64Type>(), |value| {
                Verdict::of(filter.values.find_float(value))
            }),
            stored => {
                let wide = if stored.is_floating() {
                    DataType::Float64
                } else {
                    DataType::Int64
                };
                conform_array(values, &wide, Matching::Position).map_or_else(
                    |_| {
                        let rows = (0..values.len()).map(|row| values.is_valid(row).then_some(()));
                        each(rows, |()| Verdict::Unknown)
                    },
                    |values| self.values(&values, steps),
                )
            }
        }
    }
}

/// Judges each value. A null differs.
fn each<T>(
    values: impl IntoIterator<Item = Option<T>>,
    mut judge: impl FnMut(T) -> Verdict,
) -> Vec<Verdict> {
    let verdicts = values.into_iter().map(|value| value.map(&mut judge));
    verdicts.map(Option::unwrap_or_default).collect()
}
