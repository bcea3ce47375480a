//! Accepts connections within the limits and spawns a task for each.
//!
//! All listeners share the total and per-address limits. Setup such as the TLS handshake runs in the
//! connection's task, so a slow client does not delay others.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use broker_common::sync::Mutex;
use prometheus::IntGauge;
use tokio::{
    net::TcpListener,
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::debug;

use crate::{
    admin::{Admin, AdminHosts, Health},
    cluster::zookeeper::Endpoint,
    config::{BrokerConfig, security::ListenerConfig},
    error::Error,
    rate_limited::warn_rate_limited,
    shared::Shared,
    wire::{
        admission::Admission,
        connection::{self, AcceptedSocket},
    },
};

/// Pause after a failed accept, which is mostly the process out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A broker's bound listeners, `listen` first, and its admin endpoint, which serves until this is dropped.
#[derive(Debug)]
pub struct Listeners {
    sockets: Vec<(Arc<ListenerConfig>, TcpListener)>,
    admin: Option<Admin<Health>>,
}

impl Listeners {
    /// Opens the configured listeners. Port 0 takes a free one.
    ///
    /// # Errors
    /// [`Error::Listen`] if an address is in use or not local.
    pub async fn open(config: &BrokerConfig) -> Result<Self, Error> {
        let mut open = Vec::new();
        let keys = config.addresses();
        for (listener, (key, ..)) in config.all_listeners().into_iter().zip(keys) {
            let address = listener.listen.clone();
            let bound = TcpListener::bind(&address).await;
            let failed = |source| Error::Listen {
                key,
                address,
                source,
            };
            let socket = bound.map_err(failed)?;
            open.push((Arc::new(listener), socket));
        }
        let admin = match &config.admin_listen {
            Some(address) => {
                let health = Arc::new(Health::default());
                let hosts = AdminHosts::of_broker(config);
                Some(Admin::bind_for("broker.admin_listen", address, hosts, health).await?)
            }
            None => None,
        };
        Ok(Self {
            sockets: open,
            admin,
        })
    }

    /// Returns the address of the admin endpoint, if any.
    pub fn admin_addr(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|admin| admin.address)
    }

    /// Returns the listeners as other brokers hand them out.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        let each = self.sockets.iter().filter_map(|(listener, socket)| {
            let (host, _) = listener.listen.rsplit_once(':')?;
            let bound = format!("{host}:{}", socket.local_addr().ok()?.port());
            Some(Endpoint {
                name: listener.name.clone(),
                protocol: listener.protocol.name(),
                address: listener.advertised.clone().unwrap_or(bound),
            })
        });
        each.collect()
    }

    /// Takes the admin endpoint, which serves until dropped.
    pub(crate) fn take_admin(&mut self) -> Option<Admin<Health>> {
        self.admin.take()
    }

    /// Returns the address of the first listener, `listen`.
    ///
    /// # Errors
    /// The OS error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        let first = self.sockets.first().ok_or(io::ErrorKind::NotFound)?;
        first.1.local_addr()
    }

    /// Returns each listener's name and address.
    pub fn addresses(&self) -> Vec<(String, SocketAddr)> {
        let each = self.sockets.iter().filter_map(|(listener, socket)| {
            let address = socket.local_addr().ok()?;
            Some((listener.name.clone(), address))
        });
        each.collect()
    }
}

/// Accepts on all listeners until `stop`. Connections run in `tasks`; they end after their current request at
/// `stop`, or immediately at `abort`.
pub(crate) async fn run(
    shared: &Arc<Shared>,
    listeners: Listeners,
    tasks: &TaskTracker,
    stop: &CancellationToken,
    abort: &CancellationToken,
) {
    let accepting = TaskTracker::new();
    let places = Arc::new(Semaphore::new(shared.max_connections));
    let addresses = Arc::new(ConnectionsByAddress::new(
        shared.config.max_connections_per_address,
    ));
    let admission = Arc::new(Admission::new(
        shared.max_connections,
        listeners.sockets.len(),
    ));
    for (index, (listener, socket)) in listeners.sockets.into_iter().enumerate() {
        let acceptor = Acceptor {
            shared: Arc::clone(shared),
            listener,
            index,
            admission: Arc::clone(&admission),
            places: Arc::clone(&places),
            addresses: Arc::clone(&addresses),
            tasks: tasks.clone(),
            stop: stop.clone(),
            abort: abort.clone(),
        };
        accepting.spawn(acceptor.run(socket));
    }
    accepting.close();
    accepting.wait().await;
}

