//! Runs a [`MessageOp`] on one message. After a problem some builders may have grown, and the caller truncates them.

use broker_schema::protobuf::wire::{Malformed, Occurrences, Reader, Value};
use broker_schema::protobuf::{self, Cardinality, Field, Message, WellKnown, to_json};

use super::program::{Destination, MessageOp};
use crate::decode::builder::{ColumnBuilder, ListBuilder, MapBuilder, OFFSET_BYTES, Values};
use crate::decode::leftovers::leftover_kind;
use crate::decode::object::{ObjectBuilder, Scratch};
use crate::decode::value::{decode_json_text, push_coerced};
use crate::decode::{Fault, FaultKind};

/// The reason that a message does not become a row.
#[derive(Debug)]
pub(super) enum MessageError {
    Malformed(Malformed),
    /// A column cannot hold the value that this JSON stands for.
    Misfit(Fault, Box<str>),
}

type Outcome = Result<(), MessageError>;

/// The nanoseconds since 1970 of the years 1 to 9999, to which Protobuf limits a `Timestamp`.
const VALID_TIMES: std::ops::Range<i128> = -62_135_596_800_000_000_000..253_402_300_800_000_000_000;

/// A column, and the operation for its structs.
struct Target<'a> {
    column: &'a mut ColumnBuilder,
    nullable: bool,
    inner: Option<&'a MessageOp>,
}

impl From<Malformed> for MessageError {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed(malformed)
    }
}

impl From<Fault> for MessageError {
    fn from(fault: Fault) -> Self {
        Self::Misfit(fault, "".into())
    }
}

