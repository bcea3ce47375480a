//! Decodes one JSON value into one column, by the column's type.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_avro::logical::{Logical, Unit};

use super::builder::{ColumnBuilder, ListBuilder, MapBuilder, OFFSET_BYTES, Values, VarBytes};
use super::coercion::respelled;
use super::decimal::{DecimalFault, parse_decimal};
use super::infinity::Infinity;
use super::leniency::NON_FINITE;
use super::object::{LeftoverCheckpoint, Scratch};
use super::time::{Instant, parse_date, parse_time};
use super::time_spellings::{ends_in_utc, epoch_micros, has_offset, zone_of};
use super::{Fault, FaultKind, JsonCursor};
use crate::untaken::Kind;

/// The state from which a value is read again.
#[derive(Clone, Copy)]
struct ValueStart {
    at: usize,
    mark: LeftoverCheckpoint,
    nullable: bool,
}

/// Reads one value into a column or, if a guessed column cannot hold it, into the rest. `depth` is the depth of the
/// enclosing value.
#[inline(always)]
pub(super) fn decode_value(
    column: &mut ColumnBuilder,
    nullable: bool,
    cursor: &mut JsonCursor<'_>,
    scratch: &mut Scratch,
    depth: usize,
) -> Result<(), Fault> {
    let start = ValueStart {
        at: cursor.at(),
        mark: scratch.mark(),
        nullable,
    };
    match decode_strictly(column, nullable, cursor, scratch, depth) {
        Err(fault) => coerce_or_keep(column, fault, start, cursor, scratch, depth),
        decoded => decoded,
    }
}

/// Like [`decode_value`] for the whole of a JSON text that another format's value was turned into.
pub(super) fn decode_json_text(
    column: &mut ColumnBuilder,
    nullable: bool,
    json: &str,
    scratch: &mut Scratch,
) -> Result<(), Fault> {
    decode_value(
        column,
        nullable,
        &mut JsonCursor::new(json.as_bytes())?,
        scratch,
        0,
    )
}

/// Reads a value again that the strict rules have refused with `fault`.
#[cold]
fn coerce_or_keep(
    column: &mut ColumnBuilder,
    fault: Fault,
    ValueStart { at, mark, nullable }: ValueStart,
    cursor: &mut JsonCursor<'_>,
    scratch: &mut Scratch,
    depth: usize,
) -> Result<(), Fault> {
    if !(column.is_guessed || scratch.coerces || scratch.has_epoch_millis) {
        return Err(fault);
    }
    let path = std::mem::take(&mut scratch.path);
    scratch.rewind_to(mark);
    cursor.seek(at);
    // Malformed JSON fails here again, and makes the record bad.
    let text = cursor.value_text(depth)?;

    if push_coerced(column, text, scratch) {
        return Ok(());
    }
    if !(column.is_guessed || (nullable && column.takes_as_null(text, scratch))) {
        scratch.path = path;
        return Err(fault);
    }
    if push_rounded_time(column, text, scratch).is_none() {
        column.keep_misfit(text, mark, scratch);
    }
    Ok(())
}

/// Appends a value if it converts exactly to the column's type. Otherwise it returns false, and changes nothing.
#[cold]
pub(super) fn push_coerced(column: &mut ColumnBuilder, json: &str, scratch: &mut Scratch) -> bool {
    let Some(spelling) = respelled(json, column, scratch) else {
        return false;
    };
    let mark = scratch.mark();
    let leftover = scratch.rest.len();
    let decoded = JsonCursor::new(spelling.as_bytes())
        .and_then(|mut cursor| decode_strictly(column, false, &mut cursor, scratch, 0));
    if decoded.is_err() {
        column.truncate(column.len());
        scratch.rewind_to(mark);
        if !column.is_guessed || push_rounded_time(column, &spelling, scratch).is_none() {
            return false;
        }
    }

    // If the column lacks a time's offset or last digits, the rest column gets the record's own spelling.
    let is_time = spelling.starts_with('"');
    let loses_offset =
        matches!(column.values, Values::LocalTimestamp(..)) && has_offset(json.trim_matches('"'));
    if is_time && (loses_offset || scratch.rest.len() > leftover) {
        scratch.rest.text.truncate(leftover);
        scratch.rest.push(json);
    }
    true
}

