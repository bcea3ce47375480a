//! `.logferry/backup.json`: the settings of a dataset's topics, and the offsets of their consumer groups.
//!
//! It lies outside the runs, because it also changes when no record is new. Each load of a backup replaces it.

use std::collections::{BTreeMap, BTreeSet};

use broker_protocol::ids::{TopicId, TopicName};
use broker_protocol::record::Compression;
use serde::{Deserialize, Serialize};

use crate::envelope::{self, Document, Feature};
use crate::{DatasetLocation, Error};

/// The topics as the last load has found them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicStates {
    /// The time of that load, in milliseconds since the epoch.
    pub recorded_at_ms: i64,
    /// The topics.
    pub topics: Vec<TopicState>,
    /// Describes each part that the load could not read, and has kept from the load before.
    pub omissions: Vec<String>,
    /// The selected share groups, whose state no backup records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub share_groups: Vec<String>,
}

/// All of a topic but its records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicState {
    /// Its name.
    #[serde(with = "crate::serde_text")]
    pub name: TopicName,
    /// Its id, if its cluster has ids.
    #[serde(with = "crate::serde_text::option")]
    pub topic_id: Option<TopicId>,
    /// The number of its partitions.
    pub partitions: usize,
    /// The codec of its batches; `None` until one was seen.
    #[serde(with = "crate::serde_text::option")]
    pub codec: Option<Compression>,
    /// Its own settings, and its effective retention; `None` until they could be read.
    pub settings: Option<BTreeMap<String, String>>,
    /// The further defaults of its cluster that it needs to behave alike in another one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inherited: BTreeMap<String, String>,
    /// Set for a mirror's copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<CopyState>,
    /// True if an application deletes the records that it has processed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_purged: bool,
    /// The search for tombstones that compaction has removed before a load.
    #[serde(default, skip_serializing_if = "DeleteCheck::is_unused")]
    pub deletes: DeleteCheck,
    /// Its setting `logferry.restored.ends`, if a restore has made it. That tells it from a later restore with the same id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_ends: Option<String>,
    /// The committed offsets, by group.
    pub groups: BTreeMap<String, GroupOffsets>,
    /// The groups among these that the cluster no longer has, each with the time of the first load that missed it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_since_ms: BTreeMap<String, i64>,
}

impl TopicState {
    /// Returns the state of a topic of which nothing else is known.
    #[must_use]
    pub fn new(name: TopicName, topic_id: Option<TopicId>) -> Self {
        Self {
            name,
            topic_id,
            partitions: 0,
            codec: None,
            settings: None,
            inherited: BTreeMap::new(),
            copy: None,
            is_purged: false,
            deletes: DeleteCheck::default(),
            restored_ends: None,
            groups: BTreeMap::new(),
            missing_since_ms: BTreeMap::new(),
        }
    }

    /// Returns true if the topic is known to be compacted.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        let policy = self
            .settings
            .as_ref()
            .and_then(|all| all.get("cleanup.policy"));
        policy.is_some_and(|policy| policy.contains("compact"))
    }

    fn reason_to_keep_all(&self) -> Option<String> {
        let name = &self.name;
        match self.settings {
            _ if is_of_registry(name) => Some(format!("{name} holds schemas, which never expire")),
            None => Some(format!("it is unknown whether {name} is compacted")),
            Some(_) => self
                .is_compacted()
                .then(|| format!("{name} is compacted, so an old record may be its key's last")),
        }
    }

    fn has_description(&self) -> bool {
        !self.inherited.is_empty()
            || self.copy.is_some()
            || self.is_purged
            || !self.deletes.is_unused()
    }
}

/// The part of a copy's state that its mirror needs to go on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CopyState {
    /// The id of the cluster from which the mirror copies.
    pub source: String,
    /// The settings that replace or extend the topic's for as long as it is a copy.
    pub settings: BTreeMap<String, String>,
}

