//! The output of one file. Bytes are checksummed, and written while the next ones are encoded.
//!
//! ```text
//! put ─► channel ─► background: create 00000.part with the first, write … close
//!                     first bytes fail ─► retry as 00000-1.part, with backoff
//!                     later bytes fail ─► the attempt fails and is retried
//! end without an earlier put ─► background: the whole file, retried under a new name if it fails
//! ```
//! The `NameNode` keeps assigning a dead `DataNode` to new blocks until it detects the failure, and a file
//! with a broken pipeline cannot be repaired. The sink rewrites the file under a new name, within the store's
//! retry budget. That is possible only while it still has the bytes: a file's first chunk, or all of a file with
//! a single row group.

use std::sync::Arc;

use loader_dataset::commit::staging::fenced_if_gone;
use loader_dataset::layout::StagingLayout;
use loader_store::{FileWriter, Operation, Store, StorePath};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::error::{Error, internal};
use crate::run::memory::UploadChunk;

/// The queued chunks per file. The memory reservation for their bytes is the real limit.
const PIECES: usize = 2;
/// Bytes of a chunk on local disk that are read at a time.
const READ_BYTES: usize = 1 << 20;

/// The destination of an attempt's files.
#[derive(Debug, Clone)]
pub(super) struct SinkDirectory {
    pub(super) store: Arc<dyn Store>,
    pub(super) staging: StagingLayout,
}

pub(super) struct FileSink {
    file: AttemptFile,
    crc: u32,
    bytes: u64,
    upload: Option<Upload>,
}

/// A file whose last bytes have been submitted.
pub(super) struct ClosingFile {
    sink: FileSink,
}

/// A file that was closed: name, length and CRC-32C.
pub(super) struct ClosedFile {
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) crc: u32,
}

/// A numbered file of an attempt. Each retry writes it under a new name.
#[derive(Debug, Clone)]
struct AttemptFile {
    directory: StorePath,
    number: usize,
    /// The number of failed writes.
    failed: u32,
    /// Set if the directory is the final one: the start of the name, and what makes it unique.
    unique: Option<(&'static str, Uuid)>,
}

struct Upload {
    /// `None` if the whole file was submitted at once.
    pieces: Option<mpsc::Sender<UploadChunk>>,
    done: AbortOnDropHandle<Result<(String, u64), Error>>,
}

impl FileSink {
    pub(super) const fn new(directory: StorePath, number: usize) -> Self {
        Self {
            file: AttemptFile {
                directory,
                number,
                failed: 0,
                unique: None,
            },
            crc: 0,
            bytes: 0,
            upload: None,
        }
    }

    /// Returns a sink that writes a Parquet file at its final path, under a unique name that begins with `prefix`.
    pub(super) fn in_place(directory: StorePath, prefix: &'static str) -> Self {
        let mut sink = Self::new(directory, 0);
        sink.file.unique = Some((prefix, Uuid::new_v4()));
        sink
    }

    /// Submits bytes. An error of the background writer surfaces here or in [`ClosingFile::finish`].
    pub(super) async fn put(
        &mut self,
        target: &SinkDirectory,
        piece: UploadChunk,
    ) -> Result<(), Error> {
        if piece.len() == 0 {
            return Ok(());
        }
        self.count(&piece);
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => Upload::in_pieces(target.clone(), self.file.clone()),
        };
        if !upload.send(piece).await {
            // The writer stopped accepting bytes, so it has failed. Return its error.
            upload.finish().await?;
            return Err(self.inconsistent("its writer ended early".to_owned()));
        }
        self.upload = Some(upload);
        Ok(())
    }

    /// Submits the last bytes, which are the whole file if nothing was put before.
    pub(super) async fn end(
        mut self,
        target: &SinkDirectory,
        last: [UploadChunk; 2],
    ) -> Result<ClosingFile, Error> {
        if self.upload.is_some() {
            for piece in last {
                self.put(target, piece).await?;
            }
        } else if last.iter().any(|piece| piece.len() > 0) {
            last.iter().for_each(|piece| self.count(piece));
            self.upload = Some(Upload::whole(target.clone(), self.file.clone(), last));
        }
        Ok(ClosingFile { sink: self })
    }

    fn count(&mut self, piece: &UploadChunk) {
        if let Some(disk) = &piece.disk {
            self.crc = crc32c::crc32c_combine(self.crc, disk.bytes.crc, disk.bytes.len);
        }
        for part in piece.parts() {
            self.crc = crc32c::crc32c_append(self.crc, part);
        }
        self.bytes += u64::try_from(piece.len()).unwrap_or(u64::MAX);
    }

