//! `logferry sql` beside `jq`, `DuckDB` and Kafka Streams. Every result is checked.
//!
//! It needs `jq`, and `logferry-sql` beside the binary: `cargo build --release -p logferry-sql`.

pub(crate) mod archive;
mod windows;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use test_support::{Python, Scratch, probe};

use crate::cost::{Cost, cost, output};
use crate::peers::{Peer, logferry};
use crate::rounds::Rounds;
use crate::{loads, say};

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// The sections to run.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "groups,windows,backlog,archive"
    )]
    sections: Vec<Section>,
    /// Events in the topic of `groups` and `windows`. The topics of `backlog` have 2 and 20 times as many.
    #[arg(long, default_value_t = 5_000_000)]
    records: u64,
    /// Hourly runs in the dataset of `archive`.
    #[arg(long, default_value_t = 8_760)]
    runs: u64,
    /// An earlier build of `logferry-sql`, to compare with in `groups`.
    #[arg(long, value_name = "FILE")]
    earlier: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Section {
    /// A group-by over a topic.
    Groups,
    /// A count by minute.
    Windows,
    /// The memory of that count for a long backlog, and the bytes that `limit 10` reads.
    Backlog,
    /// One hour out of a year of runs.
    Archive,
}

struct Workload {
    rounds: usize,
    broker: Peer,
    python: Python,
    scratch: Scratch,
}

pub(crate) fn run(options: &Options, rounds: usize) -> Result<()> {
    let workload = Workload {
        rounds,
        broker: Peer::ours()?,
        python: loads::python()?,
        scratch: Scratch::new("logferry-speed-")?,
    };
    let records = options.records;
    if options
        .sections
        .iter()
        .any(|section| matches!(section, Section::Groups | Section::Windows))
    {
        loads::generate(&workload.python, workload.scratch.path(), records)?;
        workload.produce("events", "cat events.json")?;
    }
    options
        .sections
        .iter()
        .try_for_each(|section| match section {
            Section::Groups => workload.groups(records, options.earlier.as_deref()),
            Section::Windows => windows::beside_kafka_streams(&workload, records),
            Section::Backlog => workload.backlog(records),
            Section::Archive => archive::one_hour(&workload, options.runs),
        })
}

