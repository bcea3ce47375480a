//! `logferry load`

mod print;
mod task;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use loader_dataset::plan::Plan;
use loader_dataset::skip::Skip;
use loader_job::{LoadOptions, LoadReport, LoadSummary, Report};

use super::job_bar::JobBar;
use super::out;
use crate::failure::Outcome;
use crate::text::shell_quoted;
use crate::{shutdown, stderr};

/// Load new records into the job's dataset: one run, published with its offsets by one rename.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct LoadCommand {
    /// Job file.
    #[arg(required = true)]
    job: Option<PathBuf>,
    /// Load only the dataset of this topic, if the job has one dataset per topic.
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
    /// Continue topics that were replaced at the offsets in this file, with lines such as `page_views:0:401223`.
    #[arg(long, value_name = "FILE")]
    continue_at: Option<PathBuf>,
    /// Go on with an Iceberg table that was rolled back, replaced or has lost a file, or whose rewound rows you have deleted.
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
        let (job, bar) = JobBar::open(&self.job.unwrap_or_default(), self.json)?;
        let (config, mut options) = (&job.config, LoadOptions::default());
        (options.create, options.skips) = (self.create, self.skip);
        (options.accept_gap, options.accept_cluster) = (self.accept_gap, self.accept_cluster);
        options.continue_at = self.continue_at;
        (options.accept_table, options.stop) = (self.accept_table, shutdown::on_signal()?);
        (options.topic, options.on_yarn) = (self.topic, self.on == EngineChoice::Yarn);
        if self.dry_run || self.plan_only {
            let more = match loader_store::s3::is_bucket_uri(&config.output.dataset) {
                true => {
                    job.session()
                        .locate(&config.output.dataset)
                        .await?
                        .task_arguments()
                        .await?
                }
                false => String::new(),
            };
            let print = |report: Report<(Plan, String)>| match &report.details {
                (plan, uri) if self.plan_only => plan.tasks.iter().try_for_each(|task| {
                    out::verbatim(&format!(
                        "--plan {} --task {}{more}",
                        shell_quoted(uri),
                        task.task
                    ))
                }),
                (plan, _) if self.json => out::json_of(&report, plan),
                (plan, _) => {
                    print::print_plan(&config.of_dataset(&report.dataset), &report.dataset, plan)
                }
            };
            let plans = job.plan(options, self.plan_only);
            return plans.for_each(print).await.outcome();
        }
        let mut summary = LoadSummary::default();
        let print = |report: Report<LoadReport>| {
            let printed = bar.suspend(|| match self.json {
                true => out::json_of(&report, &report),
                false => print::print_loaded(
                    &config.of_dataset(&report.dataset),
                    &report.dataset,
                    &report.details,
                ),
            });
            if let Some(alert) = report.details.alert.filter(|_| {
                report
                    .details
                    .manifest
                    .as_ref()
                    .is_some_and(|run| run.raises_alert())
            }) {
                bar.suspend(|| super::warn(&format!("{}: {alert}", report.dataset)));
            }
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
