//! A store on HDFS, built on the hdfs-native crate.
//!
//! This module adds a timeout on every request, classified errors, no implicit creation of parents, and the
//! choice of the active NameNode. A change is retried only if the NameNode did not accept it (connection refused,
//! standby).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use clients::ClientSettings;
use errors::{Failure, Request};
use futures::StreamExt;
use hdfs_native::client::FileStatus;
use hdfs_native::{Client, HdfsError};
use namenodes::{ActiveNameNode, NameNodes};
use writer::HdfsWriter;

use crate::blocking::blocking;
use crate::{
    Entry, EntryKind, Error, FileWriter, Operation, Ownership, RenameSemantics, Result, Store,
    StoreConfig, StorePath,
};
mod access;
mod clients;
pub(crate) mod conf;
mod errors;
mod namenodes;
mod parity;
mod quota;
mod site;
mod tokens;
pub(crate) mod viewfs;
mod writer;

pub use quota::{Quota, Usage};

/// One HDFS: a NameNode, or a name service with several.
#[derive(Debug)]
pub struct HdfsStore {
    settings: Arc<ClientSettings>,
    namenodes: Arc<NameNodes>,
    /// Set once a file has shown that the erasure coding policy is not XOR.
    policy_checked: AtomicBool,
}

impl HdfsStore {
    /// Opens the HDFS at `authority` (`host`, `host:port` or a name service), or at `fs.defaultFS`. It
    /// connects on the first request. `location` is for error messages.
    ///
    /// # Errors
    /// [`Error::Location`], [`Error::HadoopConfig`]; [`Error::Kerberos`] or [`Error::Authentication`] for an
    /// unusable keytab or token file.
    pub async fn open(
        location: &str,
        authority: Option<&str>,
        config: &StoreConfig,
    ) -> Result<Self> {
        let (config, location) = (config.clone(), location.to_owned());
        let authority = authority.map(str::to_owned);
        blocking(Operation::Open, &StorePath::root(), move || {
            let settings = Arc::new(ClientSettings::load(
                &location,
                authority.as_deref(),
                &config,
            )?);
            let namenodes = NameNodes::new(Arc::clone(&settings)).map_err(|failure| {
                if let Failure::Hdfs(error) = failure {
                    return Error::Location {
                        location,
                        reason: error.to_string(),
                    };
                }
                let (operation, address) = (Operation::Open, &settings.cluster.address);
                Request {
                    operation,
                    path: &StorePath::root(),
                    address,
                }
                .error(failure)
            })?;
            Ok(Self {
                settings,
                namenodes: Arc::new(namenodes),
                policy_checked: AtomicBool::new(false),
            })
        })
        .await
    }

    /// Returns a store on the same connections that checks the erasure coding policy of its own first file.
    pub(crate) fn for_another_directory(&self) -> Self {
        Self {
            settings: Arc::clone(&self.settings),
            namenodes: Arc::clone(&self.namenodes),
            policy_checked: AtomicBool::new(false),
        }
    }

    /// Returns `host:port` of the NameNode that serves this store, after a request to it.
    ///
    /// # Errors
    /// If none is active, or the client cannot authenticate.
    pub async fn active_namenode(&self) -> Result<String> {
        let root = StorePath::root();
        let asked = self.namenodes.run(false, |link| async move {
            self.namenodes
                .limited(&link, link.client.get_file_info("/"))
                .await?;
            Ok(self.namenodes.address(&link).to_owned())
        });
        asked
            .await
            .map_err(|failure| self.request(Operation::Stat, &root).error(failure))
    }

    /// Returns true if the store authenticates with a Kerberos ticket, and not with a name or a delegation token.
    #[must_use]
    pub fn uses_kerberos(&self) -> bool {
        self.settings.access.uses_kerberos()
    }

    /// Returns the most names in one directory, if the NameNode has the same settings as this machine.
    #[must_use]
    pub fn max_directory_items(&self) -> u64 {
        self.settings.max_directory_items()
    }

