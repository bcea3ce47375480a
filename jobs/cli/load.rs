//! `logferry load`

use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker_client::protocol::ids::TopicName;
use clap::{Args, Subcommand};
use loader_pipeline::config::{EngineConfig, JobConfig};
use loader_pipeline::error::{Error, Exit};
use loader_pipeline::load::{Accepted, Load, Outcome as Loaded, run_task, store_patience};
use loader_pipeline::manifest::{AcceptedGap, Manifest};
use loader_pipeline::plan::Plan;
use loader_pipeline::schema::TableSchema;
use loader_pipeline::skip::Skip;
use loader_store::StoreConfig;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::out::Form;
use super::{columns, out};
use crate::failure::{Failure, Outcome, Worst};
use crate::words::{counted, shell_quoted};
use crate::{config, progress, shutdown};

/// Load new records into the job's dataset: one run, published with its offsets by one rename.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct LoadCommand {
    /// Job file.
    #[arg(required = true)]
    job: Option<PathBuf>,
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
    /// Skip these offsets and record that in the manifest; END is exclusive. May be repeated.
    #[arg(long, value_name = "TOPIC-PARTITION@FIRST..END")]
    skip: Vec<Skip>,
    /// Print the plan and the inferred columns, and do nothing.
    #[arg(long, conflicts_with = "plan_only")]
    dry_run: bool,
    /// Store the plan for `load task` and exit; the next `load` assembles and publishes the run.
    #[arg(long)]
    plan_only: bool,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    task: Option<TaskCommand>,
}

#[derive(Debug, Subcommand)]
enum TaskCommand {
    /// Run one task of a stored plan, on any machine; it may be repeated.
    Task {
        /// The plan.json of a staging directory, as `load --plan-only` prints it.
        #[arg(long)]
        plan: String,
        /// Number of the task.
        #[arg(long)]
        task: u32,
        /// Maximum number of attempts.
        #[arg(long, default_value_t = 1)]
        attempts: u32,
    },
}

/// The result of a load, for `--json`.
#[derive(Debug, Serialize)]
struct LoadReport<'a> {
    dataset: &'a str,
    outcome: &'static str,
    exit: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    manifest: Option<&'a Manifest>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl LoadCommand {
    pub(super) async fn run(self) -> Outcome {
        if let Some(TaskCommand::Task {
            plan,
            task,
            attempts,
        }) = self.task
        {
            // A signal ends the process at once, because an attempt needs no clean-up.
            let store = StoreConfig {
                patience: store_patience(&EngineConfig::default(), &CancellationToken::new()),
                ..StoreConfig::default()
            };
            let progress = progress::for_stderr(self.json);
            run_task(&plan, task, &store, attempts, progress).await?;
            return Ok(None);
        }
        let job = config::read_job(self.job.as_deref().unwrap_or_else(|| Path::new("")))?;
        if let Some(skip) = self
            .skip
            .iter()
            .find(|skip| !job.source.topics.contains(&skip.topic.to_string()))
        {
            return Err(Failure::usage(format!(
                "cannot skip {skip}: the job does not load that topic"
            ))
            .try_this("name one of `source.topics`"));
        }
        let datasets = datasets(&job)?;
        let form = Form::new(self.json, datasets.len());
        let stop = shutdown::on_signal()?;
        let patience = store_patience(&job.engine, &stop);
        let mut worst = Worst::default();
        for (location, topics) in datasets {
            if stop.is_cancelled() {
                worst.add(Err(Error::Stopped.into()));
                break;
            }
            let load = Load {
                job: job.clone(),
                topics,
                location,
                create: self.create,
                accept_gap: self.accept_gap,
                progress: progress::for_stderr(self.json),
                stop: stop.clone(),
                patience: patience.clone(),
                now_ms: now_ms(),
            };
            worst.add(self.one(&load, form).await);
        }
        worst.outcome()
    }

    /// The exceptions that concern one dataset.
    fn accepted(&self, load: &Load) -> Accepted {
        let mut accepted = Accepted::default();
        accepted.new_cluster = self.accept_cluster;
        accepted.skips.extend(
            self.skip
                .iter()
                .filter(|skip| load.topics.contains(&skip.topic))
                .cloned(),
        );
        accepted
    }

    async fn one(&self, load: &Load, form: Form) -> Outcome {
        let accepted = self.accepted(load);
        if self.dry_run {
            let plan = load.dry_run_with(&accepted).await?;
            form.print(&plan, || print_plan(load, &plan))?;
            return Ok(None);
        }
        if self.plan_only {
            if let Some((plan, uri)) = load.plan_only_with(&accepted).await? {
                for task in &plan.tasks {
                    out::line(&format!(
                        "--plan {} --task {}",
                        shell_quoted(&uri),
                        task.task
                    ))?;
                }
            }
            return Ok(None);
        }
        let result = load.run_with(&accepted).await;
        let text = || {
            result
                .iter()
                .try_for_each(|loaded| print_loaded(load, loaded))
        };
        form.print(&report(load, &result), text)?;
        Ok(result?.exit())
    }
}

