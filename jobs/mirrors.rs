//! Runs `[[mirror]]` tables, inside a broker or in a separate process (`process`).
//!
//! ```text
//!  [[mirror]] ─► connect to the source (until it replies) ─► Mirror ─► a target of `mirror-targets`
//!                                                              └─► its board ─► the broker's metrics, or `pages`
//! ```

mod in_broker;
mod pages;
mod peers;
mod process;
mod report;
mod section;
mod standby;

use std::sync::Arc;
use std::time::Duration;

use broker_client::Client;
use broker_common::causes::in_full;
use broker_common::quantity::Period;
use broker_common::sync::Mutex;
use mirror::{Board, Error, Mirror, MirrorConfig, Target};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

pub use self::in_broker::run_in_broker;
pub use self::pages::MirrorPages;
pub(crate) use self::peers::differing_file;
pub use self::process::{run_into_kafka, run_into_logferry};
pub(crate) use self::report::{CONFLICTING, INCOMPLETE, ORPHANED};
pub(crate) use self::section::mistakes;
pub use self::section::{AdminSection, MirrorSettings, TargetSection};
pub(crate) use self::standby::election_group;
#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::{MirrorSection, embedded, kafka, problems, remote, renamed};

/// The pause between attempts to reach a source.
const RETRY: Duration = Duration::from_secs(5);
/// The pause after an error that only an operator can fix.
const SELDOM: Duration = Duration::from_secs(300);

/// A `[[mirror]]` table and its progress.
#[derive(Debug)]
struct ConfiguredMirror {
    /// The mirror's name in logs and metrics.
    name: String,
    section: MirrorSettings,
    board: Arc<Board>,
    /// The time since which it is meant to copy; `None` while it stands by.
    active_since: Mutex<Option<Instant>>,
    /// Describes another process of this table whose retention differs.
    differing_file: Mutex<Option<String>>,
}

impl ConfiguredMirror {
    /// Wraps the table at position `index` of the file.
    fn new(index: usize, section: MirrorSettings) -> Arc<Self> {
        let board = Board::default();
        board.set_source_error(Some("it has not responded yet".to_owned()));
        Arc::new(Self {
            name: section.name(index),
            section,
            board: Arc::new(board),
            active_since: Mutex::new(Some(Instant::now())),
            differing_file: Mutex::default(),
        })
    }

    /// Waits for the source, then runs the mirror until `stop`. `target` creates its target.
    async fn run<T: Target>(&self, target: impl Fn(&Client) -> T, stop: CancellationToken) {
        if let Some(Some(mirror)) = stop.run_until_cancelled(self.begin(target)).await {
            mirror.run(stop).await;
        }
    }

    /// Connects to the source, retrying and posting each failure on the board. Returns `None` if the table is
    /// invalid.
    async fn begin<T: Target>(&self, target: impl Fn(&Client) -> T) -> Option<Mirror<T>> {
        let Self {
            name,
            section,
            board,
            ..
        } = self;
        let selection = match section.selection() {
            Ok(selection) => selection,
            Err(error) => {
                error!(mirror = name, %error, "the mirror's topic selection is invalid");
                board.set_source_error(Some(error.to_string()));
                return None;
            }
        };
        let config = MirrorConfig {
            selection,
            refresh_interval: Duration::from_secs(10),
            follow_log_start: section.follows_source(),
            sync_configs: section.sync_configs,
            start: section.start(),
            max_bytes_per_second: section.max_bytes_per_second(),
            sync_groups: section.sync_groups.clone(),
        };
        let mut logged = None;
        loop {
            let begun = match Client::connect(section.client_config()).await {
                Ok(client) => {
                    let target = target(&client);
                    Mirror::new(client, target, config.clone(), board).await
                }
                Err(error) => Err(Error::Source(error)),
            };
            let error = match begun {
                Ok(mirror) => {
                    board.set_source_error(None);
                    info!(mirror = name, "mirror started");
                    let retention = section.retention.map(Period::as_duration);
                    return Some(
                        mirror
                            .with_retention(retention)
                            .with_standby(section.standby),
                    );
                }
                Err(error) => error,
            };
            let pause = if error.is_retriable() { RETRY } else { SELDOM };
            let reason = in_full(&error);
            board.set_source_error(Some(reason.clone()));
            if logged.as_ref() != Some(&reason) {
                log_failed_start(name, &error, &reason);
            }
            logged = Some(reason);
            tokio::time::sleep(pause).await;
        }
    }

    fn is_standing_by(&self) -> bool {
        self.active_since.lock().is_none()
    }
}

/// Logs a failed start: as a warning if it is transient, as an error if an operator must act.
fn log_failed_start(mirror: &str, error: &Error, reason: &str) {
    let remedy = match error {
        Error::Source(error) => error.remedy(),
        _ => "correct `brokers` in the [[mirror]] table",
    };
    if error.is_retriable() {
        warn!(
            mirror,
            reason, remedy, "the mirror cannot reach its source, retrying"
        );
    } else {
        error!(mirror, reason, remedy, "the mirror cannot start");
    }
}
