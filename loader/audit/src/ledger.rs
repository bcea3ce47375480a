//! The audit's state for one topic: counts, records and observations of the tiers. No I/O.

mod coverage;
mod delays;
mod event_times;
mod older_sequences;
mod settled;
mod tier;
mod window;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use broker_client::audit::Count;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::RecordFingerprint;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::coverage::CountCoverage;
pub(crate) use self::delays::{Delays, Histogram};
use self::event_times::EventTimes;
use self::older_sequences::OlderSequences;
pub(crate) use self::settled::{HourWindows, SettledHours};
pub(crate) use self::tier::{EndOffsetHistory, Tier};
pub(crate) use self::window::{PartitionWindow, ProducerWindow, Window, WindowCount};
use crate::error::Error;
use crate::headers::AuditMarks;
use crate::number_set::NumberSet;
use crate::ranges::RangeSet;
use crate::settings::AuditSettings;
use crate::{ceil, floor, unsigned};

/// The size above which the oldest windows keep only the lowest and highest sequence of each producer instance.
const DETAIL_BYTES: usize = 16 << 20;
/// The size above which a topic is refused.
const MAX_BYTES: usize = 256 << 20;
/// The approximate size of a `ProducerInstance`, a `WindowCount` or a `ProducerWindow`.
const ENTRY_BYTES: usize = 160;
/// The growth after which the ledger is compacted and measured.
const GROWTH_BYTES: usize = 8 << 20;

/// The distance between two sequences from which a set needs a new container for the second.
const FAR: u64 = 1 << 16;

/// The least difference between a producer's clock and the broker's that is reported.
pub(crate) const MIN_SKEW_MS: i64 = 60_000;

/// A producer instance's key in its ledger.
pub(crate) type ProducerKey = u32;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The number of count batches applied. `GlobalState` stores the same number.
    pub(crate) generation: u64,
    /// The scope's fingerprint at `observed_ms`.
    pub(crate) scope: u32,
    pub(crate) topic_id: Option<Uuid>,
    /// The start of the last pass that saw all counts and all logs.
    pub(crate) observed_ms: Option<i64>,
    pub(crate) servers: BTreeMap<ProducerKey, ProducerInstance>,
    /// The windows that have counts or records, by their start.
    pub(crate) windows: BTreeMap<i64, Box<Window>>,
    pub(crate) cursors: BTreeMap<i32, PartitionCursor>,
    /// The clusters, starting with the one that producers write to.
    pub(crate) tiers: Vec<Tier>,
    pub(crate) dataset_delays: Delays,
    pub(crate) unread: Vec<UnreadSpan>,
    /// The times of the windows that an invalid count named.
    pub(crate) invalid: RangeSet,
    /// True if a mirror writes the first tier.
    pub(crate) begins_with_copy: bool,
    #[serde(skip)]
    ids: HashMap<String, ProducerKey>,
    /// The producer instance of the previous record.
    #[serde(skip)]
    recent: Option<ProducerKey>,
    /// Describes the ledger's file, unless it is known to be outdated.
    #[serde(skip)]
    pub(crate) stored: Option<StoredLedger>,
    /// The estimated growth since the ledger was last found to fit.
    growth: usize,
    /// The last record before each cursor, which shows whether the log was rewritten.
    #[serde(deserialize_with = "crate::state::appended")]
    pub(crate) last_records: BTreeMap<i32, RecordFingerprint>,
    #[serde(deserialize_with = "crate::state::appended")]
    pub(crate) event_times: EventTimes,
    /// The clusters that come before a promoted copy. Their counts are still needed.
    #[serde(deserialize_with = "crate::state::appended")]
    pub(crate) former_tiers: Vec<String>,
    /// Since version 2.
    #[serde(deserialize_with = "crate::state::appended")]
    pub(crate) settled: SettledHours,
    #[serde(deserialize_with = "crate::state::appended")]
    pub(crate) older: OlderSequences,
    #[serde(deserialize_with = "crate::state::appended")]
    pub(crate) coverage: BTreeMap<ProducerKey, CountCoverage>,
}

