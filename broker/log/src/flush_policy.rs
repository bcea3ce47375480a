//! The flush policy and its effect on consumer visibility.
//!
//! ```text
//!              recovery_point                 log_end
//! ──────────────────┬────────────────────────────┬────► offset
//!      flushed      │    unflushed_records()     │
//!                   └─ visibility `flushed`      └─ visibility `committed`: the high watermark of one replica
//! ```
//! The log only counts; its owner schedules flushes and waits for them. Appends that require a flush share
//! one: the first flushes everything up to the current log end.

use crate::config::Visibility;
use crate::error::Result;
use crate::partition_log::{Flush, PartitionLog};

impl PartitionLog {
    /// Records appended since the last flush.
    #[must_use]
    pub fn unflushed_records(&self) -> i64 {
        self.log_end - self.recovery_point
    }

    /// Returns true if `flush.messages` records are unflushed. The append that reached the limit is
    /// acknowledged only after a flush.
    #[must_use]
    pub fn owes_flush(&self) -> bool {
        let unflushed = self.unflushed_records();
        unflushed > 0 && unflushed >= self.config.flush_messages
    }

    /// Like [`PartitionLog::prepare_flush`], but fails if the log is offline. After a failed fsync, the next
    /// one may succeed without writing anything, so it cannot be trusted.
    ///
    /// # Errors
    /// [`crate::Error::Offline`].
    pub fn begin_flush(&mut self) -> Result<Flush> {
        self.check_online()?;
        Ok(self.prepare_flush())
    }

    /// Moves the high watermark as far as a single replica may: to the log end, or with [`Visibility::Flushed`] to the
    /// recovery point. Never back. Returns true if it moved.
    pub fn advance_high_watermark(&mut self) -> bool {
        let visible = match self.config.visibility {
            Visibility::Committed => self.log_end,
            Visibility::Flushed => self.recovery_point,
        };
        let moves = visible > self.high_watermark;
        if moves {
            self.set_high_watermark(visible);
        }
        moves
    }
}
