//! The destinations of a mirror, each a [`mirror::Target`].
//!
//! ```text
//!           ┌─► Embedded ─► the logs of the broker in this process
//!  Mirror ──┼─► Remote ───► append API ─► another logferry broker or cluster
//!           └─► Kafka ────► transactions ─► any Kafka cluster
//! ```
//! [`Renaming`] gives the copies of the first two other names.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the errors of other crates are non-exhaustive"
)]

mod embedded;
mod groups;
mod kafka;
mod remote;
mod renaming;

use std::time::Duration;

use tokio_util::sync::CancellationToken;

pub use self::embedded::Embedded;
pub use self::kafka::{Kafka, KafkaPartition};
pub use self::remote::{Remote, RemotePartition};
pub use self::renaming::{Naming, Renaming};

/// The timeout of one call. It is short because partitions of healthy brokers wait for it, and failures are
/// retried.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// The two stages of a shutdown.
#[derive(Debug, Clone)]
pub struct Ends {
    /// Ends all retries.
    pub stop: CancellationToken,
    /// Abandons the writes in flight.
    pub too_late: CancellationToken,
}

impl Ends {
    /// Returns the stages that begin with `stop`.
    #[must_use]
    pub fn new(stop: CancellationToken) -> Self {
        Self {
            stop,
            too_late: CancellationToken::new(),
        }
    }
}
