//! Object storage with S3's protocol. One store spans all buckets: the path `/lake/a` is `s3://lake/a`.
//!
//! It has neither renames nor directories, and imitates neither. [`Store::put`] is a *claim*: it is atomic, and only one
//! of several writers succeeds. Except for [`S3Settings`], this module is internal to logferry.

mod clients;
mod errors;
mod identity;
mod profiles;
mod settings;
mod temporary_keys;
mod transport;
mod upload;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture};
use object_store::aws::{AmazonS3, AwsCredentialProvider};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, path::Path as Key};
use tokio::sync::Semaphore;
use uuid::Uuid;

use self::clients::Clients;
pub use self::clients::RequestSigner;
use self::errors::{classify, has_status};
pub use self::settings::S3Settings;
use self::upload::{MAX_UPLOAD_KIB, Upload};
use crate::location::{clean, refuse, split_uri};
use crate::{
    Entry, EntryKind, Error, FileWriter, Operation, Patience, RenameSemantics, Result, Store,
    StoreConfig, StorePath,
};

/// The pauses before the first retries, which every command makes: single requests fail on a healthy service too.
const QUICK_RETRIES_MS: [u64; 3] = [20, 100, 400];

type Request<'a, T> = dyn Fn(AmazonS3, Key) -> BoxFuture<'a, object_store::Result<T>> + Sync + 'a;

/// Returns true for a URI with one of the schemes of S3.
#[must_use]
pub fn is_bucket_uri(uri: &str) -> bool {
    split_uri(uri).is_some_and(|(scheme, ..)| {
        ["s3", "s3a", "s3n"]
            .iter()
            .any(|own| scheme.eq_ignore_ascii_case(own))
    })
}

/// Returns a URI in a bucket with the scheme of `model`, if that is one too. Hadoop knows only `s3a`.
#[must_use]
pub fn spelled_like(uri: String, model: &str) -> String {
    match uri.split_once(':').zip(model.split_once(':')) {
        Some(((_, rest), (scheme, _))) if is_bucket_uri(&uri) && is_bucket_uri(model) => {
            format!("{}:{rest}", scheme.to_ascii_lowercase())
        }
        _ => uri,
    }
}

/// Returns the path of a URI in a bucket.
pub fn parse(uri: &str) -> Result<StorePath> {
    let (_, bucket, key) = split_uri(uri).unwrap_or_default();
    if bucket.contains(['@', ':']) {
        return Err(refuse(
            "s3://…",
            "a location has only a bucket and a path; keys and the endpoint belong in `[s3]`",
        ));
    }
    if !bucket.starts_with(|first: char| first.is_ascii_alphanumeric())
        || !bucket
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
    {
        return Err(refuse(uri, "it must begin with s3://BUCKET/"));
    }
    clean(uri, &format!("{bucket}{key}"))
}

/// Returns the bucket and the key.
fn split(path: &StorePath) -> (&str, &str) {
    let text = path.as_str().trim_start_matches('/');
    text.split_once('/').unwrap_or((text, ""))
}

fn key_of(path: &StorePath) -> Result<Key> {
    Key::parse(split(path).1).map_err(|error| Error::InvalidPath {
        path: path.to_string(),
        reason: error.to_string(),
    })
}

fn file_entry(path: StorePath, object: &ObjectMeta) -> Entry {
    Entry {
        path,
        kind: EntryKind::File,
        len: object.size,
        modified_ms: object.last_modified.timestamp_millis(),
    }
}

/// The buckets that one set of settings reaches. Clones share their connections.
#[derive(Debug, Clone)]
pub struct S3Store(Arc<SharedState>);

#[derive(Debug)]
struct SharedState {
    clients: Clients,
    patience: Patience,
    spill_dir: PathBuf,
    upload_kib: Semaphore,
}

impl S3Store {
    pub(crate) fn new(
        settings: S3Settings,
        config: &StoreConfig,
        spill_dir: Option<PathBuf>,
    ) -> Self {
        Self(Arc::new(SharedState {
            clients: Clients::new(settings, config.clone()),
            patience: config.patience.clone(),
            spill_dir: spill_dir.unwrap_or_else(std::env::temp_dir),
            upload_kib: Semaphore::new(MAX_UPLOAD_KIB),
        }))
    }

