//! Writing one file on HDFS.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use hdfs_native::HdfsError;
use hdfs_native::file::FileWriter as NativeWriter;

use super::errors::Request;
use super::namenodes::{ActiveNameNode, NameNodes};
use crate::{Error, FileWriter, Operation, Result, StorePath};

/// The bytes written per timeout, so that a large buffer does not make a slow cluster look dead.
const CHUNK_BYTES: usize = 1 << 20;

/// An open file. hdfs-native cuts the stream into packets and blocks, and queues at most 100 packets
/// to send and 100 to be acknowledged.
pub(super) struct HdfsWriter {
    path: StorePath,
    namenodes: Arc<NameNodes>,
    link: Arc<ActiveNameNode>,
    len: u64,
    /// `None` during a write, and permanently after an error or a dropped call.
    native: Option<NativeWriter>,
}

impl std::fmt::Debug for HdfsWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HdfsWriter")
            .field("path", &self.path)
            .field("len", &self.len)
            .finish()
    }
}

impl HdfsWriter {
    pub(super) fn new(
        path: StorePath,
        namenodes: Arc<NameNodes>,
        link: Arc<ActiveNameNode>,
        native: NativeWriter,
    ) -> Self {
        Self {
            path,
            namenodes,
            link,
            len: 0,
            native: Some(native),
        }
    }

    fn take(&mut self) -> Result<NativeWriter> {
        self.native.take().ok_or_else(|| Error::WriteFailed {
            path: self.path.clone(),
            source: "an earlier write failed or was cancelled".into(),
        })
    }

    async fn limited<T>(
        &self,
        operation: Operation,
        call: impl Future<Output = Result<T, HdfsError>> + Send,
    ) -> Result<T> {
        let settings = self.namenodes.settings();
        let failure = match self.namenodes.limited(&self.link, call).await {
            Ok(done) => {
                if self.len > 0 {
                    settings.access.note_transfer();
                }
                return Ok(done);
            }
            Err(failure) => settings.access.explain_transfer(failure),
        };
        let request = Request {
            operation,
            path: &self.path,
            address: &settings.cluster.address,
        };
        Err(request.write_error(failure))
    }
}

#[async_trait]
impl FileWriter for HdfsWriter {
    async fn write(&mut self, mut bytes: Bytes) -> Result<()> {
        let mut native = self.take()?;
        while !bytes.is_empty() {
            let chunk = bytes.split_to(bytes.len().min(CHUNK_BYTES));
            let len = chunk.len() as u64;
            self.limited(Operation::Write, Box::pin(native.write_bytes(chunk)))
                .await?;
            self.len = self.len.saturating_add(len);
        }
        self.native = Some(native);
        Ok(())
    }

    async fn close(mut self: Box<Self>) -> Result<u64> {
        let mut native = self.take()?;
        self.limited(Operation::Close, Box::pin(native.close()))
            .await?;
        Ok(self.len)
    }
}
