//! Reads each new record of a topic once, from the nearest cluster that has it, into the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::RecordBatch;
use broker_client::{BatchKind, FetchOptions, FetchedBatch, OffsetSpec, RangeFetch};

use crate::clusters::Cluster;
use crate::error::Error;
use crate::ledger::{Cursor, Ledger, Unread};
use crate::ranges::Ranges;
use crate::scope::Rules;
use crate::topic::too_large;
use crate::unsigned;

/// The size limit of a decompressed batch.
pub(crate) const MAX_DECOMPRESSED: usize = 256 << 20;
const PREFETCH_BYTES: usize = 2 << 20;
/// The offsets of one partition that are read in a row. Taking turns keeps the set of seen sequences dense.
const TURN: u64 = 1 << 22;

/// A partition in one cluster.
pub(crate) struct Source<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) topic: &'a TopicName,
    pub(crate) partition: i32,
}

/// The logs of a topic in one cluster.
pub(crate) type Logs<'a> = (&'a Cluster, BTreeMap<i32, Range<u64>>);

pub(crate) struct Reader<'a> {
    pub(crate) topic: &'a TopicName,
    /// The original first.
    pub(crate) tiers: &'a [Logs<'a>],
    /// The offsets that the operator excluded from loads, by partition.
    pub(crate) skipped: &'a BTreeMap<i32, Ranges>,
    pub(crate) rules: &'a Rules,
}

impl Source<'_> {
    pub(crate) fn fetch(&self, offsets: Range<u64>) -> RangeFetch {
        let options = FetchOptions {
            isolation: self.cluster.isolation,
            prefetch_bytes: Some(PREFETCH_BYTES),
        };
        let offsets = offsets.start.cast_signed()..offsets.end.cast_signed();
        let client = &self.cluster.client;
        client.fetch_range(self.topic.clone(), self.partition, offsets, options)
    }

    /// Returns the first offset with this timestamp or a later one, or else the end.
    pub(crate) async fn offset_at(&self, time_ms: i64, log: &Range<u64>) -> Result<u64, Error> {
        if log.is_empty() {
            return Ok(log.end);
        }
        let Cluster {
            client, isolation, ..
        } = self.cluster;
        let (partitions, at) = ([self.partition], OffsetSpec::Timestamp(time_ms));
        let listed = client
            .list_offsets(self.topic, &partitions, at, *isolation)
            .await;
        let listed = listed.and_then(|mut listed| listed.remove(&self.partition).transpose());
        let offset = listed.map_err(|error| self.failure(error))?;
        let offset = offset.and_then(|listed| u64::try_from(listed.offset).ok());
        Ok(offset.unwrap_or(log.end).clamp(log.start, log.end))
    }

    pub(crate) fn failure(&self, error: broker_client::Error) -> Error {
        self.cluster.failure(self.topic, error)
    }

    fn diverged(&self, offset: u64) -> Error {
        Error::Diverged {
            topic: self.topic.to_string(),
            partition: self.partition,
            offset,
        }
    }
}

impl<'a> Reader<'a> {
    /// Reads all partitions to their ends. If a log was rewritten, it reads the topic again.
    pub(crate) async fn catch_up(&self, ledger: &mut Ledger) -> Result<(), Error> {
        match self.read_all(ledger).await {
            Err(Error::Diverged { .. }) => {
                ledger.forget_records();
                self.read_all(ledger).await
            }
            read => read,
        }
    }

    async fn read_all(&self, ledger: &mut Ledger) -> Result<(), Error> {
        let partitions = self.tiers.iter().flat_map(|(_, logs)| logs.keys());
        let mut waiting: BTreeSet<i32> = partitions.copied().collect();
        while !waiting.is_empty() {
            for partition in std::mem::take(&mut waiting) {
                let known = ledger.cursors.remove(&partition);
                let mut cursor = match known {
                    Some(cursor) => cursor,
                    None => self.begin(partition, ledger).await?,
                };
                let turn = self.turn(partition, &mut cursor, ledger).await;
                ledger.cursors.insert(partition, cursor);
                waiting.extend(turn?.then_some(partition));
            }
        }
        Ok(())
    }

    /// The copies of a partition, the nearest first.
    fn copies(&self, partition: i32) -> Vec<(Source<'a>, Range<u64>)> {
        let (topic, tiers) = (self.topic, self.tiers.iter().rev());
        let copies = tiers.filter_map(|(cluster, logs)| {
            let source = Source {
                cluster,
                topic,
                partition,
            };
            Some((source, logs.get(&partition)?.clone()))
        });
        copies.collect()
    }

    /// Returns the cursor of a new partition, at the first record that may be in a window.
    async fn begin(&self, partition: i32, ledger: &mut Ledger) -> Result<Cursor, Error> {
        let mut cursor = Cursor::default();
        let copies = self.copies(partition).into_iter();
        if let Some((source, log)) = copies.min_by_key(|(_, log)| (log.is_empty(), log.start)) {
            cursor.next = source.offset_at(self.rules.since_ms, &log).await?;
            if cursor.next == log.start && log.start > 0 {
                let mut fetch = source.fetch(log.start..log.end.min(log.start + 1));
                let first = fetch.next().await.ok().flatten();
                let to_ms = first.map_or(self.rules.now_ms, |first| {
                    first.batch.header().max_timestamp
                });
                ledger.unread.push(Unread {
                    from_ms: None,
                    to_ms,
                });
            }
        }
        Ok(cursor)
    }