    /// Returns the settings for a path's bucket, from all their sources.
    pub async fn settings(&self, path: &StorePath) -> Result<S3Settings> {
        Ok(self.0.clients.of(path).await?.settings.clone())
    }

    /// Returns a signer with the identity that reaches a path.
    pub async fn signer(
        &self,
        path: &StorePath,
        service: String,
        region: Option<String>,
    ) -> Result<RequestSigner> {
        Ok(RequestSigner {
            client: self.0.clients.of(path).await?,
            service,
            region,
        })
    }

    /// Uses other keys for all paths below `prefix`.
    pub async fn grant(&self, prefix: StorePath, keys: AwsCredentialProvider) -> Result<()> {
        self.0.clients.grant(prefix, keys).await
    }

    async fn call_once<T>(
        &self,
        operation: Operation,
        path: &StorePath,
        request: &Request<'_, T>,
    ) -> Result<T> {
        let client = self.0.clients.of(path).await?;
        let answer = request(client.s3.clone(), key_of(path)?).await;
        if answer
            .as_ref()
            .err()
            .is_none_or(|error| errors::refusal(error).is_some())
        {
            self.0.patience.note_answer();
        }
        answer.map_err(|error| {
            classify(
                operation,
                path,
                client.settings.endpoint.as_deref().unwrap_or("Amazon S3"),
                &error,
            )
        })
    }

    /// Sends a request that may be repeated.
    fn call<'a, T: Send + 'a>(
        &'a self,
        operation: Operation,
        path: &'a StorePath,
        request: &'a Request<'a, T>,
    ) -> BoxFuture<'a, Result<T>> {
        Box::pin(async move {
            let (mut quick, mut tries) = (QUICK_RETRIES_MS.into_iter(), self.0.patience.tries());
            loop {
                let error = match self.call_once(operation, path, request).await {
                    Err(error) if error.may_pass() => error,
                    ended => return ended,
                };
                match quick.next() {
                    Some(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
                    None if tries.again(&error).await => {}
                    None => return Err(error),
                }
            }
        })
    }

    /// Reads a key. An identity that may list only some prefixes is denied a missing key, and a refused HEAD has no reason,
    /// so a listing explains both.
    async fn get<'a, T: Send + 'a>(
        &'a self,
        operation: Operation,
        path: &'a StorePath,
        request: &'a Request<'a, T>,
    ) -> Result<T> {
        match self.call(operation, path, request).await {
            Err(error) if has_status(&error, &[400, 403]) => match self
                .pages(
                    path,
                    "",
                    PaginatedListOptions {
                        max_keys: Some(1),
                        ..Default::default()
                    },
                )
                .await
            {
                Ok(found) if found.iter().all(|entry| entry.path != *path) => {
                    Err(Error::NotFound { path: path.clone() })
                }
                Err(reason) if operation == Operation::Stat => Err(reason),
                _ => Err(error),
            },
            got => got,
        }
    }

    /// Lists the keys that begin with a path's key and `more`, in order. With `max_keys`, it reads one page.
    async fn pages(
        &self,
        path: &StorePath,
        more: &str,
        mut options: PaginatedListOptions,
    ) -> Result<Vec<Entry>> {
        let ((bucket, key), mut entries) = (split(path), Vec::new());
        let (prefix, located) = (format!("{key}{more}"), |key: &Key| {
            StorePath::new(format!("/{bucket}/{key}")).ok()
        });
        loop {
            let (prefix, asked) = (prefix.trim_start_matches('/'), &options);
            let page = self
                .call(Operation::List, path, &|s3, _| {
                    async move { s3.list_paginated(Some(prefix), asked.clone()).await }.boxed()
                })
                .await?;
            // Other tools mark a directory by an empty key that ends in a slash, which the library trims.
            let objects = page
                .result
                .objects
                .iter()
                .filter(|object| object.location.as_ref().starts_with(prefix));
            entries.extend(
                objects.filter_map(|object| Some(file_entry(located(&object.location)?, object))),
            );
            entries.extend(
                page.result
                    .common_prefixes
                    .iter()
                    .filter_map(located)
                    .map(|path| Entry {
                        path,
                        kind: EntryKind::Directory,
                        len: 0,
                        modified_ms: 0,
                    }),
            );
            options.page_token = page
                .page_token
                .filter(|token| !token.is_empty() && options.max_keys.is_none());
            if options.page_token.is_none() {
                entries.sort_by(|one, next| one.path.cmp(&next.path));
                return Ok(entries);
            }
        }
    }

