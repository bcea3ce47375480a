//! Warns of counts whose windows were already older than `keep` when they were sent, as in a backfill.

use std::collections::BTreeMap;

use broker_client::audit::Count;
use broker_client::protocol::ids::TopicName;
use loader_pipeline::job::AuditConfig;
use serde::{Deserialize, Serialize};

use crate::finding::time;
use crate::settings::{AuditSettings, oldest_kept_ms};
use crate::{DAY_MS, HOUR_MS, ceil, floor};

const MAX_KEEP_MS: i64 = AuditConfig::MAX_KEEP.as_ms();
const MAX_KEEP_DAYS: i64 = MAX_KEEP_MS / DAY_MS;

/// The hours with backdated counts, by their start. Counts that no audit can cover share the hour before that limit.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct BackdatedHours(BTreeMap<i64, BackdatedCount>);

/// The count of an hour that was sent last.
#[derive(Debug, Serialize, Deserialize)]
struct BackdatedCount {
    topic: String,
    sent_ms: i64,
}

impl BackdatedHours {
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
        let keep_ms = now_ms - since_ms;
        if count.count > 0 && sent_ms >= since_ms && age_ms > keep_ms {
            let hour_ms = floor(count.window_start_ms, HOUR_MS)
                .max(oldest_kept_ms(now_ms, MAX_KEEP_MS) - HOUR_MS);
            if self
                .0
                .get(&hour_ms)
                .is_none_or(|known| known.sent_ms < sent_ms)
            {
                let topic = topic.to_string();
                self.0.insert(hour_ms, BackdatedCount { topic, sent_ms });
            }
        }
    }

    /// Forgets the counts that were sent before `since_ms`.
    pub(super) fn expire(&mut self, since_ms: i64) {
        self.0.retain(|_, count| count.sent_ms >= since_ms);
    }

    /// Returns a warning for the hours that a larger `keep` covers, and one for those that none does.
    pub(super) fn warnings(&self, now_ms: i64) -> impl Iterator<Item = String> {
        let limit_ms = oldest_kept_ms(now_ms, MAX_KEEP_MS);
        let auditable = self.0.range(limit_ms..).next().map(|(hour_ms, count)| {
            // A day to spare keeps the advice valid for a while.
            let days = MAX_KEEP_DAYS.min(ceil(now_ms - hour_ms, DAY_MS) / DAY_MS + 1);
            format!(
                "producers have counted records that are older than `audit.keep`, such as in topic {}; to check all of \
                 them, run `logferry audit` without --hour and with --keep {days}d --from {}",
                count.topic,
                time(*hour_ms)
            )
        });
        let too_old = self.0.range(..limit_ms).next().map(|(_, count)| {
            format!(
                "producers have counted records that are too old for any audit ({MAX_KEEP_DAYS} days), such as in topic \
                 {}; `logferry status JOB` shows whether all are loaded, and `logferry verify JOB` whether a load \
                 left any out",
                count.topic
            )
        });
        auditable.into_iter().chain(too_old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_lasts_as_long_as_the_newest_count_of_its_hour() {
        let settings = AuditSettings::for_test(7 * DAY_MS, 10 * DAY_MS);
        let count = serde_json::json!({
            "topic": "t", "server": "a", "window_start_ms": 0, "window_end_ms": HOUR_MS,
            "count": 1, "first_sequence": 1, "last_sequence": 1,
        });
        let (count, topic) = (serde_json::from_value(count).unwrap(), "t".parse().unwrap());
        let mut hours = BackdatedHours::default();
        for sent_day in [8, 9, 7] {
            hours.note(&topic, &count, sent_day * DAY_MS, &settings);
        }
        let warnings = [0, 1].map(|ms| {
            hours.expire(9 * DAY_MS + ms);
            hours.warnings(settings.now_ms).count()
        });
        assert_eq!(warnings, [1, 0]);
    }

    #[test]
    fn the_advice_names_the_next_hour_once_the_oldest_is_beyond_the_limit() {
        let hours = [0, 85 * DAY_MS].map(|hour_ms| {
            let (topic, sent_ms) = ("t".to_owned(), 90 * DAY_MS);
            (hour_ms, BackdatedCount { topic, sent_ms })
        });
        let hours = BackdatedHours(hours.into());
        let [before, after] =
            [HOUR_MS - 1, HOUR_MS].map(|ms| hours.warnings(90 * DAY_MS + ms).collect::<Vec<_>>());
        assert_eq!((before.len(), after.len()), (1, 2));
        assert!(before[0].ends_with("--keep 90d --from 1970-01-01T00:00:00Z"));
        assert!(after[0].ends_with("--keep 7d --from 1970-03-27T00:00:00Z"));
    }
}
