//! The operations on a job's datasets between their loads.

use std::time::Duration;

use broker_client::selection::placeholder_value;
use jiff::civil::Date;
use loader_dataset::commit::prune::{Keep, PruneOptions, PruneReport};
use loader_dataset::layout::RunNumber;
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::error::{Error, Exit};
use loader_pipeline::followers::hive;
use loader_pipeline::job::JobConfig;
use loader_pipeline::job::placeholders::{TOPIC, placeholder};
use loader_pipeline::maintenance::convert::{Conversion, ConversionReport};
use loader_pipeline::maintenance::prune_days::{PrunedFiles, prune_days};
use loader_pipeline::maintenance::rewind::{Rewind, RewindReport};
use loader_pipeline::maintenance::verify::{Problem, VerifyOptions, VerifyReport, verify_with};
use loader_pipeline::now_ms;
use loader_pipeline::run::conversion::{awaited_datasets, require_finished};
use loader_pipeline::run::targets::{Target, at_source};

use crate::failure::{Failure, Outcome, Worst};
use crate::health::read_status;
use crate::load::metrics;
use crate::operation::{Operation, Report};
use crate::selection::ALL_TOPICS;
use crate::text::counted;
use crate::{
    Job, Maintenance, MaintenanceReport, MissingRuns, RetryOptions, RetryReport, RunLoss, Status,
};

/// The options of `logferry rewind`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RewindOptions {
    /// The topic of the dataset, if the job has one dataset per topic.
    pub topic: Option<String>,
    /// Jobs that reach the other clusters from which the runs were loaded.
    pub other_jobs: Vec<JobConfig>,
    /// Forgets the partitions that appear only in the rewound runs.
    pub forget: bool,
    /// Rewinds runs with erased rows too, which the next load then stores again.
    pub allow_erased: bool,
    /// Rewinds even if the table has rows of these runs that cannot be found.
    pub accept_table: bool,
    /// Checks everything and changes nothing.
    pub dry_run: bool,
}

