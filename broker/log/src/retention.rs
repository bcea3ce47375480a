//! Retention: deletes the oldest segments by age and by size.
//!
//! ```text
//!   older than retention.ms     over retention.bytes      stays
//! ┌──────────┬───────────────┬──────────────────────┬──────────────┬────────┐
//! │ segment  │ segment       │ segment              │ segment      │ active │   never above the high watermark
//! └──────────┴───────────────┴──────────────────────┴──────────────┴────────┘
//!                                                   └─ the log start afterwards
//! ```
//! - A segment's age is based on its largest timestamp. If that is missing or in the future, the file's
//!   modification time is used, so that one bad timestamp cannot block retention forever (KAFKA-20609).
//! - Deletion by age stops at the first unexpired segment, even if older ones follow, so it leaves no holes.
//! - The active segment can be deleted too; a new, empty one replaces it.
//! - Files are removed immediately (there is no `file.delete.delay.ms`). Readers that have them open are
//!   unaffected.
//!
//! The caller supplies the time. It must not jump ahead, because deletion is irreversible.

use tracing::info;

use crate::error::Result;
use crate::partition_log::PartitionLog;
use crate::segment::Segment;

/// A timestamp further in the future than this is not trusted, regardless of the topic's settings.
const MAX_AHEAD_MS: i64 = 24 * 3_600_000;

/// The reason that a segment was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// Its newest record was older than `retention.ms`.
    Age {
        /// The record's age in milliseconds.
        age_ms: i64,
    },
    /// The partition was larger than `retention.bytes`.
    Size {
        /// The partition's size before the deletion, in bytes.
        log_bytes: u64,
    },
}

/// A segment that retention has deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeletedSegment {
    /// Its first offset.
    pub base_offset: i64,
    /// The offset after its last record.
    pub end_offset: i64,
    /// Bytes of its log.
    pub bytes: u64,
    /// The reason for the deletion.
    pub expiry: Expiry,
}

impl PartitionLog {
    /// The age of a segment's newest record. Batches without a max timestamp are read only if the
    /// others are at least `threshold_ms` old.
    pub(crate) fn age_ms(&self, segment: &Segment, now_ms: i64, threshold_ms: i64) -> Result<i64> {
        let age_ms = now_ms.saturating_sub(self.newest_ms(segment, now_ms)?);
        if age_ms >= threshold_ms
            && let Some(unstated) = self
                .shared
                .survey(segment, segment.state().size)?
                .largest_ms()
        {
            let newest_ms = self.believed_ms(segment, Some(unstated), now_ms)?;
            return Ok(age_ms.min(now_ms.saturating_sub(newest_ms)));
        }
        Ok(age_ms)
    }

    /// Deletes the segments at the head that are older than [`crate::LogConfig::retention_ms`] or that make
    /// the partition larger than [`crate::LogConfig::retention_bytes`], and moves the log start after them,
    /// durably. Logs a line for each. `now_ms` is a clock that does not jump ahead.
    ///
    /// # Errors
    /// The same as [`PartitionLog::advance_log_start`].
    pub fn delete_old_segments(&mut self, now_ms: i64) -> Result<Vec<DeletedSegment>> {
        self.check_online()?;
        let expired = self.expired_segments(now_ms)?;
        let Some(last) = expired.last() else {
            return Ok(expired);
        };
        self.advance_log_start(last.end_offset)?;
        for segment in &expired {
            info!(
                topic = %self.id.topic, partition = self.id.partition,
                base_offset = segment.base_offset, end_offset = segment.end_offset,
                bytes = segment.bytes, expiry = ?segment.expiry, "retention deleted a segment"
            );
        }
        Ok(expired)
    }

    fn expired_segments(&self, now_ms: i64) -> Result<Vec<DeletedSegment>> {
        let mut expired = Vec::new();
        if !self.config.deletes {
            return Ok(expired);
        }
        let mut log_bytes = self.size_in_bytes();
        let mut by_age = self.config.retention_ms;
        for segment in &self.segments {
            let state = segment.state();
            if state.size == 0 || state.end_offset > self.high_watermark {
                break;
            }
            let mut expiry = None;
            if let Some(retention_ms) = by_age {
                let age_ms = self.age_ms(segment, now_ms, retention_ms)?;
                expiry = (age_ms > retention_ms).then_some(Expiry::Age { age_ms });
                // Stop deleting by age at the first unexpired segment.
                by_age = by_age.filter(|_| expiry.is_some());
            }
            let over = |limit| log_bytes.saturating_sub(state.size) >= limit;
            if expiry.is_none() && self.config.retention_bytes.is_some_and(over) {
                expiry = Some(Expiry::Size { log_bytes });
            }
            let Some(expiry) = expiry else { break };
            log_bytes = log_bytes.saturating_sub(state.size);
            expired.push(DeletedSegment {
                base_offset: segment.base_offset(),
                end_offset: state.end_offset,
                bytes: state.size,
                expiry,
            });
        }
        Ok(expired)
    }

    /// The time a segment's age counts from, in milliseconds.
    pub(crate) fn newest_ms(&self, segment: &Segment, now_ms: i64) -> Result<i64> {
        let largest = segment.state().largest.map(|largest| largest.timestamp_ms);
        self.believed_ms(segment, largest, now_ms)
    }

    /// A segment's `largest` time, or the time of its file if that is missing or in the future.
    fn believed_ms(&self, segment: &Segment, largest: Option<i64>, now_ms: i64) -> Result<i64> {
        let ahead_ms = self.config.timestamp_after_max_ms.min(MAX_AHEAD_MS);
        match largest.filter(|stamp| *stamp <= now_ms.saturating_add(ahead_ms)) {
            Some(stamp) => Ok(stamp),
            None => {
                let info = self.pool.disk().info(segment.path());
                let info = info.map_err(|source| segment.io("stat", source))?;
                // Treat a missing file as new: deleting more would not repair the log.
                Ok(info.map_or(now_ms, |info| info.modified_ms))
            }
        }
    }
}
