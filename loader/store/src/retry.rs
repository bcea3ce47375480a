//! Retries for transient store errors.
//!
//! ```text
//!  caller ──► RetryingStore ──► HdfsStore
//!                │ nothing was changed, and the store was healthy before: retry with backoff
//!                └ anything else: return the error
//! ```
//! A restarting NameNode refuses connections and then stays in safe mode for a while, and a dropped
//! connection loses one response. Neither should fail a load after hours of work. A store that has never
//! responded fails immediately, however, because its address is probably wrong.
//!
//! This module retries only calls that certainly changed nothing. After a lost response or a failed write or
//! read, the caller must check the outcome, rewrite under a new name, or do without. Its [`Tries`] share the
//! same limit.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use bytes::Bytes;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    Entry, Error, FileWriter, Operation, RenameSemantics, Result, Store, StorePath, chain,
};

/// The delays between retries. With their jitter, they grow from half a second to 15 s on average.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(333))
    .with_max_delay(Duration::from_secs(10))
    .with_jitter()
    .without_max_times();

/// The time budget for retrying transient errors. Once one clone has exhausted it, all clones stop retrying.
#[derive(Clone, Debug, Default)]
pub struct Patience {
    limit: Duration,
    over: CancellationToken,
    seen: Arc<PastSuccesses>,
}

/// The successes seen so far. Errors before the first success suggest a wrong address or a deliberate safe
/// mode, and are not retried.
#[derive(Debug, Default)]
struct PastSuccesses {
    /// The store has responded at least once.
    answer: AtomicBool,
    /// The store has applied a change, so any safe mode began afterwards.
    change: AtomicBool,
}

impl Patience {
    /// Retries each failure for up to `limit`.
    #[must_use]
    pub fn new(limit: Duration) -> Self {
        Self::until(limit, &CancellationToken::new())
    }

    /// Retries each failure for up to `limit`, until `stop` is cancelled.
    #[must_use]
    pub fn until(limit: Duration, stop: &CancellationToken) -> Self {
        Self {
            limit,
            over: stop.child_token(),
            seen: Arc::default(),
        }
    }

    /// Returns the time limit for retrying one failure.
    #[must_use]
    pub const fn limit(&self) -> Duration {
        self.limit
    }

    /// Returns true if any budget is left. Local stores have none.
    #[must_use]
    pub fn is_left(&self) -> bool {
        !self.limit.is_zero() && !self.over.is_cancelled()
    }

    /// Starts the retries of one call or file. The time runs from the first failure, and exceeding it exhausts the
    /// retry budget of all clones.
    #[must_use]
    pub fn tries(&self) -> Tries {
        Tries {
            patience: self.clone(),
            until: None,
            delays: BACKOFF.build(),
            ends_all: true,
        }
    }

    /// Like [`Patience::tries`], for long-running work. Its second failure may be unrelated to the first, so
    /// exceeding the limit does not affect the clones.
    #[must_use]
    pub fn tries_of_long_work(&self) -> Tries {
        Tries {
            ends_all: false,
            ..self.tries()
        }
    }

    pub(crate) fn note_answer(&self) {
        self.seen.answer.store(true, Ordering::Relaxed);
    }

    pub(crate) fn note_change(&self) {
        self.seen.change.store(true, Ordering::Relaxed);
    }

    fn waits_after(&self, error: &Error) -> bool {
        let was_well = if matches!(error, Error::SafeMode { .. }) {
            self.seen.change.load(Ordering::Relaxed)
        } else {
            let is_silence = matches!(
                error,
                Error::Unreachable { .. }
                    | Error::Timeout { .. }
                    | Error::Kerberos { .. }
                    | Error::Bucket { .. }
            );
            !is_silence || self.seen.answer.load(Ordering::Relaxed)
        };
        was_well && error.may_pass()
    }
}