    /// Returns the quotas that are set on `directory` itself, and its use of them. The NameNode walks the whole
    /// tree for this, and the user must be allowed to list it.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::PermissionDenied`], or those of any request.
    pub async fn quota(&self, directory: &StorePath) -> Result<Quota> {
        let summary = self.ask(Operation::Stat, |client| async move {
            client.get_content_summary(directory.as_str()).await
        });
        match summary.await {
            Ok(summary) => Ok(Quota::of(&summary)),
            Err(failure) => Err(self.request(Operation::Stat, directory).error(failure)),
        }
    }

    fn request<'a>(&'a self, operation: Operation, path: &'a StorePath) -> Request<'a> {
        Request {
            operation,
            path,
            address: &self.settings.cluster.address,
        }
    }

    /// Sends a request to the active NameNode, with the timeout.
    async fn ask<T, Answer>(
        &self,
        operation: Operation,
        request: impl Fn(Client) -> Answer + Send + Sync,
    ) -> Result<T, Failure>
    where
        T: Send,
        Answer: Future<Output = Result<T, HdfsError>> + Send,
    {
        let request = &request;
        let limited = |link: Arc<ActiveNameNode>| async move {
            self.namenodes
                .limited(&link, Box::pin(request(link.client.clone())))
                .await
        };
        self.namenodes.run(operation.changes(), limited).await
    }

    async fn create_as(
        &self,
        operation: Operation,
        file: &StorePath,
        overwrite: bool,
        len: Option<usize>,
    ) -> Result<HdfsWriter> {
        let created = self.namenodes.run(true, |link| async move {
            let create = Box::pin(async {
                let create = |len| {
                    let options = self.settings.write_options(len).overwrite(overwrite);
                    link.writing.create(file.as_str(), options)
                };
                match create(len).await {
                    // The cluster's least block, or a cell of the erasure coding policy, is larger.
                    Err(HdfsError::RPCError(_, text)) if text.contains("Specified block size") => {
                        create(None).await
                    }
                    created => created,
                }
            });
            let native = self.namenodes.limited(&link, create).await?;
            Ok(HdfsWriter::new(
                file.clone(),
                Arc::clone(&self.namenodes),
                link,
                native,
            ))
        });
        created
            .await
            .map_err(|failure| self.request(operation, file).error(failure))
    }

    /// Lists a directory one page (1,000 entries by default) at a time. The timeout applies to each.
    async fn statuses(
        &self,
        link: Arc<ActiveNameNode>,
        directory: &StorePath,
    ) -> Result<Vec<FileStatus>, Failure> {
        let pages = link.client.list_status_iter(directory.as_str(), false);
        let mut statuses = Vec::new();
        while let Some(status) = self
            .namenodes
            .limited(&link, async { pages.next().await.transpose() })
            .await?
        {
            statuses.push(status);
        }
        Ok(statuses)
    }

    /// Reads a range. The outer error is the NameNode's, and the inner one that of the `DataNodes`.
    async fn fetch(
        &self,
        link: Arc<ActiveNameNode>,
        file: &StorePath,
        range: Range<u64>,
    ) -> Result<Result<Bytes, Failure>, Failure> {
        let reader = self
            .namenodes
            .limited(&link, Box::pin(link.client.read(file.as_str())))
            .await?;
        let len = reader.file_length();
        let start = usize::try_from(range.start).unwrap_or(usize::MAX).min(len);
        let end = usize::try_from(range.end)
            .unwrap_or(usize::MAX)
            .min(len)
            .max(start);
        let mut packets = std::pin::pin!(reader.read_range_stream(start, end - start));
        let mut content = BytesMut::with_capacity(end - start);
        loop {
            match self
                .namenodes
                .limited(&link, async { packets.next().await.transpose() })
                .await
            {
                Ok(Some(packet)) => content.extend_from_slice(&packet),
                Ok(None) => break,
                Err(failure @ Failure::Superseded { .. }) => return Err(failure),
                Err(failure) => return Ok(Err(self.settings.access.explain_transfer(failure))),
            }
            self.settings.access.note_transfer();
        }
        if content.len() != end - start {
            let reason = format!("received {} of {} bytes", content.len(), end - start);
            return Ok(Err(Failure::Hdfs(HdfsError::DataTransferError(reason))));
        }
        Ok(Ok(content.freeze()))
    }

