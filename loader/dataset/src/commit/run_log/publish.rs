//! Publishes a run with `rename(out-N, run=N)`, or in a bucket with a claim. Nothing else makes a run visible.
//!
//! ```text
//! rename ──► Ok ───────────────────────────────────────────────► published
//!    ├─────► target exists: ours ─────────────────────────────► published (a response was lost)
//!    │                      another run, starts unchanged ────► rebase onto it, rename again
//!    │                      another run, starts moved ────────► fenced (75)
//!    ├─────► source gone: our uuid in the target ─────────────► published;  else fenced (75)
//!    └─────► no response: one acknowledged write in staging, then check as above;
//!            source still there and target free ──────────────► the same rename again
//! ```

use std::num::NonZeroU32;

use loader_rows::columns::{SchemaChange, check_change_ignoring_case};
use loader_store::ops;
use uuid::Uuid;

use super::assemble::assemble;
use super::trash::trash_or_warn;
use crate::commit::compose::{CompletedTasks, compose};
use crate::commit::dataset::is_same_grouping;
use crate::commit::latest::{exists, has_run, latest_manifest, read_manifest, write_last};
use crate::commit::markers::mark_published;
use crate::commit::staging::Staging;
use crate::commit::{self, packs};
use crate::error::Error;
use crate::layout::RunNumber;
use crate::manifest::{Manifest, Packing};
use crate::plan::Plan;
use crate::{DatasetLocation, failpoint};

/// The maximum renames per publish. A rename is retried after a conflict with another run or a lost response.
const MAX_RENAMES: u32 = 100;
/// The backoff step before retrying a rename that did not happen.
const RETRY_BACKOFF: std::time::Duration = std::time::Duration::from_millis(100);

/// Assembles and publishes the selected tasks, and rebases whenever another run publishes first.
///
/// `base` is the newest manifest as last read. With `pack_runs`, a table begins to pack its runs.
///
/// Cancel safety: dropping the future publishes either nothing or the whole run, and only the dataset shows which.
///
/// # Errors
/// [`Error::Fenced`] or [`Error::Moved`] if another run superseded this one. Nothing was published then.
pub async fn publish(
    location: &DatasetLocation,
    staging: &Staging,
    plan: &Plan,
    completed: &CompletedTasks,
    mut base: Option<Manifest>,
    pack_runs: Option<NonZeroU32>,
) -> Result<Manifest, Error> {
    for _ in 0..MAX_RENAMES {
        // A load that was paused ends here if another one has published its offsets meanwhile.
        check_base(plan, base.as_ref())?;
        if let Some(base) = &base {
            commit::finish(location, base).await?;
        }

        // The number is the one after `base`, so it is free only while `base` is the newest run.
        let mut manifest = compose(plan, completed, staging.run(), base.as_ref());
        let number = manifest.number;
        if let Some(packing) = &mut manifest.packing {
            packs::record_new_packs(location, packing, number).await?;
        } else if manifest.table.is_some() {
            manifest.packing = pack_runs.map(|runs| Packing::new(number, runs));
        }
        if let Some(published) = publish_as(location, staging, completed, manifest).await? {
            return Ok(published);
        }

        tracing::info!(%number, "another run was published first, rebasing");
        base = latest_manifest(location).await?;
    }
    Err(Error::Fenced {
        what: format!("{MAX_RENAMES} renames conflicted with another run"),
    })
}

/// Assembles and publishes a run under the number in its manifest; `None` if another run has that number.
pub async fn publish_as(
    location: &DatasetLocation,
    staging: &Staging,
    completed: &CompletedTasks,
    manifest: Manifest,
) -> Result<Option<Manifest>, Error> {
    require_placed_files(location, &manifest).await?;

    let is_claimed = if location.is_in_bucket() {
        super::claims::publish(location, &manifest).await?
    } else {
        rename_into_place(location, staging, completed, &manifest).await?
    };
    if !confirm(location, &manifest, is_claimed).await? {
        return Ok(None);
    }

    // The run is visible. The hint and the markers only follow it, so their failure is no error.
    failpoint!("publish.after");
    write_last(location, manifest.number).await;
    failpoint!("publish.last_written");
    mark_published(location, &manifest).await;
    Ok(Some(manifest))
}