    fn inconsistent(&self, problem: String) -> Error {
        Error::Inconsistent {
            path: self.file.path(),
            problem,
        }
    }
}

impl ClosingFile {
    /// Waits until the file is durable, and checks its length.
    pub(super) async fn finish(self) -> Result<ClosedFile, Error> {
        let mut sink = self.sink;
        let mut name = sink.file.name();
        if let Some(upload) = sink.upload.take() {
            let (written, length) = upload.finish().await?;
            if length != sink.bytes {
                let problem = format!("has {length} bytes, but {} were written", sink.bytes);
                return Err(sink.inconsistent(problem));
            }
            name = written;
        }
        Ok(ClosedFile {
            name,
            bytes: sink.bytes,
            crc: sink.crc,
        })
    }
}

impl AttemptFile {
    fn name(&self) -> String {
        if let Some((prefix, uuid)) = self.unique {
            return format!("{prefix}{uuid}.parquet");
        }
        match self.failed {
            0 => format!("{:05}.part", self.number),
            failed => format!("{:05}-{failed}.part", self.number),
        }
    }

    fn path(&self) -> StorePath {
        self.directory.join(&self.name())
    }

    /// Creates the file with its first chunks.
    async fn open(
        &self,
        store: &dyn Store,
        first: &[UploadChunk],
        is_whole: bool,
    ) -> loader_store::Result<Box<dyn FileWriter>> {
        if self.unique.is_some() {
            store.mkdirs(&self.directory).await?;
        }
        let path = self.path();
        let mut writer = match is_whole {
            true => {
                store
                    .create_sized(&path, first.iter().map(UploadChunk::len).sum())
                    .await?
            }
            false => store.create(&path).await?,
        };
        for piece in first {
            self.write(&mut *writer, piece).await?;
        }
        Ok(writer)
    }

    /// Abandons a name and frees the HDFS quota that the unclosed file uses.
    async fn give_up(&mut self, store: &dyn Store) {
        if let Err(error) = store.delete(&self.path()).await {
            tracing::debug!(%error, path = %self.path(), "cannot delete an abandoned file");
        }
        self.failed += 1;
        self.unique = self.unique.map(|(prefix, _)| (prefix, Uuid::new_v4()));
    }