    async fn write_whole(
        &self,
        operation: Operation,
        file: &StorePath,
        content: Bytes,
        overwrite: bool,
    ) -> Result<()> {
        let mut writer = Box::new(
            self.create_as(operation, file, overwrite, Some(content.len()))
                .await?,
        );
        writer.write(content).await?;
        let len = writer.close().await?;
        self.check_policy(operation, file, len).await
    }

    /// Checks the first small file of this store. A load writes one into its dataset before any data.
    async fn check_policy(&self, operation: Operation, file: &StorePath, len: u64) -> Result<()> {
        if self.policy_checked.load(Ordering::Relaxed) || !parity::shows_parity(len) {
            return Ok(());
        }
        match self
            .ask(Operation::Stat, |client| parity::is_xor(client, file, len))
            .await
        {
            Ok(true) => {
                let policy = HdfsError::UnsupportedErasureCodingPolicy("codec: xor".to_owned());
                return Err(self.request(operation, file).error(Failure::Hdfs(policy)));
            }
            Ok(false) => self.policy_checked.store(true, Ordering::Relaxed),
            Err(failure) => tracing::debug!(
                error = %crate::chain(&self.request(operation, file).error(failure)),
                "deferring the erasure coding check to the next file"
            ),
        }
        Ok(())
    }

    async fn mkdirs_as(
        &self,
        operation: Operation,
        directory: &StorePath,
        create_parent: bool,
    ) -> Result<()> {
        self.ask(operation, |client| async move {
            client
                .mkdirs(directory.as_str(), 0o777, create_parent)
                .await
        })
        .await
        .map_err(|failure| self.request(operation, directory).error(failure))
    }

    async fn rename(&self, from: &StorePath, to: &StorePath, overwrites: bool) -> Result<()> {
        if from != to && to.starts_with(from) {
            let reason = format!("{from} cannot be moved into itself");
            return Err(Error::InvalidPath {
                path: to.to_string(),
                reason,
            });
        }
        let renamed = self
            .ask(Operation::Rename, |client| async move {
                client.rename(from.as_str(), to.as_str(), overwrites).await
            })
            .await;
        let Err(failure) = renamed else { return Ok(()) };
        let between_zones = matches!(&failure, Failure::Hdfs(HdfsError::RPCError(_, text))
            if text.contains("encryption zone"));
        let error = self.request(Operation::Rename, to).error(failure);
        // HDFS does not report which of the two paths is below a file.
        if matches!(error, Error::NotFound { .. })
            || matches!(error, Error::NotADirectory { .. }) && self.stat(from).await?.is_none()
        {
            return Err(Error::NotFound { path: from.clone() });
        }
        if between_zones && matches!(error, Error::Io { .. }) {
            return Err(Error::CrossVolume {
                from: from.clone(),
                to: to.clone(),
            });
        }
        Err(error)
    }
}

fn entry(path: StorePath, status: &FileStatus) -> Entry {
    Entry {
        path,
        kind: if status.isdir {
            EntryKind::Directory
        } else {
            EntryKind::File
        },
        len: status.length as u64,
        modified_ms: i64::try_from(status.modification_time).unwrap_or(i64::MAX),
    }
}

#[async_trait]
impl Store for HdfsStore {
    fn describe(&self) -> String {
        format!("hdfs://{}", self.settings.cluster.authority)
    }

    fn uri(&self, path: &StorePath) -> String {
        format!("hdfs://{}{path}", self.settings.cluster.authority)
    }

    fn rename_semantics(&self) -> RenameSemantics {
        RenameSemantics {
            atomic_directory_rename: true,
            never_overwrites: true,
            seen_is_durable: true,
        }
    }

    async fn stat(&self, path: &StorePath) -> Result<Option<Entry>> {
        let status = self
            .ask(Operation::Stat, |client| async move {
                client.get_file_info(path.as_str()).await
            })
            .await
            .map_err(|failure| self.request(Operation::Stat, path).error(failure));
        match status {
            Ok(status) => Ok(Some(entry(path.clone(), &status))),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(other) => Err(other),
        }
    }

