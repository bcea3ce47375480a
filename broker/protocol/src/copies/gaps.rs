//! The offsets that a copy lacks because its source deleted them before they were copied.

use std::fmt;
use std::ops::Range;

/// The most gaps in a list. Its text then fits the 32 KiB of a string in every version of the protocol.
const MAX_GAPS: usize = 600;

/// Offsets that one partition of a copy has skipped. The text is `PARTITION@START..END`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyGap {
    /// The partition.
    pub partition: i32,
    /// The offsets.
    pub offsets: Range<i64>,
}

impl CopyGap {
    /// Describes a gap.
    #[must_use]
    pub const fn new(partition: i32, offsets: Range<i64>) -> Self {
        Self { partition, offsets }
    }

    fn parse(text: &str) -> Option<Self> {
        let (partition, offsets) = text.split_once('@')?;
        let (start, end) = offsets.split_once("..")?;
        let offsets = start.parse().ok()?..end.parse().ok()?;
        if offsets.start < 0 || offsets.is_empty() {
            return None;
        }
        Some(Self::new(partition.parse().ok()?, offsets))
    }

    const fn overlaps(&self, other: &Self) -> bool {
        self.partition == other.partition
            && self.offsets.start < other.offsets.end
            && other.offsets.start < self.offsets.end
    }
}

impl fmt::Display for CopyGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{:?}", self.partition, self.offsets)
    }
}

/// The newest gaps of a copy, oldest first. The text is the value of
/// [`MIRROR_GAPS`](crate::topic_settings::MIRROR_GAPS), such as `0@100..668,1@90..700`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyGaps(Vec<CopyGap>);

impl CopyGaps {
    /// Reads the text; `None` if it is malformed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let gaps = text.split_terminator(',').map(CopyGap::parse);
        gaps.collect::<Option<_>>().map(Self)
    }

    /// Reads the value of a setting. An absent one has no gaps.
    #[must_use]
    pub fn from_setting(value: Option<&str>) -> Self {
        value.and_then(Self::parse).unwrap_or_default()
    }

    /// Returns the gaps, oldest first.
    #[must_use]
    pub fn as_slice(&self) -> &[CopyGap] {
        &self.0
    }

    /// Adds a gap. A full list drops its oldest.
    pub fn insert(&mut self, gap: CopyGap) {
        // A skip that is repeated after a failure may reach further.
        if let Some(known) = self.0.iter_mut().find(|known| known.overlaps(&gap)) {
            known.offsets.start = known.offsets.start.min(gap.offsets.start);
            known.offsets.end = known.offsets.end.max(gap.offsets.end);
            return;
        }
        if self.0.len() >= MAX_GAPS {
            self.0.remove(0);
        }
        self.0.push(gap);
    }

    /// Adds the gaps of a source that is itself a copy, as far as there is room. A repetition changes nothing.
    pub fn inherit(&mut self, source: Self) {
        for gap in source.0 {
            if self.0.len() < MAX_GAPS {
                self.insert(gap);
            }
        }
    }
}

impl fmt::Display for CopyGaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gaps: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&gaps.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_skip_is_one_gap_and_the_next_loss_another() {
        let mut gaps = CopyGaps::parse("0@10..20").unwrap();
        for (partition, offsets) in [(0, 11..25), (0, 25..30), (1, 10..20)] {
            gaps.insert(CopyGap::new(partition, offsets));
        }
        assert_eq!(gaps.to_string(), "0@10..25,0@25..30,1@10..20");
    }

    #[test]
    fn a_full_list_keeps_the_newest_and_fits_a_string_of_the_protocol() {
        let mut gaps = CopyGaps::default();
        for partition in i32::MAX - 1_000..=i32::MAX {
            gaps.insert(CopyGap::new(partition, i64::MAX - 1..i64::MAX));
        }
        gaps.inherit(CopyGaps::parse("0@1..2").unwrap());
        assert_eq!(gaps.as_slice().last().unwrap().partition, i32::MAX);
        assert!(i16::try_from(gaps.to_string().len()).is_ok());
    }

    #[test]
    fn malformed_text_is_refused() {
        for text in ["0", "0@5", "0@5..5", "0@-1..5", "a@1..2", ",0@1..2"] {
            assert_eq!(CopyGaps::parse(text), None, "{text}");
        }
    }
}
