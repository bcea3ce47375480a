//! Finds the keys whose tombstones compaction has removed before a backup could load them.
//!
//! Compaction keeps the last record of every key that is not deleted. So a key that has a value in the backup, and no record
//! in the log, was deleted. The backup notes the offset of that value, where a restore then writes a tombstone.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;

use broker_client::description::TopicDescription;
use broker_client::protocol::record::{Compression, Record, RecordBatch};
use broker_client::{BatchKind, Client, FetchOptions, IsolationLevel};
use broker_common::key_shares::KeyShares;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_dataset::topic_states::{MissedDeletes, TopicState, TopicStates};

use super::{ArchivedTopic, Backup, RecordSelection};
use crate::dataset::OpenDataset;
use crate::error::{Error, Exit, chain, internal};
use crate::now_ms;
use crate::source::snapshot::readable_settings;

/// The memory that a key takes in a hash table, which may be half empty.
const BYTES_PER_KEY: u64 = 64;
const ISOLATION: IsolationLevel = IsolationLevel::ReadCommitted;

/// The partition and offset of each key's last value.
type LiveKeys = KeyShares<(i32, i64)>;

impl OpenDataset {
    /// Notes the deletes that a backup has missed, after a load that began at `load_ms`. It compares the keys only if the log
    /// had holes, and a tombstone may have come and gone since the backup last had all records.
    ///
    /// # Errors
    /// The log or the dataset cannot be read. The next call then covers the same runs.
    #[doc(hidden)]
    pub fn note_missed_deletes(&self, load_ms: i64) -> BoxFuture<'_, Result<(), Error>> {
        let note = async move {
            let states = TopicStates::read(&self.place).await?.unwrap_or_default();
            for mut state in states.topics.into_iter().filter(TopicState::is_compacted) {
                self.check_topic(&mut state, load_ms).await?;
                self.store_check(state).await?;
            }
            Ok::<_, Error>(())
        };
        Box::pin(async move {
            note.await.map_err(|error| {
                error.after_commit(
                    "the backup may still have keys that were deleted",
                    "the records are safe, and the next load compares the keys again",
                )
            })
        })
    }

    /// Reads the states again, because a later load may have replaced them during a long comparison.
    async fn store_check(&self, checked: TopicState) -> Result<(), Error> {
        let mut states = TopicStates::read(&self.place).await?.unwrap_or_default();
        let Some(state) = states.topics.iter_mut().find(|state| {
            (&state.name, state.topic_id) == (&checked.name, checked.topic_id)
                && state.deletes.caught_up_ms <= checked.deletes.caught_up_ms
        }) else {
            return Ok(());
        };
        state.deletes = checked.deletes;
        Ok(states.write(&self.place).await?)
    }

    async fn check_topic(&self, state: &mut TopicState, load_ms: i64) -> Result<(), Error> {
        let client = self.session.client().await?;
        let mut snapshot = self.snapshot().await?;
        let Some(newest) = snapshot.newest.clone() else {
            return Ok(());
        };
        let settings = readable_settings(&client, &state.name).await?;
        let settings = settings.unwrap_or_default();
        let retention_ms = TopicDescription::new(&state.name, &settings).tombstone_retention_ms();
        let deletes = &mut state.deletes;
        let is_overdue = now_ms() - deletes.caught_up_ms > retention_ms.unwrap_or(0);

        // The holes of the first run conceal nothing, because the backup had no key before it.
        let checked = RunNumber(deletes.checked_run.max(1));
        let mut has_holes = false;
        while is_overdue
            && !has_holes
            && let Some(run) = snapshot.next_after(checked).await?
        {
            has_holes = run.manifest.counts().holes > 0;
        }

        if has_holes {
            let offsets = Box::pin(self.find_deleted(&client, state)).await?;
            if !offsets.is_empty() {
                let missed = MissedDeletes {
                    run: newest.number.0,
                    found_ms: load_ms,
                    offsets,
                };
                tracing::warn!("{}", missed.describe(&state.name));
                state.deletes.missed.push(missed);
            }
        }
        state.deletes.checked_run = newest.number.0;
        if !self.may_leave_records(&newest) {
            state.deletes.caught_up_ms = load_ms;
        }
        Ok(())
    }

    fn may_leave_records(&self, run: &Manifest) -> bool {
        let limit = self.session.job().limits.max_offsets_per_partition;
        let mut lengths = run
            .ranges
            .iter()
            .map(|range| range.end.abs_diff(range.start));
        run.partial
            || !run.left_out.is_empty()
            || limit.is_some_and(|limit| lengths.any(|length| length >= limit))
    }

    /// Returns the offset of each deleted key's last value, by partition.
    async fn find_deleted(
        &self,
        client: &Client,
        state: &TopicState,
    ) -> Result<BTreeMap<i32, BTreeSet<i64>>, Error> {
        let backup = match Backup::open(self, RecordSelection::default()).await {
            // No restore takes such a dataset as it is.
            Err(error) if error.exit() == Exit::Usage => {
                tracing::warn!(error = chain(&error), "cannot look for missed deletes");
                return Ok(BTreeMap::new());
            }
            opened => opened?,
        };
        let Some(topic) = backup.topics.iter().find(|topic| topic.name == state.name) else {
            return Ok(BTreeMap::new());
        };

        let job = self.session.job();
        let comparison = KeyComparison {
            client,
            backup: &backup,
            topic,
            hasher: RandomState::new(),
            max_batch_bytes: usize::try_from(job.engine.memory.as_u64()).unwrap_or(usize::MAX),
        };
        let max_keys = job.engine.memory.as_u64() / 4 / BYTES_PER_KEY;
        let mut keys = LiveKeys::new(usize::try_from(max_keys).unwrap_or(usize::MAX));
        let mut deleted = BTreeMap::<_, BTreeSet<_>>::new();
        loop {
            comparison.run(&mut keys).await?;
            for (partition, offset) in keys.drain() {
                deleted.entry(partition).or_default().insert(offset);
            }
            if !keys.next_share() {
                return Ok(deleted);
            }
        }
    }
}

