//! Runs a [`Program`] on one datum. After a problem some builders may have grown, and the caller truncates them.

use std::sync::Arc;

use broker_avro::binary::{Malformed, Reader};
use broker_avro::logical::{AnyDecimal, Unit, duration_parts};
use broker_avro::schema::Kind as AvroKind;
use broker_avro::to_json;
use jiff::tz::TimeZone;
use uuid::Uuid;

use super::program::{
    ColumnOp, DefaultFill, Destination, FixedSize, ItemsOp, Op, Program, RecordOp, Rescale,
    WriterType,
};
use crate::columns::avro::TYPE_FIELD;
use crate::decode::builder::{ColumnBuilder, ListBuilder, MapBuilder, OFFSET_BYTES, Values};
use crate::decode::envelope::read_variable_decimal;
use crate::decode::infinity::Infinity;
use crate::decode::object::{FieldBuilder, LeftoverCheckpoint, ObjectBuilder, Scratch};
use crate::decode::value::{decode_json_text, push_coerced, push_rounded_time};
use crate::decode::{Fault, parse_decimal};

/// The reason that a datum does not become a row.
#[derive(Debug)]
pub(super) enum DatumError {
    /// The bytes are not a value of the writer schema.
    Malformed(Malformed),
    /// The value is sound, but its column cannot hold it.
    Misfit(Arc<str>),
    /// The row would exceed the limit of its size.
    RowTooLarge,
}

type DatumResult = Result<(), DatumError>;

impl From<Malformed> for DatumError {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed(malformed)
    }
}

impl From<Fault> for DatumError {
    fn from(_: Fault) -> Self {
        misfit("the column would grow beyond what one array may hold")
    }
}

#[cold]
fn misfit(why: &str) -> DatumError {
    DatumError::Misfit(why.into())
}

/// The compiler chooses each operation for its column, so this indicates a bug.
#[cold]
fn other_column() -> DatumError {
    misfit("the column has another type than the decoder expects")
}

#[inline]
pub(super) fn row(
    program: &Program,
    columns: &mut ObjectBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let op = match program {
        Program::Record(op) => op,
        Program::Choice(choices) => chosen(choices, from)?,
    };
    record(op, columns, from, scratch)?;
    Ok(from.end()?)
}

fn chosen<'c, T>(
    choices: &'c [Result<T, Arc<str>>],
    from: &mut Reader<'_>,
) -> Result<&'c T, DatumError> {
    let choice = from.choice(choices)?.as_ref();
    choice.map_err(|why| DatumError::Misfit(Arc::clone(why)))
}

fn record(
    op: &RecordOp,
    object: &mut ObjectBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let rest_start = scratch.rest.len();
    if let Some((quoted, counter)) = &op.type_name {
        scratch.unknown_fields += 1;
        scratch.counters.hits.push(*counter);
        scratch.rest.push(quoted);
        scratch.rest.name(rest_start, rest_start, TYPE_FIELD);
    }
    for step in &op.steps {
        let leftover = scratch.rest.len();
        let done = match &step.destination {
            Destination::Column(ColumnOp { index, op }) => {
                let field = object.fields.get_mut(*index).ok_or_else(other_column)?;
                member(op, &step.written, field, from, scratch)
            }
            Destination::Leftover(counter) => leave(&step.written, *counter, from, scratch),
            Destination::OnlyNull if took_null(&step.written, from)? => Ok(()),
            Destination::OnlyNull => Err(misfit("the reader allows only null")),
        };
        if let Err(error) = done {
            scratch.path.push(step.quoted.trim_matches('"').to_owned());
            return Err(error);
        }
        if scratch.rest.len() > leftover {
            scratch.rest.make_member(rest_start, leftover, &step.quoted);
        }
    }
    scratch.rest.close(rest_start, '}');
    for (index, fill) in &op.absent {
        let field = object.fields.get_mut(*index).ok_or_else(other_column)?;
        match fill {
            DefaultFill::Null => field.column.push_null(),
            DefaultFill::Constant(bytes, op) => constant(bytes, op, &mut field.column, scratch)
                .inspect_err(|_| scratch.path.push(field.key.to_string()))?,
        }
    }
    object.end_row();
    Ok(())
}

/// Reads a field into its column.
#[inline(always)]
fn member(
    op: &Op,
    written: &WriterType,
    field: &mut FieldBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    value_or_rest(op, written, &mut field.column, from, scratch)?;
    field.count_rounded(scratch);
    Ok(())
}

