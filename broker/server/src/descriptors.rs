//! Divides the open file limit between connections and log files.

use crate::{config::BrokerConfig, error::Error};

/// Descriptors reserved for other uses: listeners, the admin endpoint, the runtime, standard streams and
/// short-lived files (flushes, checkpoints, compaction).
const OTHERS: u64 = 128;
/// The minimum useful number of connections.
const FEWEST_CONNECTIONS: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DescriptorBudget {
    /// Connections that may be open.
    pub(crate) connections: usize,
    /// Files that the logs keep open.
    pub(crate) files: usize,
    /// Files held open by responses, which may differ from the ones that the logs keep open.
    pub(crate) answers: usize,
}

/// Returns the open file limit of this process.
pub(crate) fn limit() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile)
        .current
        .unwrap_or(u64::MAX)
}

/// Returns the number of open files, if the OS reports it.
pub(crate) fn open() -> Option<usize> {
    // The directory itself is among them.
    Some(
        std::fs::read_dir("/proc/self/fd")
            .ok()?
            .count()
            .saturating_sub(1),
    )
}

/// Divides `limit` between connections and the logs, which prefer `files` open files and can work with half
/// as many. Also returns a warning if `max_connections` does not fit.
///
/// # Errors
/// [`Error::Descriptors`]: not even a few connections fit.
pub(crate) fn plan(
    config: &BrokerConfig,
    files: usize,
    limit: u64,
) -> Result<(DescriptorBudget, Option<String>), Error> {
    let wanted = config.max_connections as u64;
    let needed = OTHERS + FEWEST_CONNECTIONS + FEWEST_FILES;
    if limit < needed {
        return Err(Error::Descriptors { limit, needed });
    }
    let room = limit - OTHERS;
    // Connections take priority, down to the minimum of files: fewer files only slow down reads.
    let most_files = room.saturating_sub(wanted).max(room / 4).max(FEWEST_FILES);
    let files = (files as u64).min(most_files);
    let connections = wanted.min(room - files);
    let warning = (connections < wanted).then(|| {
        format!(
            "max_connections is {wanted}, but the limit of {limit} open files leaves {connections} after \
             reserving {files} for logs and {OTHERS} for other uses; raise the limit to {} (LimitNOFILE, ulimit \
             -n) or lower max_connections",
            wanted + files + OTHERS
        )
    });
    let (of_logs, spare) = (files - files / 3, room - files - connections);
    let size = |files: u64| usize::try_from(files).unwrap_or(usize::MAX);
    let plan = DescriptorBudget {
        connections: size(connections),
        files: size(of_logs),
        answers: size(files / 3 + spare),
    };
    Ok((plan, warning))
}

/// The minimum of log files; with fewer, the logs constantly reopen them.
const FEWEST_FILES: u64 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(max_connections: usize, limit: u64) -> (DescriptorBudget, Option<String>) {
        let config = BrokerConfig {
            max_connections,
            ..BrokerConfig::default()
        };
        plan(&config, usize::try_from(limit / 2).unwrap(), limit).unwrap()
    }

    #[test]
    fn limits_that_fit_are_unchanged() {
        let (plan, warning) = planned(1000, 65_536);
        assert_eq!((plan.connections, plan.files), (1000, 21_846));
        assert_eq!(warning, None);
    }

    #[test]
    fn files_give_way_to_connections_first() {
        let (plan, warning) = planned(1000, 1600);
        assert_eq!((plan.connections, plan.files), (1000, 315));
        assert_eq!(warning, None);
    }

    #[test]
    fn connections_that_do_not_fit_are_warned_of_with_figures() {
        let (plan, warning) = planned(5000, 1024);
        assert_eq!((plan.connections, plan.files), (672, 150));
        let warning = warning.unwrap();
        for part in ["5000", "1024", "672", "224", "raise the limit to 5352"] {
            assert!(warning.contains(part), "{part} in {warning}");
        }
    }

    #[test]
    fn a_limit_under_which_nothing_works_is_refused() {
        let refused = plan(&BrokerConfig::default(), 32, 100).unwrap_err();
        assert!(matches!(
            refused,
            Error::Descriptors {
                limit: 100,
                needed: 148
            }
        ));
        let all = |(plan, _): (DescriptorBudget, Option<String>)| {
            assert!(plan.answers > 0);
            plan.connections + plan.files + plan.answers + 128
        };
        for limit in 148..3000 {
            assert!(all(planned(1000, limit)) as u64 <= limit, "{limit}");
        }
    }
}
