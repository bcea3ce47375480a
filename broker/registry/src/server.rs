//! A registry with Confluent's REST interface, whose only storage is a topic in Confluent's record format.
//!
//! ```text
//! request ─► http ─► api: catalog and request ─► answer, and the records that a change needs
//!                      ▲                                        │
//!                   catalog ◄── journal: read ◄── topic ◄── journal: append
//! ```
//! The catalog changes only by reading the topic, so a restart gives the same state. A change is answered once it
//! has been read back. Each request works on a snapshot of the catalog, so reads do not wait for a change.

mod access;
mod api;
mod catalog;
mod connections;
mod content;
mod contract;
mod http;
mod ids;
mod journal;
mod records;
#[cfg(test)]
mod tests;
mod topic;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, ClientConfig};
use broker_common::causes::in_full;
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::journal::Journal;
pub use tokio_rustls::TlsAcceptor;

pub use self::access::{AccessControl, Caller, Denial};
pub use self::ids::RegisteredIds;

/// The default address.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:8081";
/// The default topic.
pub const DEFAULT_TOPIC: &str = "_schemas";

/// The reason that a registry cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The address is in use or not local.
    #[error("the registry cannot listen on {address}")]
    Listen {
        /// The address.
        address: String,
        /// The cause.
        source: std::io::Error,
    },
    /// The topic could lose or reorder schemas.
    #[error("the registry cannot use topic {topic}: {problem}")]
    Topic {
        /// The topic.
        topic: TopicName,
        /// Its fault.
        problem: String,
    },
    /// The brokers failed.
    #[error(transparent)]
    Brokers(#[from] broker_client::Error),
}

/// A registry that has its address, and does not answer yet.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    access: Option<Arc<dyn AccessControl>>,
    /// The replicas of a new topic, for a registry that starts together with its cluster.
    replicas: Option<usize>,
}

impl Server {
    /// Binds the address; port 0 picks a free port.
    ///
    /// # Errors
    /// [`Error::Listen`].
    pub async fn bind(address: &str) -> Result<Self, Error> {
        let failed = |source| Error::Listen {
            address: address.to_owned(),
            source,
        };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self {
            listener,
            address,
            access: None,
            replicas: None,
        })
    }

    /// Secures the registry. Without this, it speaks plain HTTP and everybody may do everything.
    #[must_use]
    pub fn with_access_control(mut self, access: impl AccessControl + 'static) -> Self {
        self.access = Some(Arc::new(access));
        self
    }

    /// Makes the registry wait for a cluster that is starting: for its topic's leader, or for enough brokers to create
    /// the topic with so many replicas.
    #[must_use]
    pub const fn waiting_for_cluster(mut self, replicas: usize) -> Self {
        self.replicas = Some(replicas);
        self
    }

    async fn open(&self, brokers: &ClientConfig, topic: &TopicName) -> Result<Journal, Error> {
        let mut logged = String::new();
        let mut first_found = None;
        loop {
            let opened = async {
                let client = Client::connect(brokers.clone()).await?;
                // In place of a lost topic, an empty one would give out its ids again.
                if first_found.is_none() {
                    topic::prepare(&client, topic, self.replicas).await?;
                }
                match topic::reason_to_wait(&client, topic, &mut first_found).await? {
                    Some(reason) => Ok(Err(reason)),
                    None => Journal::open(client, topic.clone()).await.map(Ok),
                }
            };
            let error = match opened.await {
                Ok(Ok(journal)) => return Ok(journal),
                Ok(Err(reason)) => format!("topic {topic} {reason}"),
                Err(Error::Brokers(error)) if self.replicas.is_some() => in_full(&error),
                Err(error) => return Err(error),
            };
            if error != logged {
                tracing::warn!(error, "the registry cannot use its topic yet, retrying");
            }
            logged = error;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// The bound address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Creates or reads the topic, then answers requests until `stop`. Requests wait until the topic is read.
    ///
    /// # Errors
    /// The topic cannot be read at the start, other than because it is offline. Later trouble with the brokers fails only
    /// single requests.
    pub fn serve(
        self,
        brokers: ClientConfig,
        topic: TopicName,
        stop: CancellationToken,
    ) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let serving = async {
                let journal = Arc::new(self.open(&brokers, &topic).await?);
                tracing::info!(address = %self.address, "serving the schema registry");
                tokio::join!(
                    journal.follow(),
                    http::serve(self.listener, &journal, self.access)
                );
                Ok(())
            };
            stop.run_until_cancelled(serving).await.unwrap_or(Ok(()))
        })
    }
}
