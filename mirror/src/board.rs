//! How far each partition is. What changes is told in the log once.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::error::Halt;
use crate::target::TargetError;

/// What fails for a shorter time is nobody's business: leaders move, brokers start again.
const QUIET: Duration = Duration::from_secs(5);
/// The source of a partition that is followed answers more often than that.
const SILENT: Duration = Duration::from_secs(2);
/// The same for one that stands still, whose source is only asked now and then (`lag`).
const SILENT_WHILE_STILL: Duration = Duration::from_secs(20);
/// Least time between two reasons that are told of a partition that is retried.
const TELL_EVERY: Duration = Duration::from_secs(60);

/// What a partition's copy is doing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// It is being looked up where it stands.
    Beginning,
    /// Records come as the source gets them.
    Following,
    /// Something does not work now and is tried again.
    Retrying {
        /// What, and why.
        reason: String,
    },
    /// It cannot go on without losing or doubling something, or without somebody who changes something.
    Stopped {
        /// Why, and what to do.
        reason: String,
    },
    /// Somebody wants it to stay as it is for now.
    Paused,
    /// It is no copy any more.
    Promoted,
}

impl State {
    /// One word for it.
    #[must_use]
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Beginning => "beginning",
            Self::Following => "following",
            Self::Retrying { .. } => "retrying",
            Self::Stopped { .. } => "stopped",
            Self::Paused => "paused",
            Self::Promoted => "promoted",
        }
    }

    /// What keeps it from following.
    fn reason(&self) -> Option<&str> {
        match self {
            Self::Beginning | Self::Following | Self::Paused | Self::Promoted => None,
            Self::Retrying { reason } | Self::Stopped { reason } => Some(reason),
        }
    }
}

impl From<&Halt> for State {
    fn from(halt: &Halt) -> Self {
        if let Halt::Target(TargetError::Paused(_)) = halt {
            return Self::Paused;
        }
        if let Halt::Target(TargetError::Promoted(_)) = halt {
            return Self::Promoted;
        }
        let reason = halt.to_string();
        if halt.is_retriable() {
            Self::Retrying { reason }
        } else {
            Self::Stopped { reason }
        }
    }
}

/// A partition of a mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionStatus {
    /// What it is doing.
    pub state: State,
    /// The last reason for which it did not follow, also when it follows again, and since when that is so.
    pub last_error: Option<(String, Instant)>,
    /// Behind the last record of the copy; -1 before the target has said it.
    pub log_end_offset: i64,
    /// Behind the last record of the source, when it was last heard of; -1 before.
    pub source_end_offset: i64,
    /// Bytes of batches copied by this mirror.
    pub copied_bytes: u64,
    /// Offsets that these batches take.
    pub copied_offsets: u64,
    /// The newest time stamp of the last batch that this mirror copied, in milliseconds.
    pub copied_timestamp_ms: Option<i64>,
    /// When the source last answered for it.
    pub answered_at: Option<Instant>,
    /// Since when this copy is followed, and not one before it.
    pub begun_at: Instant,
}

impl PartitionStatus {
    /// Nothing is known any more of where both sides are.
    pub(crate) fn forget_offsets(&mut self) {
        (self.log_end_offset, self.source_end_offset) = (-1, -1);
        self.copied_timestamp_ms = None;
    }

    /// Where the copy ends; `None` before the target has said it.
    #[must_use]
    pub fn end(&self) -> Option<i64> {
        (self.log_end_offset >= 0).then_some(self.log_end_offset)
    }

    /// Offsets that are still to come, gaps included; `None` while a side has not said where it ends.
    #[must_use]
    pub fn lag(&self) -> Option<i64> {
        let end = self.end()?;
        (self.source_end_offset >= 0).then(|| (self.source_end_offset - end).max(0))
    }

    /// Whether nothing is fetched of it: its source then says where it ends only if it is [asked](crate::lag).
    pub(crate) fn stands_still(&self) -> bool {
        match self.state {
            State::Retrying { .. } | State::Stopped { .. } | State::Paused => true,
            State::Beginning | State::Following | State::Promoted => false,
        }
    }

    /// About how many bytes are still to come, if offsets take as many there as those that this mirror has copied. `None` before
    /// it has copied any.
    #[must_use]
    pub fn lag_bytes(&self) -> Option<u64> {
        let lag = self.lag()?.unsigned_abs();
        if lag == 0 {
            return Some(0);
        }
        let to_come = u128::from(lag) * u128::from(self.copied_bytes);
        let bytes = to_come.checked_div(u128::from(self.copied_offsets))?;
        Some(u64::try_from(bytes).unwrap_or(u64::MAX))
    }

