//! Small pools for blocking work: one for cold or large reads, metadata changes and flushes, and a smaller
//! one for clients' patterns and for decompression, where each job may hold a whole decompressed batch.

use std::{sync::Arc, thread};

use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

/// Bounded access to the runtime's blocking threads.
#[derive(Debug, Clone)]
pub(crate) struct Pool {
    permits: Arc<Semaphore>,
    tasks: TaskTracker,
}

/// The work panicked, or the runtime is going away; nothing is known of its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Failed;

impl Pool {
    /// Creates a pool with two slots per core. `tasks` waits for its work at shutdown.
    pub(crate) fn new(tasks: TaskTracker) -> Self {
        let cores = thread::available_parallelism().map_or(2, usize::from);
        Self::with_places((cores * 2).max(4), tasks)
    }

    /// Creates a pool that runs `places` jobs at a time.
    pub(crate) fn with_places(places: usize, tasks: TaskTracker) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(places)),
            tasks,
        }
    }

    /// Runs `work` on a blocking thread once one is free.
    ///
    /// Dropping the future before `work` begins cancels it; afterwards `work` runs to its end unobserved and
    /// keeps its place in the pool until then.
    pub(crate) async fn run<T, F>(&self, work: F) -> Result<T, Failed>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let permit = Arc::clone(&self.permits)
            .acquire_owned()
            .await
            .map_err(|_| Failed)?;
        let task = self.tasks.spawn_blocking(move || {
            let result = work();
            drop(permit);
            result
        });
        task.await.map_err(|_| Failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_in_the_work_is_an_error_and_frees_its_place() {
        let pool = Pool::new(TaskTracker::new());
        let places = pool.permits.available_permits();
        assert_eq!(pool.run(|| panic!("as a test")).await, Err::<(), _>(Failed));
        assert_eq!(pool.run(|| 7).await, Ok(7));
        assert_eq!(pool.permits.available_permits(), places);
    }
}
