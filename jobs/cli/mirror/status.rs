//! `logferry mirror status`

use std::path::PathBuf;
use std::time::Duration;

use broker_registry::client::http_client;
use clap::Args;
use loader_pipeline::error::Exit;
use tokio::time::timeout;

use crate::cli::out;
use crate::config;
use crate::failure::{Failure, Outcome};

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
}

impl MirrorStatus {
    pub(super) async fn run(self) -> Outcome {
        let address = config::read_admin_address(&self.file)?;
        let answered = timeout(REQUEST_TIMEOUT, get(&address)).await;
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
        if text.is_empty() {
            out::line("the process runs no mirrors")?;
        } else {
            out::lines(text.trim_end().lines())?;
        }
        Ok(None)
    }
}

/// Returns whether the process is ready, and its page about the mirrors.
async fn get(address: &str) -> anyhow::Result<(bool, String)> {
    let request = http_client(None)?.get(format!("http://{}/mirrors", reachable(address)));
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
