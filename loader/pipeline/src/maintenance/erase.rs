//! `logferry erase`: removes the rows and the rejected records that have one of some values in a field.
//!
//! ```text
//! exclude other erasures ─► table: rewrite its files, commit ─► runs: rewrite their files, record, rename over the old
//! ```
//! The offsets of the rows are recorded before any file changes. The values are never stored.

mod runs;
mod search;
mod table;

use std::path::PathBuf;
use std::time::Duration;

use arrow_schema::Fields;
use futures::future::BoxFuture;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::latest_manifest;
use loader_dataset::commit::staging::Staging;
use loader_dataset::layout::{RunNumber, StagingLayout};
use loader_dataset::{DatasetLocation, failpoint};
use loader_store::ops;
use serde::Serialize;

use self::search::Search;
use super::steps::StepProgress;
use crate::error::{Error, refused};
use crate::followers::iceberg::follower::Access;
use crate::run::load::lease_timeout;
use crate::run::session::Session;

/// Marks the staging directory of an erasure.
const MARKER: &str = "erasing";

/// One erasure of a job's datasets.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Erasure<'a> {
    /// The job's session.
    pub session: &'a Session,
    /// Columns, keys of records and paths; `_key` is the record's key.
    pub fields: &'a [String],
    /// The values whose rows go.
    pub values: &'a [String],
    /// The files with the secrets that `[privacy]` had before its present one.
    pub earlier_secrets: &'a [PathBuf],
    /// Also removes the rows and rejected records that cannot be judged.
    pub erases_unjudged: bool,
    /// Confirms that the user has repeated all erasures that a rollback of the table may have undone.
    pub after_rollback: bool,
    /// False to count only.
    pub execute: bool,
    /// The receiver of progress reports.
    pub progress: &'a dyn StepProgress,
    /// The time, in milliseconds since the epoch.
    pub now_ms: i64,
}

impl std::fmt::Debug for Erasure<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Erasure")
            .field("fields", &self.fields)
            .finish_non_exhaustive()
    }
}

/// The effect of an erasure.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ErasureReport {
    /// The rows with one of the values.
    pub rows: u64,
    /// The rejected records that go.
    pub rejected: u64,
    /// The files that held them.
    pub files: usize,
    /// The rows and rejected records that stay because they cannot be judged.
    pub unjudged: u64,
    /// The first few of those, as `topic-partition@offset`, or else by their files.
    pub unjudged_samples: Vec<String>,
    /// The number of values that no row and no rejected record has.
    pub unmatched_values: usize,
    /// The loads that are at work, or were killed and are not removed. Their files were not searched.
    pub unfinished_loads: usize,
    /// The URIs of the damaged or missing files, which were not searched.
    pub damaged_files: Vec<String>,
    /// The runs whose directories are missing.
    pub missing_runs: u64,
    /// The secrets with which runs have masked a field, and that were not given. Their hashes were not found.
    pub other_secrets: usize,
    /// The fields that no row has.
    pub unknown_fields: Vec<String>,
    /// True if `after_rollback` had no effect, because the search was incomplete or the table was rolled back again.
    #[serde(rename = "unconfirmed")]
    pub is_unconfirmed: bool,
    /// Set for a table, whose older snapshots keep the old files.
    pub table: Option<RetainedFiles>,
}

impl ErasureReport {
    /// Returns false if the search has missed a field, a secret, a file or a run.
    const fn has_searched_all(&self) -> bool {
        self.unknown_fields.is_empty()
            && self.other_secrets == 0
            && self.damaged_files.is_empty()
            && self.missing_runs == 0
    }
}

/// The time for which a table keeps files that its current snapshot lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RetainedFiles {
    /// The time from which maintenance deletes them; `None` if the table forbids that.
    pub until_ms: Option<i64>,
    /// The tags and other branches, which may keep them for longer.
    pub refs: Vec<String>,
}

impl<'a> Erasure<'a> {
    /// Returns an erasure that only counts.
    #[must_use]
    pub const fn new(
        session: &'a Session,
        (fields, values): (&'a [String], &'a [String]),
        progress: &'a dyn StepProgress,
        now_ms: i64,
    ) -> Self {
        Self {
            session,
            fields,
            values,
            earlier_secrets: &[],
            erases_unjudged: false,
            after_rollback: false,
            execute: false,
            progress,
            now_ms,
        }
    }

