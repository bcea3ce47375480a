//! Store operations that retry on transient errors. Internal to logferry.
//!
//! The store itself retries only requests that certainly changed nothing. This module handles the rest,
//! relying on the fact that a path with a fresh uuid belongs to this run alone. After a lost response, a
//! create is repeated, and a rename is resolved by checking source and target. A delayed request is harmless:
//! its source is gone, or its name is no longer in use.
//!
//! Retries are limited by [`Store::patience`]. Without a retry budget, each step is tried once.

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use uuid::Uuid;

use crate::{Error, Result, Store, StorePath};

/// The calls of one step that are under way at once. A NameNode's queue holds 100 for each of its handlers.
const MAX_CONCURRENT_CALLS: usize = 64;

/// Makes independent calls, several at a time, and returns their results in order. After an error it begins no more,
/// but waits for those under way, so that none takes effect after it has returned.
pub async fn concurrently<T, E>(
    calls: Vec<BoxFuture<'_, std::result::Result<T, E>>>,
) -> std::result::Result<Vec<T>, E> {
    let (mut waiting, mut results) = (calls.into_iter(), Vec::new());
    let mut running: FuturesOrdered<_> = waiting.by_ref().take(MAX_CONCURRENT_CALLS).collect();
    while let Some(result) = running.next().await {
        if result.is_err() {
            waiting = Default::default();
        }
        running.extend(waiting.next());
        results.push(result);
    }
    results.into_iter().collect()
}

/// Retries `call` until it succeeds or the store's retry budget runs out.
pub async fn with_retries<T, Call>(store: &dyn Store, call: impl Fn() -> Call) -> Result<T>
where
    Call: Future<Output = Result<T>>,
{
    let mut tries = store.patience().tries();
    loop {
        match call().await {
            Err(error) if tries.again(&error).await => {}
            ended => return ended,
        }
    }
}

/// Creates a directory that only this run uses, unless it exists.
pub async fn make_directory(store: &dyn Store, path: &StorePath) -> Result<()> {
    match with_retries(store, || store.mkdir(path)).await {
        Err(Error::AlreadyExists { .. }) => Ok(()),
        made => made,
    }
}

/// Creates a directory in `parent`. Each attempt uses a new name, so success acknowledges a change made just
/// now. Creating a directory needs no DataNode.
pub async fn make_fresh_directory(
    store: &dyn Store,
    parent: &StorePath,
    prefix: &str,
) -> Result<()> {
    with_retries(store, || async {
        let path = parent.join(&format!("{prefix}{}", Uuid::new_v4()));
        store.mkdir(&path).await
    })
    .await
}

/// Creates a directory and any missing parents.
pub async fn make_all_directories(store: &dyn Store, path: &StorePath) -> Result<()> {
    with_retries(store, || store.mkdirs(path)).await
}

/// Lists a directory that may not exist.
pub async fn list_if_any(store: &dyn Store, directory: &StorePath) -> Result<Vec<crate::Entry>> {
    match store.list(directory).await {
        Err(Error::NotFound { .. }) => Ok(Vec::new()),
        listed => listed,
    }
}

/// Makes a path exist: as a directory, which needs no DataNode, or as an empty key.
pub async fn set_flag(store: &dyn Store, path: &StorePath) -> Result<()> {
    match store.as_bucket() {
        Some(_) => store.replace(path, Bytes::new()).await,
        None => make_directory(store, path).await,
    }
}

/// Lists the files at any depth below a directory that may not exist.
pub async fn list_below(store: &dyn Store, directory: &StorePath) -> Result<Vec<crate::Entry>> {
    if let Some(bucket) = store.as_bucket() {
        return bucket.list_keys(directory, "", None).await;
    }
    let (mut files, mut open) = (Vec::new(), vec![directory.clone()]);
    while !open.is_empty() {
        let listed = concurrently(
            open.iter()
                .map(|at| Box::pin(list_if_any(store, at)) as _)
                .collect(),
        )
        .await?;
        let (directories, more): (Vec<_>, Vec<_>) = listed
            .into_iter()
            .flatten()
            .partition(crate::Entry::is_directory);
        files.extend(more);
        open = directories.into_iter().map(|entry| entry.path).collect();
    }
    Ok(files)
}

/// Deletes files that lie below one directory.
pub async fn delete_files(store: &dyn Store, files: &[StorePath]) -> Result<()> {
    match store.as_bucket() {
        Some(bucket) => bucket.delete_keys(files).await,
        None => concurrently(
            files
                .iter()
                .map(|file| Box::pin(delete(store, file)) as _)
                .collect(),
        )
        .await
        .map(drop),
    }
}

