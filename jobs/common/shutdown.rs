//! Signal handling. The first SIGTERM or SIGINT asks the work to stop, and the second ends the process at
//! once. SIGHUP keeps its inherited disposition, so that `nohup` works, unless a command listens for it.

use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::telemetry;

/// Exit code after a second signal.
const IMPATIENT: i32 = 143;

/// Signals within this time count as one: `timeout`, for example, signals both the process and its group.
const SAME_SIGNAL: Duration = Duration::from_millis(200);

/// A token that the first SIGTERM or SIGINT cancels.
///
/// # Errors
/// Fails if the signal handlers cannot be installed.
pub fn on_signal() -> std::io::Result<CancellationToken> {
    let stop = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let asked = stop.clone();
    let listener = async move {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
        asked.cancel();
        let first = Instant::now();
        while first.elapsed() < SAME_SIGNAL {
            tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
        }
        warn!(exit = IMPATIENT, "second signal, exiting immediately");
        telemetry::finish();
        std::process::exit(IMPATIENT);
    };
    spawn_for_life(listener);
    Ok(stop)
}

/// Makes a write beyond the file size limit (`ulimit -f`) fail as on a full disk, instead of ending the
/// process.
///
/// # Errors
/// Fails if the signal handler cannot be installed.
pub fn outlive_large_files() -> std::io::Result<()> {
    // The handler stays installed after the listener is dropped.
    signal(SignalKind::from_raw(libc::SIGXFSZ)).map(drop)
}

/// Lets a service survive the SIGHUP that operators send after a renewal. Its connections read changed files by themselves.
///
/// # Errors
/// Fails if the signal handler cannot be installed.
pub fn outlive_hangups() -> std::io::Result<()> {
    Hangups::listen().map(drop)
}

/// A stream of SIGHUPs, which no longer end the process.
#[derive(Debug)]
pub struct Hangups(Signal);

impl Hangups {
    /// Starts listening.
    ///
    /// # Errors
    /// Fails if the signal handler cannot be installed.
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self(signal(SignalKind::hangup())?))
    }

    /// Waits for the next; several that come at once may count as one. Cancel safe.
    pub async fn next(&mut self) {
        if self.0.recv().await.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "listens until the process ends; nothing waits for it"
)]
fn spawn_for_life(listener: impl Future<Output = ()> + Send + 'static) {
    drop(tokio::task::spawn(listener));
}