pub(super) fn message(
    op: &MessageOp,
    parts: Occurrences,
    object: &mut ObjectBuilder,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> Outcome {
    let message = from.schema().message(op.id);
    let (mut open, rest_start) = (from.open(message, parts)?, scratch.rest.len());
    // An empty message takes two bytes, and a step for each of its fields.
    expand(op.steps.len() + open.bytes() / 2, scratch)?;
    for (position, (declared, (destination, quoted))) in
        message.fields.iter().zip(&op.steps).enumerate()
    {
        let (occurrences, leftover) = (from.field(&mut open, position), scratch.rest.len());
        if let Destination::Column(index, _) = destination
            && let Some(builder) = object.fields.get_mut(*index)
            && push_common(declared, &occurrences, &mut builder.column, from)
        {
            continue;
        }
        let done = match destination {
            Destination::Column(index, inner) => {
                object.fields.get_mut(*index).map_or(Ok(()), |builder| {
                    let target = Target {
                        column: &mut builder.column,
                        nullable: builder.nullable,
                        inner: inner.as_deref(),
                    };
                    let read = field(declared, occurrences, target, from, scratch);
                    builder.count_rounded(scratch);
                    read
                })
            }
            Destination::Leftover(_) if occurrences.is_empty() => Ok(()),
            Destination::Leftover(counter) => leave(*counter, scratch, |out| {
                to_json::field(from, declared, occurrences, out)
            }),
        };
        done.inspect_err(|_| scratch.path.push(declared.name.clone()))?;
        if scratch.rest.len() > leftover {
            scratch.rest.make_member(rest_start, leftover, quoted);
        }
    }
    while let Some((number, occurrences)) = from.unknown_field(&mut open) {
        let (name, leftover) = (format!("#{number}"), scratch.rest.len());
        let is_kept = scratch.rest.is_kept && !scratch.withholds_data;
        let repeated = message
            .fields
            .binary_search_by_key(&number, |field| field.number)
            .ok()
            .and_then(|at| message.fields.get(at));
        let label = repeated.map(|field| format!("{name} (several values of {})", field.name));
        let counter = scratch.counters.of_field(
            leftover_kind(is_kept),
            &op.prefix,
            label.as_ref().unwrap_or(&name),
        );
        leave(counter, scratch, |out| match is_kept {
            true => to_json::unknown_field(from, occurrences, out),
            false => Ok(()),
        })?;
        scratch.rest.name(rest_start, leftover, &name);
    }
    from.close(&open);
    scratch.rest.close(rest_start, '}');
    for index in op.absent.iter().chain(&op.type_column) {
        if let Some(builder) = object.fields.get_mut(*index) {
            let name = (op.type_column == Some(*index)).then_some(message.name.as_bytes());
            builder.column.push_bytes(name);
        }
    }
    object.end_row();
    Ok(())
}

/// Appends the two commonest kinds of value by a shorter path than [`field`]. Returns false for all others.
#[inline(always)]
fn push_common(
    declared: &Field,
    occurrences: &Occurrences,
    column: &mut ColumnBuilder,
    from: &Reader<'_>,
) -> bool {
    let is_pushed = declared.is_single()
        && match (declared.kind, &mut column.values) {
            (protobuf::Kind::String, Values::String(values)) => from
                .ascii(occurrences)
                .is_some_and(|text| values.push(text).is_ok()),
            (protobuf::Kind::Int64, Values::Int64(values) | Values::TimestampMs(values)) => from
                .int64(occurrences)
                .map(|number| values.push(number))
                .is_some(),
            _ => false,
        };
    if is_pushed {
        column.mark_valid();
    }
    is_pushed
}

/// Counts a field that no column takes, and prints it into the rest if that is kept.
fn leave(
    counter: usize,
    scratch: &mut Scratch,
    print: impl FnOnce(&mut String) -> Result<(), Malformed>,
) -> Outcome {
    scratch.unknown_fields += 1;
    scratch.counters.hits.push(counter);
    if scratch.rest.is_kept {
        print(&mut scratch.rest.text)?;
    }
    Ok(())
}

#[inline]
fn expand(bytes: usize, scratch: &mut Scratch) -> Outcome {
    match scratch.expansion.add(bytes) {
        true => Ok(()),
        false => Err(FaultKind::RowTooLarge.at(0).into()),
    }
}

#[inline(always)]
fn field<'a>(
    declared: &'a Field,
    occurrences: Occurrences,
    target: Target<'_>,
    from: &mut Reader<'a>,
    scratch: &mut Scratch,
) -> Outcome {
    if !declared.is_single() {
        return collection(declared, occurrences, target, from, scratch);
    }
    if let (true, Cardinality::Defaulted(default)) = (occurrences.is_empty(), &declared.cardinality)
    {
        expand(default.size(), scratch)?;
    }
    match from.single(declared, occurrences)? {
        Some(single) => value(single, target, from, scratch),
        None if target.nullable => {
            target.column.push_null();
            Ok(())
        }
        None => Err(FaultKind::Missing.at(0).into()),
    }
}

fn collection<'a>(
    declared: &'a Field,
    occurrences: Occurrences,
    target: Target<'_>,
    from: &mut Reader<'a>,
    scratch: &mut Scratch,
) -> Outcome {
    match (&declared.cardinality, &mut target.column.values) {
        (Cardinality::Repeated, Values::List(builder)) => {
            list(declared, occurrences, builder, target.inner, from, scratch)?;
        }
        (Cardinality::Map, Values::Map(builder)) => {
            map(declared, occurrences, builder, target.inner, from, scratch)?;
        }
        _ => {
            return through_json(target, scratch, |out| {
                to_json::field(from, declared, occurrences, out)
            });
        }
    }
    target.column.mark_valid();
    Ok(())
}