/// Returns true if the run is published. With packs, the answer to a claim proves nothing, because the name may have been freed.
async fn confirm(
    location: &DatasetLocation,
    run: &Manifest,
    is_claimed: bool,
) -> Result<bool, Error> {
    let number = run.number;
    // A placeholder is meant to take the name of a run whose pack is lost.
    if run.given_up || run.packing.is_none_or(|packing| number <= packing.after) {
        return Ok(is_claimed);
    }
    failpoint!("pack.before_confirm");
    let is_published = holds_number(location, run)
        .await
        .map_err(|error| unknown_outcome(number, error))?;
    if is_claimed && !is_published {
        trash_or_warn(location, &location.layout.run(number)).await;
        return Err(Error::Fenced {
            what: format!("{} was published and packed meanwhile", number.directory()),
        });
    }
    Ok(is_published)
}

/// Converts a store error after a claim, because the run may have been published.
fn unknown_outcome(number: RunNumber, error: Error) -> Error {
    match error {
        Error::Store(source) => Error::PublishUnknown { number, source },
        other => other,
    }
}

async fn holds_number(location: &DatasetLocation, run: &Manifest) -> Result<bool, Error> {
    let holder = read_manifest(location, run.number).await?.uuid;
    // This check comes second, or the pack could be lost between the two.
    let newest = latest_manifest(location)
        .await?
        .and_then(|newest| newest.packing);
    if newest.is_some_and(|packing| packing.has_packed(run.number))
        && !packs::is_packed(location, newest, run.number).await?
    {
        return Err(Error::Inconsistent {
            path: location.layout.run(run.number),
            problem: "the pack of this run is missing, so it is unknown whether this command has published it".to_owned(),
        });
    }
    Ok(holder == run.uuid)
}

/// Checks that the files outside the run still exist. A sweep, or another engine's removal of orphans, may have taken them.
async fn require_placed_files(
    location: &DatasetLocation,
    manifest: &Manifest,
) -> Result<(), Error> {
    let places = location.run_files(manifest.number, manifest.table.as_ref());
    let placed: Vec<_> = manifest
        .files
        .iter()
        .filter_map(|file| Some((places.outside(&file.path)?, file.bytes)))
        .collect();
    let lookups = placed.iter().map(|(path, _)| location.store.stat(path));
    let entries = ops::concurrently(lookups.collect()).await?;

    for ((path, bytes), entry) in placed.iter().zip(entries) {
        if entry.is_none_or(|entry| entry.len != *bytes) {
            return Err(Error::Outdated {
                what: format!("{} was deleted", location.store.uri(path)),
            });
        }
    }
    Ok(())
}

/// Returns false if another run has the number.
async fn rename_into_place(
    location: &DatasetLocation,
    staging: &Staging,
    completed: &CompletedTasks,
    manifest: &Manifest,
) -> Result<bool, Error> {
    assemble(location, staging, completed, manifest).await?;

    let publisher = Publisher {
        location,
        staging,
        uuid: manifest.uuid,
        packing: manifest.packing,
    };
    for round in 0..MAX_RENAMES {
        match publisher.rename(manifest.number).await? {
            RenameOutcome::Taken => return Ok(false),
            RenameOutcome::NotRenamed => tokio::time::sleep(RETRY_BACKOFF * round.min(20)).await,
            RenameOutcome::Published => return Ok(true),
        }
    }
    Err(Error::Fenced {
        what: format!("{MAX_RENAMES} renames got no response"),
    })
}

