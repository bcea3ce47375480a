//! Column builders that, unlike Arrow's, can be truncated to any earlier row.

use std::collections::HashSet;
use std::sync::Arc;

use arrow_array::types::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type,
    Time32MillisecondType, Time64MicrosecondType, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType,
};
use arrow_array::{
    ArrayRef, ArrowPrimitiveType, BinaryArray, BooleanArray, ListArray, MapArray, PrimitiveArray,
    StringArray, StructArray,
};
use arrow_buffer::{BooleanBufferBuilder, Buffer, NullBuffer, OffsetBuffer, ScalarBuffer};
use arrow_schema::{ArrowError, Field, Fields};
use broker_avro::logical::Unit;

use super::no_value::is_no_value;
use super::object::{LeftoverCheckpoint, ObjectBuilder, Scratch};
use super::validity::Validity;
use super::{Fault, FaultKind};
use crate::columns::{Column, ColumnType, map_entries, struct_fields};
use crate::untaken::Kind;

/// The maximum bytes that a column preallocates for its next chunk.
const MAX_ROOM: usize = 4 << 20;

/// The bytes of the offset that ends a string or a list.
pub(super) const OFFSET_BYTES: usize = size_of::<i32>();

/// The values of one column, one per row, including nulls.
#[derive(Debug)]
pub(crate) struct ColumnBuilder {
    validity: Validity,
    pub(super) values: Values,
    /// The path of the field, under which its leftovers are counted.
    pub(super) path: Box<str>,
    /// True if a value that the column cannot hold goes to the rest column.
    pub(super) is_guessed: bool,
    /// The number of the counter of such values, from the first one on.
    misfit_counter: Option<usize>,
    /// The same for the values that only say that there is none.
    no_value_counter: Option<usize>,
}

/// The values by type. A null occupies a slot here too.
#[derive(Debug)]
pub(crate) enum Values {
    Boolean(BooleanBufferBuilder),
    Int32(Vec<i32>),
    Int64(Vec<i64>),
    Float64(Vec<f64>),
    Date(Vec<i32>),
    TimestampMs(Vec<i64>),
    TimestampUs(Vec<i64>),
    TimestampNs(Vec<i64>),
    Decimal {
        values: Vec<i128>,
        precision: u8,
        scale: u8,
    },
    String(VarBytes),
    Json(VarBytes),
    Binary(VarBytes),
    List(Box<ListBuilder>),
    Struct(Box<StructBuilder>),
    Float32(Vec<f32>),
    TimeMs(Vec<i32>),
    TimeUs(Vec<i64>),
    LocalTimestamp(Vec<i64>, Unit),
    Map(Box<MapBuilder>),
}

/// The elements of lists, and the end offset of each list.
#[derive(Debug)]
pub(crate) struct ListBuilder {
    offsets: Vec<i32>,
    field: Arc<Field>,
    /// The bytes that each element takes, even a null.
    pub(super) element_bytes: usize,
    pub(super) nullable: bool,
    pub(super) element: ColumnBuilder,
}

/// The entries of maps: lists of values, and a key for each value.
#[derive(Debug)]
pub(crate) struct MapBuilder {
    pub(super) keys: VarBytes,
    pub(super) list: ListBuilder,
}

/// A struct's columns and their Arrow fields.
#[derive(Debug)]
pub(crate) struct StructBuilder {
    fields: Fields,
    pub(super) object: ObjectBuilder,
}

/// Concatenated byte strings.
#[derive(Debug)]
pub(crate) struct VarBytes {
    offsets: Vec<i32>,
    data: Vec<u8>,
}

impl VarBytes {
    pub(crate) fn new() -> Self {
        Self {
            offsets: vec![0],
            data: Vec::new(),
        }
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, value: &[u8]) -> Result<(), Fault> {
        self.data.extend_from_slice(value);
        self.close_value()
    }

    /// Ends a value whose bytes were appended to [`Self::data_mut`].
    #[inline(always)]
    pub(crate) fn close_value(&mut self) -> Result<(), Fault> {
        let end = i32::try_from(self.data.len()).map_err(|_| FaultKind::TooLarge.at(0))?;
        self.offsets.push(end);
        Ok(())
    }

    pub(crate) const fn data_mut(&mut self) -> &mut Vec<u8> {
        &mut self.data
    }

    fn truncate(&mut self, len: usize) {
        self.offsets.truncate(len + 1);
        self.data
            .truncate(usize::try_from(end_of(&self.offsets)).unwrap_or(0));
    }