/// Overwrites an advisory file.
pub async fn overwrite(store: &dyn Store, path: &StorePath, bytes: Bytes) -> Result<()> {
    with_retries(store, || store.replace(path, bytes.clone())).await
}

/// Deletes a path that only this run uses, if it exists.
pub async fn delete(store: &dyn Store, path: &StorePath) -> Result<()> {
    with_retries(store, || store.delete(path)).await.map(drop)
}

/// Writes a file into `directory`, and returns its path. `name` gets a fresh uuid for each attempt, because a failed one
/// may leave arbitrary content.
pub async fn write_unique(
    store: &dyn Store,
    directory: &StorePath,
    name: &(dyn Fn(Uuid) -> String + Sync),
    bytes: &Bytes,
) -> Result<StorePath> {
    with_retries(store, || async {
        let path = directory.join(&name(Uuid::new_v4()));
        if let Err(error) = store.put(&path, bytes.clone()).await {
            // An unclosed file counts against the HDFS quota. An error here adds no information.
            drop(store.delete(&path).await);
            return Err(error);
        }
        Ok(path)
    })
    .await
}

/// A complete file under a unique temporary name. Under its final name, readers see all of it or nothing. In a bucket,
/// where a put is atomic, it waits in memory instead.
#[derive(Debug)]
pub struct PendingFile<'a> {
    pub store: &'a dyn Store,
    pub path: StorePath,
    unsent: Option<Bytes>,
}

impl<'a> PendingFile<'a> {
    /// Takes a file that has been written.
    pub const fn at(store: &'a dyn Store, path: StorePath) -> Self {
        Self {
            store,
            path,
            unsent: None,
        }
    }

    /// Deletes it, after it has not got its name.
    pub async fn discard(&self) -> Result<()> {
        match self.unsent {
            Some(_) => Ok(()),
            None => delete(self.store, &self.path).await,
        }
    }

    /// Writes it into `directory`, under a name that ends in `suffix`.
    pub async fn write(
        store: &'a dyn Store,
        directory: &StorePath,
        suffix: &str,
        bytes: &Bytes,
    ) -> Result<Self> {
        let name = |uuid| format!("new-{uuid}{suffix}");
        if store.as_bucket().is_some() {
            return Ok(Self {
                store,
                path: directory.join(&name(Uuid::new_v4())),
                unsent: Some(bytes.clone()),
            });
        }
        Ok(Self::at(
            store,
            write_unique(store, directory, &name, bytes).await?,
        ))
    }

    /// Gives it a name that must be free. Of several writers, all but one get [`Error::AlreadyExists`].
    pub async fn put_if_absent(&self, target: &StorePath) -> Result<()> {
        match &self.unsent {
            Some(bytes) => with_retries(self.store, || self.store.put(target, bytes.clone())).await,
            None => rename_idempotent(self.store, &self.path, target).await,
        }
    }

    /// Puts it in the place of `target`, which may exist.
    pub async fn put_atomic(&self, target: &StorePath) -> Result<()> {
        match &self.unsent {
            Some(bytes) => self.store.replace(target, bytes.clone()).await,
            None => self.store.rename_overwriting(&self.path, target).await,
        }
    }
}

/// Renames a path that only this run uses. `NotFound` means that neither source nor target exists.
///
/// If the store's visible state is durable, a lost response is resolved by checking both paths, even without a retry
/// budget.
pub async fn rename_idempotent(store: &dyn Store, from: &StorePath, to: &StorePath) -> Result<()> {
    let mut tries = store.patience().tries();
    let can_look = store.rename_semantics().seen_is_durable;
    let mut in_doubt = false;
    loop {
        let error = match store.rename_no_overwrite(from, to).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        in_doubt |= matches!(error, Error::OutcomeUnknown { .. });
        // The target can be ours only after a lost response, if that rename took effect after the check.
        let may_be_done =
            in_doubt && matches!(error, Error::OutcomeUnknown { .. } | Error::NotFound { .. });
        if can_look && may_be_done && has_moved(store, from, to).await {
            return Ok(());
        }
        if !tries.again(&error).await {
            return Err(error);
        }
    }
}