/// See [`Patience::tries`].
#[derive(Debug)]
pub struct Tries {
    patience: Patience,
    until: Option<Instant>,
    delays: ExponentialBackoff,
    ends_all: bool,
}

impl Tries {
    /// Backs off after `error` and returns true if the caller should retry. Returns false immediately if the error is
    /// not transient ([`Error::may_pass`]), the store was never healthy, or the retry budget is exhausted. Cancel safe.
    pub async fn again(&mut self, error: &Error) -> bool {
        if !self.patience.is_left() || !self.patience.waits_after(error) {
            return false;
        }
        let now = Instant::now();
        let until = *self.until.get_or_insert(now + self.patience.limit);
        if now >= until {
            if self.ends_all {
                self.patience.over.cancel();
            }
            return false;
        }
        let pause = self.delays.next().unwrap_or_default().min(until - now);
        tracing::warn!(
            error = %chain(error),
            pause_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX),
            left_s = until.saturating_duration_since(now).as_secs(),
            "transient store error, retrying"
        );
        tokio::select! {
            () = tokio::time::sleep(pause) => true,
            () = self.patience.over.cancelled() => false,
        }
    }
}

/// A store wrapper that retries; see the module documentation.
#[derive(Debug)]
pub(crate) struct RetryingStore {
    inner: Arc<dyn Store>,
    patience: Patience,
}

impl RetryingStore {
    pub(crate) fn new(inner: Arc<dyn Store>, patience: Patience) -> Self {
        Self { inner, patience }
    }

    async fn with_retries<T, Call>(
        &self,
        operation: Operation,
        call: impl Fn() -> Call + Send + Sync,
    ) -> Result<T>
    where
        Call: Future<Output = Result<T>> + Send,
    {
        let mut tries = self.patience.tries();
        loop {
            let error = match call().await {
                Ok(done) => {
                    self.patience.note_answer();
                    if operation.changes() {
                        self.patience.note_change();
                    }
                    return Ok(done);
                }
                Err(error) => error,
            };
            let is_silence = matches!(
                error,
                Error::Unreachable { .. }
                    | Error::Timeout { .. }
                    | Error::OutcomeUnknown { .. }
                    | Error::Kerberos { .. }
            );
            if !is_silence {
                self.patience.note_answer();
            }
            if !changed_nothing(&error) || !tries.again(&error).await {
                return Err(error);
            }
        }
    }
}

/// Returns true if the call certainly changed nothing. Callers retry reads themselves, because advisory files
/// are not worth waiting for.
const fn changed_nothing(error: &Error) -> bool {
    matches!(
        error,
        Error::Unreachable { .. }
            | Error::Timeout { .. }
            | Error::SafeMode { .. }
            | Error::Kerberos { .. }
    )
}

#[async_trait]
impl Store for RetryingStore {
    fn describe(&self) -> String {
        self.inner.describe()
    }

    fn uri(&self, path: &StorePath) -> String {
        self.inner.uri(path)
    }

    fn rename_semantics(&self) -> RenameSemantics {
        self.inner.rename_semantics()
    }

    fn patience(&self) -> Patience {
        self.patience.clone()
    }

    async fn stat(&self, path: &StorePath) -> Result<Option<Entry>> {
        self.with_retries(Operation::Stat, || self.inner.stat(path))
            .await
    }

    async fn list(&self, directory: &StorePath) -> Result<Vec<Entry>> {
        self.with_retries(Operation::List, || self.inner.list(directory))
            .await
    }

    async fn owners(&self, directory: &StorePath) -> Result<Vec<crate::Ownership>> {
        self.with_retries(Operation::List, || self.inner.owners(directory))
            .await
    }

    async fn is_spread(&self, directory: &StorePath) -> Result<bool> {
        self.with_retries(Operation::Stat, || self.inner.is_spread(directory))
            .await
    }

    async fn mkdir(&self, directory: &StorePath) -> Result<()> {
        self.with_retries(Operation::Mkdir, || self.inner.mkdir(directory))
            .await
    }

