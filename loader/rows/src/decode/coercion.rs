//! The table of exact conversions, which the loads of all formats and `convert --reshape` share.
//!
//! A conversion only respells a value's JSON. The strict decoder then decides whether the column holds it.

use broker_avro::logical::Unit;
use jiff::Timestamp;

use super::builder::{ColumnBuilder, Values};
use super::json::{checked, string_of};
use super::object::Scratch;
use super::time::{parse_date, parse_time};
use super::time_spellings::{has_offset, in_iso8601, parse_epoch, zone_of};
use super::{is_number, parse_decimal};
use crate::columns::NumberUnit;

/// Returns a value's JSON as a column of this type takes it.
pub(super) fn respelled(json: &str, column: &ColumnBuilder, scratch: &Scratch) -> Option<String> {
    if json.starts_with(['{', '[']) || json == "null" {
        return None;
    }
    let text = string_of(json);
    let text = text.as_deref();
    let number = || text.map_or_else(|| is_number(json).then_some(json), number_in);

    match &column.values {
        Values::LocalTimestamp(..) if scratch.coerces && text.and_then(parse_date).is_some() => {
            Some(format!("\"{}T00:00:00\"", text?))
        }
        // The owner of a table has chosen this type, so the job need not ask for the conversion.
        Values::LocalTimestamp(_, unit) if scratch.coerces || scratch.has_epoch_millis => {
            let time = time(
                text.unwrap_or(json),
                *unit == Unit::Micros && scratch.reads_any_unit,
            )?;
            Some(format!("\"{}\"", local_time(&time, scratch)?))
        }
        _ if !scratch.coerces => None,
        _ if let Some(unit) = scratch.units.get(&*column.path)
            && number().is_none() =>
        {
            ticks(text?, *unit, scratch)
        }
        Values::Int32(_) | Values::Int64(_) => integer(number()?),
        Values::Float32(_) | Values::Float64(_) | Values::Decimal { .. } => {
            number().map(str::to_owned)
        }
        Values::Boolean(_) => text
            .filter(|text| matches!(*text, "true" | "false"))
            .map(str::to_owned),
        Values::String(_) => (!json.starts_with('"')).then(|| ["\"", json, "\""].concat()),
        Values::TimestampUs(_) => Some(format!(
            "\"{}\"",
            time(text.unwrap_or(json), scratch.reads_any_unit)?
        )),
        Values::TimestampMs(_) | Values::TimestampNs(_) => match number() {
            Some(number) => integer(number),
            None => Some(format!("\"{}\"", time(text?, false)?)),
        },
        Values::List(_) | Values::Struct(_) | Values::Map(_) => {
            checked(text?.as_bytes()).ok().map(str::to_owned)
        }
        Values::Date(_)
        | Values::TimeMs(_)
        | Values::TimeUs(_)
        | Values::LocalTimestamp(..)
        | Values::Binary(_)
        | Values::Json(_) => None,
    }
}

/// Returns the text if it is a number. With a leading zero or an exponent it may be a code, such as `010` or `1e3`.
pub(crate) fn number_in(text: &str) -> Option<&str> {
    (is_number(text) && !text.contains(['e', 'E'])).then_some(text)
}

fn integer(number: &str) -> Option<String> {
    let whole = parse_decimal(number, 38, 0).ok()?;
    // A producer's double of this size may stand for several integers.
    let may_be_rounded =
        number.contains(['.', 'e', 'E']) && whole.unsigned_abs() >= 1 << f64::MANTISSA_DIGITS;
    (!may_be_rounded).then(|| whole.to_string())
}

/// Returns a time as a number of this unit since 1970.
fn ticks(time: &str, unit: NumberUnit, scratch: &Scratch) -> Option<String> {
    let instant =
        parse_time(time, &scratch.zone).filter(|instant| !instant.finer && !has_offset(time))?;
    let nanos = i128::from(instant.seconds) * 1_000_000_000 + i128::from(instant.nanos);
    let per_tick = i128::from(unit.nanos()?);
    if nanos % per_tick == 0 {
        return Some((nanos / per_tick).to_string());
    }
    (unit != NumberUnit::Days).then(|| format!("{nanos}e-{}", per_tick.ilog10()))
}

/// Returns a time in ISO 8601.
fn time(text: &str, reads_any_unit: bool) -> Option<String> {
    match parse_epoch(text) {
        Some(time) => reads_any_unit.then(|| time.to_string()),
        None => Some(in_iso8601(text)?.trim().to_owned()),
    }
}

/// Returns what a clock in the job's zone shows at a time.
fn local_time(time: &str, scratch: &Scratch) -> Option<String> {
    if zone_of(time).is_none() {
        return Some(time.replace(',', "."));
    }
    let instant = parse_time(time, &scratch.zone).filter(|instant| !instant.finer)?;
    let instant = Timestamp::new(instant.seconds, instant.nanos.try_into().ok()?).ok()?;
    Some(scratch.zone.to_datetime(instant).to_string())
}

