//! Files for rows that do not fit into memory. They have no name, so even a killed process leaves none behind.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::error::Result as EngineResult;
use datafusion::execution::{SpillFile, SpillWriter, TempFileFactory};
use futures::stream::{BoxStream, StreamExt as _, try_unfold};

const READ_BYTES: usize = 128 << 10;

/// The directory whose file system holds the files.
pub(crate) struct SpillDirectory(pub(crate) PathBuf);

impl TempFileFactory for SpillDirectory {
    fn create_temp_file(&self, _: &str) -> EngineResult<Arc<dyn SpillFile>> {
        let file = tempfile::tempfile_in(&self.0).map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", self.0.display()))
        })?;
        Ok(Arc::new(UnnamedFile(Arc::new(file))))
    }
}

struct UnnamedFile(Arc<File>);

impl SpillFile for UnnamedFile {
    fn size(&self) -> Option<u64> {
        Some(self.0.metadata().ok()?.len())
    }

    /// Reads at explicit positions, because a writer and other readers may share the file.
    fn read_stream(&self) -> EngineResult<BoxStream<'static, EngineResult<Bytes>>> {
        let chunks = try_unfold((Arc::clone(&self.0), 0), async |(file, position)| {
            let read = tokio::task::spawn_blocking(move || {
                let mut chunk = vec![0; READ_BYTES];
                let length = file.read_at(&mut chunk, position)?;
                chunk.truncate(length);
                let next = (file, position + length as u64);
                Ok((length > 0).then(|| (Bytes::from(chunk), next)))
            });
            read.await.map_err(io::Error::other)?
        });
        Ok(chunks.boxed())
    }

    fn open_writer(&self) -> EngineResult<Box<dyn SpillWriter>> {
        Ok(Box::new(Self(Arc::clone(&self.0))))
    }
}

impl Write for UnnamedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SpillWriter for UnnamedFile {
    fn finish(&mut self) -> EngineResult<()> {
        Ok(())
    }
}