struct KeyComparison<'a> {
    client: &'a Client,
    backup: &'a Backup,
    topic: &'a ArchivedTopic,
    hasher: RandomState,
    max_batch_bytes: usize,
}

impl KeyComparison<'_> {
    /// Leaves the keys that only the backup has.
    async fn run(&self, keys: &mut LiveKeys) -> Result<(), Error> {
        // Records before a log's start have expired, which is no delete.
        let logs = self.logs().await?;
        let starts = logs.values().map(|log| log.start).collect();
        let mut deliveries = self.backup.read(self.topic, starts, Compression::None);
        while let Some(delivery) = deliveries.try_next().await? {
            for (partition, batches) in (0..).zip(&delivery) {
                for batch in batches {
                    self.each_key(partition, batch, |key, record| match record.value {
                        Some(_) => keys.insert(key, (partition, record.offset)),
                        None => _ = keys.remove(key),
                    })?;
                }
            }
        }

        for (partition, log) in &logs {
            self.remove_present(*partition, log.clone(), keys).await?;
        }

        // Meanwhile, compaction may have removed a record in favour of a newer one.
        for ((partition, before), now) in logs.iter().zip(self.logs().await?.values()) {
            self.remove_present(*partition, before.end..now.end, keys)
                .await?;
        }
        Ok(())
    }

    async fn logs(&self) -> Result<BTreeMap<i32, Range<i64>>, Error> {
        let partitions = Vec::from_iter((0..).take(self.topic.ends.len()));
        let logs = self
            .client
            .log_ranges(&self.topic.name, &partitions, ISOLATION);
        let logs = logs.await?.into_iter();
        logs.map(|(partition, log)| Ok((partition, log?))).collect()
    }

    async fn remove_present(
        &self,
        partition: i32,
        offsets: Range<i64>,
        keys: &mut LiveKeys,
    ) -> Result<(), Error> {
        let options = FetchOptions {
            isolation: ISOLATION,
            prefetch_bytes: None,
        };
        let name = self.topic.name.clone();
        let mut fetch = self.client.fetch_range(name, partition, offsets, options);
        while let Some(fetched) = fetch.next().await? {
            if fetched.kind == BatchKind::Data {
                self.each_key(partition, &fetched.batch, |key, _| _ = keys.remove(key))?;
            }
        }
        Ok(())
    }

    /// Visits the records that have a key, with its hash. A collision can only hide a delete, and never invents one.
    fn each_key(
        &self,
        partition: i32,
        batch: &RecordBatch,
        mut visit: impl FnMut(u64, &Record<'_>),
    ) -> Result<(), Error> {
        let unreadable = |error| internal("cannot read the keys of a record batch", error);
        for record in &batch.records(self.max_batch_bytes).map_err(unreadable)? {
            let record = record.map_err(unreadable)?;
            if let Some(key) = record.key {
                visit(self.hasher.hash_one((partition, key)), &record);
            }
        }
        Ok(())
    }
}
