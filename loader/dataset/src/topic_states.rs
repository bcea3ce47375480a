//! `.logferry/backup.json`: the settings of a dataset's topics, and the offsets of their consumer groups.
//!
//! It lies outside the runs, because it also changes when no record is new. Each load of a backup replaces it.

use std::collections::BTreeMap;

use broker_protocol::ids::{TopicId, TopicName};
use broker_protocol::record::Compression;
use serde::{Deserialize, Serialize};

use crate::envelope::{self, Document};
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
    fn reason_to_keep_all(&self) -> Option<String> {
        let name = &self.name;
        let settings = self.settings.as_ref();
        match settings.map(|settings| settings.get("cleanup.policy")) {
            _ if is_of_registry(name) => Some(format!("{name} holds schemas, which never expire")),
            None => Some(format!("it is unknown whether {name} is compacted")),
            Some(policy) => policy
                .filter(|policy| policy.contains("compact"))
                .map(|_| format!("{name} is compacted, so an old record may be its key's last")),
        }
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

    /// Returns the state of the topic with this name.
    #[must_use]
    pub fn of(&self, name: &TopicName) -> Option<&TopicState> {
        self.topics.iter().find(|topic| topic.name == *name)
    }
}