    async fn mkdirs(&self, directory: &StorePath) -> Result<()> {
        self.with_retries(Operation::Mkdirs, || self.inner.mkdirs(directory))
            .await
    }

    async fn create(&self, file: &StorePath) -> Result<Box<dyn FileWriter>> {
        self.with_retries(Operation::Create, || self.inner.create(file))
            .await
    }

    async fn create_sized(&self, file: &StorePath, len: usize) -> Result<Box<dyn FileWriter>> {
        self.with_retries(Operation::Create, || self.inner.create_sized(file, len))
            .await
    }

    /// Retries only `create`. A later error, such as safe mode, leaves the name taken, so the write cannot be
    /// repeated under it.
    async fn put(&self, file: &StorePath, content: Bytes) -> Result<()> {
        let mut writer = self.create_sized(file, content.len()).await?;
        writer.write(content).await?;
        writer.close().await.map(drop)
    }

    async fn replace(&self, file: &StorePath, content: Bytes) -> Result<()> {
        self.with_retries(Operation::Replace, || {
            self.inner.replace(file, content.clone())
        })
        .await
    }

    async fn read(&self, file: &StorePath) -> Result<Bytes> {
        self.with_retries(Operation::Read, || self.inner.read(file))
            .await
    }

    async fn read_range(&self, file: &StorePath, range: Range<u64>) -> Result<Bytes> {
        self.with_retries(Operation::Read, || {
            self.inner.read_range(file, range.clone())
        })
        .await
    }

    async fn rename_no_overwrite(&self, from: &StorePath, to: &StorePath) -> Result<()> {
        self.with_retries(Operation::Rename, || {
            self.inner.rename_no_overwrite(from, to)
        })
        .await
    }

    async fn rename_overwriting(&self, from: &StorePath, to: &StorePath) -> Result<()> {
        self.with_retries(Operation::Rename, || {
            self.inner.rename_overwriting(from, to)
        })
        .await
    }

