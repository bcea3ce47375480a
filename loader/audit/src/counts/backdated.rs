//! Warns of counts whose windows were already older than `keep` when they were sent, as in a backfill.

use broker_client::audit::Count;
use broker_client::protocol::ids::TopicName;
use serde::{Deserialize, Serialize};

use crate::finding::time;
use crate::settings::AuditSettings;
use crate::{DAY_MS, ceil};

/// The highest value of `audit.keep`.
const MAX_KEEP_DAYS: i64 = 90;

/// The oldest backdated window that a larger `keep` covers, and the oldest that none does.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct BackdatedWindows(Vec<BackdatedWindow>);

#[derive(Debug, Serialize, Deserialize)]
struct BackdatedWindow {
    topic: String,
    start_ms: i64,
    /// The time of the newest count that its warning covers.
    sent_ms: i64,
}

impl BackdatedWindows {
    /// Notes a count if it is backdated. `timestamp_ms` is that of its record.
    pub(super) fn note(
        &mut self,
        topic: &TopicName,
        count: &Count,
        timestamp_ms: i64,
        settings: &AuditSettings,
    ) {
        let (now_ms, since_ms) = (settings.now_ms, settings.since_ms);
        let sent_ms = count.sent_ms.unwrap_or(timestamp_ms).min(now_ms);
        let age_ms = sent_ms.saturating_sub(count.window_end_ms);
        if count.count == 0 || sent_ms < since_ms || age_ms <= now_ms - since_ms {
            return;
        }
        let (topic, start_ms) = (topic.to_string(), count.window_start_ms);
        let is_auditable = |start_ms| days_to_keep(start_ms, now_ms).is_some();
        let mut windows = self.0.iter_mut();
        match windows.find(|known| is_auditable(known.start_ms) == is_auditable(start_ms)) {
            Some(known) => {
                known.sent_ms = known.sent_ms.max(sent_ms);
                if start_ms < known.start_ms {
                    (known.topic, known.start_ms) = (topic, start_ms);
                }
            }
            None => self.0.push(BackdatedWindow {
                topic,
                start_ms,
                sent_ms,
            }),
        }
    }

    /// Forgets the counts that were sent before `since_ms`.
    pub(super) fn expire(&mut self, since_ms: i64) {
        self.0.retain(|window| window.sent_ms >= since_ms);
    }

    pub(super) fn warnings(&self, now_ms: i64) -> impl Iterator<Item = String> {
        self.0.iter().map(move |window| {
            let (topic, start) = (&window.topic, time(window.start_ms));
            match days_to_keep(window.start_ms, now_ms) {
                Some(days) => format!(
                    "producers have counted records that are older than `audit.keep`, back to {start} in topic {topic}; \
                     to check them, run `logferry audit` without --hour and with --keep {days}d --from {start}"
                ),
                None => format!(
                    "producers have counted records that are too old for any audit, back to {start} in topic {topic}; \
                     `logferry verify` checks that the loads have left out none of those that reached the broker"
                ),
            }
        })
    }
}

/// Returns a `keep` that covers a time, if there is one. It has a day to spare where the limit allows that.
fn days_to_keep(time_ms: i64, now_ms: i64) -> Option<i64> {
    let days = ceil(now_ms.saturating_sub(time_ms), DAY_MS) / DAY_MS;
    (days <= MAX_KEEP_DAYS).then_some(MAX_KEEP_DAYS.min(days + 1))
}