fn list(
    declared: &Field,
    occurrences: Occurrences,
    list: &mut ListBuilder,
    inner: Option<&MessageOp>,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> Outcome {
    let (rest_start, mut passed) = (scratch.rest.len(), 0);
    from.elements(declared, occurrences, |from, element| {
        expand(list.element_bytes, scratch)?;
        let (leftover, target) = (
            scratch.rest.len(),
            Target {
                column: &mut list.element,
                nullable: list.nullable,
                inner,
            },
        );
        value(element, target, from, scratch)
            .inspect_err(|_| scratch.path.push("[]".to_owned()))?;
        if scratch.rest.len() > leftover {
            scratch
                .rest
                .make_element(rest_start, leftover, std::mem::take(&mut passed));
        } else {
            passed += 1;
        }
        Outcome::Ok(())
    })?;
    scratch.rest.close(rest_start, ']');
    Ok(list.close_list()?)
}

fn map(
    declared: &Field,
    occurrences: Occurrences,
    map: &mut MapBuilder,
    inner: Option<&MessageOp>,
    from: &mut Reader<'_>,
    scratch: &mut Scratch,
) -> Outcome {
    let rest_start = scratch.rest.len();
    from.entries(declared, occurrences, |from, key, entry| {
        expand(map.list.element_bytes + OFFSET_BYTES, scratch)?;
        map.keys.push(key.as_bytes())?;
        let (leftover, target) = (
            scratch.rest.len(),
            Target {
                column: &mut map.list.element,
                nullable: map.list.nullable,
                inner,
            },
        );
        value(entry, target, from, scratch).inspect_err(|_| scratch.path.push("[]".to_owned()))?;
        scratch.rest.name(rest_start, leftover, key);
        Outcome::Ok(())
    })?;
    scratch.rest.close(rest_start, '}');
    Ok(map.list.close_list()?)
}

#[inline(always)]
fn value<'a>(
    value: Value<'a>,
    target: Target<'_>,
    from: &mut Reader<'a>,
    scratch: &mut Scratch,
) -> Outcome {
    match (&value, &mut target.column.values) {
        (Value::Signed(number), Values::Int64(values) | Values::TimestampMs(values)) => {
            values.push(*number);
        }
        (Value::String(text), Values::String(values) | Values::Binary(values)) => {
            values.push(text.as_bytes())?;
        }
        (Value::Signed(number), Values::Int32(values))
            if let Ok(number) = i32::try_from(*number) =>
        {
            values.push(number);
        }
        (Value::Bool(flag), Values::Boolean(values)) => values.append(*flag),
        (Value::Double(number), Values::Float64(values)) => values.push(*number),
        _ => return uncommon(value, target, from, scratch),
    }
    target.column.mark_valid();
    Ok(())
}

#[inline(never)]
fn uncommon<'a>(
    value: Value<'a>,
    target: Target<'_>,
    from: &mut Reader<'a>,
    scratch: &mut Scratch,
) -> Outcome {
    match (value, &mut target.column.values, target.inner) {
        (Value::Message(_, parts), Values::Struct(nested), Some(op)) => {
            message(op, parts, nested.object.padded(), from, scratch)?;
        }
        (Value::Float(number), Values::Float32(values), _) => values.push(number),
        (Value::Float(number), Values::Float64(values), _) => values.push(number.into()),
        (
            Value::Unsigned(number),
            Values::Decimal {
                values,
                precision: 20..,
                scale: 0,
            },
            _,
        ) => values.push(number.into()),
        (Value::Bytes(bytes), Values::Binary(values), _) => values.push(bytes)?,
        (Value::Bytes(bytes), Values::String(values), _)
            if simdutf8::basic::from_utf8(bytes).is_ok() =>
        {
            values.push(bytes)?;
        }
        // JSON would take the base64 for text, the text for base64, and the number for microseconds.
        (other @ Value::Bytes(_), Values::String(_), _)
        | (other @ Value::Enum(..), Values::Binary(_), _)
        | (other @ (Value::Signed(_) | Value::Unsigned(_)), Values::TimestampUs(_), _)
            if target.column.is_guessed =>
        {
            let mut json = String::new();
            to_json::value(from, other, &mut json)?;
            let is_time = matches!(target.column.values, Values::TimestampUs(_));
            if !(is_time && push_coerced(target.column, &json, scratch)) {
                target.column.keep_misfit(&json, scratch.mark(), scratch);
            }
            return Ok(());
        }
        (Value::Bytes(_), Values::String(_), _) => {
            return Err(MessageError::Misfit(
                FaultKind::NotA("UTF-8").at(0),
                "other bytes".into(),
            ));
        }
        (Value::Enum(symbols, number), Values::String(values), _) => match symbols.symbol(number) {
            Some(symbol) => {
                expand(symbol.len(), scratch)?;
                values.push(symbol.as_bytes())?;
            }
            None => values.push(number.to_string().as_bytes())?,
        },
        (Value::Enum(_, number), Values::Int32(values), _) => values.push(number),
        (Value::Enum(_, number), Values::Int64(values), _) => values.push(number.into()),
        (Value::Message(id, parts), values, _) if !matches!(values, Values::Json(_)) => {
            let (known, whole) = (from.schema().message(id), Value::Message(id, parts.clone()));
            let Some(target) = well_known(known, parts, target, from, scratch)? else {
                return Ok(());
            };
            return through_json(target, scratch, |out| to_json::value(from, whole, out));
        }
        (other, ..) => {
            return through_json(target, scratch, |out| to_json::value(from, other, out));
        }
    }
    target.column.mark_valid();
    Ok(())
}

