//! `logferry status` as a plugin of Nagios and its relatives: a verdict in the first line and in the exit code.

use clap::Args;
use loader_job::selection::select_at_source;
use loader_job::{Job, unmatched};
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::error::{Error, Exit, chain};
use loader_pipeline::maintenance::status::{Status, first_lag};
use loader_pipeline::now_ms;
use loader_pipeline::quantity::Period;
use loader_pipeline::run::load::Load;
use loader_pipeline::run::session::Session;
use loader_pipeline::run::table_names::clashing_tables;
use loader_pipeline::run::targets::{Target, at_source, has_begun};

use super::CRITICAL;
use crate::cli::out;
use crate::failure::{Failure, Outcome};
use crate::text::{counted, time};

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

    /// Judges the datasets that the next load would fill, and prints the verdict.
    pub(super) async fn judge(&self, job: Result<Job, Failure>) -> Outcome {
        let mut verdict = LimitsVerdict::new(self, now_ms());
        if let Err(failure) = async { verdict.add_job(&job?).await }.await {
            verdict.problems.push(failure.line());
        }
        verdict.print()
    }
}

/// Describes a partition that the last load has left out and that is still unavailable. That load has reset the age, which
/// therefore cannot report it.
fn still_left_out(status: &Status) -> Option<String> {
    if status.last_load_ms > status.planned_at_ms {
        return None;
    }
    let stuck = status.unavailable.iter().find(|now| {
        let mut left_out = status.left_out.iter();
        left_out.any(|then| then.topic == now.topic && then.partition == now.partition)
    })?;
    Some(format!(
        "the newest run has left out {}-{}, which is still unavailable: {}",
        stuck.topic, stuck.partition, stuck.reason
    ))
}

/// The comparison of all datasets with the limits.
#[derive(Debug)]
struct LimitsVerdict<'a> {
    limits: &'a Limits,
    now_ms: i64,
    datasets: usize,
    most_lag: Option<i64>,
    most_age_ms: Option<i64>,
    problems: Vec<String>,
}

impl<'a> LimitsVerdict<'a> {
    const fn new(limits: &'a Limits, now_ms: i64) -> Self {
        Self {
            limits,
            now_ms,
            datasets: 0,
            most_lag: None,
            most_age_ms: None,
            problems: Vec::new(),
        }
    }

    async fn add_job(&mut self, job: &Job) -> Result<(), Failure> {
        let session = &job.without_patience().session();
        let mut targets = at_source(session).await?;
        let mut clashes = clashing_tables(session, &targets.found).await;
        select_at_source(&job.config, &mut targets, &job.topics)?;
        for pattern in &targets.unmatched {
            self.problems.push(unmatched(pattern).line());
        }

        for target in targets.found {
            self.datasets += 1;
            let problems = match clashes.remove(&target.location) {
                Some(clash) => Err(clash.into()),
                None => self.problems_of(session, &target).await,
            };
            let problems = problems.unwrap_or_else(|error| vec![chain(&error)]);
            self.problems.extend(
                problems
                    .iter()
                    .map(|problem| format!("{}: {problem}", target.location)),
            );
        }
        Ok(())
    }

    async fn problems_of(
        &mut self,
        session: &Session,
        target: &Target,
    ) -> Result<Vec<String>, Error> {
        let dataset = OpenDataset::open(session, &target.location).await?;
        match dataset.status(&target.topics, session.client().await).await {
            // A new topic has no age before its first load.
            Err(Error::NoDataset { .. })
                if target.is_from_pattern(session.job()) && has_begun(session).await? =>
            {
                let lag =
                    first_lag(&session.client().await?, session.job(), &target.topics).await?;
                let excess = self.excess(lag);
                if lag > 0 {
                    // A load that cannot be planned leaves no dataset to note its failure in.
                    Load::new(session.job(), target, self.now_ms)
                        .dry_run(session)
                        .await?;
                }
                Ok(Vec::from_iter(excess))
            }
            status => status.map(|mut status| {
                // An outage passes by itself, so the age decides how long it may last.
                status
                    .failure
                    .take_if(|failure| failure.exit == Exit::Unavailable.code());
                let age = self.age_problem(&status);
                let lag = self.lag_problem(&status);
                [age, lag.or_else(|| still_left_out(&status))]
                    .into_iter()
                    .flatten()
                    .chain(super::open_problems(&status))
                    .chain(
                        status
                            .current
                            .iter()
                            .filter(|table| table.alert)
                            .flat_map(|table| table.findings.clone()),
                    )
                    .collect()
            }),
        }
    }

    fn excess(&mut self, lag: i64) -> Option<String> {
        self.most_lag = self.most_lag.max(Some(lag));
        let limit = self.limits.max_lag?;
        (lag > limit).then(|| format!("the lag of {} is above {limit}", counted(lag, "offset")))
    }

    fn age_problem(&mut self, status: &Status) -> Option<String> {
        let table = status.table.as_ref();
        if let Some(error) = table.and_then(|table| table.error.as_ref()) {
            return Some(format!("its table cannot be used: {error}"));
        }
        let current = status.current.as_ref();
        if let Some(error) = current.and_then(|table| table.error.as_ref()) {
            return Some(format!("its current-state table cannot be used: {error}"));
        }
        // A load whose run has not reached the table has not succeeded.
        let last_ms = current
            .and_then(|table| table.pending_since_ms)
            .or_else(|| table?.pending_since_ms)
            .or(status.last_load_ms);
        let age_ms = last_ms.map(|last| self.now_ms.saturating_sub(last));
        self.most_age_ms = self.most_age_ms.max(age_ms);
        let limit = self.limits.max_age?;
        match age_ms {
            None => Some("no load has succeeded".to_owned()),
            Some(age_ms) => (age_ms > limit.as_ms()).then(|| {
                format!(
                    "the last successful load, at {}, is older than {limit}",
                    time(last_ms)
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
        let stuck = status
            .unavailable
            .first()
            .map(|stuck| format!("{}-{}: {}", stuck.topic, stuck.partition, stuck.reason));
        match status
            .source_error
            .clone()
            .or(stuck)
            .or_else(|| status.stale_copies.first().map(ToString::to_string))
        {
            Some(cause) => self
                .limits
                .max_lag
                .map(|_| format!("the lag is unknown: {cause}")),
            None => self.excess(
                lag.saturating_add_unsigned(
                    status
                        .table
                        .as_ref()
                        .map_or(0, |table| table.pending_offsets),
                ),
            ),
        }
    }

    /// Prints the verdict with performance data, then the further problems.
    fn print(&self) -> Outcome {
        // A monitor takes everything after a bar for performance data.
        let mut problems = self
            .problems
            .iter()
            .map(|problem| problem.replace('|', "/"));
        let verdict = match (problems.next(), problems.len()) {
            (None, _) => format!(
                "OK: {} within the limits",
                counted(self.datasets, "dataset")
            ),
            (Some(first), 0) => format!("CRITICAL: {first}"),
            (Some(first), more) => format!("CRITICAL: {first}; and {more} more"),
        };
        let unknown = || "U".to_owned();
        let lag = self.most_lag.map_or_else(unknown, |lag| lag.to_string());
        let age = self
            .most_age_ms
            .map_or_else(unknown, |ms| format!("{}s", ms / 1000));
        out::line(&format!("{verdict} | lag={lag} age={age}"))?;
        problems.try_for_each(|problem| out::line(&problem))?;
        Ok((!self.problems.is_empty()).then_some(CRITICAL))
    }
}