/// Rounds a time in ISO 8601 down to its column's unit, counts it, and keeps its JSON in the rest. Returns `None`, and
/// changes nothing, for any other value or without a rest column.
#[cold]
pub(super) fn push_rounded_time(
    column: &mut ColumnBuilder,
    json: &str,
    scratch: &mut Scratch,
) -> Option<()> {
    let unit = match column.values {
        _ if !scratch.rest.is_kept || !json.starts_with('"') => return None,
        Values::TimestampMs(_) | Values::TimeMs(_) => Unit::Millis,
        Values::TimestampUs(_) | Values::TimeUs(_) => Unit::Micros,
        Values::TimestampNs(_) => Unit::Nanos,
        Values::LocalTimestamp(_, unit) => unit,
        _ => return None,
    };
    let (seconds, fraction) = json.split_once(['.', ','])?;
    let (digits, zone) = fraction.split_at(fraction.find(|c: char| !c.is_ascii_digit())?);
    let kept = digits.get(..unit.per_second().ilog10() as usize)?;
    let rounded = format!("{seconds}.{kept}{zone}");
    let mark = scratch.mark();
    decode_strictly(
        column,
        false,
        &mut JsonCursor::new(rounded.as_bytes()).ok()?,
        scratch,
        0,
    )
    .ok()?;
    scratch.rewind_to(mark);
    let counter = scratch
        .counters
        .number(Kind::RoundedTimes, column.path.to_string());
    scratch.counters.hits.push(counter);
    scratch.rest.push(json);
    Some(())
}

#[inline(always)]
fn decode_strictly(
    column: &mut ColumnBuilder,
    nullable: bool,
    cursor: &mut JsonCursor<'_>,
    scratch: &mut Scratch,
    depth: usize,
) -> Result<(), Fault> {
    let at = cursor.at();
    if cursor.accept_all(b"null") {
        if !nullable {
            return Err(FaultKind::Null.at(at));
        }
        column.push_null();
        return Ok(());
    }
    match &mut column.values {
        Values::Int64(values) => values.push(cursor.integer("an int64")?),
        Values::Int32(values) => values.push(int32(cursor, at)?),
        Values::Float64(values) => values.push(float64(cursor, scratch, at)?),
        Values::Boolean(values) => values.append(boolean(cursor, at)?),
        Values::String(values) if takes_json_as_text(scratch, cursor.peek()) => {
            values.push(cursor.value_text(depth)?.as_bytes())?;
        }
        Values::String(values) => {
            let text = string(cursor, scratch, at, "a string")?;
            values.push(text.as_bytes())?;
        }
        Values::TimestampMs(values) => {
            values.push(timestamp(cursor, scratch, &column.path, &MILLIS)?);
        }
        Values::TimestampUs(values) if scratch.reads_any_unit && cursor.peek() != Some(b'"') => {
            values.push(epoch_in_any_unit(cursor, scratch, at)?);
        }
        // Its conversion needs the zone.
        Values::LocalTimestamp(_, Unit::Micros)
            if scratch.reads_any_unit
                && !scratch.has_epoch_millis
                && cursor.peek() != Some(b'"') =>
        {
            return Err(FaultKind::NotA(ANY_UNIT).at(at));
        }
        Values::TimestampUs(values) | Values::LocalTimestamp(values, Unit::Micros)
            if scratch.has_epoch_millis && cursor.peek() != Some(b'"') =>
        {
            values.push(epoch_millis(cursor, at)?);
        }
        Values::TimestampUs(values) => {
            values.push(timestamp(cursor, scratch, &column.path, &MICROS)?);
        }
        Values::TimestampNs(values) => {
            values.push(timestamp(cursor, scratch, &column.path, &NANOS)?);
        }
        Values::Date(values) => {
            const DATE: &str = "a date such as \"2026-11-30\"";
            let text = string(cursor, scratch, at, DATE)?;
            values.push(parse_date(text).ok_or_else(|| FaultKind::NotA(DATE).at(at))?);
        }
        Values::Decimal {
            values,
            precision,
            scale,
        } => {
            values.push(decimal(cursor, scratch, at, (*precision, *scale))?);
        }
        Values::Binary(values) => base64_text(cursor, scratch, at, values)?,
        Values::Json(values) => values.push(cursor.value_text(depth)?.as_bytes())?,
        Values::List(list) => decode_list(list, cursor, scratch, depth)?,
        Values::Struct(nested) => {
            if cursor.peek() != Some(b'{') {
                return Err(cursor.mismatch(at, "an object"));
            }
            nested.object.decode(cursor, scratch, depth)?;
        }
        Values::Float32(values) => values.push(float32(cursor, scratch, at)?),
        Values::TimeMs(values) => {
            let ticks = civil(cursor, scratch, Logical::Time(Unit::Millis))?;
            values.push(i32::try_from(ticks).unwrap_or(i32::MAX));
        }
        Values::TimeUs(values) => values.push(civil(cursor, scratch, Logical::Time(Unit::Micros))?),
        Values::LocalTimestamp(values, unit) => {
            values.push(civil(cursor, scratch, Logical::LocalTimestamp(*unit))?);
        }
        Values::Map(map) => decode_map(map, cursor, scratch, depth)?,
    }
    column.mark_valid();
    Ok(())
}

