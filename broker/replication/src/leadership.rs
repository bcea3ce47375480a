//! A leader's state during one leader epoch: the high watermark (R3) and changes to the in-sync set (R4, R5).
//!
//! Times are readings of one monotonic clock.

use std::time::Duration;

use crate::next::{Event, next};
use crate::state::{BrokerId, Life, State};

/// The longest lag of a follower that has announced a full disk.
const MAX_LAG_WHEN_FULL: Duration = Duration::from_secs(1);

/// The progress of one follower in this leader epoch.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Follower {
    life: Life,
    /// The follower's log end at its last fetch.
    end: i64,
    /// The time of that fetch, and the leader's log end then.
    fetched: (Duration, i64),
    /// The last time at which the follower had all of the leader's records.
    caught_up: Option<Duration>,
}

/// The leader's side of one partition in one leader epoch.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Leadership {
    stored: State,
    /// The version of `stored`.
    version: i32,
    /// The proposed successor of `stored`. It may land until a higher version has been read (R1).
    proposed: Option<State>,
    min_isr: usize,
    max_lag: Duration,
    epoch_start: i64,
    began: Duration,
    /// Ordered by broker.
    followers: Vec<Follower>,
    full_disks: Vec<BrokerId>,
}

impl Leadership {
    /// Begins a leader epoch at the leader's `log_end`. A follower may lag for `max_lag`.
    #[must_use]
    pub fn begin(
        stored: State,
        version: i32,
        min_isr: usize,
        max_lag: Duration,
        log_end: i64,
        now: Duration,
    ) -> Self {
        Self {
            stored,
            version,
            proposed: None,
            min_isr,
            max_lag,
            epoch_start: log_end,
            began: now,
            followers: Vec::new(),
            full_disks: Vec::new(),
        }
    }

    /// Takes a state of the same leader epoch that was read from the store. Older versions are ignored.
    pub fn update(&mut self, stored: &State, version: i32, min_isr: usize) {
        self.min_isr = min_isr;
        if version > self.version {
            (self.stored, self.version) = (stored.clone(), version);
            self.proposed = None;
        }
    }

    /// Returns the newest state that the leader has read.
    #[must_use]
    pub fn stored(&self) -> &State {
        &self.stored
    }

    /// Returns the offset at which this leader epoch began. Until the high watermark reaches it, an earlier leader
    /// may have shown a higher one (R6).
    #[must_use]
    pub fn epoch_start(&self) -> i64 {
        self.epoch_start
    }

