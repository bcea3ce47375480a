//! Connections by address: shared ones for short calls and producing, leased ones for long polls.
//!
//! A broker processes one request per connection at a time, so a fetch that waits for data would block all
//! later calls. Each range therefore leases a dedicated connection.

use std::collections::HashMap;
use std::sync::Arc;

use broker_common::sync::Mutex;

use crate::connection::{Connection, ConnectionSettings};
use crate::error::Result;
use crate::single_flight::SingleFlight;
use crate::tasks::TaskSpawner;

/// Idle leased connections kept per address. An audit reads this many topics at a time.
const IDLE_KEPT: usize = 16;

/// Shared produce connections per broker; partitions are spread over them.
const PRODUCE_SHARDS: usize = 4;

/// The purpose of a shared connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ConnectionPurpose {
    /// Short calls.
    Control,
    /// Produce requests of the partitions of one shard.
    Produce(usize),
}

impl ConnectionPurpose {
    pub(crate) fn produce(partition: i32) -> Self {
        Self::Produce(usize::try_from(partition).unwrap_or(0) % PRODUCE_SHARDS)
    }
}

/// A shared connection, if there is one.
#[derive(Debug, Default)]
struct ConnectionSlot {
    /// Serializes the callers that try to open the connection.
    turns: SingleFlight,
    connection: Mutex<Option<Arc<Connection>>>,
}

impl ConnectionSlot {
    fn healthy(&self) -> Option<Arc<Connection>> {
        let connection = self.connection.lock().clone();
        connection.filter(|connection| connection.is_healthy())
    }

    fn keep(&self, connection: &Arc<Connection>) {
        *self.connection.lock() = Some(Arc::clone(connection));
    }
}

type ConnectionSlots = HashMap<(Arc<str>, ConnectionPurpose), Arc<ConnectionSlot>>;

#[derive(Debug)]
pub(crate) struct ConnectionPool {
    settings: ConnectionSettings,
    tasks: TaskSpawner,
    shared: Mutex<ConnectionSlots>,
    idle: Mutex<HashMap<Arc<str>, Vec<Connection>>>,
}

impl ConnectionPool {
    pub(crate) fn new(settings: ConnectionSettings, tasks: TaskSpawner) -> Self {
        Self {
            settings,
            tasks,
            shared: Mutex::default(),
            idle: Mutex::default(),
        }
    }

    /// Returns the shared connection, reopening it if it is poisoned. Concurrent callers share the attempt
    /// and its failure. Cancel safe.
    pub(crate) async fn shared(
        &self,
        address: &Arc<str>,
        purpose: ConnectionPurpose,
    ) -> Result<Arc<Connection>> {
        let slot = {
            let mut slots = self.shared.lock();
            Arc::clone(slots.entry((Arc::clone(address), purpose)).or_default())
        };
        if let Some(connection) = slot.healthy() {
            return Ok(connection);
        }
        let open = async {
            if let Some(connection) = slot.healthy() {
                return Ok(connection);
            }
            let opened = Connection::open(Arc::clone(address), &self.settings, &self.tasks).await?;
            let connection = Arc::new(opened);
            slot.keep(&connection);
            Ok(connection)
        };
        // Boxed to keep this large, rarely used future out of every call's future.
        slot.turns.take(Box::pin(open)).await
    }

    /// Returns the size that a fetch from this broker should have.
    pub(crate) fn fetch_bytes(&self, address: &str) -> usize {
        self.settings.fetch_sizes.of(address)
    }

    /// Leases a connection for exclusive use. Return it with [`give_back`](Self::give_back).
    pub(crate) async fn lease(&self, address: &Arc<str>) -> Result<Connection> {
        let idle = {
            let mut idle = self.idle.lock();
            let connections = idle.get_mut(address);
            connections.and_then(|connections| {
                connections.retain(Connection::is_healthy);
                connections.pop()
            })
        };
        match idle {
            Some(connection) => Ok(connection),
            None => Connection::open(Arc::clone(address), &self.settings, &self.tasks).await,
        }
    }

    /// Keeps a leased connection for reuse if it has no pending calls.
    pub(crate) fn give_back(&self, connection: Connection) {
        if !connection.is_idle() {
            return;
        }
        connection.free_buffers();
        let mut idle = self.idle.lock();
        let connections = idle.entry(Arc::clone(connection.address())).or_default();
        if connections.len() < IDLE_KEPT {
            connections.push(connection);
        }
    }
}
