//! An open dataset: its place, its job's session and its followers. This module is internal to logferry.

mod file;
mod locations;
mod snapshot;

use std::sync::Arc;

use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::commit::run_log::rewrite_switch;
use loader_dataset::exports::ExportSettings;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest, rows_in};
use loader_dataset::plan::Plan;
use loader_dataset::topic_states::TopicStates;

pub use self::file::DatasetFile;
pub use self::locations::{Locations, TableLocation};
pub use self::snapshot::{LiveRun, Snapshot};
use crate::error::{Error, Exit, refused};
pub use crate::followers::iceberg::TableContents;
use crate::followers::iceberg::follower::TableFollower;
use crate::followers::{Access, DatasetHead, TableCheck, hive};
use crate::job::placeholders::{SPLIT_BY_FIELD, unknown_placeholder};
use crate::quantity::Period;
use crate::run::session::Session;
use crate::scan::progress::Quiet;

/// Receives the progress of a command that rewrites files, one step after another.
pub trait StepProgress: Send + Sync + std::fmt::Debug {
    /// A step begins that reads files of this total size.
    fn begin(&self, _step: &str, _bytes: u64) {}
    /// It has dealt with files of this size.
    fn advance(&self, _bytes: u64) {}
}

impl StepProgress for Quiet {}

/// One dataset of a job. It may not exist yet.
#[derive(Debug, Clone)]
pub struct OpenDataset {
    pub session: Session,
    pub place: DatasetLocation,
    pub progress: Arc<dyn StepProgress>,
}

impl OpenDataset {
    /// Returns one that reports no progress.
    pub fn new(session: &Session, place: DatasetLocation) -> Self {
        Self {
            session: session.clone(),
            place,
            progress: Arc::new(Quiet),
        }
    }

    pub fn open<'a>(session: &'a Session, location: &'a str) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            Ok(Self::new(
                &session.of_dataset(location),
                session.locate(location).await?,
            ))
        })
    }

    /// Returns the follower of the Iceberg table that owns the files of `newest`; `None` for a plain dataset.
    pub(crate) async fn table(
        &self,
        newest: &Manifest,
        access: Access,
    ) -> Result<Option<TableFollower>, Error> {
        let at = DatasetHead::new(&self.place, Some(newest), access);
        self.session.iceberg().follower(at).await
    }

    /// Fails while the files of a committed rewrite are being put in place, because their manifests do not describe them yet.
    pub async fn require_switched(&self, newest: &Manifest) -> Result<(), Error> {
        match rewrite_switch::pending(&self.place, newest).await? {
            None => Ok(()),
            Some(_) => Err(Error::Table {
                exit: Exit::Fenced,
                problem: format!("{} is in the middle of switching to its rewritten files", self.place.uri()),
                remedy: "let `logferry fix JOB --execute` finish, or run it again; the next load also does that".to_owned(),
            }),
        }
    }

    /// Deletes what killed prunes and rewinds have left, unless it is a `dry_run`. Returns the number of stored rejected records.
    pub fn tidy_runs(&self, dry_run: bool) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            let mut snapshot = self.snapshot().await?;
            let mut rejected = 0;
            while let Some(run) = snapshot.next_after(RunNumber(0)).await? {
                rejected += rows_in(&run.files, FileKind::Rejected);
                if !dry_run && !snapshot.is_table {
                    snapshot.finish_removal(&run).await?;
                }
            }
            Ok(rejected)
        })
    }

    /// The age at which the job's table expires rows.
    pub fn keep(&self) -> Option<Period> {
        self.session.job().table()?.keep
    }

    /// Explains why no row may go for its age, if the dataset is a backup that needs them all.
    pub(crate) async fn reason_to_keep_all(&self) -> Result<Option<String>, Error> {
        let is_backup = self.session.job().backup.is_some();
        Ok(TopicStates::reason_to_keep_all(&self.place, is_backup).await?)
    }

    /// Returns false, and says why, if a prune must pass over the dataset. Fails for a change log.
    pub async fn may_prune(&self) -> Result<bool, Error> {
        if self.session.job().current.is_some() {
            return Err(refused(
                "`[current]` is rebuilt from the whole change log, so no part of that can be pruned",
                "to make the log smaller, merge its files with `logferry maintain`; to shorten it, load a new snapshot into a new dataset",
            ));
        }
        let mut reason = self.reason_to_keep_all().await?;
        if self.session.job().export.is_some() && ExportSettings::read(&self.place).await?.is_none()
        {
            reason = Some("its first export has not begun".to_owned());
        }
        if let Some(reason) = &reason {
            tracing::warn!("{} is not pruned, because {reason}", self.place.uri());
        }
        Ok(reason.is_none())
    }

    /// Describes the faults that a new dataset would be refused for, but with which this one goes on.
    pub async fn tolerated_faults(&self, plan: &Plan) -> Result<Vec<String>, Error> {
        let job = self.session.job();
        let mut faults = Vec::new();
        if let Some(problem) = unknown_placeholder(job) {
            faults.push(format!("{problem}; {SPLIT_BY_FIELD}"));
        }
        if plan.base.is_some() {
            faults.extend(
                hive::evolution::earlier_misreading(job, &self.place, &plan.schema, usize::MAX)
                    .await?,
            );
        }
        Ok(faults)
    }

    /// Compares a plan with each kind of table, and changes nothing.
    pub async fn check_tables(&self, plan: &Plan) -> Result<Vec<(&str, TableCheck)>, Error> {
        let (newest, mut checks) = (latest_if_any(&self.place).await?, Vec::new());
        let at = DatasetHead::new(&self.place, newest.as_ref(), Access::Read);
        for follower in self.session.followers(at) {
            checks.push((follower.kind(), follower.check(at, plan).await));
        }
        Ok(checks)
    }
}