/// Returns true if a text column takes the JSON of a value that begins with this byte. A coerced number needs no
/// respelling, which matters because a column of identifiers may have one in every row.
#[inline]
fn takes_json_as_text(scratch: &Scratch, first: Option<u8>) -> bool {
    (scratch.has_lenient_text && first != Some(b'"'))
        || (scratch.coerces && matches!(first, Some(b'-' | b'0'..=b'9')))
}

fn decode_list(
    list: &mut ListBuilder,
    cursor: &mut JsonCursor<'_>,
    scratch: &mut Scratch,
    depth: usize,
) -> Result<(), Fault> {
    let at = cursor.at();
    if cursor.peek() != Some(b'[') {
        return Err(cursor.mismatch(at, "an array"));
    }
    cursor.enter(depth)?;
    cursor.skip_space();
    let rest_start = scratch.rest.len();
    if !cursor.accept(b']') {
        let mut passed = 0;
        loop {
            if !scratch.expansion.add(list.element_bytes) {
                return Err(cursor.fault(FaultKind::RowTooLarge));
            }
            let leftover = scratch.rest.len();
            decode_value(&mut list.element, list.nullable, cursor, scratch, depth + 1)
                .inspect_err(|_| scratch.path.push("[]".to_owned()))?;
            if scratch.rest.len() > leftover {
                scratch.rest.make_element(rest_start, leftover, passed);
                passed = 0;
            } else {
                passed += 1;
            }
            if !cursor.more(b']', "`,` or `]`")? {
                break;
            }
        }
    }
    scratch.rest.close(rest_start, ']');
    list.close_list()
}

fn decode_map(
    map: &mut MapBuilder,
    cursor: &mut JsonCursor<'_>,
    scratch: &mut Scratch,
    depth: usize,
) -> Result<(), Fault> {
    let at = cursor.at();
    if cursor.peek() != Some(b'{') {
        return Err(cursor.mismatch(at, "an object"));
    }
    cursor.enter(depth)?;
    cursor.skip_space();
    let rest_start = scratch.rest.len();
    let mut has_more = !cursor.accept(b'}');
    while has_more {
        if !scratch.expansion.add(map.list.element_bytes + OFFSET_BYTES) {
            return Err(cursor.fault(FaultKind::RowTooLarge));
        }
        if cursor.peek() != Some(b'"') {
            return Err(cursor.fault(FaultKind::Expected("a key in quotes")));
        }
        let key_at = cursor.at();
        map.keys
            .push(string(cursor, scratch, key_at, "a key")?.as_bytes())?;
        let key_text = cursor.since(key_at);
        cursor.skip_space();
        cursor.expect(b':', "`:`")?;
        cursor.skip_space();
        let (list, leftover) = (&mut map.list, scratch.rest.len());
        decode_value(&mut list.element, list.nullable, cursor, scratch, depth + 1)
            .inspect_err(|_| scratch.path.push("[]".to_owned()))?;
        if scratch.rest.len() > leftover {
            scratch.rest.make_member(rest_start, leftover, key_text);
        }
        has_more = cursor.more(b'}', "`,` or `}`")?;
    }
    if map.repeats_a_key() {
        let kind = FaultKind::NotA("a map with distinct keys");
        return Err(Fault { at, kind });
    }
    scratch.rest.close(rest_start, '}');
    map.list.close_list()
}

/// Reads a time of day or a local timestamp.
fn civil(
    cursor: &mut JsonCursor<'_>,
    scratch: &mut Scratch,
    logical: Logical,
) -> Result<i64, Fault> {
    let at = cursor.at();
    let (wanted, range) = match logical {
        Logical::Time(unit) => ("a time of day in the column's unit", 0..=unit.per_day() - 1),
        _ => (
            "a date and time without an offset, in the column's unit",
            i64::MIN..=i64::MAX,
        ),
    };
    let ticks = match cursor.peek() {
        Some(b'"') => logical.parse_time(string(cursor, scratch, at, wanted)?),
        _ => Some(match (cursor.integer(wanted)?, logical) {
            (ticks, Logical::LocalTimestamp(unit)) => finite(ticks, unit, scratch),
            (ticks, _) => ticks,
        }),
    };
    let kind = FaultKind::NotA(wanted);
    ticks
        .filter(|ticks| range.contains(ticks))
        .ok_or(Fault { at, kind })
}

