//! The state from which a statement continues, and the compacted topic that holds it.

use std::collections::BTreeSet;

use broker_client::checkpoints::CheckpointTopic;
use broker_client::{Client, IsolationLevel, ProducerRecord};
use loader_dataset::envelope::{self, Document};
use loader_pipeline::error::Exit;
use serde::{Deserialize, Serialize};

use super::position::StoredPosition;
use super::schedule::Schedule;
use crate::error::Error;
use crate::settings::Destination;

pub(super) const START_OVER: &str =
    "to start over, give another --name; --from sets the first window";

/// The state of a statement after the results that were committed with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub(super) statement: String,
    /// Each stream's name and event time.
    pub(super) streams: Vec<String>,
    /// Empty means all.
    pub(super) selected_partitions: BTreeSet<i32>,
    pub(super) schedule: Option<Schedule>,
    /// The late rows since the first start.
    pub(super) late_rows: u64,
    /// The id of the topic that has the results so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) output_topic_id: Option<String>,
    pub(super) partitions: Vec<PartitionCheckpoint>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartitionCheckpoint {
    pub(super) table: String,
    pub(super) topic: String,
    pub(super) topic_id: Option<String>,
    pub(super) partition: i32,
    #[serde(flatten)]
    pub(super) position: StoredPosition,
}

impl Document for Checkpoint {
    const FORMAT: &'static str = "logferry-checkpoint";
    const VERSION: u32 = 1;

    fn features() -> Vec<(&'static str, fn(&Self) -> bool)> {
        vec![("time-zone", |checkpoint| {
            checkpoint
                .schedule
                .as_ref()
                .is_some_and(|windows| windows.zone_name.is_some())
        })]
    }
}

impl Checkpoint {
    fn overlaps(&self, other: &Self) -> bool {
        let (own, others) = (&self.selected_partitions, &other.selected_partitions);
        own.is_empty() || others.is_empty() || !own.is_disjoint(others)
    }

    /// Returns the difference for which a statement with the state `wanted` cannot continue from this one.
    fn conflict(&self, wanted: &Self) -> Option<String> {
        let has_same_windows = match (&self.schedule, &wanted.schedule) {
            (Some(own), Some(other)) => own.has_windows_of(other),
            (own, other) => own.is_none() && other.is_none(),
        };
        if self.selected_partitions != wanted.selected_partitions {
            Some("an overlapping set of partitions".to_owned())
        } else if !has_same_windows {
            Some("another --window, --hop, --time-zone or --within".to_owned())
        } else {
            (self.streams != wanted.streams)
                .then(|| format!("the streams {}", self.streams.join(" and ")))
        }
    }
}

/// The checkpoints of one instance of a statement, in the topic `RESULTS.checkpoints`.
#[derive(Debug)]
pub(super) struct CheckpointStore {
    topic: CheckpointTopic,
    name: String,
    /// The name, then the selected partitions.
    pub(super) key: String,
}

impl CheckpointStore {
    /// Creates the topic if it is missing.
    pub(super) async fn open(
        client: &Client,
        destination: &Destination,
        partitions: &BTreeSet<i32>,
    ) -> Result<Self, Error> {
        let Destination { topic, name, .. } = destination;
        let topic = CheckpointTopic::of(client, topic).map_err(|error| {
            Error::refused(
                format!("{topic} can have no topic for its checkpoints"),
                "choose a shorter name",
            )
            .caused_by(error)
        })?;
        topic.create_if_missing().await.map_err(|error| {
            Error::new(
                Exit::Unavailable,
                format!("cannot create the topic {}", topic.name),
                topic.remedy(),
            )
            .caused_by(error)
        })?;
        let key = partitions
            .iter()
            .fold(name.clone(), |key, partition| format!("{key}/{partition}"));
        Ok(Self {
            name: name.clone(),
            topic,
            key,
        })
    }

    pub(super) fn record(&self, checkpoint: &Checkpoint) -> Result<ProducerRecord, Error> {
        Ok(self.topic.record(&self.key, envelope::encode(checkpoint)?))
    }

    /// Returns the last committed checkpoint, if a statement with the initial state `wanted` may continue from it.
    ///
    /// Under `ReadUncommitted` it first waits until the transactions of other instances have ended, because they may
    /// hide this one's.
    pub(super) async fn load(
        &self,
        wanted: &Checkpoint,
        up_to: IsolationLevel,
    ) -> Result<Option<Checkpoint>, Error> {
        let mut own = None;
        for (key, value) in self
            .topic
            .newest_values(up_to, &|key| key.split('/').next() == Some(&self.name))
            .await?
        {
            let about = format!("the checkpoint `{key}` in {}", self.topic.name);
            let stored: Checkpoint = envelope::decode(&value).map_err(|damage| {
                let remedy = format!("use the build that wrote it or a newer one; {START_OVER}");
                Error::new(Exit::Failed, format!("{about} cannot be read"), remedy)
                    .caused_by(damage)
            })?;
            if let Some(conflict) = stored.conflict(wanted).filter(|_| stored.overlaps(wanted)) {
                let remedy = format!("run the statement with its earlier settings; {START_OVER}");
                return Err(Error::refused(format!("{about} is for {conflict}"), remedy));
            }
            if key == self.key {
                if stored.output_topic_id.is_some()
                    && stored.output_topic_id != wanted.output_topic_id
                {
                    let problem = format!(
                        "the topic for the results was recreated, and lacks the rows before {about}"
                    );
                    return Err(Error::new(Exit::OffsetsGone, problem, START_OVER));
                }
                own = Some(stored);
            }
        }
        Ok(own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_of_version_1_opens_whole() {
        let sample = include_bytes!("../../../../tests/samples/checkpoint-1.json");
        let stored: Checkpoint = envelope::decode(sample).unwrap();
        let position = &stored.partitions[0].position;
        assert_eq!((position.resume, position.seen), (0, 5));
        assert_eq!(envelope::encode(&stored).unwrap(), sample[..]);
    }

    #[test]
    fn a_checkpoint_with_a_time_zone_opens_whole() {
        let sample =
            include_bytes!("../../../../tests/samples/0.9.0/documents/checkpoint-time-zone.json");
        let stored: Checkpoint = envelope::decode(sample).unwrap();
        assert_eq!(envelope::encode(&stored).unwrap(), sample[..]);
    }
}
