//! Damage in what had been synced: stepped over, never cut away.
//!
//! ```text
//!  sound   damaged                 sound           recovery point
//! ├──────┬─────────────────────────┬─────────────┬───────────────► offset
//!        │ the next one, as far as its length is right, or else the next sound batch there is
//!        └ blamed: the batch that is none, or the one before, if its checksum is wrong or its offsets do not fit
//! ```
//! - The next sound batch has a right checksum and offsets between the last good one and the end that is known. It gets an
//!   index entry, since no walk leads to it.
//! - If there is none, and no later segment, the rest goes to a file of its own (`….log.<uuid>.cut`) before it is cut off,
//!   or stays where it is if that cannot be written. The log goes on at the recovery point (`recovery.rs`).
//!
//! What lies at or above the recovery point is a torn write and is cut. If there are sound batches behind it, which a power
//! cut may have written first, the rest is set aside, too.

use std::io::{self, IoSlice};
use std::path::Path;

use broker_protocol::record::BatchHeader;
use tracing::warn;
use uuid::Uuid;

use crate::disk::{OpenMode, write_all_vectored};
use crate::error::Result;
use crate::recovery::RecoveryReport;
use crate::recovery::load::Loading;
use crate::scan::{BadBatch, CheckedWalk, Stop, end_offset_of, find_sound, is_sound};
use crate::segment::{LOG_SUFFIX, SegmentState, file_name};

/// Bytes copied at once.
pub(super) const COPY_WINDOW: usize = 256 << 10;
/// Where a header has the length of what follows it, and where that begins.
const LENGTH_AT: u64 = 8;
const LENGTH_FROM: u64 = 12;

/// How a segment ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// With a whole batch, or with a torn write that is cut.
    WithABatch,
    /// With damage that is set aside before it is cut.
    SetAside,
    /// With damage that stays.
    Damaged,
}

/// What makes it impossible to go on.
#[derive(Debug)]
pub(super) enum Trouble {
    /// No batch begins here.
    NoBatch(BadBatch),
    /// The batch here begins at this offset, below the end of the one before.
    GoesBack(BadBatch, i64),
}

/// The batch taken last: what was before it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Newest {
    pub(super) before: SegmentState,
    pub(super) made: (usize, usize),
    pub(super) confirmed: (usize, usize),
    pub(super) behind_a_gap: bool,
}

impl Loading {
    /// True if the log may end in this segment, so that its end must be certain.
    pub(super) fn may_end_here(&self) -> bool {
        self.is_checked() || self.next_base.is_none()
    }

    /// What is wrong with a batch that begins below the end of the one before.
    pub(super) fn goes_back(&self, position: u64, header: &BatchHeader) -> Option<Trouble> {
        let (base_offset, end_offset) = (header.base_offset, self.state.end_offset);
        (base_offset < end_offset && self.may_end_here()).then(|| {
            let reason = format!("offset {base_offset} follows {}", end_offset - 1);
            Trouble::GoesBack(BadBatch { position, reason }, base_offset)
        })
    }

    /// Goes on behind a damaged place. False if there is nothing to go on with: the segment ends here.
    pub(super) fn step_over(&mut self, trouble: Trouble) -> Result<bool> {
        let bad = self.blame(trouble)?;
        if self.is_torn() {
            if self.next_sound(bad.position, i64::MAX)?.is_some() {
                self.end = End::SetAside;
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
            self.end = End::Damaged;
        } else {
            self.bad = Some(bad);
            self.end = End::SetAside;
        }
        Ok(false)
    }

    /// Whether what follows had not been synced, so that it may be a torn write.
    fn is_torn(&self) -> bool {
        self.may_end_here() && self.state.end_offset >= self.synced_to
    }

    /// The damaged place: this one, or the batch before it, which is given up then.
    fn blame(&mut self, trouble: Trouble) -> Result<BadBatch> {
        let (bad, base_offset) = match trouble {
            Trouble::NoBatch(bad) => (bad, None),
            Trouble::GoesBack(bad, base_offset) => (bad, Some(base_offset)),
        };
        let Some(newest) = self.newest else {
            return Ok(bad);
        };
        let before = newest.before;
        if before.end_offset >= self.synced_to {
            return Ok(bad);
        }
        let leapt = newest.behind_a_gap && base_offset.is_some_and(|at| at >= before.end_offset);
        let position = before.size;
        let bad = match CheckedWalk::new(&*self.file, position, self.found.len).next() {
            Err(Stop::Io(source)) => return Err(self.segment.io("read", source)),
            Err(Stop::Bad(newest)) => newest,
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

    /// Where the next sound batch begins behind a damaged one, with a first offset of `up_to` or below.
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
        // What is inside a batch may look like another.
        let mut length = [0; 4];
        let read = file.pread(&mut length, position + LENGTH_AT).map_err(io)?;
        let next = position + LENGTH_FROM + u64::from(u32::from_be_bytes(length));
        if read == length.len() && next < len && is_sound(file, next, len, accept).map_err(io)? {
            return Ok(Some(next));
        }
        find_sound(file, position + 1, len, accept).map_err(io)
    }

    /// Copies what is to be cut off to a file of its own, durably. Where that fails, damage in what had been synced stays.
    pub(super) fn set_aside(&mut self, dir: &Path, report: &mut RecoveryReport) {
        if self.end != End::SetAside {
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
                // What cannot be removed has a name that says what it is.
                drop(self.segment.disk().remove_file(&aside));
                if self.is_torn() {
                    return;
                }
                self.damaged.extend(self.bad.take());
                self.state.size = self.found.len;
                self.end = End::Damaged;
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
