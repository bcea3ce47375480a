//! `logferry mirror status`

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt as _, Empty};
use hyper::{Request, StatusCode, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use loader_pipeline::error::Exit;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cli::out;
use crate::config;
use crate::failure::{Failure, Outcome};

/// The timeout for the mirror process's response.
const PATIENCE: Duration = Duration::from_secs(10);

/// Show the progress of each partition, and the reason if one has stalled.
///
/// Queries the broker or `logferry mirror` process at the file's admin address (`broker.admin_listen` or
/// `admin.listen`). Exits with 69 if the process does not respond.
#[derive(Debug, Args)]
pub(super) struct Status {
    /// Configuration file of the running process.
    file: PathBuf,
}

impl Status {
    pub(super) async fn run(self) -> Outcome {
        let address = config::read_admin_address(&self.file)?;
        let answered = timeout(PATIENCE, get(&address, "/mirrors")).await;
        let answered = answered.map_err(anyhow::Error::from).flatten();
        let (status, text) = answered.map_err(|error| {
            let what = format!("the mirror process does not respond at {address}");
            let remedy = "start it, or check that it runs with this file";
            Failure::new(Exit::Unavailable, error.context(what)).try_this(remedy)
        })?;
        if status != StatusCode::OK {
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

/// Fetches a path from an admin address.
async fn get(address: &str, path: &str) -> anyhow::Result<(StatusCode, String)> {
    let stream = TcpStream::connect(reachable(address)).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::get(path).header(header::HOST, address);
    let request = request.body(Empty::<Bytes>::new())?;
    let answer = async move {
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        let text = String::from_utf8(body.into()).context("the response is not text")?;
        Ok((status, text))
    };
    let (answered, served) = tokio::join!(answer, connection);
    served?;
    answered
}

/// Replaces a wildcard listen address with the loopback address.
fn reachable(address: &str) -> String {
    match address.rsplit_once(':') {
        Some(("0.0.0.0" | "", port)) => format!("127.0.0.1:{port}"),
        Some(("[::]", port)) => format!("[::1]:{port}"),
        Some(_) | None => address.to_owned(),
    }
}
