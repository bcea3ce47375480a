//! An in-memory target that behaves like a broker, with injectable failures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use broker_client::protocol::record::RecordBatch;
use uuid::Uuid;

use crate::groups::GroupOffsets;
use crate::target::{Followed, SourceTopic, Standing, Target, TargetError};

/// A partition: topic name, incarnation id and index.
pub(super) type Part = (String, Uuid, usize);

/// One copy.
#[derive(Debug, Clone, Default)]
pub(super) struct Copied {
    pub(super) log_start: i64,
    pub(super) log_end: i64,
    pub(super) batches: Vec<RecordBatch>,
    epoch: Option<i32>,
}

#[derive(Debug, Default)]
pub(super) struct Topic {
    made: Uuid,
    pub(super) settings: Option<Vec<(String, String)>>,
    pub(super) partitions: Vec<Copied>,
}

/// The target's contents and injected failures.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) topics: BTreeMap<String, Topic>,
    /// Makes the target report the source's cluster id.
    pub(super) is_the_source: bool,
    /// Topics that are refused.
    pub(super) refused: BTreeSet<String>,
    /// Topics whose requests never complete.
    pub(super) silent: BTreeSet<String>,
    /// Partitions that are offline.
    pub(super) offline: BTreeSet<(String, usize)>,
    /// Base offsets of batches that are refused.
    pub(super) bad: BTreeSet<i64>,
    /// The next append of more than one batch keeps the first, then fails.
    pub(super) half: bool,
    /// Times that a topic was asked for.
    pub(super) followed: BTreeMap<String, usize>,
}

/// The target. Clones share state.
#[derive(Debug, Clone, Default)]
pub(super) struct Memory(Arc<Mutex<State>>);

fn refused(why: &str) -> TargetError {
    TargetError::Refused(why.to_owned())
}

impl Memory {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Returns a copy's end offset, or -1 if it does not exist.
    pub(super) fn end(&self, topic: &str, partition: usize) -> i64 {
        let state = self.state();
        let copy = state.topics.get(topic);
        copy.and_then(|topic| topic.partitions.get(partition))
            .map_or(-1, |copy| copy.log_end)
    }

    pub(super) fn copied(&self, topic: &str, partition: usize) -> Copied {
        self.state().topics[topic].partitions[partition].clone()
    }

    fn with<T>(
        &self,
        (topic, made, partition): &Part,
        act: impl FnOnce(&mut Copied) -> Result<T, TargetError>,
    ) -> Result<T, TargetError> {
        let mut state = self.state();
        let topic = state.topics.get_mut(topic);
        let topic = topic.filter(|topic| topic.made == *made);
        let topic = topic.ok_or_else(|| TargetError::Gone("deleted".to_owned()))?;
        act(&mut topic.partitions[*partition])
    }
}

impl Copied {
    fn put(&mut self, batch: &RecordBatch) -> Result<(), TargetError> {
        let header = batch.header();
        if header.base_offset < self.log_end {
            return Err(refused("does not follow the log end"));
        }
        self.log_end = header.next_offset();
        self.epoch = Some(header.partition_leader_epoch);
        self.batches.push(batch.clone());
        Ok(())
    }
}

fn stand(copied: &Copied) -> Standing {
    Standing {
        log_start_offset: copied.log_start,
        log_end_offset: copied.log_end,
        leader_epoch: copied.epoch,
    }
}

impl Target for Memory {
    type Partition = Part;

    fn cluster_id(&self) -> String {
        let is_the_source = self.state().is_the_source;
        if is_the_source { "source" } else { "target" }.to_owned()
    }

    async fn follow(&self, source: SourceTopic) -> Result<Followed<Part>, TargetError> {
        let name = source.name.as_str().to_owned();
        let silent = {
            let mut state = self.state();
            *state.followed.entry(name.clone()).or_default() += 1;
            state.silent.contains(&name)
        };
        if silent {
            std::future::pending::<()>().await;
        }
        let mut state = self.state();
        if state.refused.contains(&name) {
            return Err(refused("it is here already"));
        }
        let offline = state.offline.clone();
        let is_new = !state.topics.contains_key(&name);
        let topic = state.topics.entry(name.clone()).or_insert_with(|| Topic {
            made: Uuid::new_v4(),
            ..Topic::default()
        });
        topic.settings = source.settings;
        let count = source.partitions.max(topic.partitions.len());
        topic.partitions.resize_with(count, Copied::default);
        let made = topic.made;
        let partitions = (0..topic.partitions.len()).map(|index| {
            if offline.contains(&(name.clone(), index)) {
                return Err(refused("offline"));
            }
            Ok((name.clone(), made, index))
        });
        Ok(Followed {
            partitions: partitions.collect(),
            is_new,
            left_out: Vec::new(),
        })
    }

    async fn look(&self, at: &Part) -> Result<Standing, TargetError> {
        self.with(at, |copied| Ok(stand(copied)))
    }

    async fn append(&self, to: &Part, batches: Vec<RecordBatch>) -> Result<i64, TargetError> {
        let bad = self.state().bad.clone();
        let is_bad = |batch: &RecordBatch| bad.contains(&batch.header().base_offset);
        if batches.iter().any(is_bad) {
            return Err(refused("its checksum does not match"));
        }
        let half = batches.len() > 1 && std::mem::take(&mut self.state().half);
        self.with(to, |copied| {
            if half {
                copied.put(&batches[0])?;
                return Err(TargetError::Unavailable("the disk is full".to_owned()));
            }
            batches.iter().try_for_each(|batch| copied.put(batch))?;
            Ok(copied.log_end)
        })
    }

    async fn begin_at(&self, to: &Part, offset: i64) -> Result<(), TargetError> {
        self.with(to, |copied| {
            if !copied.batches.is_empty() {
                return Err(refused("it is not empty"));
            }
            (copied.log_start, copied.log_end) = (offset, offset);
            Ok(())
        })
    }

    async fn advance_group(&self, _: &str, _: &GroupOffsets) -> Result<bool, TargetError> {
        Ok(true)
    }

    async fn advance_log_start(&self, to: &Part, offset: i64) -> Result<(), TargetError> {
        self.with(to, |copied| {
            copied.log_start = copied.log_start.max(offset.min(copied.log_end));
            Ok(())
        })
    }
}
