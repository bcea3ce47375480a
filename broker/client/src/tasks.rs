//! The background tasks of one client: spawned in one place, stopped when the client is dropped.

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::error::{Error, Result};

/// Spawns tasks on the runtime in which the client was created.
#[derive(Debug, Clone)]
pub(crate) struct TaskSpawner {
    tracker: TaskTracker,
    handle: Handle,
    stop: CancellationToken,
}

impl TaskSpawner {
    /// Must be called within a tokio runtime.
    pub(crate) fn new() -> Self {
        Self {
            tracker: TaskTracker::new(),
            handle: Handle::current(),
            stop: CancellationToken::new(),
        }
    }

    /// Returns a token that is cancelled by its holder or when the client closes.
    pub(crate) fn child_token(&self) -> CancellationToken {
        self.stop.child_token()
    }

    /// Asks all tasks to end.
    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }

    /// Waits for tasks that were asked to end.
    pub(crate) async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// Spawns a task that ends by itself once its token is cancelled.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.tracker.spawn_on(task, &self.handle));
    }

    /// Spawns requests that go on whether or not their result is polled, until it is dropped or the client closes.
    pub(crate) fn spawn_requests<T: Send + 'static>(
        &self,
        requests: impl Future<Output = Result<T>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T>> {
        let task = self.stop.clone().run_until_cancelled_owned(requests);
        let task = AbortOnDropHandle::new(self.tracker.spawn_on(task, &self.handle));
        Box::pin(async {
            match task.await.map_err(JoinError::try_into_panic) {
                Ok(Some(result)) => result,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                Ok(None) | Err(Err(_)) => Err(Error::Closed),
            }
        })
    }

    /// Runs blocking work off the runtime's threads. Returns `None` if it panics or the runtime shuts down.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.tracker
            .spawn_blocking_on(work, &self.handle)
            .await
            .ok()
    }
}