    async fn list(&self, directory: &StorePath) -> Result<Vec<Entry>> {
        let statuses = self
            .namenodes
            .run(false, |link| self.statuses(link, directory))
            .await;
        let statuses =
            statuses.map_err(|failure| self.request(Operation::List, directory).error(failure))?;
        let mut entries = Vec::new();
        for status in statuses {
            if status.path == directory.as_str() {
                // HDFS lists a file as itself.
                return Err(Error::NotADirectory {
                    path: directory.clone(),
                });
            }
            let name = status.path.rsplit('/').next().unwrap_or_default();
            let path = directory.try_join(name).map_err(|e| Error::InvalidPath {
                path: status.path.clone(),
                reason: e.to_string(),
            })?;
            entries.push(entry(path, &status));
        }
        entries.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(entries)
    }

    async fn owners(&self, directory: &StorePath) -> Result<Vec<Ownership>> {
        if !self.settings.checks_permissions() {
            return Ok(Vec::new());
        }
        let statuses = self
            .namenodes
            .run(false, |link| self.statuses(link, directory))
            .await
            .map_err(|failure| self.request(Operation::List, directory).error(failure))?;
        let ownership = |status: FileStatus| Ownership {
            name: status
                .path
                .rsplit('/')
                .next()
                .unwrap_or_default()
                .to_owned(),
            is_superuser: status.owner == "hdfs",
            is_shared: u32::from(status.permission) & crate::owners::SHARED_WRITE != 0,
            owner: status.owner,
        };
        Ok(statuses.into_iter().map(ownership).collect())
    }

    /// A router does not show its mounts to clients. But it adds up the summaries of all destinations.
    async fn is_spread(&self, directory: &StorePath) -> Result<bool> {
        Ok(self.quota(directory).await?.names.used > 1)
    }

    async fn mkdir(&self, directory: &StorePath) -> Result<()> {
        // HDFS reports success for an existing directory, so check first. See the trait for the race.
        if self.stat(directory).await?.is_some() {
            return Err(Error::AlreadyExists {
                path: directory.clone(),
            });
        }
        self.mkdirs_as(Operation::Mkdir, directory, false).await
    }

    async fn mkdirs(&self, directory: &StorePath) -> Result<()> {
        self.mkdirs_as(Operation::Mkdirs, directory, true).await
    }

    async fn create(&self, file: &StorePath) -> Result<Box<dyn FileWriter>> {
        Ok(Box::new(
            self.create_as(Operation::Create, file, false, None).await?,
        ))
    }

    async fn create_sized(&self, file: &StorePath, len: usize) -> Result<Box<dyn FileWriter>> {
        let created = self.create_as(Operation::Create, file, false, Some(len));
        Ok(Box::new(created.await?))
    }

    async fn put(&self, file: &StorePath, content: Bytes) -> Result<()> {
        self.write_whole(Operation::Put, file, content, false).await
    }

    async fn replace(&self, file: &StorePath, content: Bytes) -> Result<()> {
        self.write_whole(Operation::Replace, file, content, true)
            .await
    }

    async fn read(&self, file: &StorePath) -> Result<Bytes> {
        self.read_range(file, 0..u64::MAX).await
    }

    async fn read_range(&self, file: &StorePath, range: Range<u64>) -> Result<Bytes> {
        let request = self.request(Operation::Read, file);
        let fetched = self
            .namenodes
            .run(false, |link| self.fetch(link, file, range.clone()));
        let content = fetched.await.map_err(|failure| request.error(failure))?;
        content.map_err(|failure| request.read_error(failure))
    }

    async fn rename_no_overwrite(&self, from: &StorePath, to: &StorePath) -> Result<()> {
        self.rename(from, to, false).await
    }

    async fn rename_overwriting(&self, from: &StorePath, to: &StorePath) -> Result<()> {
        self.rename(from, to, true).await
    }

    async fn delete(&self, path: &StorePath) -> Result<bool> {
        if *path == StorePath::root() {
            let reason = "the root of a file system cannot be deleted".to_owned();
            return Err(Error::InvalidPath {
                path: path.to_string(),
                reason,
            });
        }
        let deleted = self
            .ask(Operation::Delete, |client| async move {
                client.delete(path.as_str(), true).await
            })
            .await
            .map_err(|failure| self.request(Operation::Delete, path).error(failure));
        match deleted {
            Err(Error::NotFound { .. }) => Ok(false),
            other => other,
        }
    }
}
