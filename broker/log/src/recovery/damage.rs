//! Handling of corruption in fsynced data, which is skipped and never discarded.
//!
//! ```text
//!  valid   corrupt                 valid           recovery point
//! ├──────┬─────────────────────────┬─────────────┬───────────────► offset
//!        │ resume: where the length field points, or else at the next valid batch
//!        └ blamed: the invalid batch, or the previous one if its checksum is wrong or its offsets do not fit
//! ```
//! - The next valid batch has a correct checksum and offsets between the last good batch and the known end.
//!   It gets an index entry, because a sequential walk cannot reach it.
//! - If there is no such batch and no later segment, the rest is copied to `….log.<uuid>.cut` and then
//!   truncated. It stays in place if the copy fails. The log continues at the recovery point (`recovery.rs`).
//!
//! An invalid batch at or above the recovery point is a torn write and is truncated. Valid batches after it
//! may have reached the disk first in a power failure; if there are any, the rest is also set aside.

use std::io::{self, IoSlice};
use std::path::Path;

use broker_protocol::record::BatchHeader;
use tracing::warn;
use uuid::Uuid;

use crate::disk::{OpenMode, write_all_vectored};
use crate::error::Result;
use crate::recovery::RecoveryReport;
use crate::recovery::load::SegmentLoader;
use crate::scan::{BadBatch, CheckedWalk, StopReason, end_offset_of, find_sound, is_sound};
use crate::segment::{LOG_SUFFIX, SegmentState, file_name};

/// Bytes copied at once.
pub(super) const COPY_WINDOW: usize = 256 << 10;
/// The positions of a header's length field and of the first byte that it counts.
const LENGTH_AT: u64 = 8;
const LENGTH_FROM: u64 = 12;

/// The state of a segment's tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TailState {
    /// A complete batch, or a torn write that is truncated.
    WithABatch,
    /// Corrupt bytes that are set aside and then truncated.
    SetAside,
    /// Corrupt bytes that stay in place.
    Damaged,
}

/// The reason that a walk cannot continue.
#[derive(Debug)]
pub(super) enum ScanFault {
    /// No batch begins here.
    NoBatch(BadBatch),
    /// The batch here begins at this offset, below the end of the one before.
    GoesBack(BadBatch, i64),
}

/// The state from before the most recently accepted batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastBatchRollback {
    pub(super) before: SegmentState,
    pub(super) made: (usize, usize),
    pub(super) confirmed: (usize, usize),
    pub(super) after_gap: bool,
}

impl SegmentLoader {
    /// Returns true if the log may end in this segment, so that its end must be certain.
    pub(super) fn may_end_here(&self) -> bool {
        self.is_checked() || self.next_base.is_none()
    }

    /// Detects a batch that begins below the end of the previous one.
    pub(super) fn goes_back(&self, position: u64, header: &BatchHeader) -> Option<ScanFault> {
        let (base_offset, end_offset) = (header.base_offset, self.state.end_offset);
        (base_offset < end_offset && self.may_end_here()).then(|| {
            let reason = format!("offset {base_offset} follows {}", end_offset - 1);
            ScanFault::GoesBack(BadBatch { position, reason }, base_offset)
        })
    }

    /// Resumes after a corrupt region. Returns false if the segment ends here.
    pub(super) fn step_over(&mut self, trouble: ScanFault) -> Result<bool> {
        let bad = self.blame(trouble)?;
        if self.is_torn() {
            if self.next_sound(bad.position, i64::MAX)?.is_some() {
                self.end = TailState::SetAside;
            }
            self.bad = Some(bad);
            return Ok(false);
        }
        self.newest = None;
        if let Some(position) = self.next_sound(bad.position, self.synced_to)? {
            self.damaged.push(bad);
            self.state.size = position;
            self.state.index_next();
            return Ok(true);
        }
        if self.next_base.is_some() {
            self.damaged.push(bad);
            self.state.size = self.found.len;
            self.end = TailState::Damaged;
        } else {
            self.bad = Some(bad);
            self.end = TailState::SetAside;
        }
        Ok(false)
    }

    /// Returns true if the following bytes were not fsynced and may be a torn write.
    fn is_torn(&self) -> bool {
        self.may_end_here() && self.state.end_offset >= self.synced_to
    }

