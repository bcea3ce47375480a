//! Offsets that the operator excludes from a load: `load --skip topic-0@123..130`.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use broker_protocol::ids::TopicName;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Offsets `[start, end)` of one partition. The text form is `topic-0@123..130`, or `topic-0@123`
/// for one offset.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Skip {
    /// Topic.
    pub topic: TopicName,
    /// Partition.
    pub partition: i32,
    /// First offset.
    pub start: i64,
    /// Exclusive end.
    pub end: i64,
}

/// Returns the parts of a partition's `range` that the sorted `skips` leave to be read.
#[must_use]
pub fn remaining(
    skips: &[Skip],
    topic: &TopicName,
    partition: i32,
    range: Range<i64>,
) -> Vec<Range<i64>> {
    let mut parts = Vec::new();
    let mut start = range.start;
    for skip in skips
        .iter()
        .filter(|skip| skip.topic == *topic && skip.partition == partition)
    {
        parts.push(start..skip.start.min(range.end));
        start = start.max(skip.end);
    }
    parts.push(start..range.end);
    parts.retain(|part| !part.is_empty());
    parts
}

impl FromStr for Skip {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (log, offsets) = text.trim().split_once('@')?;
            let (topic, partition) = log.rsplit_once('-')?;
            let (start, end): (i64, i64) = match offsets.split_once("..") {
                Some((start, end)) => (start.parse().ok()?, end.parse().ok()?),
                None => offsets
                    .parse()
                    .ok()
                    .and_then(|one: i64| Some((one, one.checked_add(1)?)))?,
            };
            let (topic, partition) = (topic.parse().ok()?, partition.parse().ok()?);
            (0..end).contains(&start).then_some(Self {
                topic,
                partition,
                start,
                end,
            })
        };
        parse().ok_or_else(|| {
            "expected TOPIC-PARTITION@FIRST..END, where END is exclusive: events-0@123..130 skips seven \
             offsets, events-0@123 skips one"
                .to_owned()
        })
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}-{}@{}..{}",
            self.topic, self.partition, self.start, self.end
        )
    }
}

impl Serialize for Skip {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        crate::serde_text::serialize(self, to)
    }
}

impl<'de> Deserialize<'de> for Skip {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        crate::serde_text::deserialize(from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_may_overlap_each_other_and_the_ends_of_a_range() {
        let skips = [
            "a-1-0@0..12",
            "a-1-0@14..18",
            "a-1-0@15",
            "a-1-0@28..40",
            "a-1-0@50",
            "a-1-1@20",
        ];
        let skips = skips.map(|text| text.parse().unwrap());
        assert_eq!(
            remaining(&skips, &"a-1".parse().unwrap(), 0, 10..30),
            [12..14, 18..28]
        );
        for wrong in [
            "a@1",
            "a-0",
            "a-0@5..5",
            "a-0@-1..3",
            "a-0@1..",
            "a-0@9223372036854775807",
        ] {
            assert!(wrong.parse::<Skip>().is_err(), "{wrong}");
        }
    }
}
