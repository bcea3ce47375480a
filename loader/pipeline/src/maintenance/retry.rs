//! `logferry retry`: decodes the stored rejected records with today's job, and publishes those that now fit.
//!
//! ```text
//! files of rejected records ─► columns ─► trial of each file ─► a task for each that gains ─► one run, which supersedes these
//! ```
//! It needs no broker. docs/internals/commit-protocol.md has the rules.

mod planning;
mod reasons;
mod rejected_files;

mod task;

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use loader_dataset::commit::compose::{CompletedTasks, compose};
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::{latest_number, read_manifest};
use loader_dataset::commit::run_log::publish_as;
use loader_dataset::commit::staging::{NO_JOB, Staging};
use loader_dataset::commit::{self, markers};
use loader_dataset::failpoint;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{
    Alert, Drift, DriftKind, DriftSum, JudgedRun, Manifest, OffsetCounts,
};
use loader_dataset::plan::{Plan, PlannedSource};
use loader_store::ops;
use serde::Serialize;

pub use self::reasons::ReasonGroup;
use self::reasons::Reasons;
use self::rejected_files::{RejectedFile, RejectedFiles};
use self::task::RetryTask;
use super::locks::Lock;
use crate::dataset::OpenDataset;
use crate::error::Error;
use crate::followers::{Access, DatasetHead};
use crate::now_ms;
use crate::run::limits::check_untaken;
use crate::run::load::lease_timeout;
use crate::transform::BadRecordPolicy;
use crate::untaken::Untaken;

/// The options of `logferry retry`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RetryOptions {
    /// Selects the dataset of this topic.
    pub topic: Option<String>,
    /// Only closes the alert. The records stay for a later retry.
    pub acknowledge: bool,
    /// The problems to acknowledge. An empty list means all.
    #[doc(hidden)]
    pub problems: Vec<String>,
    /// Decodes the records, and changes nothing.
    pub dry_run: bool,
}

/// The effect of a retry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RetryReport {
    /// The run; `None` after a dry run, or if nothing has changed.
    pub published: Option<RunNumber>,
    /// The decoded records by their outcome.
    pub counts: OffsetCounts,
    /// The reasons of those that are still rejected, the most frequent first.
    pub reasons: Vec<ReasonGroup>,
    /// The directories that gain rows.
    pub directories: BTreeSet<String>,
    /// The untaken data of the new rows.
    pub untaken: Untaken,
    /// The other rejected records.
    pub not_tried: Vec<UntriedRecords>,
    /// The alert that stays open.
    pub alert: Option<Alert>,
    /// The alert that was acknowledged.
    pub acknowledged: Option<Alert>,
}

/// Rejected records that a retry leaves alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct UntriedRecords {
    /// Their number.
    pub records: u64,
    /// The cause.
    pub reason: &'static str,
}

impl RetryOptions {
    /// Retries one dataset. It can be killed at any point and repeated. The error of a table that lags comes beside the report.
    #[doc(hidden)]
    pub fn run<'a>(
        &'a self,
        dataset: &'a OpenDataset,
    ) -> BoxFuture<'a, Result<(RetryReport, Option<Error>), Error>> {
        Box::pin(async move {
            let (place, job) = (&dataset.place, dataset.session.job());
            Dataset::require(place).await?;
            if self.dry_run {
                return Ok((Box::pin(self.steps(dataset, None)).await?.0, None));
            }
            let staging = Staging::without_plan(place, lease_timeout(job)).await?;
            let done = match Box::pin(self.steps(dataset, Some(&staging))).await {
                Err(Error::Store(error)) if staging.was_taken_over(&error).await => {
                    Err(staging.gone().into())
                }
                done => done,
            };
            staging.discard().await;
            let (report, newest) = done?;
            // An earlier retry may have been killed before this step.
            let updated = dataset
                .session
                .catch_up(DatasetHead::new(place, newest.as_ref(), Access::Write))
                .await;
            let lag = updated.err().map(|error| {
                error.after_commit(
                    "the table is not up to date",
                    "the published runs are safe, and the next load registers them",
                )
            });
            Ok((report, lag))
        })
    }

    /// Also returns the newest run afterwards. Without `staging` it only counts.
    async fn steps(
        &self,
        dataset: &OpenDataset,
        staging: Option<&Staging>,
    ) -> Result<(RetryReport, Option<Manifest>), Error> {
        if let Some(staging) = staging {
            announce(dataset, staging).await?;
            staging.exclude_loads().await?;
        }
        let mut snapshot = dataset.snapshot().await?;
        let Some(newest) = snapshot.newest.clone() else {
            return Ok(Default::default());
        };
        let mut retry = Retry {
            dataset,
            staging,
            newest: &newest,
            report: RetryReport::default(),
            drift: newest.drift.clone(),
        };
        let published = match self.acknowledge {
            true if !self.problems.is_empty() => retry.accept(&self.problems).await?,
            true => {
                retry.report.acknowledged = newest.alert;
                if let Some(drift) = &mut retry.drift {
                    drift.acknowledge();
                }
                retry.publish_alert().await?
            }
            false => {
                Box::pin(retry.recover(RejectedFiles::list(dataset, &mut snapshot).await?)).await?
            }
        };
        retry.report.published = published.as_ref().map(|run| run.number);
        if retry.report.counts.rows > 0 && snapshot.removals.erasures() > 0 {
            tracing::warn!(
                "if an earlier `logferry erase` could not judge some rejected records, run it again after the retry"
            );
        }
        Ok((retry.report, published.or(Some(newest))))
    }
}

