//! `logferry status` as a plugin of Nagios and its relatives: a verdict in the first line and in the exit code.

use clap::Args;
use loader_pipeline::error::Exit;
use loader_pipeline::quantity::Period;
use loader_pipeline::status::{PartitionStatus, Status};

use crate::cli::out;
use crate::failure::{Failure, Outcome};
use crate::words::{counted, printable, time};

/// The status whose code, 2, means CRITICAL to a monitor.
const CRITICAL: Exit = Exit::Usage;

/// The limits of a healthy job.
#[derive(Debug, Args)]
pub(super) struct Limits {
    /// Print CRITICAL and exit with 2 if a dataset lacks more offsets than this, or if that is unknown.
    #[arg(long, value_name = "OFFSETS", value_parser = clap::value_parser!(i64).range(0..))]
    max_lag: Option<i64>,
    /// Print CRITICAL and exit with 2 if a dataset's last successful load is older than this, such as 2h.
    #[arg(long, value_name = "PERIOD")]
    max_age: Option<Period>,
}

impl Limits {
    pub(super) const fn are_set(&self) -> bool {
        self.max_lag.is_some() || self.max_age.is_some()
    }
}

/// The comparison of all datasets with the limits.
#[derive(Debug)]
pub(super) struct Verdict<'a> {
    limits: &'a Limits,
    now_ms: i64,
    datasets: usize,
    most_lag: i64,
    most_age_ms: i64,
    problems: Vec<String>,
}

impl<'a> Verdict<'a> {
    pub(super) const fn new(limits: &'a Limits, now_ms: i64) -> Self {
        Self {
            limits,
            now_ms,
            datasets: 0,
            most_lag: 0,
            most_age_ms: 0,
            problems: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, found: Result<Status, Failure>) {
        self.datasets += 1;
        match found {
            Ok(status) => {
                let problems = [self.age_problem(&status), self.lag_problem(&status)];
                self.problems.extend(
                    problems
                        .iter()
                        .flatten()
                        .map(|problem| format!("{}: {problem}", status.location)),
                );
            }
            Err(failure) => self.problems.push(failure.line()),
        }
    }

    fn age_problem(&mut self, status: &Status) -> Option<String> {
        let age_ms = status
            .last_load_ms
            .map(|last| self.now_ms.saturating_sub(last));
        self.most_age_ms = self.most_age_ms.max(age_ms.unwrap_or(0));
        let limit = self.limits.max_age?;
        match age_ms {
            None => Some("no load has succeeded".to_owned()),
            Some(age_ms) => (age_ms > limit.as_ms()).then(|| {
                format!(
                    "the last successful load, at {}, is older than {limit}",
                    time(status.last_load_ms)
                )
            }),
        }
    }

    fn lag_problem(&mut self, status: &Status) -> Option<String> {
        let lag: i64 = status
            .partitions
            .iter()
            .filter_map(|partition| partition.lag)
            .map(|lag| lag.max(0))
            .sum();
        self.most_lag = self.most_lag.max(lag);
        let limit = self.limits.max_lag?;
        if let Some(error) = &status.source_error {
            return Some(format!("the lag is unknown: {error}"));
        }
        if let Some(left) = status.unavailable.first() {
            return Some(format!(
                "the lag of {}-{} is unknown: {}",
                left.topic, left.partition, left.reason
            ));
        }
        let is_cut_off = |p: &&PartitionStatus| {
            p.end
                .is_some_and(|end| p.log_start > Some(end) || p.lag.is_some_and(|lag| lag < 0))
        };
        if let Some(partition) = status.partitions.iter().find(is_cut_off) {
            return Some(format!(
                "the log of {}-{} no longer continues the dataset",
                partition.topic, partition.partition
            ));
        }
        (lag > limit).then(|| format!("the lag of {lag} offsets is above {limit}"))
    }

    /// Prints the verdict with performance data, then the further problems.
    pub(super) fn print(&self) -> Outcome {
        // A monitor takes everything after a bar for performance data.
        let mut problems = self
            .problems
            .iter()
            .map(|problem| printable(problem).replace('|', "/"));
        let verdict = match (problems.next(), problems.len()) {
            (None, _) => format!(
                "OK: {} within the limits",
                counted(self.datasets, "dataset")
            ),
            (Some(first), 0) => format!("CRITICAL: {first}"),
            (Some(first), more) => format!("CRITICAL: {first}; and {more} more"),
        };
        out::line(&format!(
            "{verdict} | lag={} age={}s",
            self.most_lag,
            self.most_age_ms / 1000
        ))?;
        problems.try_for_each(|problem| out::line(&problem))?;
        Ok((!self.problems.is_empty()).then_some(CRITICAL))
    }
}
