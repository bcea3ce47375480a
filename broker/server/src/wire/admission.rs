//! Shares `max_connections` among the listeners.
//!
//! A few slots are reserved for each listener. When no slot is free, the oldest unauthenticated connection is
//! evicted from the listener that has the most. Without SASL, a client's first request counts as
//! authentication.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use broker_common::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::rate_limited::warn_rate_limited;

/// Maximum slots reserved per listener. Reservations never exceed a quarter of all slots.
const KEPT: usize = 16;

/// The connection slots of all listeners.
#[derive(Debug)]
pub(crate) struct Admission {
    limit: usize,
    kept: usize,
    listeners: Mutex<Vec<ListenerConnections>>,
}

/// The connections of one listener, numbered in the order of their arrival.
#[derive(Debug, Clone, Default)]
struct ListenerConnections {
    arrived: u64,
    open: HashSet<u64>,
    /// The unauthenticated connections, each with its cancellation token.
    unknown: BTreeMap<u64, CancellationToken>,
}

/// One connection's slot, released on drop.
#[derive(Debug)]
pub(crate) struct AdmissionPermit {
    admission: Arc<Admission>,
    listener: usize,
    number: u64,
}

impl Admission {
    pub(crate) fn new(limit: usize, listeners: usize) -> Self {
        Self {
            limit,
            kept: KEPT.min(limit / 4 / listeners.max(1)),
            listeners: Mutex::new(vec![ListenerConnections::default(); listeners]),
        }
    }

    /// Finds a slot for a listener's connection. `end` is cancelled if the connection is evicted.
    pub(crate) fn enter(
        self: &Arc<Self>,
        listener: usize,
        end: &CancellationToken,
    ) -> Option<AdmissionPermit> {
        let mut all = self.listeners.lock();
        let taken: usize = all.iter().map(|one| one.open.len().max(self.kept)).sum();
        if taken >= self.limit && all.get(listener)?.open.len() >= self.kept {
            let others = all.iter_mut().enumerate();
            let may_give =
                others.filter(|(index, one)| *index == listener || one.open.len() > self.kept);
            let (_, crowded) = may_give.max_by_key(|(_, one)| one.unknown.len())?;
            let (number, oldest) = crowded.unknown.pop_first()?;
            crowded.open.remove(&number);
            oldest.cancel();
            warn_rate_limited!(
                limit = self.limit,
                "max_connections reached: closing the oldest unauthenticated connection"
            );
        }
        let own = all.get_mut(listener)?;
        own.arrived += 1;
        own.open.insert(own.arrived);
        own.unknown.insert(own.arrived, end.clone());
        Some(AdmissionPermit {
            admission: Arc::clone(self),
            listener,
            number: own.arrived,
        })
    }
}

impl AdmissionPermit {
    /// Marks the connection as authenticated, which protects it from eviction.
    pub(crate) fn confirm(&self) {
        if let Some(own) = self.admission.listeners.lock().get_mut(self.listener) {
            own.unknown.remove(&self.number);
        }
    }
}

impl Drop for AdmissionPermit {
    fn drop(&mut self) {
        if let Some(own) = self.admission.listeners.lock().get_mut(self.listener) {
            own.unknown.remove(&self.number);
            own.open.remove(&self.number);
        }
    }
}
