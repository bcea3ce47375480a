//! Reads certificates and users again: when their files change, and when somebody asks.

use std::{fmt, sync::Arc};

use broker_protocol::causes::in_full;
use tokio::{
    sync::Notify,
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{error::Error, pool::Failed, shared::Shared};

/// Asks a broker to read its certificates and users again, whether or not their files look changed. The outcome
/// is a line in its log.
#[derive(Debug, Clone, Default)]
pub struct Reloader(Arc<Notify>);

impl Reloader {
    /// Asks. One who asks before the broker serves is heard when it does; asking often at once counts once.
    pub fn reload(&self) {
        self.0.notify_one();
    }
}

/// Why files are looked at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Why {
    /// Time has passed: those that look the same are left.
    Interval,
    /// Somebody asked: all are read.
    Asked,
}

/// What came of reading one kind of files.
#[derive(Debug)]
pub(super) enum Outcome {
    /// Nothing of the kind is configured.
    None,
    /// They look as before.
    Unchanged,
    /// They were read.
    Read,
    /// They cannot be used, and what was read before stays.
    Failed(Error),
}

impl Outcome {
    pub(super) fn of(refreshed: Option<Result<bool, Error>>) -> Self {
        match refreshed {
            None => Self::None,
            Some(Ok(false)) => Self::Unchanged,
            Some(Ok(true)) => Self::Read,
            Some(Err(error)) => Self::Failed(error),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none configured"),
            Self::Unchanged => f.write_str("unchanged"),
            Self::Read => f.write_str("reloaded"),
            Self::Failed(error) => {
                let why = in_full(error);
                write!(f, "reload failed, keeping the previous ones: {why}")
            }
        }
    }
}

/// Says what came of looking at the files; nothing if nobody asked and nothing was read.
pub(super) fn tell(why: Why, certificates: &Outcome, users: &Outcome) {
    let both = [certificates, users];
    let failed = both.iter().any(|one| matches!(one, Outcome::Failed(_)));
    let read = both.iter().any(|one| matches!(one, Outcome::Read));
    let (certificates, users) = (certificates.to_string(), users.to_string());
    if failed {
        warn!(certificates, users, "cannot reload certificates or users");
    } else if read || why == Why::Asked {
        info!(certificates, users, "certificate and user reload finished");
    }
}

/// Looks at the files every `reload_interval`, and when asked, until `stop`.
pub(crate) async fn run(shared: Arc<Shared>, reloader: Reloader, stop: CancellationToken) {
    let has_files = shared.security.has_files();
    let mut ticks = interval(shared.config.reload_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks.tick().await;
    loop {
        let why = tokio::select! {
            () = stop.cancelled() => return,
            () = reloader.0.notified() => Why::Asked,
            _ = ticks.tick(), if has_files => Why::Interval,
        };
        let this = Arc::clone(&shared);
        let look = move || this.security.refresh(why, this.clock.now_ms());
        if shared.pool.run(look).await == Err(Failed) {
            warn!("internal error while reloading certificates and users");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::FileFault;

    #[test]
    fn an_outcome_says_why_in_one_line() {
        let failed = Outcome::of(Some(Err(Error::Security {
            path: "/etc/users".into(),
            source: FileFault::Unreadable(std::io::Error::other("gone")),
        })));
        assert_eq!(
            failed.to_string(),
            "reload failed, keeping the previous ones: cannot use /etc/users: it cannot be read: gone"
        );
        assert_eq!(Outcome::of(None).to_string(), "none configured");
    }
}
