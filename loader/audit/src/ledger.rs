//! The audit's knowledge of one topic: counts, records and looks at the tiers. No I/O.

mod delays;
mod tier;
mod window;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use self::delays::{Delays, Histogram};
pub(crate) use self::tier::{Looks, Tier};
pub(crate) use self::window::{Counted, Part, Share, Window};
use crate::counts::Arrival;
use crate::floor;
use crate::marks::Marks;
use crate::numbers::Numbers;
use crate::scope::Rules;

/// The size above which the oldest windows keep only the lowest and highest sequence of each server.
const DETAIL_BYTES: usize = 16 << 20;
/// The size above which a topic is refused.
pub(crate) const MOST_BYTES: usize = 64 << 20;
/// The approximate size of a server, a count or a server's share of a window.
const ENTRY_BYTES: usize = 160;
/// The growth after which the ledger is compacted and measured.
const GROWTH_BYTES: usize = 8 << 20;

/// A server's key in its ledger.
pub(crate) type ServerId = u32;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The number of deliveries of counts that it has taken. The head has the same number.
    pub(crate) generation: u64,
    pub(crate) topic_id: Option<Uuid>,
    /// The start of the last pass that saw all counts and all logs.
    pub(crate) looked_ms: Option<i64>,
    pub(crate) servers: BTreeMap<ServerId, Server>,
    /// The windows that have counts or records, by their start.
    pub(crate) windows: BTreeMap<i64, Window>,
    pub(crate) cursors: BTreeMap<i32, Cursor>,
    /// The clusters, starting with the one that producers write to.
    pub(crate) tiers: Vec<Tier>,
    pub(crate) dataset_delays: Delays,
    pub(crate) unread: Vec<Unread>,
    #[serde(skip)]
    ids: HashMap<String, ServerId>,
    /// The server of the previous record.
    #[serde(skip)]
    recent: Option<ServerId>,
    /// The estimated growth since the ledger was last found to fit.
    growth: usize,
}

/// One process that writes to the topic. Times are by its own clock, except `heard_ms`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Server {
    pub(crate) name: String,
    /// The sequences of its records that were read.
    pub(crate) seen: Numbers,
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
}

/// The audit's position in a partition.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// The records below this offset are in the windows.
    pub(crate) next: u64,
    /// The CRC of the batch that ends at `next`, which shows whether the log was rewritten.
    pub(crate) crc: Option<u32>,
    /// The first offset that was read of each leader epoch.
    pub(crate) epochs: Vec<(u64, i32)>,
    /// The time of the last record.
    pub(crate) time_ms: Option<i64>,
}

/// The time span of records that were deleted or skipped before the audit read them.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Unread {
    /// `None` before a partition's first record: those records may be of any age.
    pub(crate) from_ms: Option<i64>,
    pub(crate) to_ms: i64,
}

impl Ledger {
    /// Adds a count, unless it is known or its window is not kept.
    pub(crate) fn add_count(&mut self, arrival: &Arrival, rules: &Rules) {
        let count = &arrival.count;
        let sent_ms = count.sent_ms.unwrap_or(count.window_end_ms);
        let id = self.server_id(&count.server, sent_ms);
        let counted = Counted {
            sequences: arrival.sequences(),
            records: count.count,
            bytes: count.bytes,
            arrived_ms: self.arrival_ms(arrival.timestamp_ms, rules),
        };
        let (end, arrived_ms) = (counted.sequences.end, counted.arrived_ms);
        let mut is_new = false;
        if let Some(start) = rules.window_of(count.window_start_ms) {
            let share = self.windows.entry(start).or_default().share(id);
            is_new = share.add_count(counted);
            if is_new && count.sent_ms.is_some() && arrival.is_stamped_by_broker {
                share.skew_ms = sent_ms.saturating_sub(arrival.timestamp_ms);
            }
        }
        self.growth += ENTRY_BYTES;
        let server = self.servers.entry(id).or_default();
        if is_new || server.through_ms < Some(sent_ms) {
            server.sign(sent_ms, arrived_ms);
        }
        server.is_closed = count.closing || (server.is_closed && end <= server.counted_to);
        server.through_ms = server.through_ms.max(Some(sent_ms));
        server.counted_to = server.counted_to.max(end);
    }

    /// Adds the record at the cursor of a partition.
    pub(crate) fn add_record(
        &mut self,
        (partition, offset): (i32, u64),
        marks: &Marks<'_>,
        rules: &Rules,
    ) {
        self.growth += 8;
        let start = rules.window_of(marks.time_ms);
        let origin = marks.origin.as_ref();
        let origin = origin.map(|origin| self.add_sequence(origin, marks.time_ms, rules));
        let Some(start) = start else {
            let now = floor(rules.now_ms, rules.window_ms);
            self.windows.entry(now).or_default().outside += 1;
            return;
        };
        let window = self.windows.entry(start).or_default();
        let entries = window.entries();
        match origin {
            Some((id, sequence, true)) => window.add_first((partition, offset), id, sequence),
            Some((id, sequence, false)) => window.add_double((partition, offset), id, sequence),
            None => window.add_unmarked(partition, offset),
        }
        self.growth += (window.entries() - entries) * 3 * ENTRY_BYTES;
    }

