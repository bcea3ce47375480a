//! Shows the bytes that moves have yet to copy, and reports moves that stall.

use std::time::{Duration, Instant};

use anyhow::anyhow;
use broker_client::Client;
use bytesize::ByteSize;
use loader_pipeline::error::Exit;

use crate::cli::{out, warn};
use crate::failure::Failure;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The time without progress after which the command gives up waiting.
const MAX_STALL: Duration = Duration::from_secs(300);

pub(super) struct MoveProgress {
    least_bytes_left: u64,
    advanced: Instant,
    reported: Instant,
}

/// Sums the bytes that the named moves lack, and names the one that lacks most; `None` without a move.
pub(super) fn total_and_slowest(missing: Vec<(u64, String)>) -> Option<(u64, String)> {
    let total = missing.iter().map(|(bytes, _)| bytes).sum();
    missing.into_iter().max().map(|(_, name)| (total, name))
}

impl MoveProgress {
    pub(super) fn begin() -> Self {
        Self {
            least_bytes_left: u64::MAX,
            advanced: Instant::now(),
            reported: Instant::now(),
        }
    }

    pub(super) fn is_due(&self) -> bool {
        self.reported.elapsed() >= REPORT_INTERVAL
    }

    /// Prints the bytes that are left. `slowest` names the move that has most of them. A move that cannot keep up with its
    /// producers stalls too.
    pub(super) async fn report(
        &mut self,
        client: &Client,
        bytes_left: u64,
        slowest: &str,
    ) -> Result<(), Failure> {
        self.reported = Instant::now();
        let left = format!("{} left to copy", ByteSize(bytes_left));
        if bytes_left < self.least_bytes_left {
            self.least_bytes_left = bytes_left;
            self.advanced = Instant::now();
            return Ok(out::line(&format!("  {left}"))?);
        }

        let stalled = self.advanced.elapsed();
        let faults = client.broker_faults().await.unwrap_or_default();
        let cause = match faults.is_empty() {
            true => "see the brokers' logs, or raise --rate".to_owned(),
            false => faults.join("; "),
        };
        let problem = format!(
            "the move of {slowest} has stalled for {} s, with {left}: {cause}",
            stalled.as_secs()
        );
        if stalled < MAX_STALL {
            warn(&problem);
            return Ok(());
        }
        Err(Failure::new(Exit::Unavailable, anyhow!(problem))
            .try_this("remove the cause, and repeat the command; the begun moves go on meanwhile"))
    }
}
