//! Divides `engine.memory` among the concurrent tasks (I8).
//!
//! ```text
//! memory ÷ tasks at once = share ─┬─ 1/16  prefetched batches
//!                                 ├─ 1/16  decoded, unsorted records (twice that while sorting)
//!                                 └─ the rest of 1/2, less 6 MiB: rows and pages of unfinished row groups; then local disk
//! among all tasks: 3/8 of the memory for encoders: rows read back, pages, output; beyond it: local disk
//!                  1/8 for encoded bytes until the store has acknowledged them
//!                  batches that are, or decode to, more than their part: one at a time
//! ```
//! Concurrency is capped so that each task gets at least 32 MiB. Nothing here affects the output.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use bytesize::ByteSize;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

use crate::job::EngineConfig;
use crate::quantity::in_bytes;
use crate::run::task::spool::DiskBytes;

/// The largest useful prefetch, in bytes. The client takes more than 4 MiB of it only for a distant broker.
const MAX_PREFETCH: usize = 64 << 20;
/// The files that all tasks together close at once. Each has a socket and waits for its replicas.
const MAX_CLOSING: usize = 128;
/// The files that each task may close at once, however many tasks run.
const MIN_CLOSING: usize = 16;
/// The largest useful amount of decoded rows to buffer before sorting, in bytes.
const MAX_PENDING: usize = 16 << 20;
/// A smaller part would cause tiny fetches and tiny batches.
const MIN_PART: usize = 256 << 10;
/// With a smaller share, an ordinary batch of 1 MiB would fill a task's parts.
const MIN_SHARE: usize = 32 << 20;
/// A task's approximate memory outside its parts: buffers, and the batch by which each part may overflow.
const TASK_OVERHEAD: usize = 6 << 20;
/// An encoder needs this much for a page, a dictionary and a compressor, however small the row group.
const MIN_ENCODER: usize = 8 << 20;
/// The maximum bytes per file in the store's own queues, which hold 200 packets on HDFS.
const MAX_QUEUED: usize = 14 << 20;
/// The HDFS client holds back an incomplete packet until more data arrives. This is the packet size
/// (`dfs.client-write-packet-size`).
const PACKET: usize = 64 << 10;

/// The memory limits of each concurrent task. Clones share the semaphores.
#[derive(Debug, Clone)]
pub struct TaskMemory {
    /// Bytes of prefetched batches.
    pub prefetch_bytes: usize,
    /// Bytes of decoded, unsorted records.
    pub pending_bytes: usize,
    /// Bytes of rows buffered in memory for their row group.
    pub held_bytes: usize,
    /// The directory for rows that do not fit into memory.
    pub spill_dir: PathBuf,
    /// The maximum number of concurrent tasks, regardless of the number of threads.
    pub(crate) max_tasks: usize,
    /// The files that a task closes at once.
    pub(crate) max_closing: usize,
    /// Bytes of each encoder.
    encoder_bytes: usize,
    encoders: Arc<Semaphore>,
    outgoing: Arc<Semaphore>,
    outgoing_bytes: u32,
    /// Lets one task at a time work on data that is larger than its part.
    pub(crate) oversize: Arc<Mutex<()>>,
}

impl TaskMemory {
    /// Computes the limits for `tasks` tasks whose row groups have `row_group` bytes.
    #[must_use]
    pub fn for_tasks(engine: &EngineConfig, tasks: usize, row_group: ByteSize) -> Self {
        let memory = in_bytes(engine.memory);
        let max_tasks = (memory / MIN_SHARE).max(1);
        let tasks = tasks.clamp(1, max_tasks);
        let share = memory / tasks;
        let part = (share / 16).max(MIN_PART);
        let prefetch = part.min(MAX_PREFETCH);
        let pending = part.min(MAX_PENDING);
        let outgoing = u32::try_from((memory / 8).max(MIN_PART)).unwrap_or(u32::MAX);
        let encoders = (memory / 4) / in_bytes(row_group).max(MIN_ENCODER);
        let encoders = encoders.min(tasks).clamp(1, Semaphore::MAX_PERMITS);
        Self {
            prefetch_bytes: engine.prefetch_bytes.map_or(prefetch, in_bytes),
            pending_bytes: pending,
            // Shared fetches may hold half a prefetch while one range takes a whole one.
            held_bytes: (share / 2)
                .saturating_sub(prefetch + prefetch / 2 + 2 * pending + TASK_OVERHEAD)
                .clamp(2 * part, 6 * part),
            max_tasks,
            max_closing: (MAX_CLOSING / tasks).max(MIN_CLOSING),
            encoder_bytes: memory / 8 * 3 / encoders,
            spill_dir: engine.spill_directory(),
            outgoing: Arc::new(Semaphore::new(outgoing as usize)),
            outgoing_bytes: outgoing,
            encoders: Arc::new(Semaphore::new(encoders)),
            oversize: Arc::new(Mutex::new(())),
        }
    }