/// Returns true if the source is gone and the target exists. Returns false on a store error.
async fn has_moved(store: &dyn Store, from: &StorePath, to: &StorePath) -> bool {
    matches!(store.stat(from).await, Ok(None)) && matches!(store.stat(to).await, Ok(Some(_)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use crate::faulty::{Fault, FaultyStore, Rule};
    use crate::{LocalStore, Operation};

    use super::*;

    fn bench(patience: Duration) -> (tempfile::TempDir, FaultyStore, StorePath) {
        let dir = tempfile::TempDir::new().unwrap();
        let root = StorePath::new(dir.path().to_str().unwrap()).unwrap();
        let store = FaultyStore::new(Arc::new(LocalStore::new())).into_remote(patience);
        (dir, store, root)
    }

    const PATIENCE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn a_lost_mkdir_response_is_harmless() {
        let (_dir, store, root) = bench(PATIENCE);
        for fault in [Fault::LoseAnswer, Fault::LoseRequest] {
            store.add(Rule::on(Operation::Mkdir, fault));
        }
        let path = root.join("a");
        make_directory(&store, &path).await.unwrap();
        assert!(store.stat(&path).await.unwrap().is_some());
    }

    #[tokio::test]
    async fn a_document_that_could_not_be_written_gets_another_name() {
        let (_dir, store, root) = bench(PATIENCE);
        store.add(Rule::on(Operation::Put, Fault::LoseAnswer).times(2));
        let path = write_unique(
            &store,
            &root,
            &|uuid| uuid.to_string(),
            &Bytes::from_static(b"text"),
        )
        .await
        .unwrap();
        let calls = store.calls();
        let puts = calls.iter().filter(|call| call.operation == Operation::Put);
        let names: std::collections::BTreeSet<_> = puts.map(|call| call.path.clone()).collect();
        assert_eq!(names.len(), 3, "a failed name was used again");
        let left = store.list(&root).await.unwrap().len();
        assert_eq!(left, 1, "a failed file was left");
        assert_eq!(&store.read(&path).await.unwrap()[..], b"text");
    }

    #[tokio::test]
    async fn a_lost_answer_to_a_rename_is_looked_up_at_both_ends() {
        for fault in [Fault::LoseAnswer, Fault::LoseRequest] {
            let (_dir, store, root) = bench(PATIENCE);
            let (from, to) = (root.join("from"), root.join("to"));
            store.mkdir(&from).await.unwrap();
            store.add(Rule::on(Operation::Rename, fault));
            rename_idempotent(&store, &from, &to).await.unwrap();
            assert!(store.stat(&to).await.unwrap().is_some());
        }
    }

    #[tokio::test]
    async fn a_lost_rename_response_is_resolved_only_if_visible_renames_are_durable() {
        for (patience, remote) in [(None, false), (Some(Duration::ZERO), true)] {
            let (_dir, mut store, root) = bench(Duration::ZERO);
            if patience.is_none() {
                store = FaultyStore::new(Arc::new(LocalStore::new()));
            }
            let (from, to) = (root.join("from"), root.join("to"));
            store.mkdir(&from).await.unwrap();
            store.add(Rule::on(Operation::Rename, Fault::LoseAnswer));
            let renamed = rename_idempotent(&store, &from, &to).await;
            assert_eq!(renamed.is_ok(), remote, "{renamed:?}");
        }
    }

    #[tokio::test]
    async fn a_rename_that_comes_late_is_found_by_the_next_try() {
        let (_dir, store, root) = bench(PATIENCE);
        let (from, to) = (root.join("from"), root.join("to"));
        store.mkdir(&from).await.unwrap();
        let (old, new) = (from.to_string(), to.to_string());
        store.add(Rule::on(Operation::Rename, Fault::LoseRequest));
        // The rename takes effect only when the second request arrives.
        store.add(
            Rule::on(
                Operation::Rename,
                Fault::fail(move |call| {
                    std::fs::rename(&old, &new).unwrap();
                    Error::NotFound {
                        path: call.path.clone(),
                    }
                }),
            )
            .nth(1),
        );
        rename_idempotent(&store, &from, &to).await.unwrap();
    }

    #[tokio::test]
    async fn a_name_that_another_has_and_a_source_that_is_gone_are_errors() {
        let (_dir, store, root) = bench(PATIENCE);
        let (from, to) = (root.join("from"), root.join("to"));
        let error = rename_idempotent(&store, &from, &to).await.unwrap_err();
        assert!(matches!(error, Error::NotFound { .. }), "{error:?}");
        store.mkdir(&from).await.unwrap();
        store.mkdir(&to).await.unwrap();
        store.add(Rule::on(Operation::Rename, Fault::LoseAnswer));
        let error = rename_idempotent(&store, &from, &to).await.unwrap_err();
        assert!(matches!(error, Error::AlreadyExists { .. }), "{error:?}");
    }

    #[tokio::test]
    async fn patience_ends() {
        let (_dir, store, root) = bench(Duration::from_millis(700));
        store.add(Rule::on(Operation::Put, Fault::LoseRequest).times(usize::MAX));
        let error = write_unique(&store, &root, &|uuid| uuid.to_string(), &Bytes::new())
            .await
            .unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error:?}");
        assert!(store.calls().len() > 1, "it was not tried again");
        assert!(!store.patience().is_left());
    }
}
