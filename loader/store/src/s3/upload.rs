//! A file that waits in memory or on the local disk, and is uploaded when it is closed. So an open file holds no part of
//! an upload, every request can be repeated, and the name may depend on the content.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt};
use object_store::multipart::MultipartStore;

use super::S3Store;
use crate::blocking::blocking;
use crate::{Error, FileWriter, Operation, Result, Store, StorePath};

/// The size of a part, and of the largest file that takes one request.
const PART_KIB: u32 = 8 << 10;
const PART_BYTES: u64 = (PART_KIB as u64) << 10;
const MAX_PARTS: u64 = 10_000;
const MAX_CONCURRENT_PARTS: usize = 3;
/// The KiB that all uploads together read back from the disk at once.
pub(super) const MAX_UPLOAD_KIB: usize = MAX_CONCURRENT_PARTS * PART_KIB as usize;
/// A larger file waits on disk.
const MAX_MEMORY_BYTES: u64 = 256 << 10;

#[derive(Debug)]
pub(super) struct Upload {
    store: S3Store,
    path: StorePath,
    memory: Vec<u8>,
    disk: Option<Arc<File>>,
    len: u64,
}

impl Upload {
    pub(super) const fn new(store: S3Store, path: StorePath) -> Self {
        Self {
            store,
            path,
            memory: Vec::new(),
            disk: None,
            len: 0,
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let done = blocking(Operation::Write, &self.path, || Ok(work())).await?;
        done.map_err(|error| Error::Bucket {
            operation: Operation::Write,
            path: self.path.clone(),
            problem: format!(
                "cannot keep it in {} until its upload: {error}",
                self.store.0.spill_dir.display()
            ),
            status: None,
            remedy: "free space there, or change `engine.spill_dir`",
            may_pass: false,
        })
    }

    async fn read(&self, file: &Arc<File>, start: u64, most: u64) -> Result<Bytes> {
        let (file, mut bytes) = (
            Arc::clone(file),
            vec![0; most.min(self.len - start).try_into().unwrap_or(0)],
        );
        self.on_disk(move || file.read_exact_at(&mut bytes, start).map(|()| bytes.into()))
            .await
    }

    async fn send_parts(&self, file: &Arc<File>, id: &String) -> Result<()> {
        let (store, path, size) = (
            &self.store,
            &self.path,
            PART_BYTES.max(self.len.div_ceil(MAX_PARTS)),
        );
        let parts = (0..self.len.div_ceil(size))
            .enumerate()
            .map(|(index, number)| {
                async move {
                    let _permit = store.0.upload_kib.acquire_many(PART_KIB).await;
                    let bytes = &self.read(file, number * size, size).await?;
                    store
                        .call(Operation::Write, path, &|s3, key| {
                            async move { s3.put_part(&key, id, index, bytes.clone().into()).await }
                                .boxed()
                        })
                        .await
                }
                .boxed()
            });
        let parts: &Vec<_> = &futures::stream::iter(Vec::from_iter(parts))
            .buffered(MAX_CONCURRENT_PARTS)
            .try_collect()
            .await?;
        match store
            .call(Operation::Close, path, &|s3, key| {
                async move { s3.complete_multipart(&key, id, parts.clone()).await }.boxed()
            })
            .await
        {
            // The first completion has succeeded, and its response was lost.
            Err(_) if matches!(store.stat(path).await, Ok(Some(found)) if found.len == self.len) => {
                Ok(())
            }
            completed => completed.map(drop),
        }
    }

    async fn send_multipart(&self, file: &Arc<File>) -> Result<()> {
        let (store, path) = (&self.store, &self.path);
        let id = &store
            .call(Operation::Create, path, &|s3, key| {
                async move { s3.create_multipart(&key).await }.boxed()
            })
            .await?;
        let Err(error) = self.send_parts(file, id).await else {
            return Ok(());
        };
        // A lifecycle rule removes the parts if this fails too.
        drop(
            store
                .call_once(Operation::Delete, path, &|s3, key| {
                    async move { s3.abort_multipart(&key, id).await }.boxed()
                })
                .await,
        );
        let is_lost =
            matches!(error, Error::NotFound { .. }) || super::errors::has_status(&error, &[400]);
        Err(if is_lost {
            Error::WriteFailed {
                path: path.clone(),
                source: error.into(),
            }
        } else {
            error
        })
    }
}

#[async_trait]
impl FileWriter for Upload {
    async fn write(&mut self, bytes: Bytes) -> Result<()> {
        let start = self.len;
        self.len += bytes.len() as u64;
        if self.len <= MAX_MEMORY_BYTES {
            self.memory.extend_from_slice(&bytes);
            return Ok(());
        }
        let (file, first, directory) = (
            self.disk.clone(),
            std::mem::take(&mut self.memory),
            self.store.0.spill_dir.clone(),
        );
        self.disk = Some(
            self.on_disk(move || {
                let file =
                    file.map_or_else(|| tempfile::tempfile_in(directory).map(Arc::new), Ok)?;
                file.write_all_at(&first, 0)?;
                file.write_all_at(&bytes, start).map(|()| file)
            })
            .await?,
        );
        Ok(())
    }

    fn retarget(&mut self, path: &StorePath) -> bool {
        self.path = path.clone();
        true
    }

    async fn close(mut self: Box<Self>) -> Result<u64> {
        match &self.disk {
            None => {
                self.store
                    .put(&self.path, std::mem::take(&mut self.memory).into())
                    .await?;
            }
            Some(file) if self.len > PART_BYTES => self.send_multipart(file).await?,
            Some(file) => {
                let kib = u32::try_from(self.len >> 10).unwrap_or(0);
                let _permit = self.store.0.upload_kib.acquire_many(kib).await;
                self.store
                    .put(&self.path, self.read(file, 0, self.len).await?)
                    .await?;
            }
        }
        Ok(self.len)
    }
}
