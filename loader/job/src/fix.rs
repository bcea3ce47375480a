//! `logferry fix`: runs the repairs that make a dataset match its job.

use loader_dataset::exports::ExportSettings;
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::error::{Error, Exit};
use loader_pipeline::maintenance::rewrite::{self, RewriteReport};
use loader_pipeline::run::conversion::require_finished;
use loader_pipeline::run::targets::Target;
use serde::Serialize;

use crate::failure::{Failure, Outcome};
use crate::health::read_status;
use crate::load::metrics;
use crate::operation::{Operation, Report};
use crate::{
    Alert, DatasetHealth, DriftSum, ExportOptions, ExportReport, HealthConfig, HealthProblem, Job,
    Maintenance, MaintenanceReport, RetryOptions, RetryReport,
};

/// The options of `logferry fix`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct FixOptions {
    /// Carries the plan out.
    pub execute: bool,
    /// The names of problems in the data that are dismissed, whether or not the plan is carried out.
    pub accept: Vec<String>,
}

/// The plan for one dataset, or what was done to it.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct FixReport {
    /// The problems that the dataset has at the end of the command.
    pub problems: Vec<HealthProblem>,
    /// The changes in the data that are behind those problems, with the edits that they suggest.
    pub drift: Vec<DriftSum>,
    /// The part of the alert that was dismissed.
    pub accepted: Option<Alert>,
    /// The change of the stored rows' columns.
    pub rewrite: RewriteReport,
    /// The export of the hours that were due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<ExportReport>,
    /// The stored rejected records before the retry.
    pub rejected: u64,
    /// Their retry.
    pub retry: Option<RetryReport>,
    /// True if the table needs maintenance.
    pub maintains: bool,
    /// That maintenance.
    pub maintenance: Option<MaintenanceReport>,
}

impl Job {
    /// Plans or makes the repairs after which each dataset matches the job: it finishes interrupted work, brings the tables
    /// up to date, rewrites the files whose columns differ, and retries rejected records. It needs no broker.
    pub fn fix(&self, options: FixOptions) -> Operation<'_, Report<FixReport>> {
        Operation::new(move |results| async move {
            let options = &options;
            if let Some(name) = options
                .accept
                .iter()
                .find(|name| !DriftSum::PROBLEMS.contains(&name.as_str()))
            {
                return Err(
                    Failure::usage(format!("`{name}` is not a problem in the data"))
                        .try_this(format!("accept one of {}", DriftSum::PROBLEMS.join(", "))),
                );
            }

            let fix = |target: Target, dataset: OpenDataset| async move {
                self.fix_dataset(&target, &dataset, options).await
            };
            Ok(self
                .in_turn("fix", self.datasets(None).await?, results, fix)
                .await)
        })
    }

    async fn fix_dataset(
        &self,
        target: &Target,
        dataset: &OpenDataset,
        options: &FixOptions,
    ) -> Result<(FixReport, Outcome), Failure> {
        require_finished(&dataset.session, &dataset.place).await?;
        let mut report = FixReport::default();
        let mut lag = None;

        // A refusal of the rewrite comes before any change, so the alert is dismissed after it.
        if options.execute {
            report.rewrite = rewrite::rewrite(dataset).await?;
        } else if options.accept.is_empty() {
            report.rewrite = rewrite::plan(dataset).await?;
        }
        if options.execute || options.accept.is_empty() {
            report.rejected = dataset.tidy_runs(!options.execute).await?;
        }

        if options.execute && report.rejected > 0 {
            let (retried, error) = RetryOptions::default().run(dataset).await?;
            report.retry = Some(retried);
            lag = error;
        }
        if !options.accept.is_empty() {
            let mut acknowledgement = RetryOptions::default();
            acknowledgement.acknowledge = true;
            acknowledgement.problems.clone_from(&options.accept);
            let (acknowledged, error) = acknowledgement.run(dataset).await?;
            report.accepted = acknowledged.acknowledged;
            lag = lag.or(error);
        }

        // This also gives the export's Hive table the new types. Its failure must not hide what was done before.
        if options.execute
            && ExportSettings::read(&dataset.place)
                .await
                .map_err(Error::from)?
                .is_some()
        {
            match ExportOptions::default().run(dataset).await {
                Ok(exported) => report.export = Some(exported),
                Err(error) => lag = lag.or(Some(error)),
            }
        }

        let mut alert = self.judge(target, dataset, &mut report).await?;
        let needs_maintenance =
            |problem: &HealthProblem| ["maintenance-failed", "small-files"].contains(&problem.name);
        report.maintains = dataset.session.job().table().is_some()
            && report.problems.iter().any(needs_maintenance);
        if options.execute && report.maintains {
            report.maintenance = Some(Maintenance::default().run(dataset).await?);
            alert = self.judge(target, dataset, &mut report).await?;
        }

        let has_acted = options.execute || !options.accept.is_empty();
        if let Some(config) = self.config.metrics.as_ref().filter(|_| has_acted) {
            metrics::update_alert(&config.file, &self.config.name, &target.location, alert);
        }
        let exit = alert.filter(|_| has_acted).map(|_| Exit::Partial);
        Ok((report, lag.map_or(Ok(exit), |error| Err(error.into()))))
    }

    /// Enters the dataset's present problems in the report. Returns its open alert.
    async fn judge(
        &self,
        target: &Target,
        dataset: &OpenDataset,
        report: &mut FixReport,
    ) -> Result<Option<Alert>, Failure> {
        let status = Box::pin(read_status(dataset, &target.topics)).await?;
        let limits = HealthConfig::default();
        report.problems =
            DatasetHealth::of(&self.config, &target.location, &status, limits).problems;
        report.drift = status.drift;
        Ok(status.alert)
    }
}