/// Reads a value into its column or, if a guessed column cannot hold it, into the rest.
#[inline(always)]
fn value_or_rest(
    op: &Op,
    written: &WriterType,
    column: &mut ColumnBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let (left, mark) = (from.rest().len(), scratch.mark());
    match value(op, column, from, scratch) {
        // Here and in `record`, passing a success on would copy the whole result, with a store-forwarding stall.
        Ok(()) => Ok(()),
        Err(DatumError::Misfit(_))
            if scratch.coerces && coerce(written, column, left, from, scratch)? =>
        {
            Ok(())
        }
        Err(DatumError::Misfit(_)) if column.is_guessed => {
            from.rewind_to(left);
            keep_misfit(op, written, column, mark, from, scratch)
        }
        Err(error) => Err(error),
    }
}

/// Reads the value again that began `left` bytes before the end. Returns true if it converts exactly to the column's type.
#[cold]
fn coerce(
    WriterType { schema, id }: &WriterType,
    column: &mut ColumnBuilder,
    left: usize,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> Result<bool, Malformed> {
    from.rewind_to(left);
    let id = match &schema.get(*id).kind {
        AvroKind::Union(branches) => *from.choice(branches)?,
        _ => *id,
    };
    // Bytes and times are printed as text that means something else.
    let is_plain = matches!(
        schema.get(id).kind,
        AvroKind::Boolean
            | AvroKind::Int
            | AvroKind::Long
            | AvroKind::Float
            | AvroKind::Double
            | AvroKind::String
    );
    if !(is_plain || schema.decimal_of(id).is_some()) || schema.time_of(id).is_some() {
        return Ok(false);
    }

    let mut json = String::new();
    to_json::print(schema, id, from, &mut json)?;
    Ok(push_coerced(column, &json, scratch))
}

#[cold]
fn keep_misfit(
    op: &Op,
    written: &WriterType,
    column: &mut ColumnBuilder,
    mark: LeftoverCheckpoint,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let op = match op {
        Op::Union(branches) => from.clone().choice(branches)?,
        op => op,
    };
    let mut json = String::new();
    to_json::print(&written.schema, written.id, from, &mut json)?;
    if let Op::Integer {
        rescale: Rescale::Divide(_),
        ..
    }
    | Op::DatabaseTime {
        rescale: Rescale::Divide(_),
        ..
    } = op
    {
        // A timestamp column reads Debezium's times without a zone as UTC.
        let zone = std::mem::replace(&mut scratch.zone, TimeZone::UTC);
        let rounded = push_rounded_time(column, &json, scratch);
        scratch.zone = zone;
        if rounded.is_some() {
            return Ok(());
        }
    }
    column.keep_misfit(&json, mark, scratch);
    Ok(())
}

/// Reads a field that no column takes. A null carries no information, and is neither kept nor counted.
fn leave(
    written: &WriterType,
    counter: usize,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let WriterType { schema, id } = written;
    if took_null(written, from)? {
        return Ok(());
    }
    scratch.unknown_fields += 1;
    scratch.counters.hits.push(counter);
    if scratch.rest.is_kept {
        Ok(to_json::print(schema, *id, from, &mut scratch.rest.text)?)
    } else {
        Ok(to_json::skip(schema, *id, from)?)
    }
}

/// Moves past the next value if it is null.
fn took_null(
    WriterType { schema, id }: &WriterType,
    from: &mut Reader<'_>,
) -> Result<bool, Malformed> {
    let mut after = from.clone();
    let id = match &schema.get(*id).kind {
        AvroKind::Union(branches) => after.choice(branches)?,
        _ => id,
    };
    let is_null = matches!(schema.get(*id).kind, AvroKind::Null);
    if is_null {
        *from = after;
    }
    Ok(is_null)
}

fn constant(
    bytes: &[u8],
    op: &Op,
    column: &mut ColumnBuilder,
    scratch: &mut Scratch,
) -> DatumResult {
    expand(bytes.len(), scratch)?;
    // The record never held this value, so nothing of it is left over.
    let mark = scratch.mark();
    nested(op, column, &mut Reader::new(bytes), scratch).map_err(|problem| match problem {
        DatumError::Malformed(why) => misfit(&format!("the reader's default: {why}")),
        DatumError::Misfit(why) => misfit(&format!("the reader's default: {why}")),
        DatumError::RowTooLarge => DatumError::RowTooLarge,
    })?;
    scratch.rewind_to(mark);
    Ok(())
}

#[inline]
fn expand(bytes: usize, scratch: &mut Scratch) -> DatumResult {
    let is_within = scratch.expansion.add(bytes);
    is_within.then_some(()).ok_or(DatumError::RowTooLarge)
}

/// [`value`] as a call, for recursion.
#[inline(never)]
fn nested(
    op: &Op,
    column: &mut ColumnBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    value(op, column, from, scratch)
}

#[inline(always)]
fn value(
    op: &Op,
    column: &mut ColumnBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let op = match op {
        Op::Union(branches) => from.choice(branches)?,
        op => op,
    };
    match (op, &mut column.values) {
        (Op::String, Values::String(values) | Values::Binary(values)) => {
            values.push(from.string_bytes()?)?;
        }
        (Op::Integer { is_int, rescale }, values) => {
            let number = if *is_int {
                from.int()?.into()
            } else {
                from.long()?
            };
            match (rescale, values) {
                (Rescale::None, Values::Int64(values) | Values::TimestampMs(values)) => {
                    values.push(number);
                }
                (_, values) => integer(rescaled(number, *rescale)?, values, scratch)?,
            }
        }
        (Op::Boolean, Values::Boolean(values)) => values.append(from.boolean()?),
        (Op::Double, Values::Float64(values)) => values.push(from.double()?),
        (Op::Null, _) => {
            column.push_null();
            return Ok(());
        }
        (Op::Json(written), _) => return json(written, column, from, scratch),
        (Op::TimeText, _) => return time_text(column, from, scratch),
        (op, values) => uncommon(op, values, from, scratch)?,
    }
    column.mark_valid();
    Ok(())
}

fn uncommon(
    op: &Op,
    values: &mut Values,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    match (op, values) {
        (Op::Record(op), Values::Struct(inner)) => {
            record(op, inner.object.padded(), from, scratch)?;
        }
        (Op::Member(target), Values::Struct(inner)) => {
            branch(target, inner.object.padded(), from, scratch)?;
        }
        (Op::Array(op), Values::List(list)) => array(op, list, from, scratch)?,
        (Op::Map(op), Values::Map(entries)) => map(op, entries, from, scratch)?,
        (Op::Enum(symbols), Values::String(values)) => {
            let symbol = chosen(symbols, from)?;
            expand(symbol.len(), scratch)?;
            values.push(symbol.as_bytes())?;
        }
        (Op::DatabaseTime { is_int, rescale }, values) => {
            let ticks = if *is_int {
                from.int()?.into()
            } else {
                from.long()?
            };
            let ticks = in_place_of_infinity(ticks, values)
                .map_or_else(|| rescaled(ticks, *rescale), Ok)?;
            integer(ticks, values, scratch)?;
        }
        (Op::Float, Values::Float32(values)) => values.push(from.float()?),
        (Op::Float, Values::Float64(values)) => values.push(from.float()?.into()),
        (Op::Double, Values::Float32(values)) => values.push(narrowed(from.double()?)?),
        (Op::Bytes(length), Values::Binary(values)) => values.push(bytes(*length, from)?)?,
        (Op::Bytes(length), Values::String(values)) => {
            let text = simdutf8::basic::from_utf8(bytes(*length, from)?);
            values.push(
                text.map_err(|_| misfit("the bytes are not UTF-8"))?
                    .as_bytes(),
            )?;
        }
        (
            Op::Decimal(length, written),
            Values::Decimal {
                values,
                precision,
                scale,
            },
        ) => {
            values.push(any_decimal(
                bytes(*length, from)?,
                *written,
                (*precision, *scale),
            )?);
        }
        (Op::Decimal(length, written), Values::String(values)) => {
            let text = written
                .text(bytes(*length, from)?)
                .ok_or(Malformed::Decimal)?;
            expand(text.len(), scratch)?;
            values.push(text.as_bytes())?;
        }
        (Op::VariableDecimal(written), values) => variable_decimal(written, values, from, scratch)?,
        (Op::Uuid, Values::String(values)) => {
            let uuid = Uuid::from_bytes(from.array()?).hyphenated();
            values.push(uuid.encode_lower(&mut Uuid::encode_buffer()).as_bytes())?;
        }
        (Op::Duration, Values::Struct(inner)) => {
            for (field, part) in inner
                .object
                .padded()
                .fields
                .iter_mut()
                .zip(duration_parts(from.fixed(12)?))
            {
                integer(part.into(), &mut field.column.values, scratch)?;
                field.column.mark_valid();
            }
            inner.object.end_row();
        }
        (Op::Refuse(why), _) => return Err(DatumError::Misfit(Arc::clone(why))),
        _ => return Err(other_column()),
    }
    Ok(())
}

fn bytes<'a>(length: FixedSize, from: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
    match length {
        Some(size) => from.fixed(size),
        None => from.bytes(),
    }
}

