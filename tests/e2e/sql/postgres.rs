//! Generates expressions from a grammar, and compares their values with those of a real Postgres.

use serde_json::Value;
use test_support::Postgres;

use super::rows_of;
use crate::harness::{Job, OurBroker};
use crate::rng::Rng;

pub(super) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[usize::try_from(rng.below(choices.len() as u64)).unwrap()]
}

/// Returns a random expression of a kind. The notation is explained in `time_grammar.txt`.
pub(super) fn expression(grammar: &str, kind: &str, depth: usize, rng: &mut Rng) -> String {
    let lines = grammar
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
                expression(grammar, part, depth + 1, rng)
            }
        })
        .collect()
}

pub(super) struct Comparison<'a> {
    postgres: &'a Postgres,
    job: &'a Job,
    pub(super) zone: &'a str,
    /// Returns true if two numbers count as the same.
    is_close: fn(f64, f64) -> bool,
    refused: Vec<String>,
    different: Vec<String>,
    /// The expressions that Postgres itself refuses.
    invalid: Vec<String>,
}

impl<'a> Comparison<'a> {
    pub(super) const fn new(
        postgres: &'a Postgres,
        job: &'a Job,
        is_close: fn(f64, f64) -> bool,
    ) -> Self {
        Self {
            postgres,
            job,
            zone: "UTC",
            is_close,
            refused: Vec::new(),
            different: Vec::new(),
            invalid: Vec::new(),
        }
    }

    /// Asserts that none of `count` expressions differs, and that at most `percent` of them are refused.
    pub(super) fn conclude(&self, seed: u64, count: usize, percent: usize) {
        let Self {
            refused,
            different,
            invalid,
            ..
        } = self;
        println!("{}\n{}", refused.join("\n"), invalid.join("\n"));
        println!(
            "seed {seed}: {count} expressions, {} refused, {} different, {} invalid",
            refused.len(),
            different.len(),
            invalid.len()
        );
        assert!(different.is_empty(), "{}", different.join("\n"));
        assert!((refused.len() + invalid.len()) * 100 <= count * percent);
    }

    pub(super) fn compare(&mut self, expressions: &[String]) {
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
        let theirs = self.postgres.run(&format!(
            "set timezone = '{}'; select row_to_json(r) from ({}) r",
            self.zone,
            statement.replace(['«', '»'], "")
        ));

        // One failure spoils the whole statement, so its expressions are tried in smaller groups.
        let theirs = match (expressions, theirs) {
            (_, Ok(theirs)) if output.status.success() => theirs,
            ([only], Err(error)) => return self.invalid.push(format!("{only}: {error:.200}")),
            ([only], Ok(_)) => {
                let cause = String::from_utf8_lossy(&output.stderr);
                return self
                    .refused
                    .push(format!("{}: {only}: {cause:.300}", self.zone));
            }
            _ => {
                return expressions
                    .chunks(expressions.len().div_ceil(4))
                    .for_each(|fewer| self.compare(fewer));
            }
        };

        let (ours, theirs) = (rows_of(&output.stdout), rows_of(theirs.as_bytes()));
        for (at, expression) in expressions.iter().enumerate() {
            let mut pairs = (0..theirs.as_array().unwrap().len())
                .map(|row| (row, &ours[row][at], &theirs[row][at]));
            let differ = |ours: &Value, theirs: &Value| {
                let numbers = ours.as_f64().zip(theirs.as_f64());
                numbers.map_or(ours != theirs, |(ours, theirs)| {
                    !(self.is_close)(ours, theirs)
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

/// Gives Postgres and a new job the same table `job`. Each column has its name, our type and that of Postgres.
pub(super) fn load_into_both(
    postgres: &Postgres,
    columns: &[(&str, &str, &str)],
    records: &[Value],
) -> Job {
    let broker = OurBroker::holding(records);
    let ours = Vec::from_iter(
        columns
            .iter()
            .map(|(name, ours, _)| format!("{{ name = '{name}', type = '{ours}' }}")),
    );
    let job = super::inferred_job(
        &broker,
        &format!("[schema]\ncolumns = [{}]", ours.join(", ")),
    );
    job.load().expect(0);

    // The view reads the times without an offset in each session's zone.
    let theirs = Vec::from_iter(
        columns
            .iter()
            .map(|(name, _, theirs)| format!("{name} {theirs}")),
    );
    let view = format!(
        "create view job as select * from json_to_recordset('{}') as r({})",
        Value::from(records),
        theirs.join(", ")
    );
    postgres.run(&view).unwrap();
    job
}
