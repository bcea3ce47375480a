//! Request coalescing: one caller contacts the broker, and the others wait for the outcome.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

use crate::error::{Error, Result};

/// Lets one caller at a time make a request, and shares a failure with all callers that waited for it. With a
/// plain lock, each would try the same dead broker in turn, and the last would wait one timeout per caller.
#[derive(Debug, Default)]
pub(crate) struct SingleFlight {
    failures: AtomicU64,
    /// The error of the last attempt.
    failed: Mutex<Option<Error>>,
}

impl SingleFlight {
    /// Runs `ask` in this caller's turn, unless another caller failed in the meantime. `ask` should first
    /// check whether another caller has succeeded. Cancel safe if `ask` is: on drop, the next caller
    /// proceeds.
    pub(crate) async fn take<T>(&self, ask: impl Future<Output = Result<T>>) -> Result<T> {
        let failures = self.failures.load(Ordering::Relaxed);
        let mut failed = self.failed.lock().await;
        if let Some(error) = &*failed
            && self.failures.load(Ordering::Relaxed) != failures
        {
            return Err(error.clone());
        }
        let outcome = ask.await;
        *failed = outcome.as_ref().err().cloned();
        if outcome.is_err() {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failure_reaches_all_current_waiters_and_no_later_caller() {
        let (turns, asked) = (SingleFlight::default(), Cell::new(0));
        let ask = || async {
            asked.set(asked.get() + 1);
            sleep(Duration::from_secs(10)).await;
            Err::<(), _>(Error::Closed)
        };
        let started = Instant::now();
        let outcomes = join_all((0..100).map(|_| turns.take(ask()))).await;
        assert!(outcomes.iter().all(Result::is_err));
        assert_eq!((asked.get(), started.elapsed().as_secs()), (1, 10));
        turns.take(ask()).await.unwrap_err();
        assert_eq!(asked.get(), 2);
        turns.take(async { Ok(()) }).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_caller_yields_to_the_next() {
        let turns = SingleFlight::default();
        let never = turns.take(std::future::pending::<Result<()>>());
        let (given_up, asked) = tokio::join!(
            tokio::time::timeout(Duration::from_secs(1), never),
            turns.take(async { Ok(()) })
        );
        assert!(given_up.is_err());
        asked.unwrap();
    }
}
