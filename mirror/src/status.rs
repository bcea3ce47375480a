//! The progress and state of each partition. Each state change is logged once.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use broker_client::protocol::copies::CopyGap;
use broker_client::protocol::ids::TopicName;
use broker_common::sync::Mutex;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::error::PartitionError;
use crate::retention::LongerRetention;
use crate::target::TargetError;

/// Failures shorter than this, such as leader moves and broker restarts, are not logged.
const QUIET: Duration = Duration::from_secs(5);
/// A healthy source responds for a followed partition within this time.
const SILENT: Duration = Duration::from_secs(2);
/// The same for a stalled partition, whose source is only polled occasionally (`lag`).
const SILENT_WHILE_STILL: Duration = Duration::from_secs(20);
/// Minimum interval between logged retry reasons of one partition.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The state of a partition's copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// The partition's position is being looked up.
    Beginning,
    /// Records are copied as they arrive at the source.
    Following,
    /// A failure is being retried.
    Retrying {
        /// The failure and its cause.
        reason: String,
    },
    /// Continuing would lose or duplicate records, or needs an operator.
    Stopped {
        /// The cause and the remedy.
        reason: String,
    },
    /// An operator paused the copy.
    Paused,
    /// The topic is no longer a copy.
    Promoted,
}

impl State {
    /// Returns the state's name.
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

    /// Returns the reason that the partition is not following.
    fn reason(&self) -> Option<&str> {
        match self {
            Self::Beginning | Self::Following | Self::Paused | Self::Promoted => None,
            Self::Retrying { reason } | Self::Stopped { reason } => Some(reason),
        }
    }
}

