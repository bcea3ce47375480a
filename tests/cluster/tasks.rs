//! Background tasks that run until the test stops them, and whose failures fail the test.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::PATIENCE;

/// A set of tasks. Dropping it aborts them.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    running: JoinSet<Result<()>>,
    stop: CancellationToken,
}

impl Tasks {
    /// Starts a task, which ends soon after its token is cancelled.
    pub(crate) fn spawn<F>(&mut self, name: String, task: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let task = task(self.stop.clone());
        self.running.spawn(async move { task.await.context(name) });
    }

    /// Waits for any task to end before it was stopped, and returns its error. Cancel safe.
    pub(crate) async fn failure(&mut self) -> anyhow::Error {
        match self.running.join_next().await {
            Some(Ok(Ok(()))) => anyhow::anyhow!("a task ended before it was stopped"),
            Some(Ok(Err(error))) => error,
            Some(Err(panic)) => panic.into(),
            None => std::future::pending().await,
        }
    }

    /// Runs `work`, unless a task fails first.
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            biased;
            error = self.failure() => Err(error),
            outcome = work => outcome,
        }
    }

    /// Lets the tasks run for a time.
    pub(crate) async fn run_for(&mut self, time: Duration) -> Result<()> {
        let failed = tokio::time::timeout(time, self.failure()).await;
        failed.map_or(Ok(()), Err)
    }

    /// Stops the tasks and waits for them.
    pub(crate) async fn stop(&mut self) -> Result<()> {
        self.stop.cancel();
        loop {
            match tokio::time::timeout(PATIENCE, self.running.join_next()).await {
                Ok(Some(ended)) => ended??,
                Ok(None) => return Ok(()),
                Err(_) => bail!("{} tasks do not end", self.running.len()),
            }
        }
    }
}

/// Repeats `attempt` until it succeeds. Returns its last error after `patience`.
pub(crate) async fn eventually<T, F: Future<Output = Result<T>>>(
    patience: Duration,
    mut attempt: impl FnMut() -> F,
) -> Result<T> {
    let started = tokio::time::Instant::now();
    loop {
        let begun = tokio::time::Instant::now();
        match attempt().await {
            Err(_) if started.elapsed() < patience => {
                // Costly attempts must leave the processor to the brokers.
                let pause =
                    (4 * begun.elapsed()).clamp(Duration::from_millis(50), Duration::from_secs(2));
                tokio::time::sleep(pause).await;
            }
            outcome => return outcome.with_context(|| format!("still after {patience:?}")),
        }
    }
}

/// Locks shared state. A panic of another task is reported by [`Tasks`].
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
