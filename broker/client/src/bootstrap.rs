//! A client's first contact with its cluster.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use broker_common::causes::in_full;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tracing::{debug, warn};

use crate::backoff::WarnThrottle;
use crate::client::Client;
use crate::error::{ErrorKind, Result};
use crate::pool::ConnectionPurpose;

/// The longest time for which one address is tried alone.
const HEAD_START: Duration = Duration::from_secs(1);

impl Client {
    /// Reads the cluster's metadata from a bootstrap broker, and retries for up to `limit`.
    pub(crate) async fn bootstrap(&self, limit: Duration) -> Result<()> {
        let end = Instant::now() + limit;
        let mut delays = self.policy().delays();
        let mut warn_throttle = WarnThrottle::default();
        let mut last = self.unreachable(Arc::new(io::ErrorKind::TimedOut.into()));
        loop {
            let attempt = async {
                self.prefer_responsive_broker().await?;
                self.ask_metadata(Some(&[])).await
            };
            let error = match timeout_at(end, attempt).await {
                Err(_) => return Err(last),
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) if error.kind() != ErrorKind::Retriable => return Err(error),
                Ok(Err(error)) => error,
            };

            debug!(%error, "no bootstrap broker is reachable, retrying");
            if warn_throttle.is_due() {
                let error = in_full(&error);
                warn!(error, "still failing, retrying");
            }
            last = error;

            let next = Instant::now() + delays.next();
            if next >= end {
                return Err(last);
            }
            sleep_until(next).await;
        }
    }

    /// Connects to the first bootstrap broker that responds, so that the next request goes to it.
    ///
    /// A machine that is switched off does not refuse a connection, and waiting for it would use up the whole timeout.
    /// Each address therefore gets only a head start, after which the next one is tried beside it.
    async fn prefer_responsive_broker(&self) -> Result<()> {
        let state = &self.inner;
        let count = u32::try_from(state.bootstrap.len()).unwrap_or(u32::MAX);
        let head_start = HEAD_START.min(state.config.connect_timeout / count.max(1));

        let mut untried = state.bootstrap.iter();
        let mut attempts = FuturesUnordered::new();
        let mut last = None;
        loop {
            if let Some(address) = untried.next() {
                attempts.push(async move {
                    let opened = state.pool.shared(address, ConnectionPurpose::Control);
                    (address, opened.await)
                });
            }

            match timeout(head_start, attempts.next()).await {
                Ok(Some((address, Ok(_)))) => {
                    state.metadata.prefer(address);
                    return Ok(());
                }
                Ok(Some((address, Err(error)))) => {
                    debug!(%address, %error, "broker did not respond, trying the next one");
                    last = Some(error);
                }
                Ok(None) => return Err(self.none_responded(last)),
                Err(_) => {}
            }
        }
    }
}
