//! A run's private staging directory: creation, lease, takeover after a crash, and cleanup.
//!
//! A staging directory is fenced by renaming it. The previous owner then finds all of its paths missing,
//! because nothing inside staging creates missing parents. The lease only detects dead runs; correctness does
//! not depend on it.

use std::cmp::Reverse;
use std::time::Duration;

use loader_store::{Entry, StorePath};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::Place;
use super::lease::{self, Lease, Silent};
use super::newest::{is_there, newest};
use super::steps;
use super::trash::{delete_or_leave, discard, empty_trash};
use crate::error::Error;
use crate::failpoint::failpoint;
use crate::layout::{DONE, StagingLayout};
use crate::manifest::Manifest;
use crate::plan::{BUILD, Plan};
use crate::sealed;

/// The staging directory of the run that this process drives.
#[derive(Debug)]
pub struct Staging {
    place: Place,
    run: Uuid,
    paths: StagingLayout,
    /// The directory's creation time by the store's clock, in milliseconds.
    made_at_ms: i64,
    /// The lease age beyond which other loads treat this run as dead. It is stored in the lease.
    lease_timeout: Duration,
    lease: Option<Lease>,
}

impl Staging {
    /// Creates a staging directory under a new uuid.
    ///
    /// # Errors
    /// Any store error. If the quota or disk is full, it first tries to free space by emptying the trash,
    /// then by discarding this job's dead runs.
    pub async fn create(place: &Place, job: &str, lease_timeout: Duration) -> Result<Self, Error> {
        let mut made = Self::make(place, lease_timeout).await;
        if is_full(&made) {
            empty_trash(place).await;
            made = Self::make(place, lease_timeout).await;
        }
        if is_full(&made) {
            give_way(place, job, lease_timeout).await?;
            made = Self::make(place, lease_timeout).await;
        }
        made
    }

    async fn make(place: &Place, lease_timeout: Duration) -> Result<Self, Error> {
        let run = Uuid::new_v4();
        let paths = place.layout.staging(run);
        steps::make_directory(&*place.store, paths.directory()).await?;
        failpoint!("staging.made");
        let made = place.store.stat(paths.directory()).await?;
        let made_at_ms = made
            .map(|entry| entry.modified_ms)
            .ok_or_else(|| taken_over(&paths))?;
        let staging = Self {
            place: place.clone(),
            run,
            paths,
            made_at_ms,
            lease_timeout,
            lease: None,
        };
        match staging.renew_lease().await {
            Ok(()) => Ok(staging),
            Err(error) => {
                // Otherwise each attempt would use up more of a full quota.
                discard(place, staging.paths.directory()).await;
                Err(error)
            }
        }
    }

    async fn renew_lease(&self) -> Result<(), Error> {
        let text = lease::text(self.lease_timeout);
        steps::overwrite(&*self.place.store, &self.paths.lease(), text)
            .await
            .map_err(|e| self.fenced_if_gone(e))
    }

    /// Id of the run: the name of its staging directory.
    #[must_use]
    pub const fn run(&self) -> Uuid {
        self.run
    }

    /// Its paths.
    #[must_use]
    pub const fn paths(&self) -> &StagingLayout {
        &self.paths
    }

    /// Starts the heartbeat if it is not running. The token is cancelled if the directory disappears.
    pub fn keep_lease(&mut self) -> CancellationToken {
        let start = || Lease::keep(&self.place, self.paths.lease(), self.lease_timeout);
        self.lease.get_or_insert_with(start).lost.clone()
    }

    /// Stores the plan. This acknowledged write also proves that the manifest read before it is durable.
    ///
    /// # Errors
    /// Any store error.
    pub async fn write_plan(&self, plan: &Plan) -> Result<(), Error> {
        failpoint!("plan.before_write");
        // Create `tasks/` before the plan. Otherwise a run that takes the plan over could find no directory
        // for its tasks and conclude that it was fenced.
        let store = &*self.place.store;
        steps::make_directory(store, &self.paths.tasks())
            .await
            .map_err(|e| self.fenced_if_gone(e))?;
        let bytes = sealed::seal(plan)?;
        let beside = steps::write_beside(store, self.paths.directory(), "plan.json", &bytes)
            .await
            .map_err(|e| self.fenced_if_gone(e))?;
        failpoint!("plan.beside");
        steps::rename_ours(store, &beside, &self.paths.plan())
            .await
            .map_err(|e| self.fenced_if_gone(e))?;
        failpoint!("plan.written");
        Ok(())
    }