    /// How old the last batch is that was copied, if there are more to come: an upper bound of how late they come. Of a copy that
    /// had all there was, how long ago the source said so, zero if that was just now; `None` while nothing has been copied. `now_ms` is
    /// the wall clock.
    #[must_use]
    pub fn lag_ms(&self, now_ms: i64) -> Option<i64> {
        if self.lag() == Some(0) {
            let silent = self.answered_at.unwrap_or(self.begun_at).elapsed();
            let usual = if self.stands_still() {
                SILENT_WHILE_STILL
            } else {
                SILENT
            };
            let silent = Some(silent).filter(|silent| *silent > usual);
            return Some(silent.map_or(0, |silent| {
                silent.as_millis().try_into().unwrap_or(i64::MAX)
            }));
        }
        let copied = self.copied_timestamp_ms.filter(|ms| *ms >= 0)?;
        Some(now_ms.saturating_sub(copied).max(0))
    }
}

/// One partition's place on the board.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    topic: TopicName,
    partition: i32,
    status: Arc<Mutex<PartitionStatus>>,
    trouble: Arc<Mutex<Trouble>>,
}

/// Since when a partition does not follow, and what was told of it.
#[derive(Debug, Default)]
struct Trouble {
    since: Option<Instant>,
    told_at: Option<Instant>,
}

impl Trouble {
    /// Whether a reason to try again is to be told: not the first ones, and then seldom, since some have numbers that change at
    /// every try.
    fn is_due(&mut self, is_new: bool) -> bool {
        let now = Instant::now();
        let since = *self.since.get_or_insert(now);
        let is_due = match self.told_at {
            None => now - since >= QUIET,
            Some(told_at) => is_new && now - told_at >= TELL_EVERY,
        };
        if is_due {
            self.told_at = Some(now);
        }
        is_due
    }
}

impl Place {
    fn lock(&self) -> MutexGuard<'_, PartitionStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes something about the partition.
    pub(crate) fn note(&self, note: impl FnOnce(&mut PartitionStatus)) {
        note(&mut self.lock());
    }

    /// It is doing this now; told in the log if it is something else than before, and lasts.
    pub(crate) fn turn(&self, state: State) {
        let is_new = self.turn_quietly(state.clone()).is_some();
        let mut trouble = self.trouble.lock().unwrap_or_else(PoisonError::into_inner);
        let (topic, partition) = (&self.topic, self.partition);
        match state {
            State::Retrying { reason } if trouble.is_due(is_new) => {
                warn!(%topic, partition, reason, "copying failed, retrying");
            }
            State::Retrying { reason } if is_new => {
                debug!(%topic, partition, reason, "copying failed, retrying");
            }
            State::Stopped { reason } if is_new => {
                trouble.told_at = Some(Instant::now());
                warn!(%topic, partition, reason, "copying has stopped");
            }
            State::Following => {
                let before = std::mem::take(&mut *trouble);
                if before.told_at.is_some() {
                    info!(%topic, partition, "copying has resumed");
                }
            }
            State::Retrying { .. }
            | State::Stopped { .. }
            | State::Beginning
            | State::Paused
            | State::Promoted => {}
        }
    }

    /// [`Self::turn`] where somebody else tells; the state before, if it was another.
    pub(crate) fn turn_quietly(&self, state: State) -> Option<State> {
        let mut status = self.lock();
        if status.state == state {
            return None;
        }
        if let Some(reason) = state.reason() {
            status.last_error = Some((reason.to_owned(), Instant::now()));
        }
        if state == State::Promoted {
            // What its source does is nothing to it any more.
            status.forget_offsets();
            (status.answered_at, status.last_error) = (None, None);
        }
        Some(std::mem::replace(&mut status.state, state))
    }
}

/// All partitions of a mirror, and what concerns none of them alone.
#[derive(Debug, Default)]
pub struct Board {
    partitions: Mutex<BTreeMap<(TopicName, i32), Place>>,
    source_error: Mutex<Option<String>>,
    unmet: Mutex<Vec<String>>,
    groups_synced_at: Mutex<Option<Instant>>,
    /// Of partitions that are not here any more.
    forgotten_bytes: AtomicU64,
}

impl Board {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(TopicName, i32), Place>> {
        self.partitions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// All of them now, by topic and number.
    #[must_use]
    pub fn all(&self) -> BTreeMap<(TopicName, i32), PartitionStatus> {
        let partitions = self.lock();
        let now = partitions
            .iter()
            .map(|(id, place)| (id.clone(), place.lock().clone()));
        now.collect()
    }

