//! Lets commands wait for each other where one would work in vain. Correctness never depends on it.

use std::time::Duration;

use loader_store::{StorePath, ops};
use tokio::time::Instant;

use super::{NO_JOB, Staging, StoredPlan, stored_plan};
use crate::commit::latest::exists;
use crate::commit::lease;
use crate::error::Error;
use crate::layout::StagingLayout;
use crate::plan::Plan;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Staging {
    /// Waits while another job executes a plan that cannot rebase, or a slow job would always lose to a fast one.
    pub async fn wait_for_other_jobs(&self, job: &str) -> Result<(), Error> {
        self.wait_for_plans(&|plan| plan.writes_in_place() && plan.job != job)
            .await
    }

    /// Makes new loads wait for this repair, and waits for those that have a plan.
    pub async fn exclude_loads(&self) -> Result<(), Error> {
        let flagged = ops::set_flag(&*self.location.store, &self.paths.repairing()).await;
        flagged.map_err(|error| self.fenced_if_gone(error))?;
        self.wait_for_plans(&|plan| plan.job != NO_JOB).await
    }

    /// Lets the loads go on that [`Self::exclude_loads`] has held back.
    pub async fn admit_loads(&self) -> Result<(), Error> {
        Ok(ops::delete(&*self.location.store, &self.paths.repairing()).await?)
    }

    /// If a repair is at work that is not among those `passed`, drops the plan, waits for it, and returns true.
    ///
    /// A load calls this after storing its plan, and a repair looks for plans after setting its flag. So one sees the other.
    pub async fn yield_to_repair(&self, passed: &mut Vec<StagingLayout>) -> Result<bool, Error> {
        for other in self.others().await?.into_iter().map(StagingLayout::at) {
            let is_new = passed
                .iter()
                .all(|known| known.directory() != other.directory());
            if is_new && exists(&self.location, &other.repairing()).await? {
                self.drop_plan().await?;
                self.wait_while(
                    &other,
                    &other.repairing(),
                    "a rewind, a retry, an erasure or a fix",
                )
                .await?;
                passed.push(other);
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn wait_for_plans(
        &self,
        is_awaited: &(dyn Fn(&Plan) -> bool + Sync),
    ) -> Result<(), Error> {
        for other in self.others().await?.into_iter().map(StagingLayout::at) {
            if let StoredPlan::Valid(plan) = stored_plan(&self.location, &other).await
                && is_awaited(&plan)
            {
                self.wait_while(
                    &other,
                    &other.plan(),
                    &format!("a load of the job {}", plan.job),
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Waits while another command renews its lease and has this path.
    async fn wait_while(
        &self,
        other: &StagingLayout,
        path: &StorePath,
        command: &str,
    ) -> Result<(), Error> {
        let store = &*self.location.store;
        let mut renewed = None;
        let mut has_warned = false;
        while exists(&self.location, path).await?
            && let Some(lease) = store.stat(&other.lease()).await?
        {
            renewed.take_if(|(ms, _)| *ms != lease.modified_ms);
            let (_, seen) = renewed.get_or_insert_with(|| (lease.modified_ms, Instant::now()));
            let timeout = lease::timeout_of(store, &lease, self.lease_timeout).await;
            if timeout.is_none_or(|timeout| self.age(&lease) + seen.elapsed() >= timeout) {
                break;
            }
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!("waiting for {command} to end");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
