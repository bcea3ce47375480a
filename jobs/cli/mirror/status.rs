//! `logferry mirror status`

mod verdict;

use std::path::PathBuf;
use std::time::Duration;

use broker_common::quantity::Period;
use broker_registry::client::http_client;
use clap::Args;
use loader_job::HealthProblem;
use loader_pipeline::error::Exit;
use serde_json::json;
use tokio::time::timeout;

use crate::cli::out;
use crate::cli::status::CRITICAL;
use crate::config;
use crate::failure::{Failure, Outcome};

/// The timeout for the mirror process's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Say whether the mirrors work, name each problem with its remedy, and show the progress of each partition.
///
/// Queries the broker or `logferry mirror` process at the file's admin address (`broker.admin_listen` or
/// `admin.listen`). Exits with 69 if the process does not respond.
#[derive(Debug, Args)]
pub(super) struct MirrorStatus {
    /// Configuration file of the running process.
    file: PathBuf,
    /// Print only the verdict, and exit with 2 on a critical problem or a lag above this, such as 5m.
    #[arg(long, value_name = "PERIOD")]
    max_lag: Option<Period>,
    /// Print the verdict and the problems as JSON.
    #[arg(long)]
    json: bool,
}

impl MirrorStatus {
    pub(super) async fn run(self) -> Outcome {
        // A process that has not reached its target has only empty metrics.
        let pages =
            async { Ok::<_, Failure>((self.page("mirrors").await?, self.page("metrics").await?)) };
        let (problems, lines) = match pages.await {
            Ok((lines, metrics)) => (verdict::problems(&lines, &metrics, self.max_lag), lines),
            Err(failure) => {
                self.print(&[verdict::of_unreachable(&failure)], "")?;
                return self.max_lag.map(|_| Some(CRITICAL)).ok_or(failure);
            }
        };

        self.print(&problems, &lines)?;
        let fails = self.max_lag.is_some() && problems.iter().any(HealthProblem::is_critical);
        Ok(fails.then_some(CRITICAL))
    }

    fn print(&self, problems: &[HealthProblem], lines: &str) -> std::io::Result<()> {
        if self.json {
            let severity = problems.iter().map(|problem| problem.severity).max();
            return out::json(&json!({"severity": severity, "problems": problems}));
        }

        // A monitor takes everything after a bar for performance data.
        let line = |problem: &HealthProblem| problem.to_string().replace('|', "/");
        let (critical, warnings): (Vec<_>, Vec<_>) =
            problems.iter().partition(|problem| problem.is_critical());

        out::line(&match critical.as_slice() {
            [] if lines.is_empty() => "OK: the process runs no mirrors".to_owned(),
            [] if self.max_lag.is_none() => "OK: every mirror copies, or stands by".to_owned(),
            [] => "OK: every mirror copies within the limit, or stands by".to_owned(),
            [only] => format!("CRITICAL: {}", line(only)),
            [first, more @ ..] => format!("CRITICAL: {}; and {} more", line(first), more.len()),
        })?;
        out::lines(critical.into_iter().skip(1).map(line))?;
        out::lines(
            warnings
                .into_iter()
                .map(|problem| format!("warning: {}", line(problem))),
        )?;

        if self.max_lag.is_none() && !lines.is_empty() {
            out::line("")?;
            out::lines(lines.lines())?;
        }
        Ok(())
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
