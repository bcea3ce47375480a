//! Bounds on connections and on the bodies that they hold.
//!
//! Nobody waits for room. At a bound, the connection that has kept the registry waiting longest is closed, so a slow
//! client costs only itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use broker_common::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// The limit on open connections.
const MAX_CONNECTIONS: usize = 1_024;
/// The limit on the large bodies of all requests and responses. A single response may exceed it.
const MAX_HELD_BYTES: usize = 64 << 20;
/// The size up to which a body is not counted, because the limit on connections bounds it.
const SMALL_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Connections {
    table: Mutex<ConnectionTable>,
}

#[derive(Default)]
struct ConnectionTable {
    open: HashMap<u64, ConnectionEntry>,
    next_number: u64,
    held_bytes: usize,
}

struct ConnectionEntry {
    /// The time since which it is the client's turn; `None` while the registry works on its request.
    waiting_since: Option<Instant>,
    held_bytes: usize,
    closed: CancellationToken,
}

/// A connection's place, until it is dropped.
pub(super) struct ConnectionPermit {
    connections: Arc<Connections>,
    number: u64,
    /// Cancelled when the connection must make room.
    pub(super) closed: CancellationToken,
}

/// A body that counts towards the limit, until it is dropped.
pub(super) struct AccountedBody {
    permit: Arc<ConnectionPermit>,
    bytes: Vec<u8>,
    counted: usize,
}

impl Connections {
    /// Returns `None` if the registry is working on a request of every connection.
    pub(super) fn admit(self: &Arc<Self>) -> Option<ConnectionPermit> {
        let mut table = self.table.lock();
        if table.open.len() >= MAX_CONNECTIONS && !table.close_slowest(|_, _| true) {
            return None;
        }
        let (number, closed) = (table.next_number, CancellationToken::new());
        table.next_number += 1;
        let entry = ConnectionEntry {
            waiting_since: Some(Instant::now()),
            held_bytes: 0,
            closed: closed.clone(),
        };
        table.open.insert(number, entry);
        Some(ConnectionPermit {
            connections: Arc::clone(self),
            number,
            closed,
        })
    }
}

impl ConnectionTable {
    /// Returns false if no candidate is waiting for its client.
    fn close_slowest(&mut self, is_candidate: impl Fn(u64, &ConnectionEntry) -> bool) -> bool {
        let candidates = self
            .open
            .iter()
            .filter(|(number, entry)| is_candidate(**number, entry));
        let slowest = candidates
            .filter_map(|(number, entry)| Some((entry.waiting_since?, *number)))
            .min();
        slowest.inspect(|(_, number)| self.close(*number)).is_some()
    }

    fn close(&mut self, number: u64) {
        if let Some(entry) = self.open.remove(&number) {
            self.held_bytes -= entry.held_bytes;
            entry.closed.cancel();
        }
    }
}

impl ConnectionPermit {
    /// Notes whose turn it is.
    pub(super) fn set_working(&self, is_working: bool) {
        if let Some(entry) = self.connections.table.lock().open.get_mut(&self.number) {
            entry.waiting_since = (!is_working).then(Instant::now);
        }
    }

    pub(super) fn empty_body(self: &Arc<Self>) -> AccountedBody {
        AccountedBody {
            permit: Arc::clone(self),
            bytes: Vec::new(),
            counted: 0,
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.connections.table.lock().close(self.number);
    }
}

impl AccountedBody {
    /// Appends bytes. Returns false if the requests that the registry is working on leave no room for them.
    pub(super) fn append(&mut self, more: &[u8]) -> bool {
        let size = self.bytes.len() + more.len();
        if size > SMALL_BYTES {
            let (mut table, own) = (self.permit.connections.table.lock(), self.permit.number);
            let added = size - self.counted;
            let is_full = |table: &ConnectionTable| {
                table.held_bytes > 0 && table.held_bytes + added > MAX_HELD_BYTES
            };
            while is_full(&table) {
                if !table.close_slowest(|number, entry| number != own && entry.held_bytes > 0) {
                    return false;
                }
            }
            let Some(entry) = table.open.get_mut(&own) else {
                return false;
            };
            entry.held_bytes += added;
            table.held_bytes += added;
            self.counted = size;
        }
        self.bytes.extend_from_slice(more);
        true
    }
}

impl AsRef<[u8]> for AccountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for AccountedBody {
    fn drop(&mut self) {
        let mut table = self.permit.connections.table.lock();
        if let Some(entry) = table.open.get_mut(&self.permit.number) {
            entry.held_bytes -= self.counted;
            table.held_bytes -= self.counted;
        }
    }
}
