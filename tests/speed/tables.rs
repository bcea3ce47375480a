//! Iceberg tables: a load beside a plain one and beside Iceberg's sink for Kafka Connect, and a year of hourly loads.

mod current;
mod merge;
mod sink;
mod turns;
mod year;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use clap::{Args, ValueEnum};

use crate::peers::logferry;

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// The measurement to run; `sink` and `year` by default.
    only: Option<Measurement>,
    /// Records in each round beside the sink, and in the smaller of the two merges.
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    records: u64,
    /// Keeps both tables in a bucket of `MinIO`.
    #[arg(long)]
    bucket: bool,
    /// Days of hourly loads.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u64).range(2..))]
    days: u64,
    /// Compares `current` or `turns` with this earlier build of logferry.
    #[arg(long, value_name = "FILE")]
    earlier: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Measurement {
    Sink,
    Current,
    Merge,
    Turns,
    Year,
}

pub(crate) fn run(options: &Options, rounds: usize) -> Result<()> {
    if options.only == Some(Measurement::Merge) {
        return merge::run(options.records, rounds);
    }
    if options.only == Some(Measurement::Turns) {
        return turns::run(options.earlier.as_deref(), rounds);
    }
    if options.only == Some(Measurement::Current) {
        return match &options.earlier {
            Some(earlier) => current::compare_builds(earlier, rounds),
            None => current::run(rounds),
        };
    }
    if options.only != Some(Measurement::Year) {
        sink::run(options.records, options.bucket, rounds)?;
    }
    if options.only != Some(Measurement::Sink) {
        year::run(options.days, rounds)?;
    }
    Ok(())
}

/// Returns a command of logferry that runs in `directory`.
fn command(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = logferry();
    command.args(arguments).current_dir(directory);
    command
}
