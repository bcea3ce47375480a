//! `logferry status`: the verdict on one job with its details, or on many jobs at a glance.

mod details;
mod overview;
mod page;

use std::path::{Path, PathBuf};

use clap::Args;
use futures::{StreamExt as _, stream};
use loader_job::{
    Exit, HealthConfig, HealthOptions, HealthProblem, JobHealth, Period, Status, job_files,
};
use serde::Serialize;

pub(super) use self::details::print_current;
use self::overview::Overview;
use super::dataset::TopicFlag;
use super::out;
use crate::atomic_write;
use crate::failure::{Failure, Outcome};

/// The status whose code, 2, means CRITICAL to a monitor.
pub(super) const CRITICAL: Exit = Exit::Usage;

const CONCURRENT_JOBS: usize = 16;
/// The loads that a rate needs, and those in a chart.
const RATE_LOADS: usize = 2;
const CHART_LOADS: usize = 24;

/// Show whether jobs are healthy, and the state of their datasets.
///
/// For one job it prints the verdict, and then each dataset's newest run, positions and lag. For several jobs or a directory it
/// prints one line for each dataset, the worst first. A critical problem makes it exit with 2, except for a single job that has
/// no limit in a flag or in `[health]`.
#[derive(Debug, Args)]
pub(super) struct StatusCommand {
    /// Job files, or directories of them.
    #[arg(required = true)]
    job: Vec<PathBuf>,
    #[command(flatten)]
    topics: TopicFlag,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    /// Also write the verdicts to this file, as a web page with a chart for each dataset.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Override `health.max_lag`: how many offsets a dataset may be behind its topics.
    #[arg(long, value_name = "OFFSETS")]
    max_lag: Option<u64>,
    /// Override `health.max_age`: how long a load or a table's update may be overdue, such as 2h.
    #[arg(long, value_name = "PERIOD")]
    max_age: Option<Period>,
    /// Override `health.max_silence`: how long a topic may get no record.
    #[arg(long, value_name = "PERIOD")]
    max_silence: Option<Period>,
    /// With several jobs: the time after which a service that does not answer counts as a problem.
    #[arg(long, value_name = "PERIOD", default_value = "30s")]
    timeout: Period,
}

/// The JSON of one dataset of a single job.
#[derive(Serialize)]
struct JudgedStatus<'a> {
    dataset: &'a str,
    #[serde(flatten)]
    status: &'a Status,
    problems: Vec<&'a HealthProblem>,
}

impl StatusCommand {
    pub(super) async fn run(self) -> Outcome {
        match &self.job[..] {
            [file] if !file.is_dir() && self.limits().is_empty() => self.show_details(file).await,
            [file] if !file.is_dir() => self.check(file).await,
            _ => self.show_overview().await,
        }
    }

    fn limits(&self) -> HealthConfig {
        let mut limits = HealthConfig::default();
        limits.max_age = self.max_age;
        limits.max_silence = self.max_silence;
        limits.max_lag = self.max_lag;
        limits
    }

    fn options(&self, loads: usize) -> HealthOptions {
        let mut options = HealthOptions::default();
        options.limits = self.limits();
        options.loads = if self.html.is_some() {
            CHART_LOADS
        } else {
            loads
        };
        options
    }

    /// Prints the verdict on a job, and all that is known of its datasets.
    async fn show_details(&self, file: &Path) -> Outcome {
        let job = self.topics.open(file)?;
        let mut reports = Vec::new();
        let collect = |report| {
            reports.push(report);
            Ok(())
        };
        let worst = job.status().for_each(collect).await;
        let mut settings = job.config.overrides.values().chain([&job.config]);
        let has_limits = settings.any(|job| job.health.is_some_and(|limits| !limits.is_empty()));
        if reports.is_empty() && !has_limits && self.html.is_none() {
            return worst.outcome();
        }

        let known = reports
            .iter()
            .map(|report| (report.dataset.clone(), report.details.clone()));
        let health = job.health_with(self.options(0), known.collect()).await;
        let mut overview = Overview::default();
        overview.add(file, Some(&job.config), health);

        if !self.json {
            overview.print_verdict(has_limits)?;
        }
        for report in &reports {
            let dataset = &report.dataset;
            let status = &report.details;
            if self.json {
                let problems = overview.problems_of(dataset).collect();
                out::json_of(
                    report,
                    &JudgedStatus {
                        dataset,
                        status,
                        problems,
                    },
                )?;
            } else {
                let is_judged = overview.has(dataset);
                details::print(&job.config.of_dataset(dataset), dataset, status, is_judged)?;
            }
        }
        if self.json && has_limits {
            let shown = reports.iter().map(|report| report.dataset.as_str());
            overview.print_json_beyond(&shown.collect())?;
        }

        let exit = self.finish(&overview)?;
        match worst.outcome() {
            Err(failure) if has_limits && exit.is_some() => failure.print(),
            Ok(None) if has_limits => {}
            outcome => return outcome,
        }
        Ok(exit)
    }

    /// Prints only the verdict on a job, as Nagios and its relatives expect it.
    async fn check(&self, file: &Path) -> Outcome {
        let loads = if self.json { RATE_LOADS } else { 0 };
        let overview = self
            .judge(vec![Ok(file.to_owned())], self.options(loads))
            .await;
        match self.json {
            true => overview.print_json()?,
            false => overview.print_verdict(true)?,
        }
        self.finish(&overview)
    }

    async fn show_overview(&self) -> Outcome {
        let mut files = Vec::new();
        for path in &self.job {
            match path.is_dir().then(|| job_files(path)) {
                None => files.push(Ok(path.clone())),
                Some(Ok(found)) => files.extend(found.into_iter().map(Ok)),
                Some(Err(failure)) => files.push(Err((path.clone(), failure))),
            }
        }

        let mut options = self.options(RATE_LOADS);
        options.timeout = Some(self.timeout);
        let overview = self.judge(files, options).await;
        match self.json {
            true => overview.print_json()?,
            false => overview.print_table()?,
        }
        self.finish(&overview)
    }

    /// Judges the jobs side by side. A failure stands for a directory whose jobs are unknown.
    async fn judge(
        &self,
        files: Vec<Result<PathBuf, (PathBuf, Failure)>>,
        options: HealthOptions,
    ) -> Overview {
        let judge = async |file: Result<PathBuf, _>| {
            let opened = file.and_then(|file| match self.topics.open(&file) {
                Ok(job) => Ok((file, job)),
                Err(failure) => Err((file, failure)),
            });
            match opened {
                Ok((file, job)) => (file, job.health(options).await, Some(job.config)),
                Err((file, failure)) => (file, JobHealth::of_invalid(&failure), None),
            }
        };

        let mut overview = Overview::default();
        let mut judged = stream::iter(files)
            .map(judge)
            .buffer_unordered(CONCURRENT_JOBS);
        while let Some((file, health, job)) = judged.next().await {
            overview.add(&file, job.as_ref(), health);
        }
        overview
    }

    /// Writes the page, and returns the exit status for a monitor.
    fn finish(&self, overview: &Overview) -> Outcome {
        if let Some(file) = &self.html {
            atomic_write::file(file, &page::html(overview)).map_err(|error| {
                Failure::new(Exit::Usage, error)
                    .concerning(format!("cannot write {}", file.display()))
                    .try_this("give --html a file in a directory that this user may write to")
            })?;
        }
        Ok(overview.is_critical().then_some(CRITICAL))
    }
}
