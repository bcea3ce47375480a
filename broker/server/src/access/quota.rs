//! Quotas by user and client id. Each broker applies them to its own traffic.
//!
//! Each request adds its duration at the quota's rate to the client's debt, which shrinks as time passes. A
//! client pauses for the debt beyond [`BURST`]. The response tells it so, and the broker reads nothing from the
//! connection meanwhile (KIP-219).

use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher as _, RandomState},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use broker_common::sync::Mutex;
use serde::{Deserialize, Serialize};

use super::{Access, AccessRules};

/// The debt that causes no pause.
const BURST: Duration = Duration::from_secs(1);
/// The longest pause, which stays below the usual timeout of a request. The rest of a debt goes to the next one.
const MAX_THROTTLE: Duration = Duration::from_secs(20);
/// The number of debts that are kept apart. Further clients share one.
const MAX_DEBTS: usize = 65_536;

/// The quantity that a quota limits, with Kafka's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum QuotaKind {
    #[serde(rename = "producer_byte_rate")]
    BytesIn,
    #[serde(rename = "consumer_byte_rate")]
    BytesOut,
    /// The time spent handling requests, in per cent of one thread.
    #[serde(rename = "request_percentage")]
    RequestTime,
}

impl QuotaKind {
    pub(crate) const ALL: [Self; 3] = [Self::BytesIn, Self::BytesOut, Self::RequestTime];

    pub(crate) const fn key(self) -> &'static str {
        match self {
            Self::BytesIn => "producer_byte_rate",
            Self::BytesOut => "consumer_byte_rate",
            Self::RequestTime => "request_percentage",
        }
    }
}

/// The users or the client ids that a quota is for. An earlier variant takes precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum QuotaScope {
    Named(String),
    /// Each one separately.
    Each,
    /// All together: the quota does not mention this attribute.
    All,
}

/// The subject of a quota: its users, then its client ids.
pub(crate) type QuotaEntity = (QuotaScope, QuotaScope);

/// The limits of each entity.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "QuotaRows", into = "QuotaRows")]
pub(crate) struct Quotas(pub(crate) BTreeMap<QuotaEntity, BTreeMap<QuotaKind, f64>>);

type QuotaRows = Vec<(QuotaEntity, BTreeMap<QuotaKind, f64>)>;

impl From<QuotaRows> for Quotas {
    fn from(rows: QuotaRows) -> Self {
        Self(rows.into_iter().collect())
    }
}

impl From<Quotas> for QuotaRows {
    fn from(quotas: Quotas) -> Self {
        quotas.0.into_iter().collect()
    }
}

/// The monotonic time at which each debt is paid off, by a hash of its quota kind and its clients.
#[derive(Debug, Default)]
pub(super) struct ThrottleDeadlines {
    until: Mutex<HashMap<u64, Duration>>,
    /// The second in which a full table was last swept.
    swept: AtomicU64,
    hasher: RandomState,
}

impl ThrottleDeadlines {
    pub(super) fn forgive(&self) {
        self.until.lock().clear();
    }

    /// Adds to a debt, and returns the pause.
    fn add(&self, mut key: u64, cost: Duration, now: Duration) -> Duration {
        let mut debts = self.until.lock();
        if !debts.contains_key(&key) {
            let is_due = debts.len() >= MAX_DEBTS
                && self.swept.swap(now.as_secs(), Ordering::Relaxed) != now.as_secs();
            if is_due || debts.len() == debts.capacity() {
                debts.retain(|_, until| *until > now);
            }
            if debts.len() >= MAX_DEBTS {
                key = 0;
            }
        }
        let until = debts.entry(key).or_default();
        *until = now.max(*until).saturating_add(cost);
        (*until - now).saturating_sub(BURST).min(MAX_THROTTLE)
    }
}

/// The quotas that apply to one client.
#[derive(Debug)]
pub(crate) struct QuotaMeter<'a> {
    debts: &'a ThrottleDeadlines,
    /// The quota kind, the rate, and the key of the debt.
    limits: Vec<(QuotaKind, f64, u64)>,
}

impl Access {
    /// Returns the quotas of a client, or `None` if it has none. `user` has the spellings of one name.
    pub(crate) fn meter(&self, user: &[String], client_id: &str) -> Option<QuotaMeter<'_>> {
        let rules: Arc<AccessRules> =
            Some(self.rules()).filter(|rules| !rules.document.quotas.0.is_empty())?;
        let unnamed = [QuotaScope::Each, QuotaScope::All];
        let users = user
            .iter()
            .cloned()
            .map(QuotaScope::Named)
            .chain(unnamed.clone());
        let clients = || {
            [QuotaScope::Named(client_id.to_owned())]
                .into_iter()
                .chain(unnamed.clone())
        };
        let entities = users.flat_map(|user| clients().map(move |client| (user.clone(), client)));
        let mut limits: Vec<(QuotaKind, f64, u64)> = Vec::new();
        for ((users, clients), rates) in
            entities.filter_map(|entity| rules.document.quotas.0.get_key_value(&entity))
        {
            let debtor = (
                (*users != QuotaScope::All).then_some(user),
                (*clients != QuotaScope::All).then_some(client_id),
            );
            for (measure, rate) in rates {
                if limits.iter().all(|(known, ..)| known != measure) {
                    limits.push((
                        *measure,
                        *rate,
                        self.debts.hasher.hash_one((measure, debtor)),
                    ));
                }
            }
        }
        (!limits.is_empty()).then_some(QuotaMeter {
            debts: &self.debts,
            limits,
        })
    }
}

impl QuotaMeter<'_> {
    fn limit(&self, wanted: QuotaKind) -> Option<(f64, u64)> {
        self.limits
            .iter()
            .find(|(measure, ..)| *measure == wanted)
            .map(|(_, rate, key)| (*rate, *key))
    }

    /// Returns the bytes that one response may hold without a long pause.
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    pub(crate) fn max_bytes_out(&self) -> i32 {
        self.limit(QuotaKind::BytesOut)
            .map_or(i32::MAX, |(rate, _)| (rate * BURST.as_secs_f64()) as i32)
    }

    /// Counts bytes, and returns the pause that they call for. `now` is monotonic time.
    pub(crate) fn count_bytes(&self, measure: QuotaKind, bytes: usize, now: Duration) -> Duration {
        self.count(
            measure,
            u32::try_from(bytes).unwrap_or(u32::MAX).into(),
            now,
        )
    }

    /// Like [`Self::count_bytes`], for the time of a request.
    pub(crate) fn count_time(&self, busy: Duration, now: Duration) -> Duration {
        self.count(QuotaKind::RequestTime, busy.as_secs_f64() * 100.0, now)
    }

    fn count(&self, measure: QuotaKind, amount: f64, now: Duration) -> Duration {
        self.limit(measure).map_or(Duration::ZERO, |(rate, key)| {
            self.debts.add(
                key,
                Duration::try_from_secs_f64(amount / rate).unwrap_or(Duration::MAX),
                now,
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_have_their_own_debts_again_after_a_flood() {
        let (debts, seconds) = (ThrottleDeadlines::default(), Duration::from_secs);
        for key in 1..=MAX_DEBTS as u64 + 1 {
            debts.add(key, seconds(1), seconds(1));
        }
        let pauses = [u64::MAX, u64::MAX - 1].map(|key| debts.add(key, seconds(3), seconds(10)));
        assert_eq!(pauses, [seconds(2); 2]);
    }
}