    /// Discards an outdated plan and everything created for it.
    ///
    /// # Errors
    /// Any store error.
    pub async fn drop_plan(&self) -> Result<(), Error> {
        let store = &*self.place.store;
        steps::delete(store, &self.paths.plan()).await?;
        steps::delete(store, &self.paths.tasks()).await?;
        for entry in store.list(self.paths.directory()).await? {
            if StagingLayout::out_number(entry.path.name()).is_some() {
                steps::delete(store, &entry.path).await?;
            }
        }
        Ok(())
    }

    async fn end_lease(&mut self) {
        if let Some(lease) = self.lease.take() {
            lease.end().await;
        }
    }

    /// Releases the lease but keeps the plan and finished tasks, so the next run can take over immediately.
    pub async fn leave_for_next(mut self) {
        self.end_lease().await;
        if let Err(error) = self.place.store.delete(&self.paths.lease()).await {
            tracing::warn!(%error, "cannot release the lease; the next run must wait for it to expire");
        }
    }

    /// Discards the directory. It is renamed before it is deleted, so that a paused driver cannot resume and
    /// publish a half-deleted run.
    pub async fn discard(mut self) {
        self.end_lease().await;
        failpoint!("staging.before_discard");
        discard(&self.place, self.paths.directory()).await;
        failpoint!("staging.discarded");
    }

    /// Takes over a dead run of the same job and build whose plan still continues the newest run.
    ///
    /// Only the directory's contents after the claiming rename count, because until then a slow driver may
    /// replan. On success the dead run's directory has a new name, `self`'s empty directory is discarded, and
    /// the stored plan is returned. Returns `None` if there is nothing to take over.
    ///
    /// # Errors
    /// Any store error during the search, after which this run's own directory is discarded. Losing a claim
    /// to another driver is not an error.
    pub async fn take_over(self, fingerprint: &str) -> Result<(Self, Option<TakenOver>), Error> {
        match self.taken_from_the_dead(fingerprint).await {
            Ok(Some((claimed, taken))) => {
                self.discard().await;
                Ok((claimed, Some(taken)))
            }
            Ok(None) => Ok((self, None)),
            Err(error) => {
                self.discard().await;
                Err(error)
            }
        }
    }

    async fn taken_from_the_dead(
        &self,
        fingerprint: &str,
    ) -> Result<Option<(Self, TakenOver)>, Error> {
        let mut fitting = Vec::new();
        for dead in self.dead().await? {
            let paths = StagingLayout::at(dead.entry.path.clone());
            if let StoredPlan::Sound(plan) = stored_plan(&self.place, &paths).await
                && self.resumed(*plan, fingerprint).await?.is_some()
            {
                fitting.push(dead);
            }
        }
        let mut still_dead = self.still_dead(fitting).await?;
        if still_dead.len() > 1 {
            still_dead = self.most_done_first(still_dead).await?;
        }
        for dead in still_dead {
            let Some(claimed) = self.claim(&dead.path).await? else {
                continue;
            };
            let taken = match read_plan(&self.place, &claimed.paths).await {
                Ok(plan) => self.resumed(plan, fingerprint).await,
                Err(error) => Err(error),
            };
            match taken {
                Ok(Some(taken)) => {
                    tracing::info!(run = %claimed.run, from = dead.path.name(), "took over a dead run");
                    return Ok(Some((claimed, taken)));
                }
                Ok(None)
                | Err(Error::Damaged { .. } | Error::Store(loader_store::Error::NotFound { .. })) =>
                {
                    claimed.discard().await;
                }
                Err(error) => {
                    claimed.leave_for_next().await;
                    return Err(error);
                }
            }
        }
        Ok(None)
    }