/// The file from which a ledger was read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredLedger {
    pub(crate) crc: u32,
    pub(crate) observed_ms: i64,
}

/// A pass that found nothing new in a topic. The head keeps it, so that the ledger need not be written.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct RepeatedObservation {
    /// The time of the observation in the ledger's file.
    pub(crate) stored_ms: i64,
    pub(crate) repeated_ms: i64,
}

/// One process that writes to the topic. Times are by its own clock, except `heard_ms`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ProducerInstance {
    pub(crate) name: String,
    /// The sequences of its records that were read.
    pub(crate) seen: NumberSet,
    /// The times of its first and its last record or count.
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
    /// The time of its newest count.
    pub(crate) through_ms: Option<i64>,
    /// The sequence after the highest one in its counts.
    pub(crate) counted_to: u64,
    pub(crate) is_closed: bool,
    /// A time at or after which its newest record or count arrived.
    pub(crate) heard_ms: i64,
    /// The sequence of the previous record.
    #[serde(skip)]
    recent: u64,
}

/// The audit's position in a partition.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PartitionCursor {
    /// The records below this offset are in the windows.
    pub(crate) next: u64,
    /// The CRC of the batch that ends at `next`, which earlier builds store in place of a fingerprint.
    pub(crate) crc: Option<u32>,
    #[serde(deserialize_with = "crate::state::unused")]
    _epochs: Vec<(u64, i32)>,
    /// The time of the last record.
    pub(crate) time_ms: Option<i64>,
}

/// The time span of records that were deleted or skipped before the audit read them.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct UnreadSpan {
    /// `None` before a partition's first record: those records may be of any age.
    pub(crate) from_ms: Option<i64>,
    pub(crate) to_ms: i64,
}

/// A count with the timestamp of its record.
#[derive(Debug)]
pub(crate) struct ReceivedCount {
    pub(crate) count: Count,
    pub(crate) timestamp_ms: i64,
    pub(crate) is_stamped_by_broker: bool,
}

impl ReceivedCount {
    pub(crate) fn sequences(&self) -> Range<u64> {
        let first = unsigned(self.count.first_sequence);
        let is_empty = self.count.count == 0;
        first..if is_empty {
            first
        } else {
            unsigned(self.count.last_sequence) + 1
        }
    }
}

impl Ledger {
    /// Adds a count, unless it is known. Of a window that is too old, only the sequences are kept.
    pub(crate) fn add_count(&mut self, arrival: &ReceivedCount, settings: &AuditSettings) {
        let count = &arrival.count;
        let sent_ms = count.sent_ms.unwrap_or(count.window_end_ms);
        let id = self.server_id(&count.server, sent_ms);
        let counted = WindowCount {
            sequences: arrival.sequences(),
            records: count.count,
            bytes: count.bytes,
            arrived_ms: self.arrival_ms(arrival.timestamp_ms, settings),
        };
        let (end, arrived_ms) = (counted.sequences.end, counted.arrived_ms);
        let coverage = self.coverage.entry(id).or_default();
        let mut is_new = false;
        if let Some(start) = settings.window_of(count.window_start_ms) {
            let share = self.windows.entry(start).or_default().share(id);
            is_new = share.add_count(counted.clone());
            coverage.add(&counted, is_new);
            if is_new && count.sent_ms.is_some() && arrival.is_stamped_by_broker {
                share.skew_ms = sent_ms.saturating_sub(arrival.timestamp_ms);
            }
        } else if count.window_start_ms < settings.since_ms {
            coverage.add(&counted, self.older.add(id, &counted.sequences));
        } else {
            coverage.add(&counted, false);
        }
        self.growth += ENTRY_BYTES;
        let server = self.servers.entry(id).or_default();
        if is_new || server.through_ms < Some(sent_ms) {
            // The newest count decides, because a clock may have been set back.
            server.through_ms = Some(sent_ms);
            server.sign(sent_ms, arrived_ms);
        }
        server.is_closed = count.closing || (server.is_closed && end <= server.counted_to);
        server.counted_to = server.counted_to.max(end);
    }