/// Returns the ticks of a timestamp, or those that stand for its infinity.
#[inline]
fn finite(ticks: i64, unit: Unit, scratch: &Scratch) -> i64 {
    match scratch.reads_infinity {
        true => Infinity::of_ticks(ticks).map_or(ticks, |infinity| infinity.ticks(unit)),
        false => ticks,
    }
}

fn float32(cursor: &mut JsonCursor<'_>, scratch: &mut Scratch, at: usize) -> Result<f32, Fault> {
    const FLOAT32: &str = "a float32";
    if !matches!(cursor.peek(), Some(b'-' | b'0'..=b'9')) {
        return non_finite(cursor, scratch, FLOAT32);
    }
    let number = cursor.number()?;
    let value = number
        .text
        .parse()
        .ok()
        .filter(|value: &f32| value.is_finite());
    let kind = FaultKind::OutOfRange(FLOAT32);
    let value = value.ok_or(Fault { at, kind })?;
    // A float holds every integer of 7 digits.
    let is_rounded = match number.integer {
        true => number.text.len() > 7 && format!("{value:.0}") != number.text,
        false => scratch.keeps_everything && number.loses_digits_as(value),
    };
    if is_rounded {
        scratch.rounded += 1;
        scratch.rest.push(number.text);
    }
    Ok(value)
}

fn int32(cursor: &mut JsonCursor<'_>, at: usize) -> Result<i32, Fault> {
    const INT32: &str = "an int32";
    let value = cursor.integer(INT32)?;
    i32::try_from(value).map_err(|_| FaultKind::OutOfRange(INT32).at(at))
}

fn float64(cursor: &mut JsonCursor<'_>, scratch: &mut Scratch, at: usize) -> Result<f64, Fault> {
    const FLOAT64: &str = "a float64";
    if !matches!(cursor.peek(), Some(b'-' | b'0'..=b'9')) {
        return non_finite(cursor, scratch, FLOAT64);
    }
    let number = cursor.number()?;
    let value = match number.text.parse::<f64>() {
        Ok(value) if value.is_finite() => value,
        Ok(_) | Err(_) => return Err(FaultKind::OutOfRange(FLOAT64).at(at)),
    };

    if number.is_rounded_as_double()
        || (scratch.keeps_everything && !number.integer && number.loses_digits_as(value))
    {
        scratch.rounded += 1;
        scratch.rest.push(number.text);
    }
    Ok(value)
}

#[cold]
fn non_finite<T: std::str::FromStr>(
    cursor: &mut JsonCursor<'_>,
    scratch: &Scratch,
    wanted: &'static str,
) -> Result<T, Fault> {
    let at = cursor.at();
    let word = NON_FINITE
        .iter()
        .find(|word| scratch.coerces && cursor.accept_all(format!("\"{word}\"").as_bytes()));
    word.and_then(|word| word.parse().ok())
        .ok_or_else(|| cursor.mismatch(at, wanted))
}

fn boolean(cursor: &mut JsonCursor<'_>, at: usize) -> Result<bool, Fault> {
    if cursor.accept_all(b"true") {
        return Ok(true);
    }
    if cursor.accept_all(b"false") {
        return Ok(false);
    }
    Err(cursor.mismatch(at, "a boolean"))
}

#[inline(always)]
fn string<'a: 's, 's>(
    cursor: &mut JsonCursor<'a>,
    scratch: &'s mut Scratch,
    at: usize,
    wanted: &'static str,
) -> Result<&'s str, Fault> {
    if cursor.peek() != Some(b'"') {
        return Err(cursor.mismatch(at, wanted));
    }
    let plain = cursor.string(&mut scratch.unescaped)?;
    Ok(plain.unwrap_or(&scratch.unescaped))
}

/// The resolution of a timestamp column.
struct Resolution {
    unit: Unit,
    per_second: i64,
    nanos_per_tick: u32,
    name: &'static str,
    finer: &'static str,
}

