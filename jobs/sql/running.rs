//! Runs a statement on threads of its own. A join may occupy them all, and neither a signal nor the next statement
//! must wait for that.

use std::io;
use std::time::Duration;

use loader_job::failure::{Failure, Outcome};
use logferry_common::sql::STACK_BYTES;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The wait for a cancelled statement to give its last warnings.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);

/// A statement in progress. After it is dropped, each of its threads ends when it has finished its current batch.
pub(crate) struct RunningStatement {
    task: JoinHandle<Result<(), Failure>>,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

impl RunningStatement {
    pub(crate) fn start(
        work: impl Future<Output = Result<(), Failure>> + Send + 'static,
    ) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .thread_stack_size(STACK_BYTES)
            .enable_all()
            .build()?;
        Ok(Self {
            task: runtime.spawn(work),
            runtime: Some(runtime),
        })
    }

    /// Waits for the end. Cancel safe.
    pub(crate) async fn outcome(&mut self) -> Outcome {
        (&mut self.task)
            .await
            .map_err(io::Error::other)?
            .map(|()| None)
    }

    /// Stops the statement, unless it has ended.
    pub(crate) async fn cancel(mut self) {
        if !self.task.is_finished() {
            self.task.abort();
            drop(timeout(CANCEL_TIMEOUT, &mut self.task).await);
        }
    }
}

impl Drop for RunningStatement {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // This joins its threads. Detaching one with a large stack just as it ends can crash glibc.
            drop(tokio::task::spawn_blocking(move || drop(runtime)));
        }
    }
}