    async fn most_done_first(&self, dead: Vec<Entry>) -> Result<Vec<Entry>, Error> {
        let store = &*self.place.store;
        let mut counted = Vec::new();
        for entry in dead {
            let paths = StagingLayout::at(entry.path.clone());
            let tasks = match store.list(&paths.tasks()).await {
                // Another driver was faster.
                Err(loader_store::Error::NotFound { .. }) => Vec::new(),
                listed => listed?,
            };
            let mut done = 0_usize;
            for task in tasks {
                let is_done = store.stat(&task.path.join(DONE)).await?.is_some();
                done += usize::from(is_done);
            }
            counted.push((done, entry));
        }
        counted.sort_by_key(|(done, _)| Reverse(*done));
        Ok(counted.into_iter().map(|(_, entry)| entry).collect())
    }

    /// Accepts a dead run's plan if it belongs to this job and build and continues the newest run.
    async fn resumed(&self, plan: Plan, fingerprint: &str) -> Result<Option<TakenOver>, Error> {
        let newest = newest(&self.place).await?;
        let ours = plan.fingerprint == fingerprint && plan.build == BUILD;
        let stands = ours && plan.continues(newest.as_ref()).is_ok();
        Ok(stands.then_some(TakenOver { plan, newest }))
    }

    /// Fences a dead run by renaming its directory to a new uuid, which invalidates all of the old driver's
    /// paths. Returns `None` if another driver was faster or the outcome is unknown.
    async fn claim(&self, dead: &StorePath) -> Result<Option<Self>, Error> {
        let run = Uuid::new_v4();
        let paths = self.place.layout.staging(run);
        failpoint!("takeover.before_claim");
        if let Err(error) = steps::rename_ours(&*self.place.store, dead, paths.directory()).await {
            tracing::info!(%error, path = %dead, "cannot take over a dead run");
            return Ok(None);
        }
        failpoint!("takeover.claimed");
        let place = self.place.clone();
        let claimed = Self {
            place,
            run,
            paths,
            made_at_ms: self.made_at_ms,
            lease_timeout: self.lease_timeout,
            lease: None,
        };
        if let Err(error) = claimed.clear_attempts().await {
            tracing::warn!(%error, "cannot delete unfinished attempts");
        }
        // Renew immediately: a directory without a lease looks abandoned.
        claimed.renew_lease().await?;
        Ok(Some(claimed))
    }

    /// Deletes unfinished attempts. They cannot be resumed and may be filling the quota or disk.
    async fn clear_attempts(&self) -> Result<(), Error> {
        let store = &*self.place.store;
        let tasks = match store.list(&self.paths.tasks()).await {
            Err(loader_store::Error::NotFound { .. }) => return Ok(()),
            listed => listed?,
        };
        for task in tasks {
            for entry in store.list(&task.path).await? {
                if entry.path.name() != DONE {
                    steps::delete(store, &entry.path).await?;
                }
            }
        }
        Ok(())
    }

    /// Moves dead staging directories that cannot be taken over to the trash, and empties it. This happens
    /// before planning, so that a full quota cannot lock the job out.
    ///
    /// A dead run is kept for a day if it belongs to another job or this build cannot read its plan.
    ///
    /// # Errors
    /// Any store error during the search.
    pub async fn clean_up(&self, job: &str) -> Result<(), Error> {
        const LEFT_TO_OTHERS: Duration = Duration::from_secs(24 * 3600);
        empty_trash(&self.place).await;
        let mut useless = Vec::new();
        for dead in self.dead().await? {
            let paths = StagingLayout::at(dead.entry.path.clone());
            let left_to_others = match stored_plan(&self.place, &paths).await {
                StoredPlan::None => false,
                StoredPlan::Sound(plan) => plan.job != job,
                StoredPlan::Unreadable => true,
            };
            if !left_to_others || self.age(&dead.entry) >= LEFT_TO_OTHERS {
                useless.push(dead);
            }
        }
        for dead in self.still_dead(useless).await? {
            tracing::info!(path = %dead.path, "removing a dead run");
            discard(&self.place, &dead.path).await;
        }
        self.clear_leftovers().await;
        Ok(())
    }