    /// Reads the next part of a partition. Returns false if there is none.
    async fn turn(
        &self,
        partition: i32,
        cursor: &mut Cursor,
        ledger: &mut Ledger,
    ) -> Result<bool, Error> {
        let copies = self.copies(partition);
        let longest = copies.iter().max_by_key(|(_, log)| log.end);
        let Some((source, log)) = longest.filter(|(_, log)| log.end != cursor.next) else {
            return Ok(false);
        };
        if log.end < cursor.next {
            // A copy may be shorter if its original is gone.
            let has_original = self
                .tiers
                .first()
                .is_some_and(|(_, logs)| logs.contains_key(&partition));
            return if has_original {
                Err(source.diverged(log.end))
            } else {
                Ok(false)
            };
        }
        let Some((source, log)) = copies.iter().find(|(_, log)| log.contains(&cursor.next)) else {
            let starts = copies.iter().map(|(_, log)| log.start);
            let start = starts.filter(|start| *start > cursor.next).min();
            self.jump(cursor, start.unwrap_or(log.end), ledger);
            return Ok(true);
        };
        let end = log.end.min(cursor.next + TURN);
        if let Err(error) = self.read(source, log.start..end, cursor, ledger).await {
            let skipped = self
                .skipped
                .get(&partition)
                .into_iter()
                .flat_map(Ranges::iter);
            let mut skipped = skipped.filter(|_| is_damage(&error));
            let skip = skipped
                .find(|skip| skip.contains(&cursor.next))
                .ok_or(error)?;
            self.jump(cursor, skip.end.min(log.end), ledger);
        }
        Ok(true)
    }

    /// Moves the cursor over records that cannot be read.
    fn jump(&self, cursor: &mut Cursor, to: u64, ledger: &mut Ledger) {
        let from_ms = cursor.time_ms.or(ledger.looked_ms);
        let to_ms = self.rules.now_ms;
        ledger.unread.push(Unread { from_ms, to_ms });
        cursor.epochs.push((cursor.next, -1));
        (cursor.next, cursor.crc) = (to, None);
    }

    /// Reads from the cursor to the end of `log`, after checking that the batch before it is unchanged.
    async fn read(
        &self,
        source: &Source<'_>,
        log: Range<u64>,
        cursor: &mut Cursor,
        ledger: &mut Ledger,
    ) -> Result<(), Error> {
        let mut expected = cursor.crc.filter(|_| log.start < cursor.next);
        let mut fetch = source.fetch(cursor.next - u64::from(expected.is_some())..log.end);
        while let Some(fetched) = fetch.next().await.map_err(|error| source.failure(error))? {
            let header = fetched.batch.header();
            // Compaction may have removed the batch.
            let is_the_same_place = unsigned(header.base_offset) < cursor.next;
            if expected
                .take()
                .is_some_and(|crc| is_the_same_place && crc != header.crc)
            {
                return Err(source.diverged(cursor.next));
            }
            if !ledger.still_fits() {
                return Err(too_large(self.topic, ledger));
            }
            if unsigned(header.next_offset()) > cursor.next {
                self.add_batch(source, &fetched, cursor, ledger)?;
            }
        }
        if cursor.next < log.end {
            (cursor.next, cursor.crc) = (log.end, None);
        }
        Ok(())
    }

    fn add_batch(
        &self,
        source: &Source<'_>,
        FetchedBatch { batch, kind }: &FetchedBatch,
        cursor: &mut Cursor,
        ledger: &mut Ledger,
    ) -> Result<(), Error> {
        let header = batch.header();
        if cursor
            .epochs
            .last()
            .is_none_or(|(_, epoch)| *epoch != header.partition_leader_epoch)
        {
            let first = unsigned(header.base_offset);
            cursor.epochs.push((first, header.partition_leader_epoch));
        }
        cursor.crc = None;
        if *kind == BatchKind::Data {
            self.add_records(source.partition, batch, cursor, ledger)
                .map_err(|fault| {
                    source.failure(broker_client::Error::CorruptBatch {
                        topic: self.topic.clone(),
                        partition: source.partition,
                        offset: header.base_offset,
                        source: fault.into(),
                    })
                })?;
        }
        (cursor.next, cursor.crc) = (unsigned(header.next_offset()), Some(header.crc));
        Ok(())
    }

    fn add_records(
        &self,
        partition: i32,
        batch: &RecordBatch,
        cursor: &mut Cursor,
        ledger: &mut Ledger,
    ) -> Result<(), broker_client::protocol::record::Error> {
        let rules = self.rules;
        let resolution_ms = ledger.looked_ms.map(|previous| rules.now_ms - previous);
        for record in &batch.records(MAX_DECOMPRESSED)? {
            let record = record?;
            let offset = unsigned(record.offset);
            if offset < cursor.next {
                continue;
            }
            let marks = rules
                .fields
                .marks(record.timestamp, record.value, record.headers.iter());
            ledger.add_record((partition, offset), &marks, rules);
            cursor.next = offset + 1;
            if rules.window_of(marks.time_ms).is_some() {
                cursor.time_ms = Some(marks.time_ms.min(rules.now_ms));
                if let Some((first, resolution_ms)) = ledger.tiers.first_mut().zip(resolution_ms) {
                    let delays = first.delays.at(marks.time_ms, resolution_ms);
                    delays.add(rules.now_ms - marks.time_ms, 1);
                }
            }
        }
        Ok(())
    }
}

/// Returns true if reading the same batch again would fail again.
fn is_damage(error: &Error) -> bool {
    use broker_client::Error::{BatchTooLarge, CorruptBatch};
    matches!(error, Error::Cluster { source, .. } if matches!(source.root(), CorruptBatch { .. } | BatchTooLarge { .. }))
}