    /// Lists all keys below a directory whose relative paths begin with `start`, and come after `after`.
    pub async fn list_keys(
        &self,
        directory: &StorePath,
        start: &str,
        after: Option<&StorePath>,
    ) -> Result<Vec<Entry>> {
        self.pages(
            directory,
            &format!("/{start}"),
            PaginatedListOptions {
                offset: after.map(|after| split(after).1.to_owned()),
                ..Default::default()
            },
        )
        .await
    }

    /// Deletes keys that lie below one prefix, a thousand in each request.
    pub async fn delete_keys(&self, paths: &[StorePath]) -> Result<()> {
        let (Some(first), keys) = (
            paths.first(),
            &paths.iter().map(key_of).collect::<Result<Vec<_>>>()?,
        ) else {
            return Ok(());
        };
        let request: &Request<'_, Vec<Key>> = &|s3, _| {
            s3.delete_stream(futures::stream::iter(keys.clone()).map(Ok).boxed())
                .try_collect()
                .boxed()
        };
        self.call(Operation::Delete, first, request).await.map(drop)
    }

    /// Creates the empty key `<directory>/<uuid>/<name>`. Each attempt has a new uuid, so that no late request can bring the
    /// key back after its deletion.
    pub async fn put_fresh(&self, directory: &StorePath, name: &str) -> Result<Uuid> {
        self.call(Operation::Put, directory, &|s3, parent| {
            async move {
                let id = Uuid::new_v4();
                s3.put(
                    &Key::parse(format!("{parent}/{id}/{name}"))?,
                    Bytes::new().into(),
                )
                .await
                .map(|_| id)
            }
            .boxed()
        })
        .await
    }

    async fn claim(&self, path: &StorePath, content: &Bytes) -> Result<()> {
        self.call(Operation::Put, path, &|s3, key| {
            async move {
                s3.put_opts(&key, content.clone().into(), PutMode::Create.into())
                    .await
            }
            .boxed()
        })
        .await
        .map(drop)
    }

    /// Fails unless the server refuses a second claim of this key. Some overwrite in silence.
    pub async fn require_claims(&self, path: &StorePath) -> Result<()> {
        for _ in 0..2 {
            match self.claim(path, &Uuid::new_v4().to_string().into()).await {
                Err(Error::AlreadyExists { .. }) => return Ok(()),
                claimed => claimed?,
            }
        }
        drop(self.delete_keys(std::slice::from_ref(path)).await);
        let reason = "the server ignores If-None-Match, so one load could overwrite the run of another; use a server with conditional puts";
        Err(Error::BucketSettings {
            path: path.parent().unwrap_or_else(StorePath::root),
            reason: reason.to_owned(),
        })
    }

    /// Tries claims and all rights with a new key, and returns true if the bucket has versioning.
    pub async fn probe(&self, directory: &StorePath, name: &str) -> Result<bool> {
        let key = directory.join(name);
        // Without the right to delete, the key would stay.
        self.delete_keys(std::slice::from_ref(&key)).await?;
        self.require_claims(&key).await?;
        let read = self
            .list_keys(directory, key.name(), None)
            .await
            .and(self.is_versioned(&key).await);
        self.delete_keys(&[key]).await.and(read)
    }

    /// Tries the right to put a key without creating it: it begins an upload, and aborts it if it may.
    pub async fn probe_upload(&self, path: &StorePath) -> Result<()> {
        self.call(Operation::Put, path, &|s3, key| {
            async move {
                drop(s3.put_multipart(&key).await?.abort().await);
                Ok(())
            }
            .boxed()
        })
        .await
    }

    /// Returns true if the bucket keeps the old versions of an existing key.
    pub async fn is_versioned(&self, path: &StorePath) -> Result<bool> {
        Ok(self
            .head(path)
            .await?
            .version
            .is_some_and(|id| id != "null"))
    }

    async fn head(&self, path: &StorePath) -> Result<ObjectMeta> {
        self.get(Operation::Stat, path, &|s3, key| {
            async move { s3.head(&key).await }.boxed()
        })
        .await
    }
}