    /// Brings the coverage up to date. Call it after adding counts.
    pub(crate) fn close_count_groups(&mut self) {
        self.coverage
            .values_mut()
            .for_each(CountCoverage::close_groups);
    }

    /// Notes the time that an invalid count may be about.
    pub(crate) fn add_invalid(&mut self, time: Range<i64>, settings: &AuditSettings) {
        let from = floor(time.start.max(settings.since_ms), settings.window_ms);
        let to = ceil(time.end.min(settings.until_ms()), settings.window_ms);
        self.invalid.add(unsigned(from)..unsigned(to));
    }

    /// Adds the record at the cursor of a partition.
    pub(crate) fn add_record(
        &mut self,
        (partition, offset): (i32, u64),
        marks: &AuditMarks<'_>,
        settings: &AuditSettings,
    ) {
        self.growth += 8;
        let margin = settings.read_from_ms()..settings.since_ms;
        if self.observed_ms.is_none() && margin.contains(&marks.time_ms) {
            // A first audit needs only its sequence. Counts are read first, so an unknown producer instance has none
            // in a kept window, and would look silent.
            if let Some(origin) = &marks.origin
                && self.known_server_id(&origin.0).is_some()
            {
                self.add_sequence(origin, marks.time_ms, settings);
            }
            return;
        }
        let start = settings.window_of(marks.time_ms);
        let origin = marks.origin.as_ref();
        let origin = origin.map(|origin| self.add_sequence(origin, marks.time_ms, settings));
        let Some(start) = start else {
            let now = floor(settings.now_ms, settings.window_ms);
            self.windows.entry(now).or_default().outside += 1;
            return;
        };
        if !settings.fields.event_time.is_window_time() && origin.is_none_or(|(.., is_new)| is_new)
        {
            self.event_times.add(start, marks.event_ms, settings);
        }
        let window = self.windows.entry(start).or_default();
        let entries = window.entries();
        match origin {
            Some((id, sequence, true)) => window.add_first((partition, offset), id, sequence),
            Some((id, sequence, false)) => window.add_duplicate((partition, offset), id, sequence),
            None => window.add_unmarked(partition, offset),
        }
        self.growth += (window.entries() - entries) * 3 * ENTRY_BYTES;
    }