/// The state of the search for missed deletes in a compacted topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteCheck {
    /// The start of the last load that has reached the end of the log, in milliseconds since the epoch.
    pub caught_up_ms: i64,
    /// The newest run that the search has covered.
    pub checked_run: u64,
    /// Its findings, the oldest first.
    pub missed: Vec<MissedDeletes>,
}

impl DeleteCheck {
    fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// Keys that were deleted, although the backup has no tombstone of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MissedDeletes {
    /// The run that should have had the tombstones.
    pub run: u64,
    /// The time of its load, in milliseconds since the epoch.
    pub found_ms: i64,
    /// The offset of each key's last value, by partition.
    pub offsets: BTreeMap<i32, BTreeSet<i64>>,
}

impl MissedDeletes {
    /// Returns the number of keys.
    #[must_use]
    pub fn count(&self) -> usize {
        self.offsets.values().map(BTreeSet::len).sum()
    }

    /// Returns a sentence for the operator.
    #[must_use]
    pub fn describe(&self, topic: &TopicName) -> String {
        let count = self.count();
        format!(
            "compaction has removed tombstones from {topic} before the backup could load them; it has found the deleted \
             keys, {count} in all, and a restore deletes them too"
        )
    }
}

/// Returns true for the topic of a schema registry. It also takes the names that teams give to that of a second one.
#[must_use]
pub fn is_of_registry(topic: &TopicName) -> bool {
    topic.as_str().ends_with("schemas")
}

/// A group's commits in one topic, by partition.
pub type GroupOffsets = BTreeMap<i32, GroupOffset>;

/// A group's commit in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupOffset {
    /// The offset of the next record to read. It may lie beyond the dataset's end.
    pub offset: i64,
    /// The text that the consumer has stored with it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
}

impl Document for TopicStates {
    const FORMAT: &'static str = "logferry-backup";
    const VERSION: u32 = 1;

    fn features() -> Vec<Feature<Self>> {
        vec![("topic-descriptions", |states| {
            !states.share_groups.is_empty() || states.topics.iter().any(TopicState::has_description)
        })]
    }
}

impl TopicStates {
    /// Returns `None` for a dataset that no backup has loaded.
    ///
    /// # Errors
    /// [`Error::Damaged`], or any store error.
    pub async fn read(location: &DatasetLocation) -> Result<Option<Self>, Error> {
        envelope::read(&*location.store, &location.layout.topic_states()).await
    }

    /// Explains why a backup must keep even its oldest records, if it must. `is_backup` says that the job has `[backup]`;
    /// without a job, only this document shows that.
    ///
    /// # Errors
    /// Any store error.
    pub async fn reason_to_keep_all(
        location: &DatasetLocation,
        is_backup: bool,
    ) -> Result<Option<String>, Error> {
        let unknown = "it is unknown whether the backup's topics are compacted";
        match Self::read(location).await {
            Ok(Some(states)) if !states.topics.is_empty() => Ok(states
                .topics
                .iter()
                .find_map(TopicState::reason_to_keep_all)),
            Ok(None) if !is_backup => Ok(None),
            Ok(_) | Err(Error::Damaged { .. }) => Ok(Some(unknown.to_owned())),
            Err(error) => Err(error),
        }
    }

    /// Replaces the stored document atomically.
    ///
    /// # Errors
    /// Any store error.
    pub async fn write(&self, location: &DatasetLocation) -> Result<(), Error> {
        envelope::replace(location, &location.layout.topic_states(), self).await
    }

    /// Returns a sentence that names the share groups, if there are any.
    #[must_use]
    pub fn omitted_share_groups(&self) -> Option<String> {
        (!self.share_groups.is_empty()).then(|| {
            format!(
                "a backup cannot record the state of share groups, so these would begin anew after a restore: {}",
                self.share_groups.join(", ")
            )
        })
    }

    /// Returns the state of the topic with this name.
    #[must_use]
    pub fn of(&self, name: &TopicName) -> Option<&TopicState> {
        self.topics.iter().find(|topic| topic.name == *name)
    }
}