    /// Writes the whole file, closes it and returns its length.
    async fn write_whole(
        &mut self,
        store: &dyn Store,
        all: &[UploadChunk],
    ) -> loader_store::Result<u64> {
        let mut tries = store.patience().tries();
        loop {
            let closed = async { self.open(store, all, true).await?.close().await };
            match closed.await {
                Ok(length) => return Ok(length),
                Err(error) if tries.again(&error).await => self.give_up(store).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Writes chunks as they arrive, closes the file and returns its length.
    async fn write_pieces(
        &mut self,
        store: &dyn Store,
        mut pieces: mpsc::Receiver<UploadChunk>,
    ) -> loader_store::Result<u64> {
        let Some(first) = pieces.recv().await else {
            return self.write_whole(store, &[]).await;
        };
        let mut tries = store.patience().tries();
        let mut writer = loop {
            match self.open(store, std::slice::from_ref(&first), false).await {
                Ok(writer) => break writer,
                Err(error) if tries.again(&error).await => self.give_up(store).await,
                Err(error) => return Err(error),
            }
        };
        drop(first);
        while let Some(piece) = pieces.recv().await {
            self.write(&mut *writer, &piece).await?;
        }
        writer.close().await
    }

    async fn write(
        &self,
        writer: &mut dyn FileWriter,
        piece: &UploadChunk,
    ) -> loader_store::Result<()> {
        if let Some(disk) = &piece.disk {
            for start in (0..disk.bytes.len).step_by(READ_BYTES) {
                let disk = Arc::clone(disk);
                let read = tokio::task::spawn_blocking(move || disk.bytes.read(start, READ_BYTES));
                let read = read.await.unwrap_or_else(|error| Err(error.into()));
                let bytes = read.map_err(|error| loader_store::Error::Io {
                    operation: Operation::Write,
                    path: self.path(),
                    source: format!("cannot read its bytes back from `engine.spill_dir`: {error}")
                        .into(),
                })?;
                writer.write(bytes).await?;
            }
        }
        for part in piece.parts() {
            writer.write(part.clone()).await?;
        }
        Ok(())
    }
}

impl Upload {
    fn in_pieces(target: SinkDirectory, mut file: AttemptFile) -> Self {
        let (pieces, taken) = mpsc::channel(PIECES);
        let done = crate::spawn(async move {
            let written = file.write_pieces(&*target.store, taken).await;
            let length = written.map_err(|error| fenced_if_gone(&target.staging, error))?;
            Ok((file.name(), length))
        });
        let pieces = Some(pieces);
        Self { pieces, done }
    }

    fn whole(target: SinkDirectory, mut file: AttemptFile, all: [UploadChunk; 2]) -> Self {
        let done = crate::spawn(async move {
            let written = file.write_whole(&*target.store, &all).await;
            let length = written.map_err(|error| fenced_if_gone(&target.staging, error))?;
            Ok((file.name(), length))
        });
        Self { pieces: None, done }
    }

    /// Sends a chunk. Returns false if the background writer has stopped.
    async fn send(&self, piece: UploadChunk) -> bool {
        match &self.pieces {
            Some(pieces) => pieces.send(piece).await.is_ok(),
            None => false,
        }
    }

    /// Name and length of the closed file.
    async fn finish(self) -> Result<(String, u64), Error> {
        drop(self.pieces);
        self.done
            .await
            .unwrap_or_else(|source| Err(internal("a file writer panicked", source)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use loader_store::LocalStore;
    use loader_store::faulty::{Fault, FaultyStore, Rule};

    use super::*;

    /// Writes `pieces` and then `tail` through a sink, with the fault of `rules`.
    async fn write(
        rules: Vec<Rule>,
        patience: Duration,
        pieces: &[&'static str],
        tail: &'static str,
    ) -> Result<(String, String), Error> {
        let dir = tempfile::TempDir::new().unwrap();
        let root = StorePath::new(dir.path().to_str().unwrap()).unwrap();
        let store = FaultyStore::new(Arc::new(LocalStore::new())).into_remote(patience);
        let staging = StagingLayout::at(root.clone());
        for rule in rules {
            store.add(rule);
        }
        let target = SinkDirectory {
            store: Arc::new(store),
            staging,
        };
        let piece = |text: &'static str| UploadChunk::tail(Bytes::from_static(text.as_bytes()));
        let mut sink = FileSink::new(root.clone(), 3);
        for text in pieces {
            sink.put(&target, piece(text)).await?;
        }
        let last = [UploadChunk::default(), piece(tail)];
        let closed = sink.end(&target, last).await?.finish().await?;
        let ClosedFile { name, bytes, crc } = closed;
        let content = std::fs::read_to_string(root.join(&name).to_string()).unwrap();
        assert_eq!(bytes, content.len() as u64);
        assert_eq!(crc, crc32c::crc32c(content.as_bytes()));
        Ok((name, content))
    }

    const PATIENCE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn a_file_whose_first_write_fails_is_written_under_another_name() {
        let rules = vec![
            Rule::on(Operation::Create, Fault::LoseAnswer),
            Rule::on(Operation::Write, Fault::LoseAnswer),
        ];
        let (name, content) = write(rules, PATIENCE, &["first", "second"], "end")
            .await
            .unwrap();
        assert_eq!(
            (name.as_str(), content.as_str()),
            ("00003-2.part", "firstsecondend")
        );
    }

    #[tokio::test]
    async fn a_whole_file_that_cannot_be_closed_is_written_under_another_name() {
        let rules = vec![Rule::on(Operation::Close, Fault::LoseAnswer).times(2)];
        let (name, content) = write(rules, PATIENCE, &[], "all").await.unwrap();
        assert_eq!((name.as_str(), content.as_str()), ("00003-2.part", "all"));
    }

    #[tokio::test]
    async fn bytes_that_are_gone_are_not_made_up() {
        let rules = vec![Rule::on(Operation::Close, Fault::LoseRequest)];
        let error = write(rules, PATIENCE, &["first"], "end").await.unwrap_err();
        assert!(
            matches!(&error, Error::Store(error) if error.may_pass()),
            "{error:?}"
        );
    }

    #[tokio::test]
    async fn without_patience_and_after_it_the_error_is_handed_on() {
        for patience in [Duration::ZERO, Duration::from_millis(700)] {
            let rules = vec![Rule::on(Operation::Write, Fault::LoseRequest).times(usize::MAX)];
            let error = write(rules, patience, &["first"], "end").await.unwrap_err();
            assert_eq!(error.exit(), crate::error::Exit::Unavailable, "{error}");
        }
    }
}