impl Workload {
    /// Returns a shell in the scratch directory. Its functions `sql` and `duckdb` print CSV without a header.
    fn shell(&self, script: &str) -> Command {
        let print = "import duckdb, sys
duckdb.sql(\"set enable_progress_bar = false\")
for row in duckdb.sql(sys.argv[1]).fetchall(): print(*row, sep=\",\")";
        let functions = format!(
            r#"export LOGFERRY_BROKERS={}
            logferry() {{ '{}' "$@"; }}
            sql() {{ logferry sql --output csv "$@" | tail -n +2; }}
            consume() {{ kcat -b $LOGFERRY_BROKERS -C -e -q -t "$1"; }}
            duckdb() {{ '{}' -c '{print}' "$1"; }}"#,
            self.broker.address,
            logferry().get_program().display(),
            self.python.command().get_program().display(),
        );
        let mut shell = Command::new("bash");
        shell.args(["-euo", "pipefail", "-c", &format!("{functions}\n{script}")]);
        shell.current_dir(self.scratch.path());
        shell
    }

    /// Fills a new topic of six partitions with the lines that `script` prints.
    fn produce(&self, topic: &'static str, script: &str) -> Result<()> {
        self.broker.create_topic(topic, 6)?;
        output(&mut self.shell(&format!("{script} | logferry produce {topic}"))).map(drop)
    }

    /// Runs the scripts in turn, checks that they print the same lines, and reports their costs.
    fn compare(&self, title: &str, scripts: &[(&'static str, &str)]) -> Result<()> {
        let (mut costs, mut expected) = (Vec::new(), None);
        for _ in 0..self.rounds {
            let mut round = Vec::new();
            for (name, script) in scripts {
                round.push(cost(&self.shell(&format!("({script}) | sort >result")))?);
                let found = fs::read_to_string(self.scratch.path().join("result"))?;
                let expected = expected.get_or_insert_with(|| found.clone());
                ensure!(
                    !found.is_empty() && found == *expected,
                    "{name} prints {found}, not {expected}"
                );
            }
            costs.push(round);
        }
        let names: Vec<_> = scripts.iter().map(|(name, _)| *name).collect();
        report(title, &names, &costs)
    }

    fn groups(&self, records: u64, earlier: Option<&Path>) -> Result<()> {
        if let Some(earlier) = earlier {
            return self.beside_earlier(&earlier.canonicalize()?);
        }

        let jq = r#"consume events | jq -nr 'reduce inputs.event as $event ({}; .[$event] += 1)
            | to_entries[] | "\(.key),\(.value)"'"#;
        let duckdb = r#"consume events >consumed.json
            duckdb "select event, count(*) from read_ndjson('consumed.json') group by event"
            rm consumed.json"#;
        let ours = "sql 'select event, count(*) from events group by event'";
        let scripts = [
            ("logferry", ours),
            ("kcat | jq", jq),
            ("kcat, DuckDB", duckdb),
        ];
        self.compare(&format!("group-by of {records}"), &scripts)
    }

    fn beside_earlier(&self, earlier: &Path) -> Result<()> {
        for (title, statement) in [
            (
                "group-by",
                "select event, count(*) from events group by event",
            ),
            (
                "aggregates",
                "select server, min(user_id), max(ts), sum(user_id % 7) from events group by server",
            ),
            (
                "pattern",
                "select count(*) from events where url like '%a1%'",
            ),
        ] {
            let ours = format!("sql \"{statement}\"");
            let theirs = format!(
                "'{}' --output csv \"{statement}\" | tail -n +2",
                earlier.display()
            );
            self.compare(title, &[("logferry", &ours), ("earlier build", &theirs)])?;
        }
        Ok(())
    }

    /// The records hold only a time, and are as frequent as the events.
    fn backlog(&self, events: u64) -> Result<()> {
        let step_ms = (86_400_000 / events).max(1);
        for (topic, records) in [("shorter", 2 * events), ("longer", 20 * events)] {
            let (first, last) = (
                1_000_000_000_000_u64,
                1_000_000_000_000 + (records - 1) * step_ms,
            );
            self.produce(
                topic,
                &format!(r#"seq {first} {step_ms} {last} | sed 's/.*/{{"ts":&}}/'"#),
            )?;
            let count = format!(
                "sql --window 1m --time ts --once 'select count(*) from {topic}' \
                 | awk -F, '{{ sum += $3 }} END {{ exit sum != {records} }}'"
            );
            cost(&self.shell(&count))?.print(
                "count by minute",
                "logferry",
                &format!("{records} records"),
            )?;
        }
        let before = probe::bytes_read(self.broker.pid)?;
        let limited = cost(&self.shell("[ $(sql 'select * from longer limit 10' | wc -l) = 10 ]"))?;
        let kilobytes = (probe::bytes_read(self.broker.pid)? - before) / 1_000;
        limited.print("limit 10", "logferry", &format!("{} records", 20 * events))?;
        say(&format!(
            "{:<24} the broker read {kilobytes} KB of its log",
            "limit 10"
        ))
    }
}

fn report(title: &str, names: &[&'static str], costs: &[Vec<Cost>]) -> Result<()> {
    Rounds::of(names, costs, |cost| cost.cpu.as_secs_f64()).print(title, "CPU s")?;
    Rounds::of(names, costs, |cost| 60.0 / cost.cpu.as_secs_f64())
        .print(title, "per CPU minute")?;
    Rounds::of(names, costs, |cost| cost.wall.as_secs_f64()).print(title, "s elapsed")?;
    Rounds::of(names, costs, Cost::megabytes).print(title, "MB at the peak")
}