    const fn bytes(&self) -> usize {
        self.data.len() + self.offsets.len() * size_of::<i32>()
    }

    fn take(&mut self) -> (OffsetBuffer<i32>, Buffer) {
        let data = take_with_room(&mut self.data);
        let offsets = take_with_room(&mut self.offsets);
        self.offsets.push(0);
        (offset_buffer(offsets), Buffer::from_vec(data))
    }

    fn finish_strings(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let (offsets, data) = self.take();
        Ok(Arc::new(StringArray::try_new(offsets, data, nulls)?))
    }

    fn finish_binary(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let (offsets, data) = self.take();
        Ok(Arc::new(BinaryArray::try_new(offsets, data, nulls)?))
    }
}

/// Takes the values and preallocates about as many. The next chunk will be similar, and growing step by step
/// would copy it twice over.
pub(crate) fn take_with_room<T>(values: &mut Vec<T>) -> Vec<T> {
    let room = values.len() + values.len() / 8;
    // Do not keep the capacity that one large value needed.
    let room = if room * size_of::<T>() > MAX_ROOM {
        0
    } else {
        room
    };
    std::mem::replace(values, Vec::with_capacity(room))
}

/// Every method here keeps the offsets starting at 0 and non-decreasing.
fn offset_buffer(offsets: Vec<i32>) -> OffsetBuffer<i32> {
    OffsetBuffer::new(ScalarBuffer::from(offsets))
}

fn end_of(offsets: &[i32]) -> i32 {
    offsets.last().copied().unwrap_or(0)
}

/// Appends `count` empty strings or lists.
#[inline(always)]
fn push_empty(offsets: &mut Vec<i32>, count: usize) {
    let end = end_of(offsets);
    push_copies(offsets, end, count);
}

#[inline(always)]
fn push_zeros<T: Clone + Default>(values: &mut Vec<T>, count: usize) {
    push_copies(values, T::default(), count);
}

#[inline(always)]
fn push_copies<T: Clone>(values: &mut Vec<T>, value: T, count: usize) {
    match count {
        1 => values.push(value),
        _ => values.resize(values.len() + count, value),
    }
}

impl ListBuilder {
    fn new(element: &Column, path: &str) -> Self {
        let field = Field::new(
            &element.name,
            element.column_type.to_arrow(),
            element.nullable,
        );
        Self {
            offsets: vec![0],
            field: Arc::new(field),
            element_bytes: slot_bytes(&element.column_type),
            nullable: element.nullable,
            element: ColumnBuilder::at(&element.column_type, &format!("{path}[]")),
        }
    }

    /// Ends a list whose elements were appended to [`Self::element`].
    pub(super) fn close_list(&mut self) -> Result<(), Fault> {
        let end = i32::try_from(self.element.len()).map_err(|_| FaultKind::TooLarge.at(0))?;
        self.offsets.push(end);
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.offsets.len() * size_of::<i32>() + self.element.bytes()
    }

    fn truncate(&mut self, len: usize) {
        self.offsets.truncate(len + 1);
        self.element
            .truncate(usize::try_from(end_of(&self.offsets)).unwrap_or(0));
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let offsets = offset_buffer(std::mem::replace(&mut self.offsets, vec![0]));
        let element = self.element.finish()?;
        Ok(Arc::new(ListArray::try_new(
            Arc::clone(&self.field),
            offsets,
            element,
            nulls,
        )?))
    }
}

impl MapBuilder {
    /// Returns true if the map that is not closed yet has a key twice.
    pub(super) fn repeats_a_key(&self) -> bool {
        let index = |offset: &i32| usize::try_from(*offset).unwrap_or(0);
        let first = index(&end_of(&self.list.offsets));
        let ends = self.keys.offsets.get(first..).unwrap_or_default();
        let mut keys = ends
            .array_windows()
            .map(|[start, end]| self.keys.data.get(index(start)..index(end)));
        if keys.len() > 16 {
            let mut seen = HashSet::with_capacity(keys.len());
            return keys.any(|key| !seen.insert(key));
        }
        std::iter::from_fn(|| {
            keys.next()
                .map(|key| keys.clone().any(|later| later == key))
        })
        .any(|is_repeated| is_repeated)
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let list = &mut self.list;
        let offsets = offset_buffer(std::mem::replace(&mut list.offsets, vec![0]));
        let columns = vec![self.keys.finish_strings(None)?, list.element.finish()?];
        map_array(Field::clone(&list.field), columns, offsets, nulls)
    }
}