impl Job {
    /// Reads the state of each dataset, of its table and of its source.
    pub fn status(&self) -> Operation<'_, Report<Status>> {
        Operation::new(move |results| async move {
            let mut datasets = self.without_patience().datasets(None).await?;
            // The store does not know the topics of a shared dataset. If the source is down, the status says so.
            if !self.config.output.dataset.contains(TOPIC)
                && let Some((_, any)) = datasets.first()
                && let Ok(targets) = at_source(&any.session.clone()).await
            {
                for (stored, _) in &mut datasets {
                    let found = targets
                        .found
                        .iter()
                        .find(|at| at.location == stored.location);
                    *stored = found.unwrap_or(stored).clone();
                }
            }
            let read = |target: Target, dataset: OpenDataset| async move {
                Ok((read_status(&dataset, &target.topics).await?, Ok(None)))
            };
            Ok(self.in_turn("read", datasets, results, read).await)
        })
    }

    /// Proves from the stored files that no record is missing or duplicated. A problem is a failure.
    pub fn verify(&self, options: VerifyOptions) -> Operation<'_, Report<VerifyReport>> {
        let verify = move |target: Target, dataset: OpenDataset| async move {
            let report = verify_with(dataset.session.iceberg(), &dataset.place, options).await?;
            let mut outcome = outcome_of_proof(&report, &target.location);
            // Whoever takes the copy for complete may delete the old dataset next.
            if outcome.is_ok()
                && let Err(unfinished) = require_finished(&dataset.session, &dataset.place).await
            {
                outcome = Err(unfinished.into());
            }
            Ok((report, outcome))
        };
        Operation::new(move |mut results| async move {
            let datasets = self.datasets(None).await?;
            self.add_awaited(&mut results.worst).await?;
            Ok(self.in_turn("verify", datasets, results, verify).await)
        })
    }

    /// Adds a failure for each dataset that a conversion has yet to create.
    pub(crate) async fn add_awaited(&self, worst: &mut Worst) -> Result<(), Failure> {
        for waiting in awaited_datasets(&self.session(), &self.topics).await? {
            worst.add(Err(waiting.into()));
        }
        Ok(())
    }

    /// Undoes the runs after run `to` in one dataset and its table, so that the next load reads their offsets again.
    pub fn rewind(&self, to: u64, options: RewindOptions) -> Operation<'_, Report<RewindReport>> {
        Operation::new(move |mut results| async move {
            let (target, dataset) = self.only_dataset(options.topic.as_deref()).await?;
            require_finished(&dataset.session, &dataset.place).await?;
            let mut rewind = Rewind::new(dataset.session.job().clone(), RunNumber(to), now_ms());
            (rewind.forget, rewind.dry_run) = (options.forget, options.dry_run);
            (rewind.other_jobs, rewind.allow_erased) = (options.other_jobs, options.allow_erased);
            rewind.accept_table = options.accept_table;
            let (details, lag) = rewind.run_on(&dataset).await.map_err(|error| match error {
                Error::Fenced { .. } => {
                    Failure::from(error).try_this("look at `logferry status`, then rewind again")
                }
                other => other.into(),
            })?;
            results.report(Report {
                dataset: target.location,
                details,
                is_one_of_several: false,
            });
            lag.map_or(Ok(results.worst), |error| Err(error.into()))
        })
    }

    /// Decodes the stored rejected records with the job's present settings, and publishes those that now fit. It needs no broker.
    pub fn retry(&self, options: RetryOptions) -> Operation<'_, Report<RetryReport>> {
        Operation::new(move |results| async move {
            let (options, job) = (&options, &self.config);
            let retry = |target: Target, dataset: OpenDataset| async move {
                require_finished(&dataset.session, &dataset.place).await?;
                let (report, lag) = options.run(&dataset).await.map_err(|error| match error {
                    Error::Fenced { .. } => {
                        Failure::from(error).try_this("retry again; nothing was changed")
                    }
                    other => other.into(),
                })?;
                if let Some(config) = job.metrics.as_ref().filter(|_| report.published.is_some()) {
                    metrics::update_alert(&config.file, &job.name, &target.location, report.alert);
                }
                let exit = (report.alert.is_some() && !options.dry_run).then_some(Exit::Partial);
                Ok((report, lag.map_or(Ok(exit), |error| Err(error.into()))))
            };
            Ok(self
                .in_turn(
                    "retry",
                    self.datasets(options.topic.as_deref()).await?,
                    results,
                    retry,
                )
                .await)
        })
    }

    /// Deletes the data of the old runs of plain datasets. The backup of a compacted topic keeps all its runs.
    pub fn prune_runs(&self, keep: Keep, dry_run: bool) -> Operation<'_, Report<PruneReport>> {
        self.on_each("prune", move |_, dataset| async move {
            let options = PruneOptions {
                keep: match dataset.may_prune().await? {
                    true => keep,
                    // This keeps every run, but still finishes an interrupted prune.
                    false => Keep::Younger(Duration::MAX),
                },
                dry_run,
                now_ms: now_ms(),
            };
            let report = hive::prune(dataset.session.hive(), &dataset.place, options).await?;
            Ok((report, Ok(None)))
        })
    }

    /// Deletes the files of plain datasets whose event times are all before a day in the grouping's zone.
    pub fn prune_days(&self, before: Date, dry_run: bool) -> Operation<'_, Report<PrunedFiles>> {
        self.on_each("prune", move |_, dataset| async move {
            Ok((prune_days(&dataset, before, dry_run).await?, Ok(None)))
        })
    }

    /// Gives up the runs whose directories are lost.
    pub fn prune_missing(&self, loss: RunLoss) -> Operation<'_, Report<MissingRuns>> {
        self.on_each("prune", move |_, dataset| {
            let loss = loss.clone();
            async move { Ok((loss.accept(&dataset).await?, Ok(None))) }
        })
    }

    /// Merges the small files of each table, and expires its old rows and snapshots.
    pub fn maintain(&self, maintenance: Maintenance) -> Operation<'_, Report<MaintenanceReport>> {
        self.maintain_topic(maintenance, None)
    }

    /// Like [`Self::maintain`]. `topic` selects one dataset.
    pub fn maintain_topic<'a>(
        &'a self,
        maintenance: Maintenance,
        topic: Option<&'a str>,
    ) -> Operation<'a, Report<MaintenanceReport>> {
        Operation::new(move |results| async move {
            let maintain =
                move |_, dataset| async move { Ok((maintenance.run(&dataset).await?, Ok(None))) };
            Ok(self
                .in_turn("maintain", self.datasets(topic).await?, results, maintain)
                .await)
        })
    }

    /// Copies the plain datasets at `from`, which has the job's placeholder if there is one, into the job's tables.
    pub fn convert<'a>(&'a self, from: &'a str) -> Operation<'a, Report<ConversionReport>> {
        self.copy_datasets(from, false, None)
    }

    /// Like [`Self::convert`], but gives the rows the job's columns. `topic` selects one dataset.
    pub fn reshape<'a>(
        &'a self,
        from: &'a str,
        topic: Option<&'a str>,
    ) -> Operation<'a, Report<ConversionReport>> {
        self.copy_datasets(from, true, topic)
    }

    fn copy_datasets<'a>(
        &'a self,
        from: &'a str,
        reshapes: bool,
        topic: Option<&'a str>,
    ) -> Operation<'a, Report<ConversionReport>> {
        Operation::new(move |results| async move {
            let (mut old, session, name) =
                (self.clone(), &self.session(), placeholder(&self.config));
            from.clone_into(&mut old.config.output.dataset);
            if placeholder(&old.config) != name {
                return Err(Failure::usage(
                    "--from and `output.dataset` must both have the same placeholder, or none",
                )
                .try_this("pass the old job's `output.dataset` as it is"));
            }
            let mut datasets = old.datasets(topic).await?;
            let new = &self.config.output.dataset;
            let moved = |location: &str, from: &str, to: &str| {
                let value =
                    name.and_then(|name| Some((name, placeholder_value(from, name, location)?)));
                value.map_or_else(|| to.to_owned(), |(name, value)| to.replace(name, value))
            };

            // A load would begin the other datasets by itself, once one of a pattern exists.
            let all = old.datasets(Some(ALL_TOPICS)).await?;
            for (target, old) in &all {
                if all.len() > 1
                    && let Ok(to) = &self
                        .dataset(session, &moved(&target.location, from, new))
                        .await
                {
                    Conversion {
                        from: old,
                        to,
                        reshapes,
                    }
                    .announce()
                    .await;
                }
            }

            for (target, _) in &mut datasets {
                target.location = moved(&target.location, from, new);
            }
            let copy = |target: Target, old| async move {
                let to = &self.dataset(session, &target.location).await?;
                let mut report = Conversion {
                    from: &old,
                    to,
                    reshapes,
                }
                .run()
                .await?;
                report.from = moved(&target.location, new, from);
                let exit = report.alert.map(|_| Exit::Partial);
                Ok((report, Ok(exit)))
            };
            Ok(self.in_turn("convert into", datasets, results, copy).await)
        })
    }
}

fn outcome_of_proof(report: &VerifyReport, location: &str) -> Outcome {
    if report.problems.is_empty() {
        return Ok(report
            .current
            .iter()
            .any(|table| table.alert)
            .then_some(Exit::Partial));
    }
    let found = counted(report.problems.len(), "problem");
    let error = anyhow::anyhow!("{found} found in {location}");
    // A backup would bring back the rows that an unfinished command has already removed.
    let remedy = match report.problems.iter().all(Problem::is_unfinished_command) {
        true => "run the commands that the problems name; nothing is damaged",
        false if report.problems.iter().all(Problem::is_wrong_address) => {
            "the table was not checked; follow the advice in the problem"
        }
        false => {
            "restore the damaged files from a backup or snapshot; `logferry docs maintenance` explains each problem"
        }
    };
    Err(Failure::new(Exit::Data, error).try_this(remedy))
}
