//! Generated expressions on times have the values that Postgres gives them, or are refused.

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use test_support::Postgres;

use super::postgres::{Comparison, expression, load_into_both, pick};
use crate::harness::seeds;
use crate::rng::Rng;

const COLUMNS: [(&str, &str, &str); 11] = [
    ("id", "int64", "int"),
    ("n", "int64", "int"),
    ("fraction", "float64", "float8"),
    ("seconds", "int64", "int8"),
    ("micros", "timestamp_us", "timestamptz"),
    ("millis", "timestamp_ms", "timestamptz"),
    ("typed_day", "date", "date"),
    ("offsets", "string", "timestamptz"),
    ("utc", "string", "timestamptz"),
    ("clock", "string", "timestamptz"),
    ("day_text", "string", "date"),
];

/// The changes of the clocks in Berlin and New York, and the ends of two months.
const DAYS_OF_INTEREST: [&str; 6] = [
    "2026-03-29T01:00Z",
    "2026-10-25T01:00Z",
    "2026-03-08T07:00Z",
    "2026-11-01T06:00Z",
    "2025-12-31T23:00Z",
    "2024-02-29T23:00Z",
];

fn record(id: u64, rng: &mut Rng) -> Value {
    let around: Timestamp = pick(rng, &DAYS_OF_INTEREST).parse().unwrap();
    let [micros, millis, offsets, utc, clock, day] = [(); 6].map(|()| {
        around
            + SignedDuration::from_hours(pick(rng, &[0, 0, 0, -24, 24]))
            + SignedDuration::from_mins(pick(rng, &[-270, -90, -30, -30, 0, 0, 3, 30, 90]))
            + SignedDuration::from_millis(pick(rng, &[0, 0, 0, 250]))
    });
    let offset = Offset::from_seconds(pick(rng, &[-8 * 3_600, 3_600, 19_800])).unwrap();
    // No clock shows the hour that it skips.
    let clock = clock
        .strftime("%F %T%.f")
        .to_string()
        .replace("03-29 02", "03-29 03")
        .replace("03-08 02", "03-08 03");
    let mut record = json!({
    "id": id, "n": pick(rng, &[-3, 0, 1, 2, 30]), "fraction": pick(rng, &[0.5, 1.25, -2.1]), "seconds": day.as_second(),
    "micros": micros + SignedDuration::from_micros(pick(rng, &[0, 0, 400])), "millis": millis, "typed_day": TimeZone::UTC.to_datetime(utc).date(),
    "offsets": offsets.display_with_offset(offset).to_string(), "utc": utc, "clock": clock, "day_text": TimeZone::UTC.to_datetime(day).date(),
    });
    record[pick(rng, &COLUMNS[1..]).0].take();
    record
}

fn compare(seed: u64, count: usize) {
    let mut rng = Rng(seed);
    let postgres = Postgres::start().unwrap();
    let records = Vec::from_iter((0..60).map(|id| record(id, &mut rng)));
    let job = load_into_both(&postgres, &COLUMNS, &records);

    let mut comparison = Comparison::new(&postgres, &job, |ours, theirs| {
        (ours - theirs).abs() <= 1e-5
    });
    let expressions = Vec::from_iter(
        (0..count).map(|_| expression(include_str!("time_grammar.txt"), "R", 0, &mut rng)),
    );
    for (some, zone) in expressions
        .chunks(16)
        .zip(["UTC", "Europe/Berlin", "America/New_York"].iter().cycle())
    {
        comparison.zone = zone;
        comparison.compare(some);
    }
    comparison.conclude(seed, count, 5);
}

#[test]
fn expressions_on_times_have_the_values_of_postgres() {
    compare(0, 192);
}

#[test]
#[ignore = "Thousands of generated expressions on times give PostgreSQL's results or are refused. \
            Run: tests/long sql_times"]
fn long_sql_times() {
    for seed in seeds(1..4) {
        compare(seed, 2_000);
    }
}