#[async_trait]
impl Store for S3Store {
    fn describe(&self) -> String {
        "s3:/".to_owned()
    }

    fn as_bucket(&self) -> Option<&S3Store> {
        Some(self)
    }

    fn uri(&self, path: &StorePath) -> String {
        format!("s3:/{path}")
    }

    fn rename_semantics(&self) -> RenameSemantics {
        RenameSemantics {
            atomic_directory_rename: false,
            never_overwrites: false,
            seen_is_durable: true,
        }
    }

    fn patience(&self) -> Patience {
        self.0.patience.clone()
    }

    /// Finds only keys, never a prefix.
    async fn stat(&self, path: &StorePath) -> Result<Option<Entry>> {
        match self.head(path).await {
            Err(Error::NotFound { .. }) => Ok(None),
            found => Ok(Some(file_entry(path.clone(), &found?))),
        }
    }

    /// A prefix without keys is empty. Some servers still list one whose keys are gone.
    async fn list(&self, directory: &StorePath) -> Result<Vec<Entry>> {
        self.pages(
            directory,
            "/",
            PaginatedListOptions {
                delimiter: Some("/".into()),
                ..Default::default()
            },
        )
        .await
    }

    async fn mkdir(&self, _: &StorePath) -> Result<()> {
        Ok(())
    }

    async fn mkdirs(&self, _: &StorePath) -> Result<()> {
        Ok(())
    }

    async fn create(&self, file: &StorePath) -> Result<Box<dyn FileWriter>> {
        Ok(Box::new(Upload::new(self.clone(), file.clone())))
    }

    /// After a failure, the key's content decides, because "exists" may be the answer to this call's own retry.
    async fn put(&self, file: &StorePath, content: Bytes) -> Result<()> {
        let error = match self.claim(file, &content).await {
            Err(error) if error.may_pass() || matches!(error, Error::AlreadyExists { .. }) => error,
            ended => return ended,
        };
        match self.read(file).await {
            Ok(stored) if stored == content => Ok(()),
            Ok(_) => Err(Error::AlreadyExists { path: file.clone() }),
            Err(_) => Err(Error::OutcomeUnknown {
                operation: Operation::Put,
                path: file.clone(),
                source: error.into(),
            }),
        }
    }

    async fn replace(&self, file: &StorePath, content: Bytes) -> Result<()> {
        let content = &content;
        self.call(Operation::Replace, file, &|s3, key| {
            async move { s3.put(&key, content.clone().into()).await }.boxed()
        })
        .await
        .map(drop)
    }

    async fn read(&self, file: &StorePath) -> Result<Bytes> {
        self.get(Operation::Read, file, &|s3, key| {
            async move { s3.get(&key).await?.bytes().await }.boxed()
        })
        .await
    }

    async fn read_range(
        &self,
        file: &StorePath,
        Range { start, end }: Range<u64>,
    ) -> Result<Bytes> {
        if start >= end {
            return Ok(Bytes::new());
        }
        match self
            .get(Operation::Read, file, &|s3, key| {
                async move { s3.get_range(&key, start..end).await }.boxed()
            })
            .await
        {
            Err(error) if has_status(&error, &[416]) => Ok(Bytes::new()),
            read => read,
        }
    }

    async fn rename_no_overwrite(&self, _: &StorePath, to: &StorePath) -> Result<()> {
        Err(Error::RenameUnsupported { path: to.clone() })
    }

    /// Deletes the key, or else all keys below it, but not atomically.
    async fn delete(&self, path: &StorePath) -> Result<bool> {
        if split(path).1.is_empty() {
            return Err(Error::InvalidPath {
                path: path.to_string(),
                reason: "it is a whole bucket".to_owned(),
            });
        }
        let found = match self.stat(path).await?.filter(|key| key.len > 0) {
            Some(key) => vec![key],
            None => {
                self.pages(path, "", PaginatedListOptions::default())
                    .await?
            }
        };
        let keys = Vec::from_iter(
            found
                .into_iter()
                .map(|entry| entry.path)
                .filter(|key| key.starts_with(path)),
        );
        self.delete_keys(&keys).await.map(|()| !keys.is_empty())
    }
}