    /// Returns the server's id, the sequence, and true if the sequence is new.
    fn add_sequence(
        &mut self,
        (name, sequence): &(Cow<'_, str>, u64),
        time_ms: i64,
        rules: &Rules,
    ) -> (ServerId, u64, bool) {
        let (id, heard_ms) = (
            self.server_id(name, time_ms),
            self.arrival_ms(time_ms, rules),
        );
        let server = self.servers.entry(id).or_default();
        server.sign(time_ms, heard_ms);
        (id, *sequence, server.seen.insert(*sequence))
    }

    /// Estimates the arrival of something that the previous pass did not see.
    fn arrival_ms(&self, timestamp_ms: i64, rules: &Rules) -> i64 {
        let previous = self.looked_ms.unwrap_or(0);
        timestamp_ms.max(previous).min(rules.now_ms)
    }

    fn server_id(&mut self, name: &str, time_ms: i64) -> ServerId {
        let is_named = |id: &ServerId| self.servers.get(id).is_some_and(|known| known.name == name);
        if let Some(id) = self.recent.filter(is_named) {
            return id;
        }
        if self.ids.is_empty() {
            let known = self.servers.iter();
            self.ids = known
                .map(|(id, server)| (server.name.clone(), *id))
                .collect();
        }
        let id = self.ids.get(name).copied().unwrap_or_else(|| {
            let id = self.servers.last_key_value().map_or(0, |(id, _)| id + 1);
            let server = Server {
                name: name.to_owned(),
                first_ms: time_ms,
                last_ms: time_ms,
                ..Server::default()
            };
            self.servers.insert(id, server);
            self.ids.insert(name.to_owned(), id);
            self.growth += 2 * ENTRY_BYTES;
            id
        });
        *self.recent.insert(id)
    }

    /// Forgets the records and the looks, because the offsets now mean other records. The counts stay.
    pub(crate) fn forget_records(&mut self) {
        self.windows.values_mut().for_each(Window::forget_records);
        for server in self.servers.values_mut() {
            server.seen = Numbers::default();
        }
        self.tiers.iter_mut().for_each(|tier| tier.logs.clear());
        self.cursors.clear();
        self.looked_ms = None;
    }

    /// Forgets everything from before `since_ms`.
    pub(crate) fn expire(&mut self, since_ms: i64) {
        self.windows = self.windows.split_off(&since_ms);
        self.unread.retain(|unread| unread.to_ms >= since_ms);
        self.tiers.iter_mut().for_each(|tier| tier.expire(since_ms));
        self.dataset_delays.expire(since_ms);
        // Its last sign is at or after the start of each of its windows, unless its counts are wrong.
        let is_old = |server: &Server| server.last_ms.max(server.heard_ms) < since_ms;
        if self.servers.values().any(is_old) {
            let shares = self.windows.values().flat_map(|window| &window.shares);
            let used: std::collections::BTreeSet<_> = shares.map(|share| share.server).collect();
            self.servers
                .retain(|id, server| !is_old(server) || used.contains(id));
            (self.ids, self.recent) = (HashMap::new(), None);
        }
    }

    /// Compacts the ledger if it has grown by `least` bytes. Returns false if it exceeds [`MOST_BYTES`].
    fn compact(&mut self, least: usize) -> bool {
        if self.growth < least {
            return true;
        }
        let servers = self.servers.values_mut();
        let mut bytes: usize = servers
            .map(|server| 2 * ENTRY_BYTES + server.seen.compact())
            .sum();
        let mut detail = 0;
        for window in self.windows.values_mut().rev() {
            detail += window.compact_trails(detail > DETAIL_BYTES);
            bytes += window.compact() + window.entries() * ENTRY_BYTES;
        }
        let fits = bytes <= MOST_BYTES;
        self.growth = if fits { 0 } else { GROWTH_BYTES };
        fits
    }

    /// Compacts the ledger now and then. Returns false if it is too large.
    pub(crate) fn still_fits(&mut self) -> bool {
        self.compact(GROWTH_BYTES)
    }

    /// Compacts the ledger if it has changed. Returns false if it is too large.
    pub(crate) fn fits(&mut self) -> bool {
        self.compact(1)
    }
}

impl Server {
    fn sign(&mut self, own_ms: i64, heard_ms: i64) {
        self.first_ms = self.first_ms.min(own_ms);
        self.last_ms = self.last_ms.max(own_ms);
        self.heard_ms = self.heard_ms.max(heard_ms);
    }

    /// The part of its name that its successors share.
    pub(crate) fn host(&self) -> &str {
        self.name
            .rsplit_once('/')
            .map_or(&self.name, |(host, _)| host)
    }
}

impl Cursor {
    /// Returns the leader epoch of an offset that was read.
    pub(crate) fn epoch_at(&self, offset: u64) -> Option<i32> {
        let earlier = self.epochs.iter().take_while(|(first, _)| *first <= offset);
        let (_, epoch) = earlier.last().filter(|_| offset < self.next)?;
        Some(*epoch).filter(|epoch| *epoch >= 0)
    }
}