/// Builds maps from their keys and values.
pub(crate) fn map_array(
    value: Field,
    keys_and_values: Vec<ArrayRef>,
    offsets: OffsetBuffer<i32>,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, ArrowError> {
    let field = map_entries(value);
    let fields = match field.data_type() {
        arrow_schema::DataType::Struct(fields) => fields.clone(),
        _ => Fields::empty(),
    };
    let entries = StructArray::try_new(fields, keys_and_values, None)?;
    Ok(Arc::new(MapArray::try_new(
        field, offsets, entries, nulls, false,
    )?))
}

/// Returns the bytes that a value of this type takes without its text and its elements. A boolean counts as the levels
/// that Parquet gives it.
pub(super) fn slot_bytes(column_type: &ColumnType) -> usize {
    use ColumnType as C;
    match column_type {
        C::Struct(fields) | C::Union(fields) => {
            let of_field = |field: &Column| slot_bytes(&field.column_type);
            fields.iter().map(of_field).sum()
        }
        C::Decimal { .. } => 16,
        C::Boolean | C::Int32 | C::Float32 | C::Date | C::TimeMs => 4,
        C::String | C::Binary | C::Json | C::List(_) | C::Map(_) => OFFSET_BYTES,
        _ => 8,
    }
}

impl ColumnBuilder {
    pub(crate) fn new(column_type: &ColumnType) -> Self {
        Self::at(column_type, "")
    }

    /// A builder for the field at `path`, under which its leftovers are counted.
    pub(super) fn at(column_type: &ColumnType, path: &str) -> Self {
        let values = match column_type {
            ColumnType::Boolean => Values::Boolean(BooleanBufferBuilder::new(0)),
            ColumnType::Int32 => Values::Int32(Vec::new()),
            ColumnType::Int64 => Values::Int64(Vec::new()),
            ColumnType::Float64 => Values::Float64(Vec::new()),
            ColumnType::String => Values::String(VarBytes::new()),
            ColumnType::Binary => Values::Binary(VarBytes::new()),
            ColumnType::Date => Values::Date(Vec::new()),
            ColumnType::TimestampMs => Values::TimestampMs(Vec::new()),
            ColumnType::TimestampUs => Values::TimestampUs(Vec::new()),
            ColumnType::TimestampNs => Values::TimestampNs(Vec::new()),
            ColumnType::Decimal { precision, scale } => Values::Decimal {
                values: Vec::new(),
                precision: *precision,
                scale: *scale,
            },
            ColumnType::List(element) => Values::List(Box::new(ListBuilder::new(element, path))),
            ColumnType::Struct(fields) | ColumnType::Union(fields) => {
                Values::Struct(Box::new(StructBuilder {
                    fields: struct_fields(fields),
                    object: ObjectBuilder::new(fields, format!("{path}.")),
                }))
            }
            ColumnType::Json => Values::Json(VarBytes::new()),
            ColumnType::Float32 => Values::Float32(Vec::new()),
            ColumnType::TimeMs => Values::TimeMs(Vec::new()),
            ColumnType::TimeUs => Values::TimeUs(Vec::new()),
            ColumnType::LocalTimestampMs => Values::LocalTimestamp(Vec::new(), Unit::Millis),
            ColumnType::LocalTimestampUs => Values::LocalTimestamp(Vec::new(), Unit::Micros),
            ColumnType::LocalTimestampNs => Values::LocalTimestamp(Vec::new(), Unit::Nanos),
            ColumnType::Map(value) => Values::Map(Box::new(MapBuilder {
                keys: VarBytes::new(),
                list: ListBuilder::new(value, path),
            })),
        };
        Self {
            validity: Validity::default(),
            values,
            path: path.into(),
            is_guessed: false,
            misfit_counter: None,
            no_value_counter: None,
        }
    }

    /// Lets this column, if it is nullable, and the nullable ones inside it pass values that they cannot hold to the
    /// rest column. The innermost one does, so that the fields around a value keep theirs.
    pub(super) fn mark_guessed(&mut self, nullable: bool) {
        self.is_guessed = nullable;
        match &mut self.values {
            Values::List(list) => list.element.mark_guessed(list.nullable),
            Values::Map(map) => map.list.element.mark_guessed(map.list.nullable),
            Values::Struct(nested) => {
                for field in &mut nested.object.fields {
                    field.column.mark_guessed(field.nullable);
                }
            }
            _ => {}
        }
    }

    /// Replaces the unfinished row with null, counts its value as a misfit or as empty, and appends that to the rest.
    #[cold]
    pub(super) fn keep_misfit(
        &mut self,
        json: &str,
        mark: LeftoverCheckpoint,
        scratch: &mut Scratch,
    ) {
        self.truncate(self.len());
        self.push_null();
        scratch.rewind_to(mark);
        scratch.unknown_fields += 1;
        scratch.rest.push(json);

        let (kind, counter) = if self.takes_as_null(json, scratch) {
            (Kind::EmptyFields, &mut self.no_value_counter)
        } else {
            scratch.counters.note_misfit(&self.path, json);
            (Kind::MisfitValues, &mut self.misfit_counter)
        };
        let number = || scratch.counters.number(kind, self.path.to_string());
        let counter = *counter.get_or_insert_with(number);
        scratch.counters.hits.push(counter);
    }

    /// Returns true if a value that does not fit stands for null, and the rest column can keep its spelling.
    pub(super) fn takes_as_null(&self, json: &str, scratch: &Scratch) -> bool {
        scratch.coerces && scratch.rest.is_kept && is_no_value(json, &self.values)
    }

    /// Rows finished; a row is finished once it is marked valid or null.
    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.validity.len()
    }

    /// Ends a row whose value was appended to `values`.
    #[inline]
    pub(crate) fn mark_valid(&mut self) {
        self.validity.push_valid();
    }

    pub(crate) fn push_null(&mut self) {
        self.validity.push_nulls(1);
        self.fill_slots(1);
    }

    /// Appends nulls until the column has `rows` rows. Returns false if it has more.
    #[inline(always)]
    pub(crate) fn pad_to(&mut self, rows: usize) -> bool {
        if self.len() < rows {
            self.push_nulls(rows - self.len());
        }
        self.len() == rows
    }

    #[inline(never)]
    pub(super) fn push_nulls(&mut self, count: usize) {
        self.validity.push_nulls(count);
        self.fill_slots(count);
    }

    /// Appends the slots of `count` nulls.
    #[inline(always)]
    fn fill_slots(&mut self, count: usize) {
        match &mut self.values {
            Values::Boolean(values) => values.append_n(count, false),
            Values::Int32(values) | Values::Date(values) | Values::TimeMs(values) => {
                push_zeros(values, count);
            }
            Values::Int64(values)
            | Values::TimestampMs(values)
            | Values::TimestampUs(values)
            | Values::TimeUs(values)
            | Values::LocalTimestamp(values, _)
            | Values::TimestampNs(values) => push_zeros(values, count),
            Values::Float64(values) => push_zeros(values, count),
            Values::Decimal { values, .. } => push_zeros(values, count),
            Values::String(values) | Values::Json(values) | Values::Binary(values) => {
                push_empty(&mut values.offsets, count);
            }
            Values::List(list) => push_empty(&mut list.offsets, count),
            Values::Struct(nested) => nested.object.push_nulls(count),
            Values::Float32(values) => push_zeros(values, count),
            Values::Map(map) => push_empty(&mut map.list.offsets, count),
        }
    }

    /// Appends a row to a binary column, or to a string column if the caller has checked the text.
    #[inline]
    pub(crate) fn push_bytes(&mut self, value: Option<&[u8]>) {
        if let (Some(value), Values::Binary(values) | Values::String(values)) =
            (value, &mut self.values)
            && values.push(value).is_ok()
        {
            self.mark_valid();
        } else {
            self.push_null();
        }
    }

    /// Truncates to the first `len` rows, even if a later row is incomplete.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.validity.truncate(len);
        match &mut self.values {
            Values::Boolean(values) => values.truncate(len),
            Values::Int32(values) | Values::Date(values) | Values::TimeMs(values) => {
                values.truncate(len);
            }
            Values::Int64(values)
            | Values::TimestampMs(values)
            | Values::TimestampUs(values)
            | Values::TimeUs(values)
            | Values::LocalTimestamp(values, _)
            | Values::TimestampNs(values) => {
                values.truncate(len);
            }
            Values::Float64(values) => values.truncate(len),
            Values::Decimal { values, .. } => values.truncate(len),
            Values::String(values) | Values::Json(values) | Values::Binary(values) => {
                values.truncate(len);
            }
            Values::List(list) => list.truncate(len),
            Values::Struct(nested) => nested.object.truncate(len),
            Values::Float32(values) => values.truncate(len),
            Values::Map(map) => {
                map.list.truncate(len);
                map.keys.truncate(map.list.element.len());
            }
        }
    }

    /// Bytes of the values held, without spare capacity.
    pub(crate) fn bytes(&self) -> usize {
        let values = match &self.values {
            Values::Boolean(values) => values.len() / 8,
            Values::Int32(values) | Values::Date(values) | Values::TimeMs(values) => {
                size_of_val(values.as_slice())
            }
            Values::Int64(values)
            | Values::TimestampMs(values)
            | Values::TimestampUs(values)
            | Values::TimeUs(values)
            | Values::LocalTimestamp(values, _)
            | Values::TimestampNs(values) => size_of_val(values.as_slice()),
            Values::Float64(values) => size_of_val(values.as_slice()),
            Values::Decimal { values, .. } => size_of_val(values.as_slice()),
            Values::String(values) | Values::Json(values) | Values::Binary(values) => {
                values.bytes()
            }
            Values::List(list) => list.bytes(),
            Values::Float32(values) => size_of_val(values.as_slice()),
            Values::Map(map) => map.keys.bytes() + map.list.bytes(),
            Values::Struct(nested) => nested.object.bytes(),
        };
        values + self.validity.bytes()
    }

    /// Returns the rows as an array and resets the builder.
    pub(crate) fn finish(&mut self) -> Result<ArrayRef, ArrowError> {
        let rows = self.len();
        let nulls = self.validity.finish();
        Ok(match &mut self.values {
            Values::Boolean(values) => Arc::new(BooleanArray::new(values.finish(), nulls)),
            Values::Int32(values) => Arc::new(primitive::<Int32Type>(values, nulls)?),
            Values::Int64(values) => Arc::new(primitive::<Int64Type>(values, nulls)?),
            Values::Float64(values) => Arc::new(primitive::<Float64Type>(values, nulls)?),
            Values::Date(values) => Arc::new(primitive::<Date32Type>(values, nulls)?),
            Values::TimestampMs(values) => {
                Arc::new(primitive::<TimestampMillisecondType>(values, nulls)?.with_timezone("UTC"))
            }
            Values::TimestampNs(values) => {
                Arc::new(primitive::<TimestampNanosecondType>(values, nulls)?.with_timezone("UTC"))
            }
            Values::TimestampUs(values) => {
                Arc::new(primitive::<TimestampMicrosecondType>(values, nulls)?.with_timezone("UTC"))
            }
            Values::Decimal {
                values,
                precision,
                scale,
            } => {
                let scale = i8::try_from(*scale).unwrap_or(i8::MAX);
                let array = primitive::<Decimal128Type>(values, nulls)?;
                Arc::new(array.with_precision_and_scale(*precision, scale)?)
            }
            Values::String(values) | Values::Json(values) => values.finish_strings(nulls)?,
            Values::Binary(values) => values.finish_binary(nulls)?,
            Values::List(list) => list.finish(nulls)?,
            Values::Map(map) => map.finish(nulls)?,
            Values::Float32(values) => Arc::new(primitive::<Float32Type>(values, nulls)?),
            Values::TimeMs(values) => Arc::new(primitive::<Time32MillisecondType>(values, nulls)?),
            Values::TimeUs(values) => Arc::new(primitive::<Time64MicrosecondType>(values, nulls)?),
            Values::LocalTimestamp(values, unit) => match unit {
                Unit::Millis => Arc::new(primitive::<TimestampMillisecondType>(values, nulls)?),
                Unit::Micros => Arc::new(primitive::<TimestampMicrosecondType>(values, nulls)?),
                Unit::Nanos => Arc::new(primitive::<TimestampNanosecondType>(values, nulls)?),
            },
            Values::Struct(nested) => {
                let columns = nested.object.finish()?;
                let fields = nested.fields.clone();
                Arc::new(StructArray::try_new_with_length(
                    fields, columns, nulls, rows,
                )?)
            }
        })
    }
}

fn primitive<T: ArrowPrimitiveType>(
    values: &mut Vec<T::Native>,
    nulls: Option<NullBuffer>,
) -> Result<PrimitiveArray<T>, ArrowError> {
    PrimitiveArray::try_new(ScalarBuffer::from(take_with_room(values)), nulls)
}