/// The datasets of a job: one, or with `{topic}` in its path one a topic.
///
/// # Errors
/// Fails if a topic name is invalid.
pub(super) fn datasets(job: &JobConfig) -> Result<Vec<(String, Vec<TopicName>)>, Failure> {
    let topics = job
        .source
        .topics
        .iter()
        .map(|name| {
            TopicName::new(name.clone()).map_err(|e| Failure::usage(format!("`{name}`: {e}")))
        })
        .collect::<Result<Vec<_>, _>>()?;
    if topics.is_empty() {
        return Err(Failure::usage("`source.topics` is empty"));
    }
    let path = &job.output.dataset;
    if path.contains("{topic}") {
        let one = |topic: TopicName| (path.replace("{topic}", topic.as_str()), vec![topic]);
        return Ok(topics.into_iter().map(one).collect());
    }
    Ok(vec![(path.clone(), topics)])
}

fn gap_line(gap: &AcceptedGap) -> String {
    format!(
        "{}-{}: accepted gap, continues at offset {} after {}",
        gap.topic, gap.partition, gap.start, gap.previous_end
    )
}

fn print_plan(load: &Load, plan: &Plan) -> std::io::Result<()> {
    out::line(&format!("dataset {}", load.location))?;
    if !plan.is_worth_publishing() {
        out::line("nothing to do")?;
    }
    for partition in plan
        .partitions
        .iter()
        .filter(|p| p.start < p.end || p.previous.is_none())
    {
        out::line(&format!(
            "  {}-{}: offsets {} to {} ({})",
            partition.topic,
            partition.partition,
            partition.start,
            partition.end,
            partition.end - partition.start
        ))?;
    }
    for gap in &plan.accepted_gaps {
        out::line(&format!("  {}", gap_line(gap)))?;
    }
    for skip in &plan.skips {
        out::line(&format!("  skipped: {skip}"))?;
    }
    for left in &plan.left_out {
        out::line(&format!(
            "  {}-{}: left out: {}",
            left.topic, left.partition, left.reason
        ))?;
    }
    for task in &plan.tasks {
        let ranges: Vec<String> = task
            .ranges
            .iter()
            .map(|r| format!("{}-{} [{}, {})", r.topic, r.partition, r.start, r.end))
            .collect();
        out::line(&format!("  task {}: {}", task.task, ranges.join(", ")))?;
    }
    print_inferred(load, &plan.schema)
}

fn print_inferred(load: &Load, schema: &TableSchema) -> std::io::Result<()> {
    if load.job.schema.is_none() {
        out::line(
            "# The job declares no columns. To keep exactly these, paste them into its file:",
        )?;
        out::line(&columns::as_toml(schema))?;
    }
    Ok(())
}

fn print_loaded(load: &Load, loaded: &Loaded) -> std::io::Result<()> {
    let location = &load.location;
    match loaded {
        Loaded::Published(manifest) => {
            let counts = manifest.counts();
            out::line(&format!(
                "{location}/{}: {} in {}, {} rejected, {} skipped",
                manifest.number.directory(),
                counted(counts.rows, "row"),
                counted(manifest.files.len(), "file"),
                counts.rejected,
                counted(counts.tombstones_skipped, "tombstone")
            ))?;
            columns::print_untaken(&manifest.untaken)?;
            for gap in &manifest.accepted_gaps {
                out::line(&gap_line(gap))?;
            }
            for left in &manifest.left_out {
                out::line(&format!(
                    "left out {}-{}: {}",
                    left.topic, left.partition, left.reason
                ))?;
            }
            if manifest.partial {
                out::line("the time budget ended first; the rest follows with the next run")?;
            }
            if manifest.previous.is_none() {
                print_inferred(load, &manifest.schema)?;
            }
        }
        Loaded::Nothing(left_out) => {
            out::line(&format!("{location}: nothing to do"))?;
            for left in left_out {
                out::line(&format!(
                    "left out {}-{}: {}",
                    left.topic, left.partition, left.reason
                ))?;
            }
        }
        Loaded::OutOfTime => {
            out::line(&format!(
                "{location}: the time budget ended before a task was done"
            ))?;
        }
    }
    Ok(())
}

fn report<'a>(load: &'a Load, result: &'a Result<Loaded, Error>) -> LoadReport<'a> {
    let (outcome, manifest, exit) = match result {
        Ok(loaded) => {
            let exit = loaded.exit();
            match loaded {
                Loaded::Published(manifest) => ("published", Some(&**manifest), exit),
                Loaded::Nothing(_) => ("nothing", None, exit),
                Loaded::OutOfTime => ("out_of_time", None, exit),
            }
        }
        Err(error) => ("failed", None, Some(error.exit())),
    };
    LoadReport {
        dataset: &load.location,
        outcome,
        exit: exit.map_or(0, Exit::code),
        manifest,
        error: result
            .as_ref()
            .err()
            .map(|e| loader_pipeline::error::chain(e)),
    }
}

/// Returns the plan time. A load's output depends on no other reading of the clock.
pub(super) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// Returns a progress listener that prints nothing.
pub(super) fn quiet() -> Arc<dyn loader_pipeline::progress::Progress> {
    Arc::new(loader_pipeline::progress::Quiet)
}