/// Fills a column from a well-known type that has a rule for it, or else returns the target.
fn well_known<'a, 't>(
    known: &'a Message,
    parts: Occurrences,
    target: Target<'t>,
    from: &mut Reader<'a>,
    scratch: &mut Scratch,
) -> Result<Option<Target<'t>>, MessageError> {
    match (
        known.meaning,
        &mut target.column.values,
        known.fields.as_slice(),
    ) {
        (Some(WellKnown::Timestamp), Values::TimestampUs(values), _) => {
            let nanos = from
                .nanoseconds(known, parts)?
                .filter(|nanos| VALID_TIMES.contains(nanos));
            let exact = nanos.filter(|nanos| nanos % 1_000 == 0);
            let Some(Ok(micros)) = exact.map(|nanos| (nanos / 1_000).try_into()) else {
                return Ok(Some(target));
            };
            values.push(micros);
            target.column.mark_valid();
        }
        (Some(WellKnown::Duration), Values::Decimal { .. } | Values::Float64(_), _) => {
            let Some(nanos) = from.nanoseconds(known, parts)? else {
                return Ok(Some(target));
            };
            through_json(target, scratch, |out| {
                out.push_str(&to_json::seconds(nanos));
                Ok(())
            })?;
        }
        (Some(WellKnown::Wrapper), _, [only]) if only.is_single() => {
            let mut open = from.open(known, parts)?;
            let occurrences = from.field(&mut open, 0);
            let wrapped = from.single(only, occurrences)?;
            from.close(&open);
            match wrapped.filter(|_| !open.has_more()) {
                Some(wrapped) => value(wrapped, target, from, scratch)?,
                None => return Ok(Some(target)),
            }
        }
        _ => return Ok(Some(target)),
    }
    Ok(None)
}

/// Fills a column from the JSON that `print` appends.
fn through_json(
    Target {
        column, nullable, ..
    }: Target<'_>,
    scratch: &mut Scratch,
    print: impl FnOnce(&mut String) -> Result<(), Malformed>,
) -> Outcome {
    let mut text = String::new();
    print(&mut text)?;
    expand(text.len(), scratch)?;
    match &mut column.values {
        // A message may be nested deeper than a JSON record.
        Values::Json(values) if text != "null" => values.push(text.as_bytes())?,
        _ => {
            return decode_json_text(column, nullable, &text, scratch)
                .map_err(|fault| MessageError::Misfit(fault, text.into()));
        }
    }
    column.mark_valid();
    Ok(())
}