/// Stores a plan, so that an erasure that begins later counts this retry as unfinished. Fails if one has begun earlier.
async fn announce(dataset: &OpenDataset, staging: &Staging) -> Result<(), Error> {
    staging
        .write_plan(&Plan::new(NO_JOB, PlannedSource::default(), now_ms()))
        .await?;

    // An export has the same lock, but changes no run.
    let place = &dataset.place;
    let mut holders = Lock::Replacing.holders_beside(place, staging).await?;
    if !holders.is_empty() {
        let exports = Lock::Exporting.holders_beside(place, staging).await?;
        holders.retain(|holder| !exports.contains(holder));
    }
    match holders.is_empty() {
        true => Ok(()),
        false => Err(Lock::Replacing.taken()),
    }
}

struct Retry<'a> {
    dataset: &'a OpenDataset,
    staging: Option<&'a Staging>,
    newest: &'a Manifest,
    report: RetryReport,
    /// The sums that its run carries on.
    drift: Option<Drift>,
}

impl Retry<'_> {
    /// Publishes a run without data, if the report's alert differs from the dataset's.
    async fn publish_alert(&self) -> Result<Option<Manifest>, Error> {
        let Some(staging) = self
            .staging
            .filter(|_| self.newest.alert != self.report.alert)
        else {
            return Ok(None);
        };
        let mut run = self.newest.empty_successor(staging.run());
        run.job.clone_from(&self.dataset.session.job().name);
        run.planned_at_ms = now_ms();
        run.alert = self.report.alert;
        run.drift.clone_from(&self.drift);
        self.publish(staging, &CompletedTasks::default(), run)
            .await
            .map(Some)
    }

    /// Acknowledges the sums of some problems.
    async fn accept(&mut self, problems: &[String]) -> Result<Option<Manifest>, Error> {
        let is_named = |sum: &DriftSum| problems.iter().any(|name| name == sum.problem());
        let mut drift = Drift::after(Some(self.newest));
        let mut accepted = drift.clone();
        accepted.sums.retain(is_named);
        self.report.acknowledged = accepted.alert();

        drift.acknowledge_if(is_named);
        self.report.alert = drift.alert();
        self.drift = self.drift.as_ref().map(|_| drift);
        self.publish_alert().await
    }

    async fn recover(&mut self, mut stored: RejectedFiles) -> Result<Option<Manifest>, Error> {
        let (dataset, newest) = (self.dataset, self.newest);
        let mut tried = None;
        if !stored.files.is_empty() {
            let plan =
                Box::pin(planning::plan(dataset, newest, &stored.files, self.staging)).await?;
            tried = Some((self.trial(&plan, &mut stored).await?, plan));
        }
        let untried = stored
            .not_tried
            .into_iter()
            .map(|(reason, records)| UntriedRecords { records, reason });
        self.report.not_tried = untried.collect();
        self.recount_rejected(&stored.under_alert).await?;
        self.report.alert = match &self.drift {
            Some(drift) => drift.alert(),
            None => self.open_alert(&stored.under_alert).await?,
        };
        let Some(((gaining, mut plan), staging)) = tried
            .filter(|(gaining, _)| !gaining.is_empty())
            .zip(self.staging)
        else {
            return self.publish_alert().await;
        };
        failpoint!("retry.tried");
        planning::prepare_tables(dataset, newest, &mut plan, Some(staging)).await?;
        dataset.progress.begin(
            "writing",
            gaining
                .iter()
                .map(|file| file.contents.stored().bytes)
                .sum(),
        );
        let (mut completed, mut superseded) = (CompletedTasks::default(), Vec::new());
        let task = RetryTask::new(dataset, &plan, self.staging).await?;
        for (number, file) in (0..).zip(&gaining) {
            let (entry, report) = task.write(file, number, staging).await?;
            superseded.push(entry);
            completed.reports.insert(number, report);
        }
        check_untaken(&completed, &plan)?;
        let mut run = compose(&plan, &completed, staging.run(), Some(newest));
        run.retry = Some(superseded);
        // Its rejected records count for their origins, but its bad times are new.
        if let Some(mut drift) = self.drift.take() {
            let judged = JudgedRun {
                run: &run,
                fields: &completed.field_counts(),
                rules: dataset.session.job().drift_rules(),
            };
            let mut counts = judged.counts();
            counts.retain(|(kind, _), _| *kind != DriftKind::Rejected);
            drift.add_counts(judged, &counts);
            run.set_drift(drift);
        } else {
            run.drift = None;
            run.alert = Alert::sum(
                self.report.alert,
                plan.quarantine.and_then(|limits| limits.alert(&run, 0)),
            );
        }
        self.report.alert = run.alert;
        self.publish(staging, &completed, run).await.map(Some)
    }

    /// Fills the report, and returns the files of which some record is no longer rejected. It updates the counts in `stored`.
    async fn trial(
        &mut self,
        plan: &Plan,
        stored: &mut RejectedFiles,
    ) -> Result<Vec<RejectedFile>, Error> {
        const WOULD_LOSE_BYTES: &str = "they fit, but others in their files would lose their bytes under `[privacy]`; to accept that, set `records.bad_records = \"reject\"`";
        let (job, files) = (
            self.dataset.session.job(),
            std::mem::take(&mut stored.files),
        );
        let may_reject =
            job.privacy.is_none() || job.records.bad_records == BadRecordPolicy::Reject;
        self.dataset.progress.begin(
            "decoding",
            files.iter().map(|file| file.contents.stored().bytes).sum(),
        );
        let task = RetryTask::new(self.dataset, plan, self.staging).await?;
        let (mut gaining, mut reasons) = (Vec::new(), Reasons::default());
        for file in files {
            let tried = task.decode(&file, None, &mut reasons).await?;
            let counts = tried.entry.counts();
            let recovered = counts.total() - counts.rejected;
            if recovered == 0 || (counts.rejected > 0 && !may_reject) {
                self.report.counts.rejected += counts.rejected;
                if recovered > 0 {
                    *stored.not_tried.entry(WOULD_LOSE_BYTES).or_default() += recovered;
                }
                continue;
            }
            stored
                .under_alert
                .entry(file.entry.origin.run.number)
                .and_modify(|left| *left = left.saturating_sub(recovered));
            self.report.counts.add(&counts);
            self.report.directories.extend(tried.directories);
            self.report.untaken =
                Untaken::of_run([(&self.report.untaken, 0), (&tried.report.untaken, 0)]);
            gaining.push(file);
        }
        self.report.reasons = reasons.into_groups();
        Ok(gaining)
    }

    /// Sums the rejected records again, by those that stay rejected.
    async fn recount_rejected(&mut self, by_run: &BTreeMap<RunNumber, u64>) -> Result<(), Error> {
        let Some(drift) = &mut self.drift else {
            return Ok(());
        };
        let Some(old) = drift
            .sums
            .extract_if(.., |sum| sum.kind == DriftKind::Rejected)
            .next()
        else {
            return Ok(());
        };
        let mut again = drift.recounting(Vec::new());
        for (number, rejected) in by_run.range(old.first_run..) {
            let run = read_manifest(&self.dataset.place, *number).await?;
            let judged = JudgedRun {
                run: &run,
                fields: &Default::default(),
                rules: self.dataset.session.job().drift_rules(),
            };
            again.add_counts(
                judged,
                &[((DriftKind::Rejected, String::new()), *rejected)].into(),
            );
        }
        drift.sums.append(&mut again.sums);
        Ok(())
    }

    /// Judges the runs of the alert again, by the records that stay rejected.
    async fn open_alert(
        &self,
        under_alert: &BTreeMap<RunNumber, u64>,
    ) -> Result<Option<Alert>, Error> {
        let Some(alert) = self.newest.alert else {
            return Ok(None);
        };
        let (limits, mut open) = (
            self.dataset.session.job().quarantine.unwrap_or_default(),
            None,
        );
        for (number, rejected) in under_alert.range(alert.first_run..) {
            let run = read_manifest(&self.dataset.place, *number).await?;
            open = Alert::sum(open, limits.alert(&run, *rejected));
        }
        Ok(open)
    }

    async fn publish(
        &self,
        staging: &Staging,
        completed: &CompletedTasks,
        run: Manifest,
    ) -> Result<Manifest, Error> {
        let place = &self.dataset.place;
        // The next load finishes these steps only for the newest run.
        markers::mark_published(place, self.newest).await;
        commit::finish(place, self.newest).await?;
        // This acknowledged write proves that the newest manifest is durable.
        ops::make_fresh_directory(&*place.store, staging.paths().directory(), "settle-").await?;
        let published = match latest_number(place).await? == Some(self.newest.number) {
            true => publish_as(place, staging, completed, run).await?,
            false => None,
        };
        published.ok_or_else(|| Error::Fenced {
            what: "it was published first, and nothing was retried".to_owned(),
        })
    }
}
