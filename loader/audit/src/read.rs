//! Reads each new record of a topic once, from the nearest cluster that has it, into the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{self, RecordBatch};
use broker_client::{BatchKind, Client, FetchedBatch};

use crate::archive::HourArchive;
use crate::clusters::{Cluster, LogRanges};
use crate::error::Error;
use crate::ledger::{Ledger, PartitionCursor, UnreadSpan};
use crate::partition::{
    LOOK_BACK, MAX_DECOMPRESSED, PartitionLog, has_holes, has_records, last_record,
};
use crate::ranges::RangeSet;
use crate::settings::AuditSettings;
use crate::unsigned;

/// The offsets read from one partition at a time. Reading round-robin keeps the set of seen sequences dense.
const TURN: u64 = 1 << 22;

/// The logs of a topic in one cluster.
pub(crate) type TierLogs<'a> = (&'a Cluster, LogRanges);

pub(crate) struct TopicReader<'a> {
    pub(crate) topic: &'a TopicName,
    pub(crate) archive: HourArchive<'a>,
    /// The original first.
    pub(crate) tiers: &'a [TierLogs<'a>],
    /// The offsets that the operator excluded from loads, by partition.
    pub(crate) skipped: &'a BTreeMap<i32, RangeSet>,
    pub(crate) settings: &'a AuditSettings,
}

