//! `logferry load`

mod continuous;
mod print;
mod standby;
mod task;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use indicatif::ProgressBar;
use loader_dataset::plan::Plan;
use loader_dataset::skip::Skip;
use loader_job::{Job, LoadOptions, LoadReport, LoadSummary, Report};

use super::job_bar::JobBar;
use super::out;
use crate::failure::{Failure, Outcome};
use crate::text::shell_quoted;
use crate::{shutdown, stderr};

/// Load a job's new records, and publish them together with their offsets as the dataset's next run.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct LoadCommand {
    /// Job file.
    #[arg(required = true)]
    job: Option<PathBuf>,
    /// Load only the dataset of this topic, or those that a pattern matches.
    #[arg(long)]
    topic: Option<String>,
    /// Create the dataset if it does not exist yet.
    #[arg(long)]
    create: bool,
    /// Continue even if offsets are gone from the source (retention, truncation, a recreated topic), and
    /// record the gap in the manifest.
    #[arg(long)]
    accept_gap: bool,
    /// Load from a cluster that is new to the dataset although this job has loaded from another one.
    #[arg(long)]
    accept_cluster: bool,
    /// Continue recreated or moved topics at the offsets in this file, which has lines such as `page_views:0:401223`.
    #[arg(long, value_name = "FILE")]
    continue_at: Option<PathBuf>,
    /// Continue although the Iceberg table was rolled back or replaced, or has lost a file. After a rewind, it confirms
    /// that you have deleted the rewound rows yourself.
    #[arg(long)]
    accept_table: bool,
    /// Skip these offsets and record that in the manifest; END is exclusive. May be repeated.
    #[arg(long, value_name = "TOPIC-PARTITION@FIRST..END")]
    skip: Vec<Skip>,
    /// Print the plan and the inferred columns, and do nothing.
    #[arg(long, conflicts_with = "plan_only")]
    dry_run: bool,
    /// Store the plan for `load task` and exit; the next `load` assembles and publishes the run.
    #[arg(long)]
    plan_only: bool,
    /// The place where the tasks run.
    #[arg(
        long,
        value_name = "ENGINE",
        default_value = "local",
        conflicts_with = "plan_only"
    )]
    on: EngineChoice,
    #[command(flatten)]
    continuous: continuous::ContinuousFlags,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    task: Option<TaskCommand>,
}

#[derive(Debug, Subcommand)]
enum TaskCommand {
    Task(task::Task),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum EngineChoice {
    /// The cores of this machine.
    Local,
    /// Containers of a Hadoop cluster, through its `mapred streaming`.
    Yarn,
}

impl LoadCommand {
    pub(super) async fn run(self) -> Outcome {
        if let Some(TaskCommand::Task(task)) = self.task {
            return task.run().await;
        }

        let file = self.job.clone().unwrap_or_default();
        if let Some(every) = self.continuous.every {
            return Box::pin(self.continuous.run(file, self.options()?, every, self.json)).await;
        }
        let (job, bar) = JobBar::open(&file, self.json)?;
        let options = self.options()?;
        if self.dry_run || self.plan_only {
            self.plan(&job, options).await
        } else {
            self.load(&job, options, &bar).await
        }
    }

    fn options(&self) -> Result<LoadOptions, Failure> {
        let mut options = LoadOptions::default();
        options.topic.clone_from(&self.topic);
        options.create = self.create;
        options.accept_gap = self.accept_gap;
        options.accept_cluster = self.accept_cluster;
        options.accept_table = self.accept_table;
        options.continue_at.clone_from(&self.continue_at);
        options.skips.clone_from(&self.skip);
        options.on_yarn = self.on == EngineChoice::Yarn;
        options.stop = shutdown::on_signal()?;
        Ok(options)
    }

    /// Prints each dataset's plan, or stores it and prints the arguments of its tasks.
    async fn plan(&self, job: &Job, options: LoadOptions) -> Outcome {
        // A task has no job file, so its arguments must lead it to the bucket.
        let dataset = &job.config.output.dataset;
        let mut store_arguments = String::new();
        if loader_store::s3::is_bucket_uri(dataset) {
            let place = job.without_patience().session().locate(dataset).await?;
            store_arguments = place.task_arguments().await?;
        }

        let print = |report: Report<(Plan, String)>| {
            let (plan, uri) = &report.details;
            if self.plan_only {
                let uri = shell_quoted(uri);
                let mut tasks = plan.tasks.iter().map(|task| task.task);
                tasks.try_for_each(|task| {
                    out::verbatim(&format!("--plan {uri} --task {task}{store_arguments}"))
                })
            } else if self.json {
                out::json_of(&report, plan)
            } else {
                let config = job.config.of_dataset(&report.dataset);
                print::print_plan(&config, &report.dataset, plan)
            }
        };
        let plans = job.plan(options, self.plan_only);
        plans.for_each(print).await.outcome()
    }

    async fn load(&self, job: &Job, options: LoadOptions, bar: &ProgressBar) -> Outcome {
        let mut summary = LoadSummary::default();
        let print = |report: Report<LoadReport>| {
            let printed = bar.suspend(|| print::print_report(job, &report, self.json));
            bar.inc(1);
            summary.add(report);
            printed
        };
        let outcome = job.load(options).for_each(print).await.outcome();
        if summary.datasets.len() < 2 {
            return outcome;
        }

        // The summary is the last line, after every error.
        let exit = outcome.unwrap_or_else(|failure| {
            failure.print();
            Some(failure.exit())
        });
        stderr::line(&summary.to_string());
        Ok(exit)
    }
}
