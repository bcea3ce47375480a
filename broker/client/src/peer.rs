//! Raw requests to brokers at known addresses, for a broker that talks to the others in its cluster.

use std::sync::Arc;
use std::time::Duration;

use broker_protocol::messages::Request;

use crate::config::ClientConfig;
use crate::connection::{Connection, ConnectionSettings};
use crate::error::Result;
use crate::tasks::TaskSpawner;
use crate::versions::ANY;

/// Opens connections with one set of settings. It needs no metadata and never retries.
#[derive(Debug)]
pub struct Dialer {
    settings: ConnectionSettings,
    tasks: TaskSpawner,
}

/// A connection to one broker. Dropping it closes the socket.
#[derive(Debug)]
pub struct Peer(Connection);

impl Dialer {
    /// Reads the certificates and credentials of `config`, and ignores its bootstrap list. Cancel safe.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`](crate::Error::InvalidConfig) and other security errors.
    pub async fn new(config: &ClientConfig) -> Result<Self> {
        Ok(Self {
            settings: ConnectionSettings::of(config).await?,
            tasks: TaskSpawner::new(),
        })
    }

    /// Connects to `host:port` and authenticates. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Unreachable`](crate::Error::Unreachable) and other connection errors.
    pub async fn dial(&self, address: &str) -> Result<Peer> {
        let opened = Connection::open(Arc::from(address), &self.settings, &self.tasks);
        opened.await.map(Peer)
    }
}

impl Peer {
    /// Sends a request in the newest common version and waits up to `limit` for the response. Cancel safe.
    ///
    /// # Errors
    /// Connection errors, after which the caller dials again. Error codes are in the response.
    pub async fn call<R>(&self, request: R, limit: Duration) -> Result<R::Response>
    where
        R: Request + Send + Sync,
    {
        self.0.call(&ANY, limit, |_| request).await
    }
}