fn json(
    written: &WriterType,
    column: &mut ColumnBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let mut text = std::mem::take(&mut scratch.unescaped);
    text.clear();
    to_json::print(&written.schema, written.id, from, &mut text)?;
    expand(text.len(), scratch)?;
    let Values::Json(values) = &mut column.values else {
        return Err(other_column());
    };
    if text == "null" {
        column.push_null();
    } else {
        values.push(text.as_bytes())?;
        column.mark_valid();
    }
    scratch.unescaped = text;
    Ok(())
}

fn variable_decimal(
    written: &WriterType,
    values: &mut Values,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let text = read_variable_decimal(&written.schema, written.id, from)?;
    expand(text.len(), scratch)?;
    match values {
        Values::String(values) => values.push(text.as_bytes())?,
        Values::Decimal {
            values,
            precision,
            scale,
        } => {
            values.push(
                parse_decimal(&text, *precision, *scale)
                    .map_err(|_| inexact((*precision, *scale)))?,
            );
        }
        _ => return Err(other_column()),
    }
    Ok(())
}

fn time_text(
    column: &mut ColumnBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let mut json = String::new();
    to_json::quote(from.string()?, &mut json);
    decode_json_text(column, true, &json, scratch)
        .map_err(|_| misfit(&format!("the column cannot hold the time {json} exactly")))
}

