//! A run's private staging directory: creation, lease, takeover after a crash, and cleanup.
//!
//! A staging directory is fenced by renaming it. The previous owner then finds all of its paths missing,
//! because nothing inside staging creates missing parents. The lease only detects dead runs; correctness does
//! not depend on it.

mod waiting;

use std::cmp::Reverse;
use std::time::Duration;

use loader_store::ops::{self, PendingFile};
use loader_store::{Entry, StorePath};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::latest::{exists, latest_manifest};
use super::lease::{self, ExpiredLease, Lease};
use super::run_log::take_over;
use super::run_log::trash::{delete_or_warn, empty_trash, trash, trash_or_warn};
use super::run_log::{begin_staging, list_directories};
use crate::error::Error;
use crate::layout::{DONE, StagingLayout};
use crate::manifest::{BUILD, Manifest};
use crate::plan::Plan;
use crate::{DatasetLocation, envelope, failpoint};

/// The job of a command that is not a load. Nothing resumes its directory.
pub const NO_JOB: &str = "";

/// The staging directory of the run that this process drives.
#[derive(Debug)]
pub struct Staging {
    location: DatasetLocation,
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
    pub async fn create(
        location: &DatasetLocation,
        job: &str,
        lease_timeout: Duration,
    ) -> Result<Self, Error> {
        let mut made = Self::make(location, lease_timeout).await;
        if is_full(&made) {
            empty_trash(location).await;
            made = Self::make(location, lease_timeout).await;
        }
        if is_full(&made) {
            free_quota(location, job, lease_timeout).await?;
            made = Self::make(location, lease_timeout).await;
        }
        made
    }

    /// Creates the directory of a command that has no plan, keeps its lease, and removes the dead directories of such
    /// commands. Dead loads stay for their jobs to resume.
    pub async fn without_plan(
        location: &DatasetLocation,
        lease_timeout: Duration,
    ) -> Result<Self, Error> {
        super::dataset::make_directories(location).await?;
        let mut staging = Self::create(location, NO_JOB, lease_timeout).await?;
        drop(staging.keep_lease());
        match staging.clean_up(NO_JOB).await {
            Ok(()) => Ok(staging),
            Err(error) => {
                staging.discard().await;
                Err(error)
            }
        }
    }

    /// Lists the other staging directories, whether their owners are alive or not.
    pub async fn others(&self) -> Result<Vec<StorePath>, Error> {
        let all = list_all(&self.location).await?;
        Ok(all
            .into_iter()
            .map(|entry| entry.path)
            .filter(|path| path != self.paths.directory())
            .collect())
    }

