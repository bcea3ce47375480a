//! Small pools for blocking work: one for cold or large reads, metadata changes and flushes, and smaller ones for work
//! whose cost a client chooses.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Weak},
    thread,
};

use broker_common::sync::Mutex;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

/// Bounded access to the runtime's blocking threads.
#[derive(Debug, Clone)]
pub(crate) struct BlockingPool {
    permits: Arc<Semaphore>,
    tasks: TaskTracker,
}

/// The work panicked, or the runtime is going away; nothing is known of its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct JobFailed;

impl BlockingPool {
    /// Creates a pool with two slots per core. `tasks` waits for its work at shutdown.
    pub(crate) fn new(tasks: TaskTracker) -> Self {
        let cores = thread::available_parallelism().map_or(2, usize::from);
        Self::with_slots((cores * 2).max(4), tasks)
    }

    /// Creates a pool that runs `places` jobs at a time.
    pub(crate) fn with_slots(slots: usize, tasks: TaskTracker) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(slots)),
            tasks,
        }
    }

    /// Runs `work` on a blocking thread once one is free.
    ///
    /// Dropping the future before `work` begins cancels it; afterwards `work` runs to its end unobserved and
    /// keeps its slot in the pool until then.
    pub(crate) async fn run<T, F>(&self, work: F) -> Result<T, JobFailed>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let permit = Arc::clone(&self.permits)
            .acquire_owned()
            .await
            .map_err(|_| JobFailed)?;
        let task = self.tasks.spawn_blocking(move || {
            let result = work();
            drop(permit);
            result
        });
        task.await.map_err(|_| JobFailed)
    }
}

/// A user at an address.
type ClientKey = (String, IpAddr);

/// A pool in which clients take turns. Each has at most as many jobs running or queued as the pool has slots, so a
/// job waits for one round of each other client, however many connections that client has.
#[derive(Debug)]
pub(crate) struct FairPool {
    pool: BlockingPool,
    slots: usize,
    shares: Mutex<HashMap<ClientKey, Weak<Semaphore>>>,
}

impl FairPool {
    pub(crate) fn new(slots: usize, tasks: TaskTracker) -> Self {
        Self {
            pool: BlockingPool::with_slots(slots, tasks),
            slots,
            shares: Mutex::default(),
        }
    }

    /// Like [`BlockingPool::run`], in a client's turn.
    pub(crate) async fn run<T, F>(&self, client: ClientKey, work: F) -> Result<T, JobFailed>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let _turn = self
            .share_of(client)
            .acquire_owned()
            .await
            .map_err(|_| JobFailed)?;
        self.pool.run(work).await
    }

    fn share_of(&self, client: ClientKey) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        if let Some(share) = shares.get(&client).and_then(Weak::upgrade) {
            return share;
        }
        // Idle clients are forgotten before the map grows.
        if shares.len() == shares.capacity() {
            shares.retain(|_, share| share.strong_count() > 0);
        }
        let share = Arc::new(Semaphore::new(self.slots));
        shares.insert(client, Arc::downgrade(&share));
        share
    }
}

/// Creates a semaphore with one permit per byte.
pub(crate) fn budget(bytes: u64) -> Arc<Semaphore> {
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    Arc::new(Semaphore::new(bytes.min(Semaphore::MAX_PERMITS)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_with_many_jobs_delays_another_by_one_round() {
        let pool = FairPool::new(1, TaskTracker::new());
        let order = Arc::new(Mutex::new(String::new()));
        let held = pool.pool.permits.acquire().await.unwrap();
        let jobs = "aaaab".chars().map(|user| {
            let order = Arc::clone(&order);
            pool.run((user.to_string(), [127, 0, 0, 1].into()), move || {
                order.lock().push(user);
            })
        });
        tokio::join!(biased; futures::future::join_all(jobs), async { drop(held) });
        assert_eq!(*order.lock(), "abaaa");
    }

    #[tokio::test]
    async fn a_panic_in_the_work_is_an_error_and_frees_its_place() {
        let pool = BlockingPool::new(TaskTracker::new());
        let slots = pool.permits.available_permits();
        assert_eq!(
            pool.run(|| panic!("as a test")).await,
            Err::<(), _>(JobFailed)
        );
        assert_eq!(pool.run(|| 7).await, Ok(7));
        assert_eq!(pool.permits.available_permits(), slots);
    }
}