fn branch(
    target: &ColumnOp,
    members: &mut ObjectBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    for (index, field) in members.fields.iter_mut().enumerate() {
        if index != target.index {
            field.column.push_null();
            continue;
        }
        let start = scratch.rest.len();
        nested(&target.op, &mut field.column, from, scratch)
            .inspect_err(|_| scratch.path.push(field.key.to_string()))?;
        scratch.rest.name(start, start, &field.key);
        scratch.rest.close(start, '}');
    }
    members.end_row();
    Ok(())
}

fn array(
    items: &ItemsOp,
    list: &mut ListBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let (rest_start, mut passed) = (scratch.rest.len(), 0);
    from.items(|from| {
        expand(list.element_bytes, scratch)?;
        let leftover = scratch.rest.len();
        value_or_rest(&items.op, &items.written, &mut list.element, from, scratch)
            .inspect_err(|_| scratch.path.push("[]".to_owned()))?;
        if scratch.rest.len() > leftover {
            scratch
                .rest
                .make_element(rest_start, leftover, std::mem::take(&mut passed));
        } else {
            passed += 1;
        }
        DatumResult::Ok(())
    })?;
    scratch.rest.close(rest_start, ']');
    Ok(list.close_list()?)
}

fn map(
    items: &ItemsOp,
    entries: &mut MapBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> DatumResult {
    let rest_start = scratch.rest.len();
    from.items(|from| {
        expand(entries.list.element_bytes + OFFSET_BYTES, scratch)?;
        let (key, leftover) = (from.string()?, scratch.rest.len());
        entries.keys.push(key.as_bytes())?;
        value_or_rest(
            &items.op,
            &items.written,
            &mut entries.list.element,
            from,
            scratch,
        )
        .inspect_err(|_| scratch.path.push("[]".to_owned()))?;
        scratch.rest.name(rest_start, leftover, key);
        DatumResult::Ok(())
    })?;
    if entries.repeats_a_key() {
        return Err(misfit("the map has a key twice"));
    }
    scratch.rest.close(rest_start, '}');
    Ok(entries.list.close_list()?)
}

/// Returns the value that a column of dates or timestamps has for an infinite one.
fn in_place_of_infinity(ticks: i64, values: &Values) -> Option<i64> {
    let unit = match values {
        Values::Date(_) => return Some(Infinity::of_days(ticks)?.days().into()),
        Values::TimestampMs(_) => Unit::Millis,
        Values::TimestampUs(_) => Unit::Micros,
        Values::TimestampNs(_) => Unit::Nanos,
        Values::LocalTimestamp(_, unit) => *unit,
        _ => return None,
    };
    Some(Infinity::of_ticks(ticks)?.ticks(unit))
}

fn rescaled(ticks: i64, rescale: Rescale) -> Result<i64, DatumError> {
    match rescale {
        Rescale::None => Ok(ticks),
        Rescale::Multiply(factor) => ticks.checked_mul(factor).ok_or_else(|| out_of_range(ticks)),
        Rescale::Divide(factor) if ticks % factor == 0 => Ok(ticks / factor),
        Rescale::Divide(_) => Err(misfit(&format!(
            "the time {ticks} is finer than the column's unit"
        ))),
    }
}

#[cold]
fn out_of_range(number: impl std::fmt::Display) -> DatumError {
    misfit(&format!("{number} is out of the column's range"))
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the casts back to integers detect rounding"
)]
fn integer(number: i64, values: &mut Values, scratch: &mut Scratch) -> DatumResult {
    let narrow = || i32::try_from(number).map_err(|_| out_of_range(number));
    let in_day = |unit: Unit| (0..unit.per_day()).contains(&number);
    let mut note_rounding = |kept: i128| {
        if kept != i128::from(number) {
            scratch.rounded += 1;
            scratch.rest.push(&number.to_string());
        }
    };
    match values {
        Values::Int32(values) | Values::Date(values) => values.push(narrow()?),
        Values::Int64(values)
        | Values::TimestampMs(values)
        | Values::TimestampUs(values)
        | Values::TimestampNs(values)
        | Values::LocalTimestamp(values, _) => values.push(number),
        Values::TimeMs(values) if in_day(Unit::Millis) => values.push(narrow()?),
        Values::TimeUs(values) if in_day(Unit::Micros) => values.push(number),
        Values::TimeMs(_) | Values::TimeUs(_) => return Err(out_of_range(number)),
        Values::Float32(values) => {
            values.push(number as f32);
            note_rounding(number as f32 as i128);
        }
        Values::Float64(values) => {
            values.push(number as f64);
            note_rounding(number as f64 as i128);
        }
        Values::Decimal {
            values,
            precision,
            scale,
        } => {
            values.push(decimal(number.into(), 0, (*precision, *scale))?);
        }
        _ => return Err(other_column()),
    }
    Ok(())
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the result is compared with the original"
)]
fn narrowed(wide: f64) -> Result<f32, DatumError> {
    let narrow = wide as f32;
    if f64::from(narrow) == wide || wide.is_nan() {
        return Ok(narrow);
    }
    Err(misfit(&format!("a float32 cannot hold {wide:?} exactly")))
}