/// The accept loop of one listener.
struct Acceptor {
    shared: Arc<Shared>,
    listener: Arc<ListenerConfig>,
    /// The number of the listener in `admission`.
    index: usize,
    admission: Arc<Admission>,
    /// Counts sockets until they are closed.
    places: Arc<Semaphore>,
    addresses: Arc<ConnectionsByAddress>,
    tasks: TaskTracker,
    stop: CancellationToken,
    abort: CancellationToken,
}

impl Acceptor {
    async fn run(self, socket: TcpListener) {
        loop {
            let accepted = tokio::select! {
                () = self.stop.cancelled() => return,
                accepted = socket.accept() => accepted,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    warn_rate_limited!(
                        error = &error as &dyn std::error::Error,
                        "cannot accept connections"
                    );
                    if !concerns_one_connection(&error) {
                        tokio::time::sleep(ACCEPT_BACKOFF).await;
                    }
                    continue;
                }
            };
            let metrics = &self.shared.metrics;
            let Some(of_address) = self.addresses.enter(peer.ip()) else {
                metrics.events.above_address_limit.inc();
                warn_rate_limited!(
                    limit = self.addresses.limit, %peer,
                    "connection rejected: max_connections_per_address reached"
                );
                continue;
            };
            let end = self.abort.child_token();
            let Some(ticket) = self.admission.enter(self.index, &end) else {
                metrics.events.above_limit.inc();
                let limit = self.shared.max_connections;
                warn_rate_limited!(limit, %peer, "connection rejected: max_connections reached");
                continue;
            };
            // Waits only for an evicted connection to close its socket.
            let Ok(place) = Arc::clone(&self.places).acquire_owned().await else {
                return;
            };
            metrics.events.accepted.inc();
            metrics.events.connections.inc();
            let place = ConnectionPermit {
                open: metrics.events.connections.clone(),
                _all: place,
                _of_address: of_address,
            };
            let accepted = AcceptedSocket {
                socket: stream,
                peer,
                listener: Arc::clone(&self.listener),
                ticket,
            };
            self.serve(accepted, place, end);
        }
    }

    fn serve(&self, accepted: AcceptedSocket, place: ConnectionPermit, end: CancellationToken) {
        let peer = accepted.peer;
        let connection = connection::run(Arc::clone(&self.shared), accepted, self.stop.clone());
        self.tasks.spawn(async move {
            let ended = end.run_until_cancelled(connection).await;
            match ended {
                Some(Err(reason)) => debug!(%peer, %reason, "connection closed"),
                Some(Ok(())) | None => debug!(%peer, "connection closed"),
            }
            drop(place);
        });
    }
}

/// A connection's slot, released when it ends.
#[derive(Debug)]
struct ConnectionPermit {
    open: IntGauge,
    _all: OwnedSemaphorePermit,
    _of_address: OfAddress,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.open.dec();
    }
}

/// Open connections per address. Holds no more entries than there are connections.
#[derive(Debug)]
struct ConnectionsByAddress {
    limit: usize,
    open: Mutex<HashMap<IpAddr, usize>>,
}

/// One connection's slot within its address's limit.
#[derive(Debug)]
struct OfAddress {
    addresses: Arc<ConnectionsByAddress>,
    address: IpAddr,
}

impl ConnectionsByAddress {
    fn new(limit: Option<usize>) -> Self {
        Self {
            limit: limit.unwrap_or(usize::MAX),
            open: Mutex::default(),
        }
    }

    /// Takes a slot if one is free. IPv4-mapped IPv6 addresses count as IPv4.
    fn enter(self: &Arc<Self>, address: IpAddr) -> Option<OfAddress> {
        let address = address.to_canonical();
        let mut open = self.open.lock();
        let count = open.entry(address).or_default();
        if *count >= self.limit {
            return None;
        }
        *count += 1;
        Some(OfAddress {
            addresses: Arc::clone(self),
            address,
        })
    }
}

impl Drop for OfAddress {
    fn drop(&mut self) {
        let mut open = self.addresses.open.lock();
        if let Some(count) = open.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.address);
            }
        }
    }
}

/// Returns true if the error only concerns a client that disconnected while in the backlog.
fn concerns_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_of_an_address_are_given_back_and_nothing_is_remembered() {
        let addresses = Arc::new(ConnectionsByAddress::new(Some(2)));
        let (one, other) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let first = addresses.enter(one);
        let mapped = addresses.enter("::ffff:10.0.0.1".parse().unwrap());
        assert!(first.is_some() && mapped.is_some());
        assert!(addresses.enter(one).is_none());
        assert!(addresses.enter(other).is_some());
        drop(first);
        let again = addresses.enter(one);
        assert!(again.is_some());
        drop((mapped, again));
        assert!(addresses.open.lock().is_empty());
    }
}