    /// Returns the producer instance's id, the sequence, and true if the sequence is new.
    fn add_sequence(
        &mut self,
        (name, sequence): &(Cow<'_, str>, u64),
        time_ms: i64,
        settings: &AuditSettings,
    ) -> (ProducerKey, u64, bool) {
        let time_ms = if time_ms < settings.until_ms() {
            time_ms
        } else {
            settings.now_ms
        };
        let id = self.server_id(name, time_ms);
        let heard_ms = self.arrival_ms(time_ms, settings);
        let server = self.servers.entry(id).or_default();
        server.sign(time_ms, heard_ms);
        if std::mem::replace(&mut server.recent, *sequence).abs_diff(*sequence) > FAR {
            self.growth += 4 * ENTRY_BYTES;
        }
        (id, *sequence, server.seen.insert(*sequence))
    }

    /// Estimates the arrival of something that the previous pass did not see.
    fn arrival_ms(&self, timestamp_ms: i64, settings: &AuditSettings) -> i64 {
        let previous = self.observed_ms.unwrap_or(0);
        timestamp_ms.max(previous).min(settings.now_ms)
    }

    fn known_server_id(&mut self, name: &str) -> Option<ProducerKey> {
        if self.ids.is_empty() {
            let known = self.servers.iter();
            self.ids = known
                .map(|(id, server)| (server.name.clone(), *id))
                .collect();
        }
        self.ids.get(name).copied()
    }

    fn server_id(&mut self, name: &str, time_ms: i64) -> ProducerKey {
        let is_named =
            |id: &ProducerKey| self.servers.get(id).is_some_and(|known| known.name == name);
        if let Some(id) = self.recent.filter(is_named) {
            return id;
        }
        let id = self.known_server_id(name).unwrap_or_else(|| {
            let id = self.servers.last_key_value().map_or(0, |(id, _)| id + 1);
            let server = ProducerInstance {
                name: name.to_owned(),
                first_ms: time_ms,
                last_ms: time_ms,
                ..ProducerInstance::default()
            };
            self.servers.insert(id, server);
            self.ids.insert(name.to_owned(), id);
            self.growth += 2 * ENTRY_BYTES;
            id
        });
        *self.recent.insert(id)
    }

    /// Forgets the records and the observations, because the offsets now mean other records. The counts stay.
    pub(crate) fn forget_records(&mut self) {
        self.windows
            .values_mut()
            .for_each(|window| window.forget_records());
        for server in self.servers.values_mut() {
            server.seen = NumberSet::default();
        }
        self.tiers.iter_mut().for_each(|tier| tier.logs.clear());
        self.settled.are_outdated = true;
        self.cursors.clear();
        self.last_records.clear();
        self.event_times.clear();
        self.observed_ms = None;
    }

    /// Notes records that are gone unread. All spans without a start become one.
    pub(crate) fn note_unread(&mut self, from_ms: Option<i64>, to_ms: i64) {
        match self
            .unread
            .iter_mut()
            .find(|known| known.from_ms == from_ms)
        {
            Some(known) => known.to_ms = known.to_ms.max(to_ms),
            None => self.unread.push(UnreadSpan { from_ms, to_ms }),
        }
    }

    /// Changes the newest observation's time to `to_ms` if it is `from_ms`.
    pub(crate) fn retime_observation(&mut self, from_ms: i64, to_ms: i64) {
        if self.observed_ms == Some(from_ms) {
            self.observed_ms = Some(to_ms);
            for log in self
                .tiers
                .iter_mut()
                .flat_map(|tier| tier.logs.values_mut())
            {
                log.observations.retime_newest(from_ms, to_ms);
            }
        }
    }

    /// Reads the records again if the previous pass had a wrong clock, and so may have put them into no window.
    pub(crate) fn check_clock(&mut self, settings: &AuditSettings) {
        let has_undated = || self.windows.values().any(|window| window.outside > 0);
        if self
            .observed_ms
            .is_some_and(|observed_ms| settings.distrusts(observed_ms, has_undated))
        {
            self.forget_records();
            self.unread.retain(|unread| unread.to_ms <= settings.now_ms);
        }
    }

    /// Forgets everything from before `since_ms`, except the sequences that a remaining producer instance's counts span.
    pub(crate) fn expire(&mut self, since_ms: i64) {
        let expired = self.windows.extract_if(..since_ms, |_, _| true);
        for share in expired.flat_map(|(_, window)| window.shares) {
            for count in &share.counts {
                self.older.add(share.server, &count.sequences);
            }
        }
        self.coverage
            .values_mut()
            .for_each(|coverage| coverage.expire(since_ms));
        self.settled.hours = self.settled.hours.split_off(&since_ms);
        self.unread.retain(|unread| unread.to_ms >= since_ms);
        self.tiers.iter_mut().for_each(|tier| tier.expire(since_ms));
        self.dataset_delays.expire(since_ms);
        self.invalid.remove(0..unsigned(since_ms));
        // A wrong count can put an old producer instance into a kept window, so those in any window stay.
        let is_old = |server: &ProducerInstance| server.last_ms.max(server.heard_ms) < since_ms;
        if self.servers.values().any(is_old) {
            let shares = self.windows.values().flat_map(|window| &window.shares);
            let used: BTreeSet<_> = shares.map(|share| share.server).collect();
            self.servers
                .retain(|id, server| !is_old(server) || used.contains(id));
            self.older.retain(|id| self.servers.contains_key(id));
            self.coverage.retain(|id, _| self.servers.contains_key(id));
            (self.ids, self.recent) = (HashMap::new(), None);
        }
    }

    /// Compacts the ledger periodically. Call it before adding anything.
    #[inline]
    pub(crate) fn make_room(&mut self, topic: &TopicName) -> Result<(), Error> {
        if self.growth < GROWTH_BYTES {
            Ok(())
        } else {
            self.compact(topic)
        }
    }

    /// Compresses the sets and coarsens the oldest windows. Fails if the ledger still exceeds [`MAX_BYTES`].
    pub(crate) fn compact(&mut self, topic: &TopicName) -> Result<(), Error> {
        if self.growth == 0 {
            return Ok(());
        }
        let servers = self.servers.values_mut();
        let mut bytes: usize = servers
            .map(|server| 2 * ENTRY_BYTES + server.seen.compact())
            .sum();
        bytes += self.settled.bytes() + self.older.bytes();
        self.close_count_groups();
        bytes += self
            .coverage
            .values()
            .map(CountCoverage::bytes)
            .sum::<usize>();
        let mut detail = 0;
        for window in self.windows.values_mut().rev() {
            if detail > DETAIL_BYTES {
                window.coarsen();
            }
            detail += window.compact_trails();
            bytes += window.compact() + window.entries() * ENTRY_BYTES;
        }
        if bytes > MAX_BYTES {
            self.growth = GROWTH_BYTES;
            return Err(Error::TooLarge {
                topic: topic.to_string(),
                limit_mib: MAX_BYTES >> 20,
                servers: self.servers.len(),
            });
        }
        self.growth = 0;
        Ok(())
    }

    /// Sets the tiers to these clusters, and forgets the records if the topic id has changed.
    pub(crate) fn set_tiers<'a>(
        &mut self,
        names: impl Iterator<Item = &'a str>,
        topic_id: Option<Uuid>,
        settings: &AuditSettings,
    ) {
        if topic_id != self.topic_id && !self.cursors.is_empty() {
            self.forget_records();
            // Counts reveal the marked records that were deleted with the topic, even to a fresh audit.
            if settings.allow_unmarked {
                self.note_unread(None, settings.now_ms);
            }
        }
        self.topic_id = topic_id;
        let mut known = std::mem::take(&mut self.tiers);
        for name in names {
            let same = known.extract_if(.., |tier| tier.name == name).next();
            // A new tier has no previous observation, against which records could be late.
            self.observed_ms = self.observed_ms.filter(|_| same.is_some());
            self.tiers.push(same.unwrap_or_else(|| Tier::new(name)));
        }
        // Records that only a former tier had say nothing of their offsets in the others.
        let is_ahead = |(partition, cursor): (&i32, &PartitionCursor)| {
            let mut logs = self
                .tiers
                .iter()
                .filter_map(|tier| tier.logs.get(partition));
            logs.all(|log| log.offsets.end < cursor.next)
        };
        if !known.is_empty() && self.cursors.iter().any(is_ahead) {
            self.forget_records();
        }
    }
}

impl UnreadSpan {
    /// Returns the windows that it overlaps.
    pub(crate) fn windows(&self, window_ms: i64) -> Range<i64> {
        floor(self.from_ms.unwrap_or(0), window_ms)..floor(self.to_ms, window_ms) + window_ms
    }
}

impl ProducerInstance {
    fn sign(&mut self, own_ms: i64, heard_ms: i64) {
        self.first_ms = self.first_ms.min(own_ms);
        self.last_ms = self.last_ms.max(own_ms);
        self.heard_ms = self.heard_ms.max(heard_ms);
    }

    /// Counts the sequences in a range that no log has.
    pub(crate) fn unseen(&self, range: &Range<u64>) -> u64 {
        range.end.saturating_sub(range.start) - self.seen.count(range.clone())
    }

    /// The part of its name that stays the same across restarts.
    pub(crate) fn host(&self) -> &str {
        self.name
            .rsplit_once('/')
            .map_or(&self.name, |(host, _)| host)
    }
}
