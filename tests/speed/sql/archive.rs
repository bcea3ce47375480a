//! Reads one hour from a dataset of hourly runs, each with late events for the five hours before its own.

use std::fs;

use anyhow::Result;

use super::Workload;
use crate::cost::output;
use crate::peers::logferry;

pub(crate) const EVENTS_PER_RUN: u64 = 100;
const HOUR_MS: u64 = 3_600_000;
/// 2025-01-01T00:00Z
const FIRST_MS: u64 = 1_735_689_600_000;

/// Returns the events of this many runs as JSON lines.
pub(crate) fn hourly_events(runs: u64) -> String {
    let event = |n: u64| {
        let hours_late = Some(n % EVENTS_PER_RUN)
            .filter(|index| *index <= 5)
            .unwrap_or(0);
        let ts = FIRST_MS + n * HOUR_MS / EVENTS_PER_RUN - hours_late * HOUR_MS;
        format!("{{\"n\":{n},\"ts\":{ts},\"url\":\"https://shop.example.com/products/{n}\"}}\n")
    };
    (0..runs * EVENTS_PER_RUN).map(event).collect()
}

/// Returns a job that loads one run's events at a time from the topic `year`.
pub(crate) fn hourly_job(brokers: &str, dataset: &str) -> String {
    format!(
        "source = {{ brokers = ['{brokers}'], topics = ['year'] }}
        output.dataset = '{dataset}'
        grouping = {{ event_time = ['ts'], max_past = '36500d' }}
        limits.max_offsets_per_partition = {EVENTS_PER_RUN}
        schema.columns = [{{ name = 'n', type = 'int64' }}, {{ name = 'ts', type = 'timestamp_ms' }}, {{ name = 'url', type = 'string' }}]"
    )
}

pub(crate) fn middle_hour(runs: u64) -> Result<jiff::Timestamp> {
    Ok(jiff::Timestamp::from_millisecond(i64::try_from(
        FIRST_MS + runs / 2 * HOUR_MS,
    )?)?)
}

pub(super) fn one_hour(workload: &Workload, runs: u64) -> Result<()> {
    let directory = workload.scratch.path();
    fs::write(directory.join("year.json"), hourly_events(runs))?;
    fs::write(
        directory.join("year.toml"),
        hourly_job(&workload.broker.address, "dataset"),
    )?;
    workload.broker.create_topic("year", 1)?;
    // A load lists all runs, so the older ones wait elsewhere until the last is there.
    let mut load = logferry();
    load.args(["load", "year.toml", "--create"])
        .current_dir(directory);
    output(&mut workload.shell("mkdir older; logferry produce year --file year.json"))?;
    for run in 1..=runs {
        output(&mut load)?;
        if run > 1 {
            let name = format!("run={:06}", run - 1);
            fs::rename(
                directory.join("dataset").join(&name),
                directory.join("older").join(name),
            )?;
        }
    }
    output(&mut workload.shell("mv older/* dataset"))?;

    let middle = middle_hour(runs)?;
    let (day, hour) = (middle.strftime("%Y-%m-%d"), middle.strftime("%H"));
    let (select, filter) = (
        "select count(*), sum(n) from",
        format!("where dt = '{day}' and hour = '{hour}'"),
    );
    let ours = format!(r#"sql --job year.toml "{select} year {filter}""#);
    let filtered = format!(r#"duckdb "{select} 'dataset/run=*/dt=*/hour=*/*.parquet' {filter}""#);
    let named = format!(r#"duckdb "{select} 'dataset/run=*/dt={day}/hour={hour}/*.parquet'""#);
    let scripts = [
        ("logferry", &*ours),
        ("DuckDB, filter", &filtered),
        ("DuckDB, glob", &named),
    ];
    workload.compare(&format!("one hour of {runs}"), &scripts)
}
