//! Generated expressions on times have the values that Postgres gives them, or are refused.

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use test_support::Postgres;

use super::rows_of;
use crate::harness::{Job, OurBroker, seeds};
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

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[usize::try_from(rng.below(choices.len() as u64)).unwrap()]
}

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

fn expression(kind: &str, depth: usize, rng: &mut Rng) -> String {
    let lines = include_str!("time_grammar.txt")
        .lines()
        .filter_map(|line| line.strip_prefix(kind)?.strip_prefix(": "));
    let choices = Vec::from_iter(
        lines
            .take(if depth > 2 { 1 } else { usize::MAX })
            .flat_map(|line| line.split(" | ")),
    );
    let parts = pick(rng, &choices).split(['{', '}']).enumerate();
    parts
        .map(|(at, part)| {
            if at % 2 == 0 {
                part.to_owned()
            } else {
                expression(part, depth + 1, rng)
            }
        })
        .collect()
}

struct Comparison<'a> {
    postgres: &'a Postgres,
    job: &'a Job,
    zone: &'a str,
    refused: Vec<String>,
    different: Vec<String>,
}

impl Comparison<'_> {
    fn compare(&mut self, expressions: &[String]) {
        let items = Vec::from_iter(
            expressions
                .iter()
                .enumerate()
                .map(|(at, item)| format!("{item} as c{at}")),
        );
        let statement = format!("select {} from job order by id", items.join(", "));
        let ours = String::from_iter(statement.split(['«', '»']).step_by(2));
        let output = self
            .job
            .sql(&["--no-tail", "--strict", "--time-zone", self.zone], &ours)
            .output()
            .unwrap();
        match expressions {
            _ if output.status.success() => {}
            [only] => {
                return self.refused.push(format!(
                    "{}: {only}: {:.200}",
                    self.zone,
                    String::from_utf8_lossy(&output.stderr)
                ));
            }
            _ => {
                return expressions
                    .chunks(expressions.len().div_ceil(4))
                    .for_each(|fewer| self.compare(fewer));
            }
        }
        let theirs = self
            .postgres
            .run(&format!(
                "set timezone = '{}'; select row_to_json(r) from ({}) r",
                self.zone,
                statement.replace(['«', '»'], "")
            ))
            .unwrap();
        let (ours, theirs) = (rows_of(&output.stdout), rows_of(theirs.as_bytes()));
        for (at, expression) in expressions.iter().enumerate() {
            let mut pairs = (0..theirs.as_array().unwrap().len())
                .map(|row| (row, &ours[row][at], &theirs[row][at]));
            let differ = |ours: &Value, theirs: &Value| {
                ours.as_f64()
                    .zip(theirs.as_f64())
                    .map_or(ours != theirs, |(ours, theirs)| {
                        (ours - theirs).abs() > 1e-5
                    })
            };
            if let Some((row, ours, theirs)) = pairs.find(|(_, ours, theirs)| differ(ours, theirs))
            {
                self.different.push(format!(
                    "{}: {expression}: {ours} for {theirs} in row {row}",
                    self.zone
                ));
            }
        }
    }
}

#[expect(clippy::print_stdout, reason = "a long test prints its results")]
fn compare(seed: u64, count: usize) {
    let (mut rng, postgres) = (Rng(seed), Postgres::start().unwrap());
    let records = Vec::from_iter((0..60).map(|id| record(id, &mut rng)));
    let broker = OurBroker::holding(&records);
    let columns = COLUMNS
        .map(|(name, ours, _)| format!("{{ name = '{name}', type = '{ours}' }}"))
        .join(", ");
    let job = super::inferred_job(&broker, &format!("[schema]\ncolumns = [{columns}]"));
    job.load().expect(0);
    // The view reads the times without an offset in each session's zone.
    let columns = COLUMNS
        .map(|(name, _, theirs)| format!("{name} {theirs}"))
        .join(", ");
    postgres
        .run(&format!(
            "create view job as select * from json_to_recordset('{}') as r({columns})",
            json!(records)
        ))
        .unwrap();

    let mut comparison = Comparison {
        postgres: &postgres,
        job: &job,
        zone: "",
        refused: Vec::new(),
        different: Vec::new(),
    };
    let expressions = Vec::from_iter((0..count).map(|_| expression("R", 0, &mut rng)));
    for (some, zone) in expressions
        .chunks(16)
        .zip(["UTC", "Europe/Berlin", "America/New_York"].iter().cycle())
    {
        comparison.zone = zone;
        comparison.compare(some);
    }
    let Comparison {
        refused, different, ..
    } = comparison;
    println!(
        "{}\nseed {seed}: {count} expressions, {} refused, {} different",
        refused.join("\n"),
        refused.len(),
        different.len()
    );
    assert!(
        different.is_empty() && refused.len() * 20 <= count,
        "{}",
        different.join("\n")
    );
}

#[test]
fn expressions_on_times_have_the_values_of_postgres() {
    compare(0, 192);
}

#[test]
#[ignore = "minutes: tests/long sql_times"]
fn long_sql_times() {
    for seed in seeds(1..4) {
        compare(seed, 2_000);
    }
}
