//! Merges sorted chunks of records into offset order. Chunks that exceed the memory wait on the local disk.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use loader_rows::raw_records::PackedRecord;

use crate::error::Error;
use crate::job::EngineConfig;
use crate::quantity::in_bytes;
use crate::spill::{SpillFile, SpillRange};

/// The size of a spill file. It is deleted with its last chunk.
const FILE_BYTES: u64 = 256 << 20;

/// Records of one partition, in offset order.
enum Chunk {
    Held(Bytes),
    Spilled(Arc<SpillFile>, SpillRange),
}

/// Its calls block.
pub(super) struct ReorderBuffer {
    /// By partition, first offset and a number that keeps equal offsets apart.
    chunks: BTreeMap<(i32, i64, u64), Chunk>,
    added: u64,
    held_bytes: usize,
    max_bytes: usize,
    /// The newest spill file.
    spill: Arc<SpillFile>,
}

impl ReorderBuffer {
    pub(super) fn new(engine: &EngineConfig) -> Self {
        Self {
            chunks: BTreeMap::new(),
            added: 0,
            held_bytes: 0,
            max_bytes: in_bytes(engine.memory) / 4,
            spill: Arc::new(SpillFile::new(
                engine.spill_dir.clone().unwrap_or_else(std::env::temp_dir),
            )),
        }
    }

    pub(super) fn add(&mut self, partition: i32, mut records: Vec<u8>) -> Result<(), Error> {
        let Some(first) = PackedRecord::read(&records).map(|(record, _)| record.offset) else {
            return Ok(());
        };
        let chunk = if self.held_bytes < self.max_bytes {
            records.shrink_to_fit();
            self.held_bytes += records.len();
            Chunk::Held(records.into())
        } else {
            self.write(&records).map_err(|error| self.failed(error))?
        };
        self.added += 1;
        self.chunks.insert((partition, first, self.added), chunk);
        Ok(())
    }

    fn write(&mut self, records: &[u8]) -> io::Result<Chunk> {
        if self.spill.bytes() >= FILE_BYTES {
            self.spill = Arc::new(SpillFile::new(self.spill.directory().to_owned()));
        }
        let range = self.spill.append(records)?;
        Ok(Chunk::Spilled(Arc::clone(&self.spill), range))
    }

    /// Passes some of a partition's next records before `end` to `take`. Returns false if there are none.
    pub(super) fn drain(
        &mut self,
        partition: i32,
        end: i64,
        mut take: impl FnMut(&PackedRecord<'_>) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        let mut keys = self
            .chunks
            .range((partition, i64::MIN, 0)..(partition, end, 0))
            .map(|(key, _)| *key);
        let (Some(key), next) = (keys.next(), keys.next()) else {
            return Ok(false);
        };
        let bytes = match self.chunks.remove(&key) {
            None => return Ok(false),
            Some(Chunk::Held(bytes)) => {
                self.held_bytes -= bytes.len();
                bytes
            }
            Some(Chunk::Spilled(file, range)) => {
                file.read(range).map_err(|error| self.failed(error))?.into()
            }
        };
        let (last, mut left) = (next.map_or(end - 1, |(_, offset, _)| offset), &*bytes);
        while let Some((record, after)) = PackedRecord::read(left) {
            if record.offset > last {
                self.held_bytes += left.len();
                self.chunks.insert(
                    (partition, record.offset, key.2),
                    Chunk::Held(bytes.slice_ref(left)),
                );
                break;
            }
            take(&record)?;
            left = after;
        }
        Ok(true)
    }

    fn failed(&self, source: io::Error) -> Error {
        Error::Spill {
            directory: self.spill.directory().to_owned(),
            source,
        }
    }
}
