//! The report of a partition's recovery.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use crate::topic_partition::TopicPartition;

/// The position and cause of a truncation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cut {
    /// The end of the last retained batch. The log continues there, or at the recovery point if that is
    /// higher.
    pub at_offset: i64,
    /// Bytes that are not in the log any more, later segments included.
    pub bytes: u64,
    /// The truncated segment.
    pub path: PathBuf,
    /// The byte position in the segment.
    pub position: u64,
    /// The cause.
    pub reason: String,
}

/// The findings and repairs from opening a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The partition.
    pub partition: TopicPartition,
    /// True if the log was opened after a clean shutdown, so that nothing had to be scanned.
    pub clean: bool,
    /// The recovery point the scan began at.
    pub recovery_point: i64,
    /// Bytes whose checksums were computed.
    pub bytes_scanned: u64,
    /// Bytes of the log over which only the headers of batches were read, or read again.
    pub bytes_walked: u64,
    /// Batches whose checksums were right.
    pub batches_scanned: u64,
    /// The truncation, if any.
    pub cut: Option<Cut>,
    /// The files that preserve removed data: renamed segments after the truncation point, and copies of
    /// corrupt fsynced bytes.
    pub set_aside: Vec<PathBuf>,
    /// The number of segments removed after the truncation point or before the log start.
    pub removed_segments: usize,
    /// The number of missing or incorrect index files that were rebuilt.
    pub rebuilt_indexes: usize,
    /// Corrupt regions in fsynced data, left in place: segment, byte position, reason. Recovery detects
    /// corruption only at the end of each segment and in the headers that it walks.
    pub damaged: Vec<(PathBuf, u64, String)>,
    /// Fsynced offsets that are missing, as whole segments (including leading ones) or at the end of a
    /// segment. Reads skip them. Compaction also leaves such holes: see [`RecoveryReport::excuse_gaps`].
    pub holes: Vec<Range<i64>>,
    /// The holes that cannot result from compaction, here or at a mirror's source.
    pub(super) lost: Vec<Range<i64>>,
    /// Unusable producer snapshots, with the reason. Recovery removed them and read more headers instead.
    pub bad_snapshots: Vec<(PathBuf, String)>,
    /// First offset.
    pub log_start_offset: i64,
    /// The log end offset.
    pub log_end_offset: i64,
}

impl RecoveryReport {
    pub(super) fn new(partition: TopicPartition, clean: bool, recovery_point: i64) -> Self {
        Self {
            partition,
            clean,
            recovery_point,
            bytes_scanned: 0,
            bytes_walked: 0,
            batches_scanned: 0,
            cut: None,
            set_aside: Vec::new(),
            removed_segments: 0,
            rebuilt_indexes: 0,
            damaged: Vec::new(),
            holes: Vec::new(),
            lost: Vec::new(),
            bad_snapshots: Vec::new(),
            log_start_offset: 0,
            log_end_offset: 0,
        }
    }

    /// Drops the holes that are expected in a log with offset gaps, such as a compacted topic. Holes at the
    /// log's start or end remain: compaction, here or at a source, never removes the last records or moves
    /// the log start.
    pub fn excuse_gaps(&mut self) {
        self.holes.retain(|hole| self.lost.contains(hole));
    }

    /// Merges in the repairs of a first recovery attempt that had to be repeated.
    pub(super) fn carry_over(&mut self, first: Self) {
        self.cut = self.cut.take().or(first.cut);
        self.set_aside.extend(first.set_aside);
        self.rebuilt_indexes += first.rebuilt_indexes;
    }

    /// Records offsets as definitely lost.
    pub(super) fn lose(&mut self, offsets: Range<i64>) {
        self.holes.push(offsets.clone());
        self.lost.push(offsets);
    }
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: [{}, {}), {} bytes scanned from offset {}, headers of {} bytes read",
            self.partition,
            self.log_start_offset,
            self.log_end_offset,
            self.bytes_scanned,
            self.recovery_point,
            self.bytes_walked
        )?;
        if let Some(cut) = &self.cut {
            write!(
                f,
                ", {} bytes truncated at offset {} ({} byte {}: {})",
                cut.bytes,
                cut.at_offset,
                cut.path.display(),
                cut.position,
                cut.reason
            )?;
        }
        if !self.set_aside.is_empty() {
            write!(f, ", {} files set aside", self.set_aside.len())?;
        }
        if self.rebuilt_indexes > 0 {
            write!(f, ", {} indexes rebuilt", self.rebuilt_indexes)?;
        }
        if !self.damaged.is_empty() {
            write!(f, ", {} corrupt regions", self.damaged.len())?;
        }
        for hole in &self.holes {
            write!(f, ", [{}, {}) is missing", hole.start, hole.end)?;
        }
        if !self.bad_snapshots.is_empty() {
            let count = self.bad_snapshots.len();
            write!(f, ", {count} bad producer snapshots")?;
        }
        Ok(())
    }
}