    /// Returns true if the stored in-sync set is large enough to commit records.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.stored.isr.len() >= self.stored.quorum(self.min_isr)
    }

    /// Returns a follower's log end, if it has fetched in this leader epoch.
    #[must_use]
    pub fn end_of(&self, broker: BrokerId) -> Option<i64> {
        self.follower(broker).map(|follower| follower.end)
    }

    /// Takes the brokers that have announced a full disk, for which writes do not wait long (R5).
    pub fn set_full_disks(&mut self, brokers: &[BrokerId]) {
        brokers.clone_into(&mut self.full_disks);
    }

    /// Returns the time since any follower last fetched; `None` if no follower is in sync, so that none can lead.
    ///
    /// A fetch may wait for up to `longest_wait`. During that time, the follower's fetches of other partitions count too;
    /// `last_fetch` gives the time of its newest.
    #[must_use]
    pub fn followers_silent_for(
        &self,
        now: Duration,
        longest_wait: Duration,
        last_fetch: impl Fn(BrokerId) -> Option<Duration>,
    ) -> Option<Duration> {
        let heard = self.followers.iter().map(|follower| {
            let own = follower.fetched.0;
            last_fetch(follower.life.broker).map_or(own, |any| any.clamp(own, own + longest_wait))
        });
        let last = heard.max().unwrap_or(self.began);
        (self.stored.isr.len() > 1).then(|| now.saturating_sub(last))
    }

    fn follower(&self, broker: BrokerId) -> Option<&Follower> {
        let mut followers = self.followers.iter();
        followers.find(|follower| follower.life.broker == broker)
    }

    /// Records a fetch of this leader epoch whose verdict was [`Continue`](crate::Verdict::Continue). Ignores
    /// brokers that are not followers, and incarnations older than one that has fetched.
    pub fn fetched(&mut self, life: Life, end: i64, log_end: i64, now: Duration) {
        let follows =
            self.stored.replicas.contains(&life.broker) && self.stored.leader != Some(life.broker);
        let known = self.follower(life.broker);
        if !follows || known.is_some_and(|known| known.life > life) {
            return;
        }
        let caught_up = match known.filter(|known| known.life == life) {
            _ if end >= log_end => Some(now),
            // Under steady load a follower never sees the log end, only the log end of its previous fetch.
            Some(known) if end >= known.fetched.1 => Some(known.fetched.0),
            known => known.and_then(|known| known.caught_up),
        };
        let follower = Follower {
            life,
            end,
            fetched: (now, log_end),
            caught_up,
        };
        let followers = &mut self.followers;
        followers.retain(|other| other.life.broker != life.broker);
        let at = followers.partition_point(|other| other.life < life);
        followers.insert(at, follower);
    }

    /// Returns the offset below which records are committed, or `None` while the high watermark must stand still.
    /// The caller never lowers its high watermark. `is_live` tells whether an incarnation is registered.
    #[must_use]
    pub fn committed(
        &self,
        log_end: i64,
        now: Duration,
        is_live: impl Fn(Life) -> bool,
    ) -> Option<i64> {
        if !self.has_quorum() || !self.stored.eligible.is_empty() {
            return None;
        }
        let proposed = self.proposed.iter().flat_map(|state| &state.isr);
        let mut end = log_end;
        for member in self.stored.isr.iter().chain(proposed) {
            if self.stored.leader != Some(member.broker) {
                let follower = self.follower(member.broker);
                end = end.min(follower.filter(|known| known.life == *member)?.end);
            }
        }
        // Without this wait, no follower would ever reach the high watermark of a busy leader.
        let near = self.followers.iter().filter(|follower| {
            !self.stored.isr.contains(&follower.life)
                && self.is_recent(follower.life, follower.caught_up, now)
                && is_live(follower.life)
        });
        Some(near.fold(end, |end, follower| end.min(follower.end)))
    }

    fn is_recent(&self, life: Life, time: Option<Duration>, now: Duration) -> bool {
        let max_lag = match self.full_disks.contains(&life.broker) {
            true => self.max_lag.min(MAX_LAG_WHEN_FULL),
            false => self.max_lag,
        };
        time.is_some_and(|time| now.saturating_sub(time) <= max_lag)
    }

    /// Returns the state to store and the version that it replaces, if the in-sync set should change. Returns the same
    /// proposal until [`Self::update`] brings a higher version, so the caller repeats a write without an answer.
    pub fn propose(
        &mut self,
        high_watermark: i64,
        log_end: i64,
        now: Duration,
        is_live: impl Fn(Life) -> bool,
    ) -> Option<(&State, i32)> {
        if self.proposed.is_none() {
            let needed = high_watermark.max(self.epoch_start);
            let joins = |follower: &&Follower| {
                !self.stored.isr.contains(&follower.life)
                    && follower.end >= needed
                    && !self.lags(follower.life, log_end, now)
                    && is_live(follower.life)
            };
            let add = self.followers.iter().filter(joins);
            let add: Vec<Life> = add.map(|follower| follower.life).collect();
            let leaves = |member: &&Life| {
                self.stored.leader != Some(member.broker)
                    && add.iter().all(|life| life.broker != member.broker)
                    && self.lags(**member, log_end, now)
            };
            let remove = self.stored.isr.iter().filter(leaves);
            let remove: Vec<BrokerId> = remove.map(|member| member.broker).collect();
            if add.is_empty() && remove.is_empty() && self.stored.eligible.is_empty() {
                return None;
            }
            let (add, remove) = (&add[..], &remove[..]);
            let new = next(&self.stored, Event::Isr { add, remove }, self.min_isr);
            self.proposed = Some(new).filter(|new| *new != self.stored);
        }
        self.proposed.as_ref().map(|state| (state, self.version))
    }

    /// Returns true if a follower has lacked records for longer than `max_lag`.
    fn lags(&self, life: Life, log_end: i64, now: Duration) -> bool {
        let follower = self.follower(life.broker);
        let follower = follower.filter(|known| known.life == life);
        let since = follower.and_then(|follower| follower.caught_up);
        follower.is_none_or(|follower| follower.end < log_end)
            && !self.is_recent(life, since.or(Some(self.began)), now)
    }
}