#[cfg(test)]
mod tests {
    use arrow_array::RecordBatch;
    use serde_json::{Value, json};

    use crate::columns::{Column, TableSchema};
    use crate::decode::{Decoder, Leniency};

    /// Returns the column and the rest column for a value.
    fn load(column_type: &str, json: &str) -> (Value, Value) {
        let mut schema = TableSchema::new(vec![Column::new("a", column_type.parse().unwrap())]);
        schema.rest_column = Some("rest".to_owned());
        schema.coordinates = false;
        let leniency = Leniency {
            coerces: true,
            has_batches: false,
        };
        let mut decoder = Decoder::for_json(&schema)
            .with_leniency(leniency)
            .in_zone(jiff::tz::offset(1).to_time_zone());
        decoder.mark_guessed(&schema, &["a".to_owned()].into());
        decoder
            .decode(format!("{{\"a\":{json}}}").as_bytes(), Default::default())
            .unwrap();

        let rows = RecordBatch::try_new(schema.to_arrow(), decoder.finish().unwrap()).unwrap();
        let row: Value = crate::encode::json::lines(&rows).unwrap().parse().unwrap();
        (row["a"].clone(), row["rest"].clone())
    }

    #[test]
    fn a_value_that_converts_exactly_fills_its_column() {
        for (column_type, json, stored) in [
            ("int64", "10.0", json!(10)),
            ("int64", "1e3", json!(1_000)),
            ("int32", r#""-10""#, json!(-10)),
            (
                "int64",
                r#""9007199254740993""#,
                json!(9_007_199_254_740_993_i64),
            ),
            ("float64", r#""10.5""#, json!(10.5)),
            ("float64", "NaN", json!("NaN")),
            ("boolean", r#""true""#, json!(true)),
            ("string", "10.50", json!("10.50")),
            ("string", "-1e3", json!("-1e3")),
            ("string", "true", json!("true")),
            ("list<int64>", r#"[1,"2",3.0]"#, json!([1, 2, 3])),
            ("struct<n: int64>", r#""{\"n\":1}""#, json!({"n": 1})),
            (
                "local_timestamp_us",
                r#""2026-11-30T13:00:00Z""#,
                json!("2026-11-30T14:00:00"),
            ),
            (
                "local_timestamp_us",
                "1796043600",
                json!("2026-11-30T14:00:00"),
            ),
        ] {
            assert_eq!(load(column_type, json), (stored, Value::Null), "{json}");
        }
    }

    #[test]
    fn any_other_value_stays_in_the_rest_column_as_it_came() {
        for (column_type, values) in [
            (
                "int64",
                &[
                    "10.5",
                    r#""010""#,
                    r#""1e3""#,
                    r#""""#,
                    r#"" 1""#,
                    "true",
                    "9007199254740993.0",
                ][..],
            ),
            ("int32", &[r#""3000000000""#]),
            ("boolean", &["1"]),
            ("string", &["[1]"]),
            ("list<int64>", &[r#""null""#, r#""{}""#]),
            (
                "timestamp_us",
                &[
                    "5",
                    "20261130",
                    r#""10/12/26 13:00:00""#,
                    r#""Mon, 30 Nov 2026 13:00:00 CET""#,
                ],
            ),
        ] {
            for json in values {
                assert_eq!(
                    load(column_type, json),
                    (Value::Null, format!("{{\"a\":{json}}}").into())
                );
            }
        }
    }

    #[test]
    fn a_time_is_read_in_any_unit_and_spelling_and_its_offset_is_kept() {
        let time = json!("2026-11-30T13:00:00Z");
        for json in [
            "1796043600",
            "1796043600.0",
            "1796043600000",
            "1796043600000000",
            r#""1796043600000000000""#,
            r#""2026-11-30T13:00:00+00:00""#,
            r#""Mon, 30 Nov 2026 13:00:00 GMT""#,
            r#""Mon Nov 30 13:00:00 +0000 2026""#,
            r#""Mon Nov 30 13:00:00 UTC 2026""#,
            r#""2026-11-30 13:00:00 +0000 UTC""#,
            r#""2026/11/30 14:00:00""#,
            r#""Nov 30, 2026 2:00:00 PM""#,
            r#""\/Date(1796043600000)\/""#,
        ] {
            assert_eq!(
                load("timestamp_us", json),
                (time.clone(), Value::Null),
                "{json}"
            );
        }
        for json in [
            r#""2026-11-30T15:00:00+02:00""#,
            r#""2026-11-30T15:00:00.000000001+02:00""#,
            r#""30/Nov/2026:08:00:00 -0500""#,
            r#""Mon Nov 30 2026 14:00:00 GMT+0100 (Central European Time)""#,
            "1796043600000000001",
        ] {
            assert_eq!(
                load("timestamp_us", json),
                (time.clone(), format!("{{\"a\":{json}}}").into())
            );
        }
    }
}