    /// Removes temporary `dataset.json` files of loads that died while creating the dataset, and the MapReduce
    /// files of runs that no longer exist.
    async fn clear_leftovers(&self) {
        let entries = match self.place.store.list(&self.place.layout.hidden()).await {
            Ok(entries) => entries,
            Err(error) => {
                tracing::warn!(%error, "cannot list the leftovers of earlier loads");
                return;
            }
        };
        let unborn = |entry: &Entry| {
            !entry.is_directory()
                && entry.name().ends_with(super::dataset::BESIDE)
                && self.age(entry) >= self.lease_timeout
        };
        for entry in &entries {
            let is_left_over = match self.place.layout.staging_of_yarn(entry.name()) {
                Some(run) => matches!(is_there(&self.place, run.directory()).await, Ok(false)),
                None => unborn(entry),
            };
            if is_left_over {
                delete_or_leave(&self.place, &entry.path).await;
            }
        }
    }

    /// Staging directories whose lease is stale, oldest first.
    async fn dead(&self) -> Result<Vec<Dead>, Error> {
        let store = &*self.place.store;
        let mut dead = Vec::new();
        for entry in store.list(&self.place.layout.all_staging()).await? {
            if entry.path == *self.paths.directory() {
                continue;
            }
            let paths = StagingLayout::at(entry.path.clone());
            let lease = store.stat(&paths.lease()).await?;
            let is_planned = store.stat(&paths.plan()).await?.is_some();
            let silent = match lease {
                Some(lease) => {
                    let age = self.age(&lease);
                    let timeout = lease::timeout_of(store, &lease, self.lease_timeout).await;
                    let silent = Silent::new(lease, timeout);
                    if age < silent.timeout() {
                        continue;
                    }
                    Some(silent)
                }
                // The lease was released, so take over immediately.
                None if is_planned => None,
                // No lease and no plan: its driver may have just started, so only age can show that it is
                // dead.
                None if self.age(&entry) < self.lease_timeout => continue,
                None => None,
            };
            dead.push(Dead { entry, silent });
        }
        dead.sort_by_key(|dead| dead.entry.modified_ms);
        Ok(dead)
    }

    /// Returns the runs whose lease is still stale half a lease later. Right after a store outage, every
    /// lease looks stale.
    async fn still_dead(&self, dead: Vec<Dead>) -> Result<Vec<Entry>, Error> {
        let silent = dead.iter().filter_map(|dead| dead.silent.as_ref());
        if let Some(beat) = silent.map(Silent::next_beat).max() {
            wait_for_lease(beat).await;
        }
        let mut still = Vec::new();
        for Dead { entry, silent } in dead {
            let is_still = match silent {
                Some(silent) => silent.is_still(&*self.place.store).await?,
                None => true,
            };
            if is_still {
                still.push(entry);
            }
        }
        Ok(still)
    }

    /// Returns the age of an entry. Both times come from the store, because the local clock may be wrong.
    fn age(&self, entry: &Entry) -> Duration {
        let ms = self.made_at_ms.saturating_sub(entry.modified_ms);
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
    }

    /// Returns the error for a driver that has lost its directory.
    #[must_use]
    pub fn gone(&self) -> Error {
        taken_over(&self.paths)
    }

    /// Returns true if `error` reports a missing path and the whole staging directory is gone. That means
    /// another driver took it over, so the load must exit with 75 instead of 1.
    pub async fn was_taken_over(&self, error: &Error) -> bool {
        let missing = matches!(
            error,
            Error::Store(
                loader_store::Error::NotFound { .. } | loader_store::Error::ParentMissing { .. }
            )
        );
        missing && matches!(self.is_there().await, Ok(false))
    }

    /// Returns true if this driver still owns the directory.
    ///
    /// # Errors
    /// Any store error.
    pub async fn is_there(&self) -> Result<bool, Error> {
        is_there(&self.place, self.paths.directory()).await
    }

    /// A missing parent inside staging means that another driver has taken the directory.
    pub(crate) fn fenced_if_gone(&self, error: loader_store::Error) -> Error {
        fenced_if_gone(&self.paths, error)
    }
}

