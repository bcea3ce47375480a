//! `logferry mirror status`

use std::path::PathBuf;
use std::time::Duration;

use broker_common::quantity::Period;
use broker_registry::client::http_client;
use clap::Args;
use loader_pipeline::error::Exit;
use tokio::time::timeout;

use crate::cli::out;
use crate::cli::status::CRITICAL;
use crate::config;
use crate::failure::{Failure, Outcome};
use crate::mirrors::ALERT_STATES;

/// The timeout for the mirror process's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Show the progress of each partition, and the reason if one has stalled.
///
/// Queries the broker or `logferry mirror` process at the file's admin address (`broker.admin_listen` or
/// `admin.listen`). Exits with 69 if the process does not respond.
#[derive(Debug, Args)]
pub(super) struct MirrorStatus {
    /// Configuration file of the running process.
    file: PathBuf,
    /// Print OK or CRITICAL, and exit with 2 if a partition needs attention or lags by more than this, such as 5m.
    #[arg(long, value_name = "PERIOD")]
    max_lag: Option<Period>,
}

impl MirrorStatus {
    pub(super) async fn run(self) -> Outcome {
        if let Some(limit) = self.max_lag {
            return self.judge(limit).await;
        }
        let text = self.page("mirrors").await?;
        if text.is_empty() {
            out::line("the process runs no mirrors")?;
        } else {
            out::lines(text.trim_end().lines())?;
        }
        Ok(None)
    }

    /// Prints a verdict for Nagios and its relatives.
    async fn judge(&self, limit: Period) -> Outcome {
        // A process that has not reached its target has only empty metrics.
        let pages =
            async { Ok::<_, Failure>((self.page("mirrors").await?, self.page("metrics").await?)) };
        let (problems, lines) = match pages.await {
            Ok((lines, metrics)) => (problems(&metrics, limit), lines),
            Err(failure) => (vec![failure.line()], String::new()),
        };
        if problems.is_empty() {
            out::line("OK: every mirror copies within the limit, or stands by")?;
            return Ok(None);
        }
        out::line(&format!("CRITICAL: {}", problems.join("; ")))?;
        // The first partition in each state gives the cause and the advice.
        for state in ALERT_STATES {
            let has_state = |line: &&str| line.split([' ', ',', ';']).nth(1) == Some(state);
            out::lines(lines.lines().find(has_state))?;
        }
        Ok(Some(CRITICAL))
    }

    async fn page(&self, path: &str) -> Result<String, Failure> {
        let address = config::read_admin_address(&self.file)?;
        let answered = timeout(REQUEST_TIMEOUT, get(&address, path)).await;
        let answered = answered.map_err(anyhow::Error::from).flatten();
        let (is_ready, text) = answered.map_err(|error| {
            let what = format!("the mirror process does not respond at {address}");
            let remedy = "start it, or check that it runs with this file";
            Failure::new(
                Exit::Unavailable,
                anyhow::anyhow!("{what}: {}", error.root_cause()),
            )
            .try_this(remedy)
        })?;
        if !is_ready {
            let what = format!(
                "the process is not ready: {}",
                text.trim().replace('\n', "; ")
            );
            return Err(Failure::new(Exit::Unavailable, anyhow::anyhow!(what)));
        }
        Ok(text)
    }
}

/// Returns the alerts that a process's metrics raise.
fn problems(metrics: &str, limit: Period) -> Vec<String> {
    let above = |name: &str, most: f64| {
        let value = metrics.lines().find_map(|line| {
            line.strip_prefix("broker_mirror_")?
                .strip_prefix(name)?
                .strip_prefix(' ')
        });
        value?.parse::<f64>().ok().filter(|value| *value > most)
    };
    let sources = above("failing_sources", 0.0)
        .map(|count| format!("mirrors without their source or their election: {count}"));
    let halted = ALERT_STATES.map(|state| {
        above(&format!("partitions{{state=\"{state}\"}}"), 0.0)
            .map(|count| format!("{state} partitions: {count}"))
    });
    let lag = above("lag_seconds", limit.as_duration().as_secs_f64())
        .map(|seconds| format!("the lag of {seconds:.0} s is above {limit}"));
    [sources, lag].into_iter().chain(halted).flatten().collect()
}

/// Returns whether the process is ready, and one of its pages.
async fn get(address: &str, path: &str) -> anyhow::Result<(bool, String)> {
    let request = http_client(None)?.get(format!("http://{}/{path}", reachable(address)));
    let response = request.header("host", address).send().await?;
    Ok((response.status().is_success(), response.text().await?))
}

/// Replaces a wildcard listen address with the loopback address.
fn reachable(address: &str) -> String {
    match address.rsplit_once(':') {
        Some(("0.0.0.0" | "", port)) => format!("127.0.0.1:{port}"),
        Some(("[::]", port)) => format!("[::1]:{port}"),
        Some(_) | None => address.to_owned(),
    }
}
