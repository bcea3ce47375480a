//! `logferry load`

mod hooks;
pub(super) mod metrics;
mod print;
mod report;
mod task;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use clap::{Args, Subcommand, ValueEnum};
use loader_dataset::manifest::Manifest;
use loader_dataset::skip::Skip;
use loader_pipeline::error::{Error, Exit};
use loader_pipeline::followers::{hive, iceberg};
use loader_pipeline::maintenance::maintain::Maintenance;
use loader_pipeline::run::load::{Load, Outcome as Loaded, store_patience};
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::{self, Target};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::report::{FinishedLoad, Summary, TableUpdate};
use super::out::{self, ReportFormat};
use crate::failure::{Failure, Outcome, Worst};
use crate::progress::{self, SideBySide, StepBar};
use crate::text::shell_quoted;
use crate::{config, shutdown, stderr};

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
        let job = config::read_job_file(self.job.as_deref().unwrap_or_else(|| Path::new("")))?;
        let stop = shutdown::on_signal()?;
        let mut session = Session::new(&job, store_patience(&job.engine, &stop));
        if self.on == EngineChoice::Yarn {
            session = session.on_yarn()?;
        }
        let (mut worst, mut summary, started) =
            (Worst::default(), Summary::default(), Instant::now());
        let found = stop
            .run_until_cancelled(self.loads(&session, &stop, &mut worst))
            .await;
        let loads = found.unwrap_or_else(|| Err(Error::Stopped.into()));
        if self.dry_run || self.plan_only {
            self.plan_all(&session, &loads?, &mut worst).await;
            return worst.outcome();
        }
        match loads {
            Ok(loads) => {
                self.load_all(&session, loads, &mut summary, &mut worst)
                    .await;
            }
            Err(failure) => worst.add(Err(failure)),
        }
        stop.run_until_cancelled(Box::pin(self.maintain(&session, &summary, &mut worst)))
            .await;
        if let Some(config) = &job.metrics {
            worst.add_aside(metrics::write(
                &config.file,
                &job.name,
                &summary,
                worst.exit(),
                started.elapsed(),
            ));
        }
        if let Some(config) = &job.hooks {
            worst.add_aside(hooks::run(config, &job.name, &summary, &worst).await);
        }
        let outcome = worst.outcome();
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

    /// Returns one load for each dataset. A pattern without a topic is a failure that holds up no other.
    async fn loads(
        &self,
        session: &Session,
        stop: &CancellationToken,
        worst: &mut Worst,
    ) -> Result<Vec<Load>, Failure> {
        let targets = targets::at_source(session).await?;
        let is_loaded = |skip: &&Skip| {
            targets
                .found
                .iter()
                .any(|target| target.topics.contains(&skip.topic))
        };
        if let Some(skip) = self.skip.iter().find(|skip| !is_loaded(skip)) {
            return Err(Failure::usage(format!(
                "cannot skip {skip}: the job does not load that topic"
            ))
            .try_this("name one of `source.topics`"));
        }
        for pattern in &targets.unmatched {
            worst.add(Err(unmatched(pattern)));
        }
        let has_begun = !self.create && targets::has_begun(session).await?;
        let load = |target: Target| {
            let mut load = load_of(session, &target);
            load.create = self.create || (has_begun && target.is_from_pattern(session.job()));
            (load.accept_gap, load.accept_cluster) = (self.accept_gap, self.accept_cluster);
            load.accept_table = self.accept_table;
            load.skips.clone_from(&self.skip);
            load.skips
                .retain(|skip| target.topics.contains(&skip.topic));
            load.stop = stop.clone();
            load
        };
        Ok(targets.found.into_iter().map(load).collect())
    }

    /// Maintains the tables for which `iceberg.maintain_every` has passed.
    async fn maintain(&self, session: &Session, summary: &Summary, worst: &mut Worst) {
        for result in summary
            .datasets
            .iter()
            .filter(|result| result.iceberg.is_some())
        {
            let (dataset, bar) = (&result.dataset, StepBar::new(self.json));
            let maintained = async {
                let (place, maintenance) = (
                    session.locate(dataset).await?,
                    Maintenance::new(session, &bar, now_ms()),
                );
                if maintenance.is_due(&place).await {
                    let report = maintenance.run(&place).await;
                    bar.clear();
                    if let Some(steps) =
                        super::maintain::steps(&report?, false).filter(|_| !self.json)
                    {
                        out::line(&format!("maintained {dataset}: {steps}"))?;
                    }
                }
                Ok::<_, Failure>(())
            };
            worst.add_aside(maintained.await.map_err(|failure| {
                failure.concerning(format!("cannot maintain the table of {dataset}"))
            }));
        }
    }

    async fn plan_all(&self, session: &Session, loads: &[Load], worst: &mut Worst) {
        let form = ReportFormat::of_job(self.json, session.job(), loads.len());
        for load in loads {
            if load.stop.is_cancelled() {
                worst.add(Err(Error::Stopped.into()));
                break;
            }
            worst.add(
                self.plan(session, load, form)
                    .await
                    .map_err(|failure| naming(load, failure)),
            );
        }
    }

    async fn plan(&self, session: &Session, load: &Load, form: ReportFormat) -> Outcome {
        if self.dry_run {
            let plan = match load.dry_run(session).await {
                Err(Error::NoRecords { .. }) => return Ok(None),
                plan => plan?,
            };
            form.print(&plan, || print::print_plan(load, &plan))?;
        } else if let Some((plan, uri)) = load.plan_only(session).await? {
            for task in &plan.tasks {
                out::verbatim(&format!(
                    "--plan {} --task {}",
                    shell_quoted(&uri),
                    task.task
                ))?;
            }
        }
        Ok(None)
    }

    /// Loads the datasets side by side, and reports them in the job's order.
    async fn load_all(
        &self,
        session: &Session,
        loads: Vec<Load>,
        summary: &mut Summary,
        worst: &mut Worst,
    ) {
        let form = ReportFormat::of_job(self.json, session.job(), loads.len());
        let several = (loads.len() > 1).then(|| SideBySide::new(self.json, loads.len()));
        let turns = Arc::new(Semaphore::new(session.datasets_at_once()));
        let mut running = Vec::new();
        for mut load in loads {
            load.progress = match &several {
                Some(several) => several.dataset(&load.location),
                None => progress::on_stderr(self.json),
            };
            let mut own = JoinSet::new();
            own.spawn(load_in_turn(session.clone(), load, Arc::clone(&turns)));
            running.push(own);
        }
        for mut own in running {
            match own.join_next().await {
                Some(Ok(ended)) => {
                    let report = || ended.report(form, summary, worst);
                    match &several {
                        Some(several) => several.ended(report),
                        None => report(),
                    }
                }
                Some(Err(panicked)) => worst.add(Err(Failure::new(Exit::Failed, panicked))),
                None => {}
            }
        }
    }
}