/// Converts a two's complement of any length exactly to a column's precision and scale.
fn any_decimal(bytes: &[u8], written: AnyDecimal, column: (u8, u8)) -> Result<i128, DatumError> {
    let sign = bytes.first().ok_or(Malformed::Decimal)?.cast_signed() >> 7;
    let push = |value: i128, byte: &u8| Some(value.checked_mul(256)? | i128::from(*byte));
    let unscaled = bytes.iter().try_fold(i128::from(sign), push);
    let (Some(unscaled), Ok(scale)) = (unscaled, u32::try_from(written.scale)) else {
        let text = written.text(bytes).ok_or(Malformed::Decimal)?;
        return parse_decimal(&text, column.0, column.1).map_err(|_| inexact(column));
    };
    match 10_u128.checked_pow(written.max_digits) {
        Some(limit) if unscaled.unsigned_abs() >= limit => Err(Malformed::Decimal.into()),
        _ => decimal(unscaled, scale, column),
    }
}

#[cold]
fn inexact((precision, scale): (u8, u8)) -> DatumError {
    misfit(&format!(
        "the value does not fit a decimal({precision},{scale}) exactly"
    ))
}

/// Converts an unscaled value exactly to a column's precision and scale.
fn decimal(
    unscaled: i128,
    written_scale: u32,
    (precision, scale): (u8, u8),
) -> Result<i128, DatumError> {
    let factor = 10_i128.checked_pow(written_scale.abs_diff(scale.into()));
    let value = match factor {
        _ if unscaled == 0 => Some(0),
        Some(factor) if u32::from(scale) >= written_scale => unscaled.checked_mul(factor),
        Some(factor) if unscaled % factor == 0 => Some(unscaled / factor),
        _ => None,
    };
    value
        .filter(|value| value.unsigned_abs() < 10_u128.saturating_pow(precision.into()))
        .ok_or_else(|| inexact((precision, scale)))
}
