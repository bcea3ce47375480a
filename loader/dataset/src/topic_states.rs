//! `.logferry/backup.json`: the settings of a dataset's topics, and the offsets of their consumer groups.
//!
//! It lies outside the runs, because it also changes when no record is new. Each load of a backup replaces it.

use std::collections::BTreeMap;

use broker_protocol::ids::{TopicId, TopicName};
use broker_protocol::record::Compression;
use loader_store::ops::PendingFile;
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

    /// Replaces the stored document atomically.
    ///
    /// # Errors
    /// Any store error.
    pub async fn write(&self, location: &DatasetLocation) -> Result<(), Error> {
        let layout = &location.layout;
        let bytes = envelope::encode(self)?;
        let pending =
            PendingFile::write(&*location.store, &layout.hidden(), "-backup", &bytes).await?;
        let replaced = pending.put_atomic(&layout.topic_states()).await;
        if replaced.is_err() {
            // The first error is the one to report.
            drop(pending.discard().await);
        }
        Ok(replaced?)
    }

    /// Returns the state of the topic with this name.
    #[must_use]
    pub fn of(&self, name: &TopicName) -> Option<&TopicState> {
        self.topics.iter().find(|topic| topic.name == *name)
    }
}
