//! Names of partitions and of their directories.

use std::fmt;

use broker_protocol::ids::TopicName;
use uuid::Uuid;

/// A partition of a topic. Displayed as Kafka names its directory: `orders-3`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic.
    pub topic: TopicName,
    /// The partition, from 0.
    pub partition: i32,
}

/// Longest file name on the usual file systems, in bytes.
const MAX_NAME_BYTES: usize = 255;
/// Ends the name of a directory that is being removed.
pub(crate) const DELETE_SUFFIX: &str = "-delete";
/// Ends the name of the incomplete copy of a log that is moving.
pub(crate) const FUTURE_SUFFIX: &str = "-future";

impl TopicPartition {
    /// Names a partition.
    #[must_use]
    pub fn new(topic: TopicName, partition: i32) -> Self {
        Self { topic, partition }
    }

    /// The name of the partition's directory, `<topic>-<partition>`.
    #[must_use]
    pub fn directory_name(&self) -> String {
        self.to_string()
    }

    /// Reads a directory name back: the part after the last `-` is the partition (topic names may hold `-`
    /// too). `None` for anything else, for example a partition with a sign or leading zeros.
    #[must_use]
    pub fn from_directory_name(name: &str) -> Option<Self> {
        let (topic, digits) = name.rsplit_once('-')?;
        let partition: i32 = digits.parse().ok()?;
        if partition < 0 || partition.to_string() != digits {
            return None;
        }
        Some(Self {
            topic: TopicName::new(topic).ok()?,
            partition,
        })
    }

    /// The name of a temporary directory, as Kafka builds it: `<topic>-<partition>.<32 hex digits><suffix>`, the topic
    /// cut so that the whole fits a file name.
    pub(crate) fn suffixed_directory_name(&self, unique: Uuid, suffix: &str) -> String {
        let end = format!("-{}.{}{suffix}", self.partition, unique.simple());
        let mut name = self.topic.as_str().to_owned();
        name.truncate(MAX_NAME_BYTES - end.len());
        name + &end
    }

    /// The partition of a temporary directory; `None` where the name may have been cut.
    pub(crate) fn from_suffixed_directory_name(name: &str, suffix: &str) -> Option<Self> {
        let (id, _) = name.strip_suffix(suffix)?.rsplit_once('.')?;
        Self::from_directory_name(id).filter(|_| name.len() < MAX_NAME_BYTES)
    }

    /// True for the name of a temporary directory with this suffix.
    pub(crate) fn has_suffix(name: &str, suffix: &str) -> bool {
        name.strip_suffix(suffix)
            .and_then(|rest| rest.rsplit_once('.'))
            .is_some_and(|(_, unique)| {
                unique.len() == 32 && unique.bytes().all(|byte| byte.is_ascii_hexdigit())
            })
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(name: &str) -> Option<(String, i32)> {
        TopicPartition::from_directory_name(name)
            .map(|id| (id.topic.as_str().to_owned(), id.partition))
    }

    #[test]
    fn directory_name_splits_at_the_last_dash() {
        assert_eq!(parsed("page-views-12"), Some(("page-views".to_owned(), 12)));
        assert_eq!(parsed("a--0"), Some(("a-".to_owned(), 0)));
        for name in [
            "orders",
            "orders-",
            "-1",
            "orders-x",
            "orders-01",
            "orders-+1",
            "a b-1",
        ] {
            assert_eq!(parsed(name), None, "{name}");
        }
    }

    #[test]
    fn deleted_name_is_known_again_and_never_a_partition() {
        let long = TopicPartition::new(TopicName::new("x".repeat(249)).unwrap(), i32::MAX);
        let name = long.suffixed_directory_name(Uuid::from_u128(7), DELETE_SUFFIX);
        assert_eq!(name.len(), MAX_NAME_BYTES);
        assert!(TopicPartition::has_suffix(&name, DELETE_SUFFIX));
        assert_eq!(parsed(&name), None);
        assert_eq!(
            TopicPartition::from_suffixed_directory_name(&name, DELETE_SUFFIX),
            None
        );
        let short = TopicPartition::new(TopicName::new("my.topic-1").unwrap(), 4);
        let name = short.suffixed_directory_name(Uuid::from_u128(7), DELETE_SUFFIX);
        assert_eq!(
            TopicPartition::from_suffixed_directory_name(&name, DELETE_SUFFIX),
            Some(short)
        );
        assert!(!TopicPartition::has_suffix(
            "my.topic-delete",
            DELETE_SUFFIX
        ));
    }
}
