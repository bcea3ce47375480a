//! Reloads certificates and users when their files change, and on request.

use std::{fmt, sync::Arc};

use broker_common::causes::in_full;
use tokio::sync::Notify;
use tracing::{info, warn};

use crate::error::Error;

/// A handle that makes a broker reload its certificates and users, changed or not. The broker logs the
/// outcome.
#[derive(Debug, Clone, Default)]
pub struct Reloader {
    pub(crate) requests: Arc<Notify>,
}

impl Reloader {
    /// Requests a reload. Requests are coalesced, and deferred until the broker is serving.
    pub fn reload(&self) {
        self.requests.notify_one();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReloadTrigger {
    /// The periodic check, which skips unchanged files.
    Interval,
    /// An explicit request, which reloads all files.
    Asked,
}

/// The result of reloading one kind of file.
#[derive(Debug)]
pub(super) enum ReloadOutcome {
    /// Nothing of the kind is configured.
    None,
    /// The files are unchanged.
    Unchanged,
    /// The files were reloaded.
    Read,
    /// The files are unusable, so the previous content stays in effect.
    Failed(Error),
}

impl ReloadOutcome {
    pub(super) fn of(refreshed: Option<Result<bool, Error>>) -> Self {
        match refreshed {
            None => Self::None,
            Some(Ok(false)) => Self::Unchanged,
            Some(Ok(true)) => Self::Read,
            Some(Err(error)) => Self::Failed(error),
        }
    }
}

impl fmt::Display for ReloadOutcome {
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

/// Logs the outcome, unless a periodic check found no change.
pub(super) fn log_outcomes(
    why: ReloadTrigger,
    certificates: &ReloadOutcome,
    users: &ReloadOutcome,
) {
    let both = [certificates, users];
    let failed = both
        .iter()
        .any(|one| matches!(one, ReloadOutcome::Failed(_)));
    let read = both.iter().any(|one| matches!(one, ReloadOutcome::Read));
    let (certificates, users) = (certificates.to_string(), users.to_string());
    if failed {
        warn!(certificates, users, "cannot reload certificates or users");
    } else if read || why == ReloadTrigger::Asked {
        info!(certificates, users, "certificate and user reload finished");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::FileFault;

    #[test]
    fn an_outcome_says_why_in_one_line() {
        let failed = ReloadOutcome::of(Some(Err(Error::Security {
            path: "/etc/users".into(),
            source: FileFault::Unreadable(std::io::Error::other("gone")),
        })));
        assert_eq!(
            failed.to_string(),
            "reload failed, keeping the previous ones: cannot use /etc/users: it cannot be read: gone"
        );
        assert_eq!(ReloadOutcome::of(None).to_string(), "none configured");
    }
}