/// Loads one dataset, then brings its table up to date.
async fn load_in_turn(session: Session, mut load: Load, turns: Arc<Semaphore>) -> FinishedLoad {
    let _turn = turns.acquire().await;
    load.now_ms = now_ms();
    let loaded = match load.stop.is_cancelled() {
        true => Err(Error::Stopped),
        false => load.run(&session).await,
    };
    let updated = match &loaded {
        _ if load.job.hive.is_none() && load.job.iceberg.is_none() => Ok(TableUpdate::default()),
        // A table can catch up while the source is down, but not without its dataset.
        Err(
            Error::Stopped
            | Error::Store(_)
            | Error::NoDataset { .. }
            | Error::PublishUnknown { .. },
        ) => Ok(TableUpdate::default()),
        Err(_) => Ok(update_table(&session, &load, None)
            .await
            .unwrap_or_default()),
        Ok(Loaded::Published(run)) => update_table(&session, &load, Some(run)).await,
        Ok(_) => update_table(&session, &load, None).await,
    };
    FinishedLoad {
        load,
        loaded,
        updated,
    }
}

async fn update_table(
    session: &Session,
    load: &Load,
    published: Option<&Manifest>,
) -> Result<TableUpdate, Error> {
    let place = session.locate(&load.location).await?;
    let update = async {
        let mut update = TableUpdate {
            hive: hive::register(session.hive(), &place).await?,
            iceberg: None,
        };
        if load.job.iceberg.is_some() {
            update.iceberg = iceberg::follow(session.iceberg(), &place, published).await?;
        }
        Ok(update)
    };
    load.stop
        .run_until_cancelled(update)
        .await
        .unwrap_or_else(|| {
            Err(Error::Refused {
                problem: "a signal stopped the update".to_owned(),
                remedy: "load again".to_owned(),
            })
        })
}

/// Adds the dataset to a failure, if the job has one per topic.
fn naming(load: &Load, failure: Failure) -> Failure {
    match load.location == load.job.output.dataset {
        true => failure,
        false => failure.concerning(format!("cannot load {}", load.location)),
    }
}

/// Returns a quiet load of one dataset that creates nothing and accepts nothing.
pub(super) fn load_of(session: &Session, target: &Target) -> Load {
    Load::new(session.job(), target, now_ms())
}

/// The failure of a pattern that selects no topic.
pub(super) fn unmatched(pattern: &str) -> Failure {
    Failure::usage(format!("the pattern `{pattern}` selects no topic"))
        .try_this("check `source.topics` and `source.exclude`; only `*` and `?` are special, and `logferry topics` lists the topics")
}

/// Returns the plan time. A load's output depends on no other reading of the clock.
pub(super) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