    /// Acquires a permit to encode one row group. Never returns `None`, because the semaphore is never
    /// closed.
    pub(crate) async fn encoder(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.encoders).acquire_owned().await.ok()
    }

    /// The maximum bytes of rows that an encoder reads back from disk at once.
    pub(crate) const fn max_read_back(&self) -> usize {
        self.encoder_bytes / 3 * 2
    }

    /// Returns the maximum bytes of pages, and separately of output, that an encoder keeps in addition to the
    /// rows it has read back.
    pub(crate) const fn max_encoded(&self, read_back: usize) -> usize {
        self.encoder_bytes.saturating_sub(read_back) / 2
    }

    /// Reserves memory for bytes in flight to the store, waiting if necessary.
    pub(crate) async fn send(&self, bytes: Bytes) -> UploadChunk {
        let mut body = bytes;
        let tail = body.split_off(body.len().saturating_sub(PACKET));
        let tail = Bytes::copy_from_slice(&tail);
        if body.is_empty() {
            return UploadChunk::tail(tail);
        }
        let _room = self.room(body.len()).await;
        let body = Bytes::from_owner(ReservedBytes { bytes: body, _room });
        UploadChunk {
            disk: None,
            body,
            tail,
        }
    }

    /// Reserves memory up front for as many of these bytes as the store queues at a time. Reserving per read could
    /// deadlock with the next chunk of the same file.
    pub(crate) async fn send_from_disk(&self, bytes: DiskBytes) -> UploadChunk {
        let _room = self.room(bytes.len.min(MAX_QUEUED)).await;
        UploadChunk {
            disk: Some(Arc::new(ReservedBytes { bytes, _room })),
            ..UploadChunk::default()
        }
    }

    async fn room(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let room = u32::try_from(bytes)
            .unwrap_or(u32::MAX)
            .min(self.outgoing_bytes);
        Arc::clone(&self.outgoing)
            .acquire_many_owned(room)
            .await
            .ok()
    }
}

/// Bytes in flight to the store.
#[derive(Debug, Clone, Default)]
pub(crate) struct UploadChunk {
    /// Bytes on local disk; they come first.
    pub(crate) disk: Option<Arc<ReservedBytes<DiskBytes>>>,
    /// Keeps its reservation until the last clone or slice is dropped, including in the store's own queues.
    body: Bytes,
    /// At most [`PACKET`] bytes without a reservation. The store may hold them until the next chunk arrives, and that
    /// chunk would wait forever for their reservation.
    tail: Bytes,
}

impl UploadChunk {
    /// Wraps the end of a file, which needs no reservation.
    pub(crate) const fn tail(tail: Bytes) -> Self {
        Self {
            disk: None,
            body: Bytes::new(),
            tail,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.disk.as_ref().map_or(0, |disk| disk.bytes.len) + self.body.len() + self.tail.len()
    }

    /// The bytes in memory, in their order.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &Bytes> {
        [&self.body, &self.tail]
            .into_iter()
            .filter(|part| !part.is_empty())
    }
}

/// Bytes with their memory reservation.
#[derive(Debug)]
pub(crate) struct ReservedBytes<T> {
    pub(crate) bytes: T,
    _room: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for ReservedBytes<Bytes> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(mib: u64) -> TaskMemory {
        let engine = EngineConfig {
            memory: ByteSize::mib(mib),
            ..EngineConfig::default()
        };
        TaskMemory::for_tasks(&engine, 2, ByteSize::mib(64))
    }

    fn bytes(len: usize) -> Bytes {
        (0..=250_u8).cycle().take(len).collect::<Vec<_>>().into()
    }

    async fn waits(memory: &TaskMemory, len: usize) -> bool {
        let sent = memory.send(bytes(len));
        tokio::time::timeout(std::time::Duration::from_millis(20), sent)
            .await
            .is_err()
    }

    #[tokio::test(start_paused = true)]
    async fn a_reservation_is_kept_until_the_last_slice_is_dropped() {
        let memory = memory(8);
        let piece = memory.send(bytes(1 << 20)).await;
        let slice = piece.body.slice(10..20);
        drop(piece);
        assert!(waits(&memory, 1 << 20).await);
        drop(slice);
        assert!(!waits(&memory, 1 << 20).await);
    }

    #[tokio::test(start_paused = true)]
    async fn data_smaller_than_a_packet_needs_no_reservation() {
        let memory = memory(8);
        let first = memory.send(bytes(1 << 20)).await;
        let tail = first.tail.clone();
        drop(first);
        assert!(
            !waits(&memory, 1 << 20).await,
            "a tail kept its reservation"
        );
        assert_eq!(tail.len(), PACKET);
    }

    #[tokio::test(start_paused = true)]
    async fn a_piece_larger_than_the_budget_is_sent_alone() {
        let memory = memory(8);
        let large = bytes(3 << 20);
        let piece = memory.send(large.clone()).await;
        let sent: Vec<u8> = piece.parts().flat_map(|part| part.to_vec()).collect();
        assert_eq!(sent, large);
        assert!(waits(&memory, 1 << 20).await);
        drop(piece);
        assert!(!waits(&memory, 1 << 20).await);
    }
}