    async fn delete(&self, path: &StorePath) -> Result<bool> {
        self.with_retries(Operation::Delete, || self.inner.delete(path))
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LocalStore;
    use crate::faulty::{Fault, FaultyStore, Rule};

    const PATIENCE: Duration = Duration::from_secs(60);

    fn refused() -> Fault {
        Fault::fail(|call| Error::Unreachable {
            operation: call.operation,
            path: call.path.clone(),
            address: "nn:1".to_owned(),
            source: "connection refused".into(),
        })
    }

    fn safe_mode() -> Fault {
        Fault::fail(|call| Error::SafeMode {
            operation: call.operation,
            path: call.path.clone(),
            source: "the namenode is starting".into(),
        })
    }

    fn bench() -> (tempfile::TempDir, FaultyStore, RetryingStore, StorePath) {
        let temp = tempfile::tempdir().unwrap();
        let root = StorePath::new(temp.path().to_str().unwrap()).unwrap();
        let faults = FaultyStore::new(Arc::new(LocalStore::new()));
        let store = RetryingStore::new(Arc::new(faults.clone()), Patience::new(PATIENCE));
        (temp, faults, store, root)
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_was_never_reached_is_not_waited_for() {
        let (_temp, faults, store, root) = bench();
        faults.add(Rule::any(refused()).times(usize::MAX));
        let error = store.stat(&root).await.unwrap_err();
        assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
        assert_eq!(faults.calls().len(), 1);
        assert!(store.patience().is_left(), "nothing was waited for");
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_answered_before_is_waited_for() {
        let (_temp, faults, store, root) = bench();
        store.mkdir(&root.join("a")).await.unwrap();
        faults.add(Rule::on(Operation::Rename, refused()).times(3));
        store
            .rename_no_overwrite(&root.join("a"), &root.join("b"))
            .await
            .unwrap();
        faults.add(Rule::on(Operation::Create, safe_mode()).times(3));
        store.put(&root.join("c"), Bytes::new()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn safe_mode_before_any_change_is_reported_at_once() {
        let (_temp, faults, store, root) = bench();
        store.stat(&root).await.unwrap();
        faults.add(Rule::on(Operation::Mkdir, safe_mode()).times(usize::MAX));
        let error = store.mkdir(&root.join("a")).await.unwrap_err();
        assert!(matches!(error, Error::SafeMode { .. }), "{error:?}");
        assert!(store.patience().is_left());
    }

    #[tokio::test(start_paused = true)]
    async fn safe_mode_before_any_change_is_not_waited_for_by_the_caller_either() {
        let (_temp, faults, store, root) = bench();
        store.stat(&root).await.unwrap();
        faults.add(Rule::on(Operation::Mkdir, safe_mode()));
        let error = store.mkdir(&root.join("a")).await.unwrap_err();
        assert!(!store.patience().tries().again(&error).await);
        store.mkdir(&root.join("b")).await.unwrap();
        assert!(store.patience().tries().again(&error).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_ends_the_wait() {
        let stop = CancellationToken::new();
        let patience = Patience::until(PATIENCE, &stop);
        patience.note_answer();
        let error = Error::Timeout {
            operation: Operation::Stat,
            path: StorePath::new("/").unwrap(),
            address: "nn:1".to_owned(),
            after: PATIENCE,
        };
        let mut tries = patience.tries();
        assert!(tries.again(&error).await);
        let begun = Instant::now();
        let (again, ()) = tokio::join!(tries.again(&error), async { stop.cancel() });
        assert!(!again && begun.elapsed().is_zero());
        assert!(!patience.tries().again(&error).await, "it began to wait");
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_is_long_itself_does_not_end_the_patience_of_others() {
        let patience = Patience::new(PATIENCE);
        patience.note_answer();
        let error = Error::WriteFailed {
            path: StorePath::new("/a").unwrap(),
            source: "no datanode".into(),
        };
        let mut tries = patience.tries_of_long_work();
        assert!(tries.again(&error).await);
        tokio::time::advance(PATIENCE).await;
        assert!(!tries.again(&error).await);
        assert!(patience.is_left());
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_is_bounded_and_not_begun_twice() {
        let (_temp, faults, store, root) = bench();
        store.stat(&root).await.unwrap();
        faults.add(Rule::any(refused()).times(usize::MAX));
        let begun = Instant::now();
        store.stat(&root).await.unwrap_err();
        assert_eq!(begun.elapsed(), PATIENCE);
        assert!(!store.patience().is_left());
        let calls = faults.calls().len();
        store.list(&root).await.unwrap_err();
        assert_eq!(faults.calls().len(), calls + 1, "waited again");
    }

    #[tokio::test(start_paused = true)]
    async fn ambiguous_and_permanent_errors_are_propagated() {
        let (_temp, faults, store, root) = bench();
        store.mkdir(&root.join("a")).await.unwrap();
        faults.add(Rule::on(Operation::Rename, Fault::LoseAnswer));
        let error = store
            .rename_no_overwrite(&root.join("a"), &root.join("b"))
            .await
            .unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error:?}");
        faults.add(Rule::on(
            Operation::Mkdir,
            Fault::fail(|call| Error::Quota {
                operation: call.operation,
                path: call.path.clone(),
                source: "full".into(),
            }),
        ));
        let error = store.mkdir(&root.join("c")).await.unwrap_err();
        assert!(matches!(error, Error::Quota { .. }), "{error:?}");
        // A file whose writing failed is not written again under the same name.
        faults.add(Rule::on(Operation::Close, Fault::LoseRequest));
        let error = store.put(&root.join("d"), Bytes::new()).await.unwrap_err();
        assert!(matches!(error, Error::WriteFailed { .. }), "{error:?}");
    }
}