impl From<&PartitionError> for State {
    fn from(halt: &PartitionError) -> Self {
        if let PartitionError::Target(TargetError::Paused(_)) = halt {
            return Self::Paused;
        }
        if let PartitionError::Target(TargetError::Promoted(_)) = halt {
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
    /// The current state.
    pub state: State,
    /// The last error and its time, kept after recovery.
    pub last_error: Option<(String, Instant)>,
    /// The copy's log end offset; -1 until the target reports it.
    pub log_end_offset: i64,
    /// The source's last known end offset; -1 until the source reports it.
    pub source_end_offset: i64,
    /// Bytes of batches copied by this mirror.
    pub copied_bytes: u64,
    /// The number of offsets that those batches span.
    pub copied_offsets: u64,
    /// The newest timestamp of the last batch that this mirror copied, in milliseconds.
    pub copied_timestamp_ms: Option<i64>,
    /// The time of the source's last response for this partition.
    pub answered_at: Option<Instant>,
    /// The time at which this incarnation of the copy was first followed.
    pub begun_at: Instant,
}

impl PartitionStatus {
    /// Resets the offsets of both sides to unknown.
    pub(crate) fn forget_offsets(&mut self) {
        (self.log_end_offset, self.source_end_offset) = (-1, -1);
        self.copied_timestamp_ms = None;
    }

    /// Returns the copy's log end offset, once the target has reported it.
    #[must_use]
    pub fn end(&self) -> Option<i64> {
        (self.log_end_offset >= 0).then_some(self.log_end_offset)
    }

    /// Returns the lag in offsets, including gaps, once both ends are known.
    #[must_use]
    pub fn lag(&self) -> Option<i64> {
        let end = self.end()?;
        (self.source_end_offset >= 0).then(|| (self.source_end_offset - end).max(0))
    }

    /// Returns true if the partition is not being fetched, so the source's end must be [polled](crate::lag).
    pub(crate) fn is_stalled(&self) -> bool {
        match self.state {
            State::Retrying { .. } | State::Stopped { .. } | State::Paused => true,
            State::Beginning | State::Following | State::Promoted => false,
        }
    }

    /// Estimates the lag in bytes from the average size per offset so far. `None` until something is copied.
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

    /// Returns the time lag. For a lagging copy this is the age of the last batch copied, an upper bound. For
    /// a caught-up copy it is the time since the source confirmed that, or zero if recent. `None` until
    /// something is copied. `now_ms` is the wall clock.
    #[must_use]
    pub fn lag_ms(&self, now_ms: i64) -> Option<i64> {
        if self.lag() == Some(0) && self.state != State::Promoted {
            let silent = self.answered_at.unwrap_or(self.begun_at).elapsed();
            let usual = if self.is_stalled() {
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

/// One partition's entry in the [`Board`].
#[derive(Debug, Clone)]
pub(crate) struct StatusHandle {
    topic: TopicName,
    partition: i32,
    status: Arc<Mutex<PartitionStatus>>,
    trouble: Arc<Mutex<FailureState>>,
}

/// The start of a partition's failure, and its logging state.
#[derive(Debug, Default)]
struct FailureState {
    since: Option<Instant>,
    logged_at: Option<Instant>,
}

impl FailureState {
    /// Returns true if a retry reason should be logged: not at first, and then rarely, because some reasons
    /// contain numbers that change on every attempt.
    fn is_due(&mut self, is_new: bool) -> bool {
        let now = Instant::now();
        let since = *self.since.get_or_insert(now);
        let is_due = match self.logged_at {
            None => now - since >= QUIET,
            Some(logged_at) => is_new && now - logged_at >= LOG_EVERY,
        };
        if is_due {
            self.logged_at = Some(now);
        }
        is_due
    }
}

impl StatusHandle {
    fn lock(&self) -> MutexGuard<'_, PartitionStatus> {
        self.status.lock()
    }

    /// Updates the partition's status.
    pub(crate) fn note(&self, note: impl FnOnce(&mut PartitionStatus)) {
        note(&mut self.lock());
    }

    /// Sets the state, and logs it if it changed and persists.
    pub(crate) fn set_state(&self, state: State) {
        let is_new = self.set_state_quietly(state.clone()).is_some();
        let mut trouble = self.trouble.lock();
        let (topic, partition) = (&self.topic, self.partition);
        match state {
            State::Retrying { reason } if trouble.is_due(is_new) => {
                warn!(%topic, partition, reason, "copying failed, retrying");
            }
            State::Retrying { reason } if is_new => {
                debug!(%topic, partition, reason, "copying failed, retrying");
            }
            State::Stopped { reason } if is_new => {
                trouble.logged_at = Some(Instant::now());
                warn!(%topic, partition, reason, "copying has stopped");
            }
            State::Following => {
                let before = std::mem::take(&mut *trouble);
                if before.logged_at.is_some() {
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

    /// Like [`Self::set_state`], but the caller logs. Returns the previous state if it differs.
    pub(crate) fn set_state_quietly(&self, state: State) -> Option<State> {
        let mut status = self.lock();
        if status.state == state {
            return None;
        }
        if let Some(reason) = state.reason() {
            status.last_error = Some((reason.to_owned(), Instant::now()));
        }
        if state == State::Promoted {
            // The offsets stay, because they show what was never copied.
            status.copied_timestamp_ms = None;
            (status.answered_at, status.last_error) = (None, None);
        }
        Some(std::mem::replace(&mut status.state, state))
    }
}

/// A copy's retention and gaps, as the mirror last read them from its settings.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct CopyNotes {
    /// Set while the copy keeps its retention against this mirror's.
    pub longer_retention: Option<LongerRetention>,
    /// The losses that no operator has confirmed.
    pub unconfirmed_gaps: Vec<CopyGap>,
    /// True if the copy accepts gaps, so that its settings must be read again.
    pub(crate) may_have_gaps: bool,
}

/// The status of a mirror and all its partitions.
#[derive(Debug, Default)]
pub struct Board {
    partitions: Mutex<BTreeMap<(TopicName, i32), StatusHandle>>,
    source_error: Mutex<Option<String>>,
    unmet: Mutex<Vec<String>>,
    notes: Mutex<BTreeMap<TopicName, CopyNotes>>,
    orphans: Mutex<BTreeMap<TopicName, usize>>,
    groups_synced_at: Mutex<Option<Instant>>,
    /// Bytes copied for partitions whose entries were removed.
    forgotten_bytes: AtomicU64,
}

impl Board {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(TopicName, i32), StatusHandle>> {
        self.partitions.lock()
    }

    /// Returns a snapshot of all partitions, by topic and index.
    #[must_use]
    pub fn all(&self) -> BTreeMap<(TopicName, i32), PartitionStatus> {
        let partitions = self.lock();
        let now = partitions
            .iter()
            .map(|(id, place)| (id.clone(), place.lock().clone()));
        now.collect()
    }

    /// Returns the reason that the source is unavailable, if it is.
    #[must_use]
    pub fn source_error(&self) -> Option<String> {
        self.source_error.lock().clone()
    }

    /// Sets or clears the source's error.
    pub fn set_source_error(&self, error: Option<String>) {
        *self.source_error.lock() = error;
    }

    /// The last time that all wanted consumer groups were in sync; `None` before the first.
    #[must_use]
    pub fn groups_synced_at(&self) -> Option<Instant> {
        *self.groups_synced_at.lock()
    }

    /// Notes that all wanted consumer groups are in sync now.
    pub(crate) fn note_groups_synced(&self) {
        *self.groups_synced_at.lock() = Some(Instant::now());
    }

    /// Bytes of batches copied by this mirror, also of topics that are gone.
    #[must_use]
    pub fn copied_bytes(&self) -> u64 {
        let partitions = self.lock();
        let here = partitions.values().map(|place| place.lock().copied_bytes);
        here.sum::<u64>() + self.forgotten_bytes.load(Ordering::Relaxed)
    }

    /// Returns the names and patterns that match no source topic.
    #[must_use]
    pub fn unmet(&self) -> Vec<String> {
        self.unmet.lock().clone()
    }

    /// Records the unmatched patterns and returns the newly unmatched ones.
    pub(crate) fn note_unmet(&self, now: Vec<String>) -> Vec<String> {
        let mut unmet = self.unmet.lock();
        let new = now.iter().filter(|pattern| !unmet.contains(pattern));
        let new = new.cloned().collect();
        *unmet = now;
        new
    }

    /// Returns the notes on a topic's copy, once the mirror has begun it.
    #[doc(hidden)]
    pub fn notes(&self, topic: &TopicName) -> Option<CopyNotes> {
        self.notes.lock().get(topic).cloned()
    }

    pub(crate) fn update_notes(&self, topic: &TopicName, update: impl FnOnce(&mut CopyNotes)) {
        update(self.notes.lock().entry(topic.clone()).or_default());
    }

    /// Returns whether a copy that keeps its own retention follows its source's log start; `None` for any other copy.
    pub(crate) fn retained_following(&self, topic: &TopicName) -> Option<bool> {
        let notes = self.notes.lock();
        Some(
            notes
                .get(topic)?
                .longer_retention
                .as_ref()?
                .follows_source(),
        )
    }

    /// Returns the topics that were deleted at the source but still have a copy, each with its partition count.
    #[must_use]
    pub fn orphans(&self) -> BTreeMap<TopicName, usize> {
        self.orphans.lock().clone()
    }

    pub(crate) fn set_orphans(&self, orphans: BTreeMap<TopicName, usize>) {
        *self.orphans.lock() = orphans;
    }

    /// Returns a partition's entry, adding it if needed.
    pub(crate) fn place(&self, topic: &TopicName, partition: i32) -> StatusHandle {
        let mut partitions = self.lock();
        let place = partitions.entry((topic.clone(), partition));
        let begin = || StatusHandle {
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

    /// Updates a partition's status if it has an entry.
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

    /// Removes all entries, once their mirror has ended.
    pub fn clear(&self) {
        self.notes.lock().clear();
        self.orphans.lock().clear();
        let bytes = std::mem::take(&mut *self.lock())
            .values()
            .map(|place| place.lock().copied_bytes)
            .sum();
        self.forgotten_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Removes a topic's entries.
    pub(crate) fn forget(&self, topic: &TopicName) {
        self.forget_from(topic, 0);
    }

    /// Removes a topic's partitions from index `first` on.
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
    fn a_state_is_reported_once_and_its_error_is_remembered() {
        let board = Board::default();
        let place = board.place(&TopicName::new("t").unwrap(), 0);
        let full = State::Retrying {
            reason: "full".to_owned(),
        };
        assert_eq!(
            place.set_state_quietly(full.clone()),
            Some(State::Beginning)
        );
        assert_eq!(place.set_state_quietly(full.clone()), None);
        assert_eq!(place.set_state_quietly(State::Following), Some(full));
        let last = place.lock().last_error.clone();
        assert_eq!(last.map(|(reason, _)| reason).as_deref(), Some("full"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_failure_is_logged_and_then_rate_limited() {
        let mut trouble = FailureState::default();
        assert!(!trouble.is_due(true));
        tokio::time::advance(QUIET).await;
        assert!(trouble.is_due(false), "though the reason is the same");
        assert!(!trouble.is_due(true));
        tokio::time::advance(LOG_EVERY).await;
        assert!(!trouble.is_due(false));
        assert!(trouble.is_due(true));
    }
}