const MILLIS: Resolution = Resolution {
    unit: Unit::Millis,
    per_second: 1_000,
    nanos_per_tick: 1_000_000,
    name: "a timestamp (integer milliseconds or ISO 8601 text)",
    finer: "a timestamp_ms (timestamp_us keeps microseconds)",
};
const MICROS: Resolution = Resolution {
    unit: Unit::Micros,
    per_second: 1_000_000,
    nanos_per_tick: 1_000,
    name: "a timestamp (integer microseconds or ISO 8601 text)",
    finer: "a timestamp_us (timestamp_ns keeps nanoseconds)",
};
const NANOS: Resolution = Resolution {
    unit: Unit::Nanos,
    per_second: 1_000_000_000,
    nanos_per_tick: 1,
    name: "a timestamp (integer nanoseconds or ISO 8601 text)",
    finer: "a timestamp_ns",
};

fn timestamp(
    cursor: &mut JsonCursor<'_>,
    scratch: &mut Scratch,
    path: &str,
    resolution: &Resolution,
) -> Result<i64, Fault> {
    let at = cursor.at();
    if cursor.peek() != Some(b'"') {
        let ticks = cursor.integer(resolution.name)?;
        return Ok(finite(ticks, resolution.unit, scratch));
    }
    let plain = cursor.string(&mut scratch.unescaped)?;
    let text = plain.unwrap_or(&scratch.unescaped);
    let Some(Instant {
        seconds,
        nanos,
        finer,
    }) = parse_time(text, &scratch.zone)
    else {
        let infinity = Infinity::of_text(text).filter(|_| scratch.reads_infinity);
        return infinity
            .map(|infinity| infinity.ticks(resolution.unit))
            .ok_or_else(|| FaultKind::NotA(resolution.name).at(at));
    };
    if finer || nanos % resolution.nanos_per_tick != 0 {
        return Err(FaultKind::Inexact(resolution.finer).at(at));
    }
    if scratch.coerces && !ends_in_utc(text) {
        if has_offset(text) {
            scratch.rest.push(cursor.since(at));
        } else if zone_of(text).is_none() {
            scratch.counters.note_time_without_offset(path);
        }
    }
    let ticks = seconds.checked_mul(resolution.per_second);
    ticks
        .and_then(|ticks| ticks.checked_add(i64::from(nanos / resolution.nanos_per_tick)))
        .ok_or_else(|| FaultKind::OutOfRange("a timestamp_ns (the years 1678 to 2261)").at(at))
}

const ANY_UNIT: &str = "a time between 1980 and 2200";

fn epoch_in_any_unit(
    cursor: &mut JsonCursor<'_>,
    scratch: &Scratch,
    at: usize,
) -> Result<i64, Fault> {
    match epoch_micros(cursor.integer(ANY_UNIT)?) {
        Some(micros) => Ok(micros),
        None if scratch.has_epoch_millis => {
            cursor.seek(at);
            epoch_millis(cursor, at)
        }
        None => Err(FaultKind::NotA(ANY_UNIT).at(at)),
    }
}

/// Reads milliseconds since 1970 as microseconds. A time beyond the year 9999 has another unit.
fn epoch_millis(cursor: &mut JsonCursor<'_>, at: usize) -> Result<i64, Fault> {
    let time = jiff::Timestamp::from_millisecond(cursor.integer(MILLIS.name)?);
    time.map(jiff::Timestamp::as_microsecond)
        .map_err(|_| FaultKind::OutOfRange("a time in milliseconds").at(at))
}

fn decimal(
    cursor: &mut JsonCursor<'_>,
    scratch: &mut Scratch,
    at: usize,
    (precision, scale): (u8, u8),
) -> Result<i128, Fault> {
    const DECIMAL: &str = "a decimal";
    let text = match cursor.peek() {
        Some(b'"') => {
            let plain = cursor.string(&mut scratch.unescaped)?;
            plain.unwrap_or(&scratch.unescaped)
        }
        Some(b'-' | b'0'..=b'9') => cursor.number()?.text,
        Some(_) | None => return Err(cursor.mismatch(at, DECIMAL)),
    };
    parse_decimal(text, precision, scale).map_err(|fault| Fault {
        at,
        kind: match fault {
            DecimalFault::NotANumber => FaultKind::NotA(DECIMAL),
            DecimalFault::OutOfRange => FaultKind::OutOfRange("the decimal's digits"),
            DecimalFault::Inexact => FaultKind::Inexact("the decimal's scale"),
        },
    })
}

fn base64_text(
    cursor: &mut JsonCursor<'_>,
    scratch: &mut Scratch,
    at: usize,
    values: &mut VarBytes,
) -> Result<(), Fault> {
    const BASE64: &str = "base64 text";
    let text = string(cursor, scratch, at, BASE64)?;
    let decoded = STANDARD.decode_vec(text, values.data_mut());
    decoded.map_err(|_| FaultKind::NotA(BASE64).at(at))?;
    values.close_value()
}
