//! Recovery of the transaction indexes: trusted entries are kept and the rest rebuilt.
//!
//! ```text
//!                                snapshot
//! ──[txnindex]──────────[txnindex]───┼────────────►
//!    trusted if all entries         │  truncated and rebuilt from the control batches,
//!    are valid                      │  like the producer state
//! ```
//! An index with an invalid entry is rebuilt, starting from the newest snapshot before its segment.

use std::sync::Arc;

use tracing::warn;

use super::{Recovery, walk_headers};
use crate::error::Result;
use crate::transactions::CompletedTxn;

impl Recovery<'_> {
    /// Adopts the entries for markers below the snapshot that recovery starts from.
    pub(super) fn adopt_aborted(&mut self, snapshot: i64) -> Result<()> {
        for at in 0..self.segments.len() {
            let Some(segment) = self.segments.get(at).map(Arc::clone) else {
                break;
            };
            let end = snapshot.min(segment.state().end_offset);
            if !segment.transactions().adopt(end)? {
                warn!(
                    topic = %self.id.topic, partition = self.id.partition,
                    base_offset = segment.base_offset(),
                    "transaction index is corrupt, rebuilding it"
                );
                self.rebuild_aborted(at, end)?;
            }
        }
        Ok(())
    }

    /// Rebuilds a segment's transaction index for markers below `end`.
    fn rebuild_aborted(&mut self, at: usize, end: i64) -> Result<()> {
        let Some(segment) = self.segments.get(at).map(Arc::clone) else {
            return Ok(());
        };
        let here = segment.base_offset()..end;
        let (from, mut producers) = self.newest_snapshot(here.start)?;
        let mut aborted = Vec::new();
        for before in self.segments.iter().take(at + 1) {
            let walked = walk_headers(before, from, |header, control| {
                let ended = producers.record(header, control, header.max_timestamp);
                let ended = ended.filter(|ended| here.contains(&ended.last_offset));
                aborted.extend(ended.and_then(CompletedTxn::aborted));
            })?;
            self.report.bytes_walked += walked.bytes;
        }
        segment.transactions().replace(&aborted)?;
        self.report.rebuilt_indexes += 1;
        Ok(())
    }
}