impl<'a> TopicReader<'a> {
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
        for tier in self.tiers {
            self.begin(tier, ledger).await?;
        }
        let mut is_first_turn = true;
        while !waiting.is_empty() {
            let clients = Vec::from_iter(
                self.tiers
                    .iter()
                    .map(|tier| self.reading_ahead(tier, &waiting, ledger)),
            );
            for partition in std::mem::take(&mut waiting) {
                let mut cursor = ledger.cursors.remove(&partition).unwrap_or_default();
                let turn = self
                    .read_next_part(partition, &clients, is_first_turn, &mut cursor, ledger)
                    .await;
                ledger.cursors.insert(partition, cursor);
                waiting.extend(turn?.then_some(partition));
            }
            is_first_turn = false;
        }
        Ok(())
    }

    /// Returns a client that expects the last known record and the new ones of each partition.
    fn reading_ahead(
        &self,
        (cluster, logs): &TierLogs<'_>,
        partitions: &BTreeSet<i32>,
        ledger: &Ledger,
    ) -> Client {
        let ranges = partitions.iter().filter_map(|partition| {
            let (log, next) = (logs.get(partition)?, ledger.cursors.get(partition)?.next);
            let start = ledger.last_records.get(partition).map_or_else(
                || next.saturating_sub(LOOK_BACK),
                |last| unsigned(last.offset),
            );
            Some((*partition, start.max(log.start)..log.end))
        });
        cluster.reading_ahead(self.topic, &Vec::from_iter(ranges))
    }

    /// The copies of a partition, the nearest first. They are read with `clients`, if there is one for each tier.
    pub(crate) fn copies(
        &self,
        partition: i32,
        clients: &'a [Client],
    ) -> Vec<(PartitionLog<'a>, Range<u64>)> {
        let (topic, tiers) = (self.topic, self.tiers.iter().enumerate().rev());
        let copies = tiers.filter_map(|(index, (cluster, logs))| {
            let source = PartitionLog {
                cluster,
                client: clients.get(index).unwrap_or(&cluster.client),
                topic,
                partition,
            };
            Some((source, logs.get(&partition)?.clone()))
        });
        copies.collect()
    }

    /// Gives a cursor to each new partition whose oldest records this tier has, at the first one that may matter to a window.
    async fn begin(
        &self,
        (cluster, logs): &TierLogs<'_>,
        ledger: &mut Ledger,
    ) -> Result<(), Error> {
        let has_oldest = |partition| {
            let oldest = self
                .copies(partition, &[])
                .into_iter()
                .min_by_key(|(_, log)| (log.is_empty(), log.start));
            oldest.is_some_and(|(source, _)| source.cluster.name == cluster.name)
        };
        let (topic, mut new) = (self.topic, Vec::from_iter(logs.clone()));
        new.retain(|(partition, _)| {
            !ledger.cursors.contains_key(partition) && has_oldest(*partition)
        });
        let firsts = cluster
            .offsets_at(topic, self.settings.read_from_ms(), &new)
            .await?;
        let around = new.iter().zip(&firsts).map(|((partition, log), first)| {
            (
                *partition,
                log.start.max(first.saturating_sub(1))..log.end.min(first + 1),
            )
        });
        let client = &cluster.reading_ahead(topic, &Vec::from_iter(around));
        for ((partition, log), next) in new.into_iter().zip(firsts) {
            let source = PartitionLog {
                cluster,
                client,
                topic,
                partition,
            };
            if let Some(UnreadSpan { from_ms, to_ms }) =
                source.unread_before(next, &log, self.settings).await?
            {
                ledger.note_unread(from_ms, to_ms);
            }
            ledger.cursors.entry(partition).or_default().next = next;
        }
        Ok(())
    }

    /// Reads the next part of a partition. Returns false if there is none.
    async fn read_next_part(
        &self,
        partition: i32,
        clients: &[Client],
        is_first_turn: bool,
        cursor: &mut PartitionCursor,
        ledger: &mut Ledger,
    ) -> Result<bool, Error> {
        let copies = self.copies(partition, clients);
        let longest = copies.iter().max_by_key(|(_, log)| log.end);
        let Some((source, log)) = longest.filter(|(_, log)| log.end != cursor.next) else {
            // A rewritten log may have grown to the same length.
            let nearest = copies.iter().find(|(_, log)| log.end == cursor.next);
            if let Some((source, log)) = nearest.filter(|_| is_first_turn) {
                check_unchanged(source, log, cursor, ledger).await?;
            }
            return Ok(false);
        };
        if log.end < cursor.next {
            // A copy may be shorter if its original is gone.
            let has_original = self
                .tiers
                .first()
                .is_some_and(|(_, logs)| logs.contains_key(&partition));
            return if has_original {
                Err(diverged(source, log.end))
            } else {
                Ok(false)
            };
        }
        let Some((source, log)) = copies.iter().find(|(_, log)| log.contains(&cursor.next)) else {
            let starts = copies.iter().map(|(_, log)| log.start);
            let start = starts.filter(|start| *start > cursor.next).min();
            self.jump((partition, cursor), start.unwrap_or(log.end), ledger);
            return Ok(true);
        };
        check_unchanged(source, log, cursor, ledger).await?;
        let end = log.end.min(cursor.next + TURN);
        if let Err(error) = self.read(source, end, cursor, ledger).await {
            let skipped = self
                .skipped
                .get(&partition)
                .into_iter()
                .flat_map(RangeSet::iter);
            let mut skipped = skipped.filter(|_| error.is_unreadable_batch());
            let skip = skipped
                .find(|skip| skip.contains(&cursor.next))
                .ok_or(error)?;
            self.jump((partition, cursor), skip.end.min(log.end), ledger);
        }
        Ok(true)
    }

    /// Moves the cursor over records that cannot be read.
    fn jump(&self, (partition, cursor): (i32, &mut PartitionCursor), to: u64, ledger: &mut Ledger) {
        let from_ms = cursor.time_ms.or(ledger.observed_ms);
        ledger.note_unread(from_ms, self.settings.now_ms);
        ledger.last_records.remove(&partition);
        (cursor.next, cursor.crc) = (to, None);
    }

    /// Reads from the cursor to `end`. It notes the last record also after a failure.
    async fn read(
        &self,
        source: &PartitionLog<'_>,
        end: u64,
        cursor: &mut PartitionCursor,
        ledger: &mut Ledger,
    ) -> Result<(), Error> {
        let mut last_batch = None;
        let reading = async {
            let mut fetch = source.fetch(cursor.next..end);
            while let Some(fetched) = fetch.next().await.map_err(|error| source.failure(error))? {
                if has_records(&fetched) {
                    last_batch = Some(fetched.batch.clone());
                }
                self.add_batch(source, &fetched, cursor, ledger)?;
            }
            if cursor.next < end {
                ledger.note_unread(None, self.settings.now_ms);
                cursor.next = end;
            }
            Ok(())
        };
        let read = reading.await;
        if let Some(batch) = last_batch {
            match last_record(&batch, cursor.next) {
                Some(last) => ledger.last_records.insert(source.partition, last),
                None => ledger.last_records.remove(&source.partition),
            };
        }
        read
    }

    fn add_batch(
        &self,
        source: &PartitionLog<'_>,
        fetched: &FetchedBatch,
        cursor: &mut PartitionCursor,
        ledger: &mut Ledger,
    ) -> Result<(), Error> {
        let header = fetched.batch.header();
        if has_holes(fetched, cursor.next) {
            ledger.note_unread(None, header.max_timestamp.min(self.settings.now_ms));
        }
        if fetched.kind == BatchKind::Data {
            self.add_records(source, &fetched.batch, cursor, ledger)?;
        }
        cursor.next = unsigned(header.next_offset());
        Ok(())
    }

    fn add_records(
        &self,
        source: &PartitionLog<'_>,
        batch: &RecordBatch,
        cursor: &mut PartitionCursor,
        ledger: &mut Ledger,
    ) -> Result<(), Error> {
        let settings = self.settings;
        let resolution_ms = ledger
            .observed_ms
            .map(|previous| settings.now_ms - previous);
        let corrupt = |fault: record::Error| {
            source.failure(broker_client::Error::CorruptBatch {
                topic: self.topic.clone(),
                partition: source.partition,
                offset: batch.header().base_offset,
                source: fault.into(),
            })
        };
        for record in &batch.records(MAX_DECOMPRESSED).map_err(corrupt)? {
            let record = record.map_err(corrupt)?;
            let offset = unsigned(record.offset);
            if offset < cursor.next {
                continue;
            }
            let marks =
                settings
                    .fields
                    .marks(record.timestamp, record.value, record.headers.iter());
            ledger.make_room(self.topic)?;
            let window_ms = settings.window_of(marks.time_ms);
            self.archive
                .reopen_at(ledger, window_ms.unwrap_or(settings.now_ms))?;
            ledger.add_record((source.partition, offset), &marks, settings);
            cursor.next = offset + 1;
            if window_ms.is_some() {
                cursor.time_ms = Some(marks.time_ms.min(settings.now_ms));
                if let Some((first, resolution_ms)) = ledger.tiers.first_mut().zip(resolution_ms) {
                    let delays = first.delays.at(marks.time_ms, resolution_ms);
                    delays.add(settings.now_ms - marks.time_ms, 1);
                }
            }
        }
        Ok(())
    }
}

/// Fails if the log before the cursor is not the one that was read. A cursor without a last record gets one.
async fn check_unchanged(
    source: &PartitionLog<'_>,
    log: &Range<u64>,
    cursor: &mut PartitionCursor,
    ledger: &mut Ledger,
) -> Result<(), Error> {
    let next = cursor.next;
    let is_rewritten = if let Some(last) = ledger.last_records.get(&source.partition) {
        source.is_rewritten((*last, next), log).await?
    } else if let Some(batch) = source.last_batch(log.start..next).await? {
        let last = last_record(&batch, next).map(|last| (source.partition, last));
        ledger.last_records.extend(last);
        let header = batch.header();
        let is_whole = header.records_count > header.last_offset_delta;
        let is_comparable = is_whole && unsigned(header.next_offset()) >= next;
        cursor
            .crc
            .is_some_and(|crc| is_comparable && crc != header.crc)
    } else {
        false
    };
    cursor.crc = None;
    if is_rewritten {
        return Err(diverged(source, next));
    }
    Ok(())
}

fn diverged(source: &PartitionLog<'_>, offset: u64) -> Error {
    Error::Diverged {
        topic: source.topic.to_string(),
        partition: source.partition,
        offset,
    }
}