    async fn make(location: &DatasetLocation, lease_timeout: Duration) -> Result<Self, Error> {
        let run = begin_staging(location).await?;
        let paths = location.layout.staging(run);
        failpoint!("staging.made");
        let made = location
            .store
            .stat(&location.proof_of_staging(&paths))
            .await?;
        let made_at_ms = made
            .map(|entry| entry.modified_ms)
            .ok_or_else(|| taken_over(&paths))?;
        let staging = Self {
            location: location.clone(),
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
                trash_or_warn(location, staging.paths.directory()).await;
                Err(error)
            }
        }
    }

    async fn renew_lease(&self) -> Result<(), Error> {
        let text = lease::text(self.lease_timeout);
        ops::overwrite(&*self.location.store, &self.paths.lease(), text)
            .await
            .map_err(|e| self.write_error(e))
    }

    /// Converts the error of a write into the directory. On HDFS, a file that is deleted while it is open fails as missing.
    fn write_error(&self, error: loader_store::Error) -> Error {
        match error {
            loader_store::Error::NotFound { .. } => taken_over(&self.paths),
            other => self.fenced_if_gone(other),
        }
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

    /// Returns a path in the directory that nothing has.
    #[must_use]
    pub fn unique_path(&self) -> StorePath {
        self.paths.directory().join(&Uuid::new_v4().to_string())
    }

    /// Starts the heartbeat if it is not running. The token is cancelled if the directory disappears.
    pub fn keep_lease(&mut self) -> CancellationToken {
        let start = || Lease::keep(&self.location, self.paths.lease(), self.lease_timeout);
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
        let store = &*self.location.store;
        let bytes = envelope::encode(plan)?;
        let written = async {
            ops::make_directory(store, &self.paths.tasks()).await?;
            let file =
                PendingFile::write(store, self.paths.directory(), "plan.json", &bytes).await?;
            failpoint!("plan.beside");
            file.put_if_absent(&self.paths.plan()).await
        };
        written.await.map_err(|e| self.write_error(e))?;
        failpoint!("plan.written");
        Ok(())
    }

    /// Stores another plan for the same finished tasks.
    pub async fn replace_plan(&self, plan: &Plan) -> Result<(), Error> {
        ops::delete(&*self.location.store, &self.paths.accepts_expiry()).await?;
        ops::delete(&*self.location.store, &self.paths.plan()).await?;
        self.write_plan(plan).await
    }

    /// Lets tasks in other processes pass over expired offsets.
    pub async fn accept_expiry(&self) -> Result<(), Error> {
        let made = ops::set_flag(&*self.location.store, &self.paths.accepts_expiry()).await;
        made.map_err(|e| self.write_error(e))
    }

    /// Returns true if the directory has work that another load could use.
    pub async fn has_finished_task(&self) -> bool {
        matches!(self.count_done(&self.paths).await, Ok(1..))
    }

    async fn count_done(&self, paths: &StagingLayout) -> Result<usize, Error> {
        let mut done = 0;
        // The directory is gone if another driver was faster.
        for task in ops::list_if_any(&*self.location.store, &paths.tasks()).await? {
            done += usize::from(exists(&self.location, &task.path.join(DONE)).await?);
        }
        Ok(done)
    }

    /// Discards an outdated plan and everything created for it.
    ///
    /// # Errors
    /// Any store error.
    pub async fn drop_plan(&self) -> Result<(), Error> {
        let store = &*self.location.store;
        ops::delete(store, &self.paths.plan()).await?;
        ops::delete(store, &self.paths.tasks()).await?;
        for entry in store.list(self.paths.directory()).await? {
            if StagingLayout::out_number(entry.path.name()).is_some()
                || entry.path == self.paths.accepts_expiry()
            {
                ops::delete(store, &entry.path).await?;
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
        if let Err(error) = self.location.store.delete(&self.paths.lease()).await {
            tracing::warn!(%error, "cannot release the lease; the next run must wait for it to expire");
        }
    }

    /// Discards the directory. It is renamed before it is deleted, so that a paused driver cannot resume and
    /// publish a half-deleted run.
    pub async fn discard(mut self) {
        self.end_lease().await;
        failpoint!("staging.before_discard");
        trash_or_warn(&self.location, self.paths.directory()).await;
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
    pub async fn resume(self, fingerprint: &str) -> Result<(Self, Option<ResumedRun>), Error> {
        match self.find_resumable(fingerprint).await {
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

    async fn find_resumable(&self, fingerprint: &str) -> Result<Option<(Self, ResumedRun)>, Error> {
        let mut fitting = Vec::new();
        for dead in self.dead().await? {
            let paths = StagingLayout::at(dead.entry.path.clone());
            if let StoredPlan::Valid(plan) = stored_plan(&self.location, &paths).await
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
            let taken = match read_plan(&self.location, &claimed.paths).await {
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
        let mut counted = Vec::new();
        for entry in dead {
            let paths = StagingLayout::at(entry.path.clone());
            counted.push((self.count_done(&paths).await?, entry));
        }
        counted.sort_by_key(|(done, _)| Reverse(*done));
        Ok(counted.into_iter().map(|(_, entry)| entry).collect())
    }

    /// Accepts a dead run's plan if it belongs to this job and build and continues the newest run.
    async fn resumed(&self, plan: Plan, fingerprint: &str) -> Result<Option<ResumedRun>, Error> {
        let newest = latest_manifest(&self.location).await?;
        let ours = plan.fingerprint == fingerprint && plan.build == BUILD;
        let has_number =
            !plan.writes_in_place() || plan.base == newest.as_ref().map(Manifest::run_ref);
        let has_columns = newest.iter().all(|run| !plan.precedes_rewrite(run));
        let stands = ours && has_number && has_columns && plan.continues(newest.as_ref()).is_ok();
        Ok(stands.then_some(ResumedRun { plan, newest }))
    }

    /// Fences a dead run. Returns `None` if another driver was faster or the outcome is unknown.
    async fn claim(&self, dead: &StorePath) -> Result<Option<Self>, Error> {
        failpoint!("takeover.before_claim");
        let log = |error: &loader_store::Error| tracing::info!(%error, path = %dead, "cannot take over a dead run");
        let Ok(run) = take_over(&self.location, dead).await.inspect_err(log) else {
            return Ok(None);
        };
        failpoint!("takeover.claimed");
        let claimed = Self {
            location: self.location.clone(),
            run,
            paths: self.location.layout.staging(run),
            made_at_ms: self.made_at_ms,
            lease_timeout: self.lease_timeout,
            lease: None,
        };
        if !self.location.is_in_bucket()
            && let Err(error) = claimed.clear_attempts().await
        {
            tracing::warn!(%error, "cannot delete unfinished attempts");
        }
        // Renew immediately: a directory without a lease looks abandoned.
        match claimed.renew_lease().await {
            // Another user has left it. This load does its work again.
            Err(Error::Store(error)) if error.is_denial() => Ok(None),
            renewed => renewed.map(|()| Some(claimed)),
        }
    }

    /// Deletes unfinished attempts. They cannot be resumed and may be filling the quota or disk.
    async fn clear_attempts(&self) -> Result<(), Error> {
        let store = &*self.location.store;
        for task in ops::list_if_any(store, &self.paths.tasks()).await? {
            for entry in store.list(&task.path).await? {
                if entry.path.name() != DONE {
                    ops::delete(store, &entry.path).await?;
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
        empty_trash(&self.location).await;
        let mut useless = Vec::new();
        for mut dead in self.dead().await? {
            let paths = StagingLayout::at(dead.entry.path.clone());
            let left_to_others = match stored_plan(&self.location, &paths).await {
                StoredPlan::None => false,
                StoredPlan::Valid(plan) if plan.job == job && job != NO_JOB => {
                    // This load does that run's work itself, so it need not wait for a renewal of the lease.
                    dead.expired = None;
                    false
                }
                StoredPlan::Valid(plan) => plan.job != NO_JOB,
                StoredPlan::Unreadable => true,
            };
            if !left_to_others || self.age(&dead.entry) >= LEFT_TO_OTHERS {
                useless.push(dead);
            }
        }
        for dead in self.still_dead(useless).await? {
            tracing::info!(path = %dead.path, "removing a dead run");
            trash_or_warn(&self.location, &dead.path).await;
        }
        if !self.location.is_in_bucket() {
            self.clear_leftovers().await;
        }
        Ok(())
    }

    /// Removes the dead runs of all jobs, so that no load resumes them.
    ///
    /// # Errors
    /// Any store error.
    pub async fn remove_dead_runs(&self) -> Result<(), Error> {
        for dead in self.still_dead(self.dead().await?).await? {
            match trash(&self.location, &dead.path).await {
                Err(error) if error.is_denial() && !self.location.is_in_bucket() => {
                    tracing::warn!(%error, "cannot remove another user's dead run");
                }
                removed => removed?,
            }
        }
        Ok(())
    }

    /// Removes temporary `dataset.json` files of loads that died while creating the dataset, and the MapReduce
    /// files of runs that no longer exist.
    async fn clear_leftovers(&self) {
        let entries = match self
            .location
            .store
            .list(&self.location.layout.hidden())
            .await
        {
            Ok(entries) => entries,
            Err(error) => {
                tracing::warn!(%error, "cannot list the leftovers of earlier loads");
                return;
            }
        };
        let is_stale_temp_file = |entry: &Entry| {
            !entry.is_directory()
                && entry.name().ends_with(super::dataset::TEMP_SUFFIX)
                && self.age(entry) >= self.lease_timeout
        };
        for entry in &entries {
            let is_left_over = match self.location.layout.staging_of_yarn(entry.name()) {
                Some(run) => matches!(exists(&self.location, run.directory()).await, Ok(false)),
                None => is_stale_temp_file(entry),
            };
            if is_left_over {
                delete_or_warn(&self.location, &entry.path).await;
            }
        }
    }

    /// Staging directories whose lease is stale, oldest first.
    async fn dead(&self) -> Result<Vec<DeadRun>, Error> {
        let store = &*self.location.store;
        let mut dead = Vec::new();
        for entry in list_all(&self.location).await? {
            if entry.path == *self.paths.directory() {
                continue;
            }
            let paths = StagingLayout::at(entry.path.clone());
            let lease = store.stat(&paths.lease()).await?;
            let is_planned = store.stat(&paths.plan()).await?.is_some();
            let expired = match lease {
                Some(lease) => {
                    let age = self.age(&lease);
                    match lease::timeout_of(store, &lease, self.lease_timeout).await {
                        Some(timeout) if age < timeout => continue,
                        timeout => timeout.map(|timeout| ExpiredLease::new(lease, timeout)),
                    }
                }
                // The lease was released, so take over immediately.
                None if is_planned => None,
                // No lease and no plan: its driver may have just started, so only age can show that it is
                // dead.
                None if self.age(&entry) < self.lease_timeout => continue,
                None => None,
            };
            dead.push(DeadRun { entry, expired });
        }
        dead.sort_by_key(|dead| dead.entry.modified_ms);
        Ok(dead)
    }

    /// Returns the runs whose lease is still stale half a lease later. Right after a store outage, every
    /// lease looks stale.
    async fn still_dead(&self, dead: Vec<DeadRun>) -> Result<Vec<Entry>, Error> {
        let expired = dead.iter().filter_map(|dead| dead.expired.as_ref());
        if let Some(beat) = expired.map(ExpiredLease::next_beat).max() {
            wait_for_lease(beat).await;
        }
        let mut still = Vec::new();
        for DeadRun { entry, expired } in dead {
            let is_still_expired = match expired {
                Some(expired) => expired.is_still_expired(&*self.location.store).await?,
                None => true,
            };
            if is_still_expired {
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
    pub async fn was_taken_over(&self, error: &loader_store::Error) -> bool {
        use loader_store::Error::{NotFound, ParentMissing};
        matches!(error, NotFound { .. } | ParentMissing { .. })
            && matches!(self.exists().await, Ok(false))
    }

    /// Returns true if this driver still owns the directory.
    ///
    /// # Errors
    /// Any store error.
    pub async fn exists(&self) -> Result<bool, Error> {
        exists(&self.location, &self.location.proof_of_staging(&self.paths)).await
    }

    /// A missing parent inside staging means that another driver has taken the directory.
    pub fn fenced_if_gone(&self, error: loader_store::Error) -> Error {
        fenced_if_gone(&self.paths, error)
    }
}

/// Lists the staging directories, whether their owners are alive or not.
pub async fn list_all(location: &DatasetLocation) -> loader_store::Result<Vec<Entry>> {
    list_directories(&*location.store, &location.layout.all_staging()).await
}

/// See [`Staging::fenced_if_gone`]; for tasks, which know only the paths.
pub fn fenced_if_gone(paths: &StagingLayout, error: loader_store::Error) -> Error {
    match error {
        loader_store::Error::ParentMissing { .. } => taken_over(paths),
        other => other.into(),
    }
}

/// Returns the error for a driver or task that has lost its staging directory.
pub fn taken_over(paths: &StagingLayout) -> Error {
    Error::Fenced {
        what: format!("{} was taken over or removed", paths.directory()),
    }
}

/// A staging directory whose owner seems to be dead.
#[derive(Debug)]
struct DeadRun {
    entry: Entry,
    /// Its lease, unless it was released or never written.
    expired: Option<ExpiredLease>,
}

/// A dead run that now belongs to this driver.
#[derive(Debug)]
#[non_exhaustive]
pub struct ResumedRun {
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
    Valid(Box<Plan>),
    /// The plan is corrupt or has an unsupported version, or the store did not respond.
    Unreadable,
}

/// Reads a plan without retrying, because it may not be needed.
async fn stored_plan(location: &DatasetLocation, paths: &StagingLayout) -> StoredPlan {
    match envelope::read_once(&*location.store, &paths.plan()).await {
        Ok(None) => StoredPlan::None,
        Ok(Some(plan)) => StoredPlan::Valid(Box::new(plan)),
        Err(error) => {
            tracing::warn!(error = %loader_store::chain(&error), "cannot read the plan of a dead run");
            StoredPlan::Unreadable
        }
    }
}

/// Reads the plan of a staging directory.
///
/// # Errors
/// Fails if the plan is missing or invalid.
pub async fn read_plan(location: &DatasetLocation, paths: &StagingLayout) -> Result<Plan, Error> {
    let path = paths.plan();
    match envelope::read(&*location.store, &path).await? {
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
async fn free_quota(
    location: &DatasetLocation,
    job: &str,
    lease_timeout: Duration,
) -> Result<(), Error> {
    let store = &*location.store;
    let mut leased = Vec::new();
    for entry in store.list(&location.layout.all_staging()).await? {
        let paths = StagingLayout::at(entry.path.clone());
        let is_ours = match stored_plan(location, &paths).await {
            StoredPlan::Valid(plan) => plan.job == job,
            StoredPlan::None | StoredPlan::Unreadable => false,
        };
        match store.stat(&paths.lease()).await? {
            _ if !is_ours => {}
            None => discard_dead_run(location, &entry.path).await,
            Some(lease) => match lease::timeout_of(store, &lease, lease_timeout).await {
                Some(timeout) => leased.push((entry, ExpiredLease::new(lease, timeout))),
                None => discard_dead_run(location, &entry.path).await,
            },
        }
    }
    if let Some(longest) = leased.iter().map(|(_, expired)| expired.timeout()).max() {
        wait_for_lease(longest).await;
    }
    for (entry, expired) in leased {
        if expired.is_still_expired(store).await? {
            discard_dead_run(location, &entry.path).await;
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

async fn discard_dead_run(location: &DatasetLocation, dead: &StorePath) {
    tracing::warn!(path = %dead, "the quota or disk is full, discarding a dead run instead of resuming it");
    trash_or_warn(location, dead).await;
}
