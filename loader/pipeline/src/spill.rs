//! A local file for what does not fit into memory. It has no name, so it disappears however the process ends.

mod batches;

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use arrow_array::RecordBatch;
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::ArrowError;
use broker_common::sync::Mutex;

pub(crate) use self::batches::{BatchSpill, SpilledBatch};

/// The first append creates the file. All calls block. After a failed append, the file is of no further use.
#[derive(Debug)]
pub struct SpillFile {
    directory: PathBuf,
    buffer_bytes: usize,
    open: Mutex<Option<OpenFile>>,
}

#[derive(Debug)]
struct OpenFile {
    writer: BufWriter<File>,
    length: u64,
}

/// The bytes of one append.
#[derive(Debug, Clone, Copy)]
pub struct SpillRange {
    start: u64,
    pub(crate) length: usize,
}

impl SpillFile {
    #[must_use]
    pub fn new(directory: PathBuf) -> Self {
        Self::buffered(directory, 0)
    }

    /// Returns a file that gathers small appends in memory.
    pub(crate) fn buffered(directory: PathBuf, buffer_bytes: usize) -> Self {
        Self {
            directory,
            buffer_bytes,
            open: Mutex::default(),
        }
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The bytes appended so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.open.lock().as_ref().map_or(0, |file| file.length)
    }

    /// Appends what `write` writes. It must return the number of those bytes.
    pub(crate) fn append_with<E: From<io::Error>>(
        &self,
        write: impl FnOnce(&mut dyn Write) -> Result<usize, E>,
    ) -> Result<SpillRange, E> {
        let mut open = self.open.lock();
        let file = match &mut *open {
            Some(file) => file,
            None => {
                let unnamed = tempfile::tempfile_in(&self.directory)?;
                let writer = BufWriter::with_capacity(self.buffer_bytes, unnamed);
                open.insert(OpenFile { writer, length: 0 })
            }
        };

        let start = file.length;
        let length = write(&mut file.writer)?;
        file.length += length as u64;
        Ok(SpillRange { start, length })
    }

    pub(crate) fn append(&self, bytes: &[u8]) -> io::Result<SpillRange> {
        self.append_with(|file| file.write_all(bytes).map(|()| bytes.len()))
    }

    /// Appends a batch together with its schema.
    pub fn append_rows(&self, rows: &RecordBatch) -> Result<SpillRange, ArrowError> {
        let mut writer = StreamWriter::try_new(Vec::new(), rows.schema_ref())?;
        writer.write(rows)?;
        Ok(self.append(&writer.into_inner()?)?)
    }

    /// Fills a buffer of the range's length.
    pub(crate) fn read_into(&self, range: SpillRange, buffer: &mut [u8]) -> io::Result<()> {
        let mut open = self.open.lock();
        let file = open.as_mut().ok_or(io::ErrorKind::UnexpectedEof)?;
        file.writer.flush()?;
        file.writer.get_ref().read_exact_at(buffer, range.start)
    }

    pub(crate) fn read(&self, range: SpillRange) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; range.length];
        self.read_into(range, &mut bytes)?;
        Ok(bytes)
    }

    /// Reads what [`Self::append_rows`] has written.
    pub fn read_rows(&self, range: SpillRange) -> Result<RecordBatch, ArrowError> {
        let bytes = self.read(range)?;
        let rows = StreamReader::try_new(bytes.as_slice(), None)?.next();
        rows.ok_or_else(|| ArrowError::IpcError("spilled rows are missing".to_owned()))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_between_buffered_appends_find_their_bytes_and_leave_no_name() {
        let directory = tempfile::tempdir().unwrap();
        let file = SpillFile::buffered(directory.path().to_owned(), 8);
        let short = file.append(b"abc").unwrap();
        assert_eq!(file.read(short).unwrap(), b"abc");

        let long = file.append(b"0123456789").unwrap();
        assert_eq!(file.read(long).unwrap(), b"0123456789");
        assert_eq!(file.read(short).unwrap(), b"abc");
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