    /// Locates the corruption: either here or in the previous batch, which is then discarded.
    fn blame(&mut self, trouble: ScanFault) -> Result<BadBatch> {
        let (bad, base_offset) = match trouble {
            ScanFault::NoBatch(bad) => (bad, None),
            ScanFault::GoesBack(bad, base_offset) => (bad, Some(base_offset)),
        };
        let Some(newest) = self.newest else {
            return Ok(bad);
        };
        let before = newest.before;
        if before.end_offset >= self.synced_to {
            return Ok(bad);
        }
        let leapt = newest.after_gap && base_offset.is_some_and(|at| at >= before.end_offset);
        let position = before.size;
        let bad = match CheckedWalk::new(&*self.file, position, self.found.len).next() {
            Err(StopReason::Io(source)) => return Err(self.segment.io("read", source)),
            Err(StopReason::Bad(newest)) => newest,
            Ok(_) if leapt => BadBatch {
                position,
                reason: bad.reason,
            },
            Ok(_) => return Ok(bad),
        };
        self.state = before;
        self.made.offsets.truncate(newest.made.0);
        self.made.times.truncate(newest.made.1);
        (self.offsets.confirmed, self.times.confirmed) = newest.confirmed;
        Ok(bad)
    }

    /// Finds the next valid batch after a corrupt one, with a base offset of at most `up_to`.
    fn next_sound(&self, position: u64, up_to: i64) -> Result<Option<u64>> {
        let base = self.found.base_offset;
        let first = if self.may_end_here() {
            self.state.end_offset
        } else {
            base
        };
        let end = self.next_base.unwrap_or(i64::MAX);
        let accept = |header: &BatchHeader| {
            (first..=up_to).contains(&header.base_offset)
                && header.last_offset().saturating_sub(base) <= i64::from(i32::MAX)
                && end_offset_of(header) <= end
        };
        let (file, len) = (&*self.file, self.found.len);
        let io = |source| self.segment.io("read", source);
        // Try the length field first, because a batch's payload may look like another batch.
        let mut length = [0; 4];
        let read = file.pread(&mut length, position + LENGTH_AT).map_err(io)?;
        let next = position + LENGTH_FROM + u64::from(u32::from_be_bytes(length));
        if read == length.len() && next < len && is_sound(file, next, len, accept).map_err(io)? {
            return Ok(Some(next));
        }
        find_sound(file, position + 1, len, accept).map_err(io)
    }

    /// Durably copies the bytes to be truncated to a separate file. If that fails, corrupt fsynced data stays
    /// in place.
    pub(super) fn set_aside(&mut self, dir: &Path, report: &mut RecoveryReport) {
        if self.end != TailState::SetAside {
            return;
        }
        let unique = Uuid::new_v4();
        let base = file_name(self.found.base_offset, LOG_SUFFIX);
        let aside = dir.join(format!("{base}.{unique}.cut"));
        match self.copy_rest(dir, &aside) {
            Ok(()) => report.set_aside.push(aside),
            Err(error) => {
                warn!(
                    path = %aside.display(), error = &error as &dyn std::error::Error,
                    "cannot set corrupt bytes aside"
                );
                // If this fails, the leftover file is recognisable by its name.
                drop(self.segment.disk().remove_file(&aside));
                if self.is_torn() {
                    return;
                }
                self.damaged.extend(self.bad.take());
                self.state.size = self.found.len;
                self.end = TailState::Damaged;
            }
        }
    }

    fn copy_rest(&self, dir: &Path, aside: &Path) -> io::Result<()> {
        let disk = self.segment.disk();
        let to = disk.open(aside, OpenMode::CreateEmpty)?;
        let mut buffer = vec![0; COPY_WINDOW];
        let mut at = self.state.size;
        loop {
            let read = self.file.pread(&mut buffer, at)?;
            let bytes = buffer.get(..read).unwrap_or_default();
            if bytes.is_empty() {
                break;
            }
            write_all_vectored(&*to, &mut [IoSlice::new(bytes)], at - self.state.size)?;
            at += read as u64;
        }
        to.sync()?;
        disk.sync_dir(dir)
    }
}