/// See [`Staging::fenced_if_gone`]; for tasks, which know only the paths.
pub(crate) fn fenced_if_gone(paths: &StagingLayout, error: loader_store::Error) -> Error {
    match error {
        loader_store::Error::ParentMissing { .. } => taken_over(paths),
        other => other.into(),
    }
}

/// Returns the error for a driver or task that has lost its staging directory.
pub(crate) fn taken_over(paths: &StagingLayout) -> Error {
    Error::Fenced {
        what: format!("{} was taken over or removed", paths.directory()),
    }
}

/// A staging directory whose owner seems to be dead.
#[derive(Debug)]
struct Dead {
    entry: Entry,
    /// Its lease, unless it was released or never written.
    silent: Option<Silent>,
}

/// A dead run that now belongs to this driver.
#[derive(Debug)]
pub struct TakenOver {
    /// Its plan.
    pub plan: Plan,
    /// The newest manifest, read after the claim.
    pub newest: Option<Manifest>,
}

/// The state of the plan in a staging directory.
enum StoredPlan {
    /// The driver died before it stored a plan.
    None,
    /// A plan that this build can read.
    Sound(Box<Plan>),
    /// The plan is corrupt or has an unsupported version, or the store did not respond.
    Unreadable,
}

/// Reads a plan without retrying, because it may not be needed.
async fn stored_plan(place: &Place, paths: &StagingLayout) -> StoredPlan {
    match sealed::read_once(&*place.store, &paths.plan()).await {
        Ok(None) => StoredPlan::None,
        Ok(Some(plan)) => StoredPlan::Sound(Box::new(plan)),
        Err(error) => {
            tracing::warn!(error = %crate::error::chain(&error), "cannot read the plan of a dead run");
            StoredPlan::Unreadable
        }
    }
}

/// Reads the plan of a staging directory.
///
/// # Errors
/// Fails if the plan is missing or invalid.
pub async fn read_plan(place: &Place, paths: &StagingLayout) -> Result<Plan, Error> {
    let path = paths.plan();
    match sealed::read(&*place.store, &path).await? {
        Some(plan) => Ok(plan),
        None => Err(loader_store::Error::NotFound { path }.into()),
    }
}

fn is_full<T>(made: &Result<T, Error>) -> bool {
    use loader_store::Error::{NoSpace, Quota};
    matches!(made, Err(Error::Store(Quota { .. } | NoSpace { .. })))
}

/// Discards this job's dead runs. Losing their finished tasks is better than letting them lock the job out.
///
/// Without a directory of its own, this load cannot read the store's clock to compute a lease's age. It waits
/// for the lease timeout instead, and treats a run that has not renewed by then as dead.
async fn give_way(place: &Place, job: &str, lease_timeout: Duration) -> Result<(), Error> {
    let store = &*place.store;
    let mut leased = Vec::new();
    for entry in store.list(&place.layout.all_staging()).await? {
        let paths = StagingLayout::at(entry.path.clone());
        let is_ours = match stored_plan(place, &paths).await {
            StoredPlan::Sound(plan) => plan.job == job,
            StoredPlan::None | StoredPlan::Unreadable => false,
        };
        match store.stat(&paths.lease()).await? {
            _ if !is_ours => {}
            None => make_room(place, &entry.path).await,
            Some(lease) => {
                let timeout = lease::timeout_of(store, &lease, lease_timeout).await;
                leased.push((entry, Silent::new(lease, timeout)));
            }
        }
    }
    if let Some(longest) = leased.iter().map(|(_, silent)| silent.timeout()).max() {
        wait_for_lease(longest).await;
    }
    for (entry, silent) in leased {
        if silent.is_still(store).await? {
            make_room(place, &entry.path).await;
        }
    }
    Ok(())
}

/// Gives the owner of a stale lease time to renew it, and logs the reason for the wait.
async fn wait_for_lease(time: Duration) {
    tracing::warn!(
        "an earlier load did not finish; waiting {time:?} to confirm that it is dead (see engine.lease_timeout)"
    );
    tokio::time::sleep(time).await;
}

async fn make_room(place: &Place, dead: &StorePath) {
    tracing::warn!(path = %dead, "the quota or disk is full, discarding a dead run instead of resuming it");
    discard(place, dead).await;
}