/// Checks that the plan may be published on top of `base`.
fn check_base(plan: &Plan, base: Option<&Manifest>) -> Result<(), Error> {
    if let Err(moved) = plan.continues(base) {
        let number = base.map_or(RunNumber(0), |manifest| manifest.number);
        return Err(Error::Moved { number, moved });
    }

    let Some(other) = base.filter(|base| plan.base != Some(base.run_ref())) else {
        return Ok(());
    };
    if plan.writes_in_place() {
        return Err(Error::Outdated {
            what: format!(
                "another command has published {}",
                plan.number().directory()
            ),
        });
    }

    let is_dropped = |change: &SchemaChange| matches!(change, SchemaChange::Dropped { .. });
    let keeps_columns = check_change_ignoring_case(&other.schema, &plan.schema)
        .is_ok_and(|changes| !changes.iter().any(is_dropped));
    if keeps_columns
        && !plan.precedes_rewrite(other)
        && other.table == plan.table
        && is_same_grouping(&other.grouping, &plan.grouping)
    {
        return Ok(());
    }
    Err(Error::Fenced {
        what: "another run changed the columns or the grouping".to_owned(),
    })
}

struct Publisher<'a> {
    location: &'a DatasetLocation,
    staging: &'a Staging,
    uuid: Uuid,
    packing: Option<Packing>,
}

/// The result of one rename.
enum RenameOutcome {
    Published,
    /// Another run has the number.
    Taken,
    /// The rename did not happen and can be retried.
    NotRenamed,
}

impl Publisher<'_> {
    async fn rename(&self, number: RunNumber) -> Result<RenameOutcome, Error> {
        let out = self.staging.paths().out(number);
        let target = self.location.layout.run(number);
        failpoint!("publish.before");
        let refused = match self.location.store.rename_no_overwrite(&out, &target).await {
            Ok(()) => return Ok(RenameOutcome::Published),
            Err(error) => error,
        };

        match refused {
            loader_store::Error::AlreadyExists { .. } => self.check_target_owner(number).await,
            loader_store::Error::NotFound { .. } => self.check_published(number).await,
            ref error if error.kind() == loader_store::ErrorKind::Ambiguous => {
                tracing::warn!(%error, "no response to the publishing rename, checking its outcome");
                self.resolve_unknown_outcome(number)
                    .await
                    .map_err(|error| unknown_outcome(number, error))
            }
            other => Err(other.into()),
        }
    }

    /// Determines the outcome of a rename whose response was lost. The rename may still be in flight, so one
    /// acknowledged write comes first, which orders the check after it.
    async fn resolve_unknown_outcome(&self, number: RunNumber) -> Result<RenameOutcome, Error> {
        let directory = self.staging.paths().directory();
        match ops::make_fresh_directory(&*self.location.store, directory, "settle-").await {
            Err(loader_store::Error::ParentMissing { .. }) => {
                return self.check_published(number).await;
            }
            made => made?,
        }
        failpoint!("publish.settled");

        if has_run(self.location, self.packing, number).await? {
            return self.check_target_owner(number).await;
        }
        if exists(self.location, &self.staging.paths().out(number)).await? {
            return Ok(RenameOutcome::NotRenamed);
        }
        self.check_published(number).await
    }

    /// Checks which run holds the target. It may be this one, if the response to an earlier rename was lost,
    /// and only the uuid in the manifest can show that.
    async fn check_target_owner(&self, number: RunNumber) -> Result<RenameOutcome, Error> {
        let theirs = read_manifest(self.location, number).await?;
        Ok(if theirs.uuid == self.uuid {
            RenameOutcome::Published
        } else {
            RenameOutcome::Taken
        })
    }

    /// Handles a missing rename source: the run was either published or taken over. Checking `run=N` is
    /// enough, because `out-N` is only ever renamed to it and earlier numbers belong to other runs.
    async fn check_published(&self, number: RunNumber) -> Result<RenameOutcome, Error> {
        if has_run(self.location, self.packing, number).await?
            && let RenameOutcome::Published = self.check_target_owner(number).await?
        {
            return Ok(RenameOutcome::Published);
        }
        Err(self.staging.gone())
    }
}
