//! Keeps the system calls of a local store off the runtime's threads.

use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::{Error, Operation, Result, Store, StorePath};

tokio::task_local! {
    /// Set while [`batch_reads`] polls a future on the blocking pool.
    static MAY_BLOCK: ();
}

/// Runs system calls on tokio's blocking pool. They run to completion even if the future is dropped.
pub(crate) async fn blocking<T: Send + 'static>(
    operation: Operation,
    path: &StorePath,
    call: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tracing::trace!(?operation, %path, "calling the local store");
    if MAY_BLOCK.try_with(|()| ()).is_ok() {
        return call();
    }
    match tokio::task::spawn_blocking(call).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and the call was never begun.
            Err(error) => Err(Error::Io {
                operation,
                path: path.clone(),
                source: error.into(),
            }),
        },
    }
}

/// Awaits `reads` of small files below `root`. For a local store, it moves to the blocking pool once instead of at each
/// call, until it waits for anything else. The calls before that wait run one at a time, and neither a timeout nor a drop
/// stops them. Internal to logferry.
///
/// # Errors
/// [`Error::Io`] if the runtime is shutting down.
#[doc(hidden)]
pub async fn batch_reads<T: Send + 'static>(
    store: &dyn Store,
    root: &StorePath,
    mut reads: BoxFuture<'static, T>,
) -> Result<T> {
    if !store.is_local() {
        return Ok(reads.await);
    }
    let poll_once = move || {
        Ok((
            MAY_BLOCK.sync_scope((), || (&mut reads).now_or_never()),
            reads,
        ))
    };
    Ok(match blocking(Operation::Read, root, poll_once).await? {
        (Some(output), _) => output,
        (None, unfinished) => unfinished.await,
    })
}

#[cfg(test)]
mod tests {
    use std::thread::{ThreadId, current};

    use super::*;
    use crate::LocalStore;

    /// Returns the thread of a call, and the one that continues after it.
    async fn threads_of_a_call() -> [ThreadId; 2] {
        let call = blocking(Operation::Stat, &StorePath::root(), || Ok(current().id())).await;
        [call.unwrap(), current().id()]
    }

    #[tokio::test]
    async fn batched_reads_share_a_thread_until_they_wait_and_never_block_the_runtime() {
        let reads = Box::pin(async {
            let batched = [threads_of_a_call().await, threads_of_a_call().await];
            tokio::task::yield_now().await;
            (batched, threads_of_a_call().await)
        });
        let (batched, [later_call, continuation]) =
            batch_reads(&LocalStore::new(), &StorePath::root(), reads)
                .await
                .unwrap();
        let (pool, runtime) = (batched[0][0], current().id());
        assert_eq!((batched, continuation), ([[pool; 2]; 2], runtime));
        assert!(pool != runtime && later_call != runtime);
    }
}
