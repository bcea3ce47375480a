//! The results of comparing a source and its copy.

use std::fmt;
use std::ops::Range;

use broker_client::protocol::ids::TopicName;

/// One side of the comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The source cluster.
    Source,
    /// The target cluster.
    Copy,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "source",
            Self::Copy => "copy",
        })
    }
}

/// A partition on both sides. Ranges of offsets are half open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionReport {
    /// Its topic.
    pub topic: TopicName,
    /// Its number.
    pub partition: i32,
    /// The source's offsets, queried after the copy's.
    pub source: Range<i64>,
    /// The copy's offsets.
    pub copy: Range<i64>,
    /// The common offsets, which were compared.
    pub range: Range<i64>,
    /// The result of the comparison.
    pub compared: Compared,
}

impl PartitionReport {
    /// Returns true if there are no differences. Records that are not copied yet do not count.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.compared.differences.is_empty()
    }

    /// Offsets that are still to be copied.
    #[must_use]
    pub fn behind(&self) -> i64 {
        (self.source.end - self.copy.end.max(self.source.start)).max(0)
    }

    /// Offsets of the source before the first of the copy.
    #[must_use]
    pub fn before_copy(&self) -> i64 {
        (self.copy.start - self.source.start).max(0)
    }
}

/// A difference between source and copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The affected offsets, half open.
    pub offsets: Range<i64>,
    /// The kind of difference.
    pub what: What,
}

/// A kind of difference between source and copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum What {
    /// The source has them and the copy does not.
    Missing,
    /// The copy has them and the source does not.
    Extra,
    /// Both have them, with different contents.
    Altered,
    /// Neither has them: they were deleted at the source before they were copied.
    Lost,
    /// One side cannot be read there, and nothing was compared from there on.
    Unreadable {
        /// The unreadable side.
        side: Side,
        /// The cause.
        reason: String,
    },
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { start, end } = self.offsets;
        let last = end - 1;
        if last <= start {
            write!(f, "offset {start} ")?;
        } else {
            write!(f, "offsets {start} to {last} ")?;
        }
        match &self.what {
            What::Missing => f.write_str("missing in the copy"),
            What::Extra => f.write_str("only in the copy"),
            What::Altered => f.write_str("not the same on both sides"),
            What::Lost => f.write_str("deleted at the source before they were copied"),
            What::Unreadable { side, reason } => {
                write!(f, "not compared, the {side} cannot be read: {reason}")
            }
        }
    }
}

/// The result of comparing one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Compared {
    /// Record batches that are the same on both sides.
    pub batches: u64,
    /// Identical records, whether in identical batches or not.
    pub records: u64,
    /// Bytes of the copy that were read.
    pub bytes: u64,
    /// Batches of both sides that had to be decompressed.
    pub decompressed: u64,
    /// Records that one side lacks because it compacts the topic.
    pub compacted: u64,
    /// The first [`MOST`](Self::MOST) differences. Adjacent ones of the same kind are merged.
    pub differences: Vec<Difference>,
    /// The number of further differences.
    pub more: u64,
}

impl Compared {
    /// Differences that are kept, at most.
    pub const MOST: usize = 100;

    pub(super) fn add(&mut self, offsets: Range<i64>, what: What) {
        if let Some(last) = self.differences.last_mut()
            && last.what == what
            && last.offsets.end == offsets.start
        {
            last.offsets.end = offsets.end;
        } else if self.differences.len() < Self::MOST {
            self.differences.push(Difference { offsets, what });
        } else {
            self.more += 1;
        }
    }
}