    /// Why nothing is known of the source now; `None` if it answers.
    #[must_use]
    pub fn source_error(&self) -> Option<String> {
        let error = self.source_error.lock();
        error.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Notes why the source does not answer, or that it does.
    pub fn set_source_error(&self, error: Option<String>) {
        let mut source_error = self
            .source_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *source_error = error;
    }

    /// The last time that all wanted consumer groups were in step; `None` before the first.
    #[must_use]
    pub fn groups_synced_at(&self) -> Option<Instant> {
        let at = self.groups_synced_at.lock();
        *at.unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that all wanted consumer groups are in step now.
    pub(crate) fn note_groups_synced(&self) {
        let at = self.groups_synced_at.lock();
        *at.unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// Bytes of batches copied by this mirror, also of topics that are gone.
    #[must_use]
    pub fn copied_bytes(&self) -> u64 {
        let partitions = self.lock();
        let here = partitions.values().map(|place| place.lock().copied_bytes);
        here.sum::<u64>() + self.forgotten_bytes.load(Ordering::Relaxed)
    }

    /// Names and patterns that no topic of the source fits.
    #[must_use]
    pub fn unmet(&self) -> Vec<String> {
        let unmet = self.unmet.lock().unwrap_or_else(PoisonError::into_inner);
        unmet.clone()
    }

    /// Notes them; those that were met before.
    pub(crate) fn note_unmet(&self, now: Vec<String>) -> Vec<String> {
        let mut unmet = self.unmet.lock().unwrap_or_else(PoisonError::into_inner);
        let new = now.iter().filter(|pattern| !unmet.contains(pattern));
        let new = new.cloned().collect();
        *unmet = now;
        new
    }

    /// The place of a partition, which is on the board from then on.
    pub(crate) fn place(&self, topic: &TopicName, partition: i32) -> Place {
        let mut partitions = self.lock();
        let place = partitions.entry((topic.clone(), partition));
        let begin = || Place {
            topic: topic.clone(),
            partition,
            trouble: Arc::default(),
            status: Arc::new(Mutex::new(PartitionStatus {
                state: State::Beginning,
                last_error: None,
                log_end_offset: -1,
                source_end_offset: -1,
                copied_bytes: 0,
                copied_offsets: 0,
                copied_timestamp_ms: None,
                answered_at: None,
                begun_at: Instant::now(),
            })),
        };
        place.or_insert_with(begin).clone()
    }

    /// Notes something about a partition that is on the board.
    pub(crate) fn note(
        &self,
        topic: &TopicName,
        partition: i32,
        note: impl FnOnce(&mut PartitionStatus),
    ) {
        if let Some(place) = self.lock().get(&(topic.clone(), partition)) {
            place.note(note);
        }
    }

    /// Takes a topic off the board.
    pub(crate) fn forget(&self, topic: &TopicName) {
        self.forget_from(topic, 0);
    }

    /// Takes the partitions of a topic off the board that it does not have: those from this number on.
    pub(crate) fn forget_from(&self, topic: &TopicName, first: usize) {
        let mut partitions = self.lock();
        let forgotten = partitions.extract_if(.., |(name, partition), _| {
            name == topic && usize::try_from(*partition).is_ok_and(|partition| partition >= first)
        });
        let bytes = forgotten.map(|(_, place)| place.lock().copied_bytes);
        self.forgotten_bytes
            .fetch_add(bytes.sum(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_nothing_for_a_copy_that_has_all_there_is() {
        let board = Board::default();
        let place = board.place(&TopicName::new("t").unwrap(), 0);
        let status = || place.lock().clone();
        assert_eq!((status().lag(), status().lag_ms(5_000)), (None, None));
        place.note(|status| (status.source_end_offset, status.log_end_offset) = (100, 40));
        assert_eq!((status().lag(), status().lag_ms(5_000)), (Some(60), None));
        assert_eq!(status().lag_bytes(), None);
        place.note(|status| (status.copied_bytes, status.copied_offsets) = (500, 10));
        assert_eq!(status().lag_bytes(), Some(3_000));
        place.note(|status| status.copied_timestamp_ms = Some(2_000));
        assert_eq!(status().lag_ms(5_000), Some(3_000));
        assert_eq!(status().lag_ms(1_000), Some(0), "a clock that is behind");
        place.note(|status| status.log_end_offset = 100);
        assert_eq!((status().lag(), status().lag_ms(5_000)), (Some(0), Some(0)));
        assert_eq!(status().lag_bytes(), Some(0));
    }

    #[test]
    fn a_state_is_told_once_and_its_error_is_remembered() {
        let board = Board::default();
        let place = board.place(&TopicName::new("t").unwrap(), 0);
        let full = State::Retrying {
            reason: "full".to_owned(),
        };
        assert_eq!(place.turn_quietly(full.clone()), Some(State::Beginning));
        assert_eq!(place.turn_quietly(full.clone()), None);
        assert_eq!(place.turn_quietly(State::Following), Some(full));
        let last = place.lock().last_error.clone();
        assert_eq!(last.map(|(reason, _)| reason).as_deref(), Some("full"));
    }

    #[tokio::test(start_paused = true)]
    async fn what_fails_is_told_once_it_lasts_and_then_seldom() {
        let mut trouble = Trouble::default();
        assert!(!trouble.is_due(true));
        tokio::time::advance(QUIET).await;
        assert!(trouble.is_due(false), "though the reason is the same");
        assert!(!trouble.is_due(true));
        tokio::time::advance(TELL_EVERY).await;
        assert!(!trouble.is_due(false));
        assert!(trouble.is_due(true));
    }
}
