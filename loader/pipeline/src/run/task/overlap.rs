//! Encodes a task's rows on an idle thread of the engine, while the task decodes the next ones.
//!
//! The files get the same chunks in the same order, so their bytes do not change. The idle thread's share of the
//! memory covers the second chunk.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::files::TaskFiles;
use crate::error::{Error, internal};
use crate::scan::ScanSink;
use crate::scan::progress::{Progress, Stage, StageClock};
use crate::transform::{Chunk, RecordTransform, TransformError};

/// A task's files, with at most one write under way.
pub(super) struct OverlappedFiles {
    files: Arc<Mutex<TaskFiles>>,
    /// Waiting tasks get its permits first.
    idle_threads: Option<Arc<Semaphore>>,
    progress: Arc<dyn Progress>,
    writing: Option<(JoinHandle<Result<(), Error>>, DropGuard)>,
}

impl OverlappedFiles {
    pub(super) fn new(
        files: TaskFiles,
        idle_threads: Option<Arc<Semaphore>>,
        progress: Arc<dyn Progress>,
    ) -> Self {
        Self {
            files: Arc::new(Mutex::new(files)),
            idle_threads,
            progress,
            writing: None,
        }
    }

    /// Returns the files once they have all rows so far.
    pub(super) async fn files(&mut self) -> Result<OwnedMutexGuard<TaskFiles>, Error> {
        self.flush().await?;
        Ok(Arc::clone(&self.files).lock_owned().await)
    }
}

impl ScanSink for OverlappedFiles {
    type Rows = Chunk;

    fn drain(transform: &mut RecordTransform) -> Result<Chunk, TransformError> {
        TaskFiles::drain(transform)
    }

    async fn make_room(&mut self, bytes: usize) -> Result<(), Error> {
        self.files().await?.make_room(bytes).await
    }

    async fn write(&mut self, chunk: Chunk) -> Result<(), Error> {
        let mut files = self.files().await?;
        let write = Box::pin(async move { files.write(chunk).await });
        let Some(thread) = self
            .idle_threads
            .clone()
            .and_then(|threads| threads.try_acquire_owned().ok())
        else {
            return write.await;
        };
        let stop = CancellationToken::new();
        let progress = Arc::clone(&self.progress);
        let write = stop.clone().run_until_cancelled_owned(write);
        let written = tokio::task::spawn_blocking(move || {
            let _thread = thread;
            let mut clock = StageClock::start(&*progress);
            let written = Handle::current().block_on(write);
            clock.lap(Stage::Encode);
            written.unwrap_or(Err(Error::Stopped))
        });
        self.writing = Some((written, stop.drop_guard()));
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Error> {
        match self.writing.take() {
            Some((written, _stops)) => written
                .await
                .unwrap_or_else(|source| Err(internal("an encoder panicked", source))),
            None => Ok(()),
        }
    }
}