    /// Erases from one dataset. It can be killed at any point and repeated.
    ///
    /// # Errors
    /// [`Error::Refused`] for a field that cannot be erased by; [`Error::Table`] while another erasure is at work.
    #[must_use]
    pub fn run(self, place: &'a DatasetLocation) -> BoxFuture<'a, Result<ErasureReport, Error>> {
        Box::pin(async move {
            if self.values.is_empty() {
                return Err(refused(
                    "the list of values is empty",
                    "give at least one value",
                ));
            }
            Dataset::require(place).await?;
            if !self.execute {
                return self.steps(place, None).await;
            }
            let staging = exclude_others(place, lease_timeout(self.session.job())).await?;
            let erased = self.steps(place, Some(&staging)).await;
            let is_fenced = erased.is_err() && matches!(staging.exists().await, Ok(false));
            let erased = if is_fenced {
                Err(staging.gone().into())
            } else {
                erased
            };
            staging.discard().await;
            erased
        })
    }

    /// Without `staging` it only counts.
    async fn steps(
        self,
        place: &DatasetLocation,
        staging: Option<&Staging>,
    ) -> Result<ErasureReport, Error> {
        // The finished tasks of a load may have the values.
        if let Some(staging) = staging {
            staging.remove_dead_runs().await?;
        }
        let unfinished_loads = count_unfinished_loads(place).await?;
        let Some(newest) = latest_manifest(place).await? else {
            return Ok(ErasureReport {
                unfinished_loads,
                unmatched_values: self.values.len(),
                ..ErasureReport::default()
            });
        };
        let access = if self.execute {
            Access::Write
        } else {
            Access::Read
        };
        let iceberg = self.session.iceberg();
        let follower = iceberg.follower(place, Some(&newest), access).await?;
        let table_columns = match &follower {
            Some(follower) => follower
                .open()
                .await?
                .metadata()
                .schema()?
                .to_arrow()
                .fields()
                .clone(),
            None => Fields::empty(),
        };
        let mut search = Search::new(self, place, &newest, table_columns).await?;
        search.report.unfinished_loads = unfinished_loads;
        let position = match &follower {
            Some(follower) => {
                Some(Box::pin(table::erase(self, follower, &mut search, staging)).await?)
            }
            None => None,
        };
        let in_table = position.as_ref().map_or(RunNumber(0), |table| table.run);
        Box::pin(runs::erase(self, (place, in_table), &mut search, staging)).await?;
        let mut report = search.into_report(self.values);
        if self.execute
            && self.after_rollback
            && let Some((follower, position)) = follower.zip(position)
            && position.erasures.current.in_doubt.is_some()
        {
            report.is_unconfirmed = !report.has_searched_all()
                || !Box::pin(table::confirm_repeated(
                    &follower,
                    position.erasures.current,
                ))
                .await?;
        }
        Ok(report)
    }
}

async fn count_unfinished_loads(place: &DatasetLocation) -> Result<usize, Error> {
    let mut loads = 0;
    for other in ops::list_if_any(&*place.store, &place.layout.all_staging()).await? {
        loads += usize::from(
            place
                .store
                .stat(&StagingLayout::at(other.path).plan())
                .await?
                .is_some(),
        );
    }
    Ok(loads)
}

/// Returns a staging directory beside which no other erasure has one. It waits until the lease of a dead one has expired.
async fn exclude_others(
    place: &DatasetLocation,
    lease_timeout: Duration,
) -> Result<Staging, Error> {
    let started = tokio::time::Instant::now();
    let mut has_warned = false;
    loop {
        let staging = Staging::without_plan(place, lease_timeout).await?;
        ops::make_directory(&*place.store, &staging.paths().directory().join(MARKER)).await?;
        let mut is_alone = true;
        for other in staging.others().await? {
            is_alone &= place.store.stat(&other.join(MARKER)).await?.is_none();
        }
        if is_alone {
            failpoint!("erase.alone");
            return Ok(staging);
        }
        // Two erasures that have seen each other must not come back at the same time.
        let pause = lease_timeout.min(Duration::from_secs(10)) / 1_000
            * u32::from(staging.run().as_bytes()[0]);
        staging.discard().await;
        if started.elapsed() > lease_timeout.saturating_mul(2) {
            return Err(Error::Table {
                exit: crate::error::Exit::Fenced,
                problem: "another erasure is at work on the dataset".to_owned(),
                remedy: "run the command again when it has ended; this one has changed nothing"
                    .to_owned(),
            });
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(
                "waiting for another erasure to end, or for its lease to expire (see engine.lease_timeout)"
            );
        }
        tokio::time::sleep(pause).await;
    }
}
