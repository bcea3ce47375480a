//! Connection limits of the admin endpoint, in total and per address.
//!
//! A new connection evicts the oldest one that has not sent a complete request, so idle connections cannot
//! lock other clients out.

use std::{net::IpAddr, sync::Arc};

use broker_common::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// The connection slots, oldest first.
#[derive(Debug)]
pub(super) struct AdminSlots {
    in_all: usize,
    per_address: usize,
    taken: Mutex<Vec<OccupiedSlot>>,
}

#[derive(Debug)]
struct OccupiedSlot {
    address: IpAddr,
    /// True once the request has arrived.
    has_request: bool,
    evicted: CancellationToken,
    number: u64,
}

/// One connection's slot, released on drop.
#[derive(Debug)]
pub(super) struct AdminPermit {
    slots: Arc<AdminSlots>,
    number: u64,
    /// Cancelled when the connection is evicted.
    pub(super) evicted: CancellationToken,
}

impl AdminSlots {
    pub(super) fn new(in_all: usize, per_address: usize) -> Self {
        Self {
            in_all,
            per_address,
            taken: Mutex::default(),
        }
    }

    /// Returns a slot for a connection from this address, or `None` if none is free or can be evicted.
    pub(super) fn enter(self: &Arc<Self>, address: IpAddr) -> Option<AdminPermit> {
        let address = address.to_canonical();
        let mut taken = self.taken.lock();
        let of_address = taken.iter().filter(|one| one.address == address).count();
        if of_address >= self.per_address {
            evict(&mut taken, |one| one.address == address)?;
        } else if taken.len() >= self.in_all {
            evict(&mut taken, |_| true)?;
        }
        let number = taken.last().map_or(0, |last| last.number + 1);
        let evicted = CancellationToken::new();
        taken.push(OccupiedSlot {
            address,
            has_request: false,
            evicted: evicted.clone(),
            number,
        });
        Some(AdminPermit {
            slots: Arc::clone(self),
            number,
            evicted,
        })
    }
}

/// Evicts the oldest connection that has no request and matches `may`. Returns `None` if there is none.
fn evict(taken: &mut Vec<OccupiedSlot>, may: impl Fn(&OccupiedSlot) -> bool) -> Option<()> {
    let oldest = taken.iter().position(|one| !one.has_request && may(one))?;
    taken.remove(oldest).evicted.cancel();
    Some(())
}

impl AdminPermit {
    /// Marks the request as received, which protects the connection from eviction.
    pub(super) fn has_request(&self) {
        let mut taken = self.slots.taken.lock();
        if let Some(taken) = taken.iter_mut().find(|one| one.number == self.number) {
            taken.has_request = true;
        }
    }
}

impl Drop for AdminPermit {
    fn drop(&mut self) {
        let mut taken = self.slots.taken.lock();
        taken.retain(|one| one.number != self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    #[test]
    fn the_oldest_without_a_request_gives_way() {
        let slots = Arc::new(AdminSlots::new(3, 3));
        let first = slots.enter(address(1)).unwrap();
        let second = slots.enter(address(2)).unwrap();
        let third = slots.enter(address(3)).unwrap();
        first.has_request();
        let fourth = slots.enter(address(4)).unwrap();
        assert!(second.evicted.is_cancelled() && !first.evicted.is_cancelled());
        third.has_request();
        fourth.has_request();
        assert!(slots.enter(address(5)).is_none(), "all are at work");
        drop(third);
        // An evicted connection has no slot to release.
        drop(second);
        assert!(slots.enter(address(5)).is_some());
    }

    #[test]
    fn each_address_has_its_own_connection_limit() {
        let slots = Arc::new(AdminSlots::new(3, 2));
        let other = slots.enter(address(2)).unwrap();
        let first = slots.enter(address(1)).unwrap();
        let second = slots.enter("::ffff:10.0.0.1".parse().unwrap()).unwrap();
        let third = slots.enter(address(1)).unwrap();
        assert!(first.evicted.is_cancelled(), "the oldest of the same");
        assert!(!other.evicted.is_cancelled());
        second.has_request();
        third.has_request();
        assert!(slots.enter(address(1)).is_none());
        drop((first, second, third, other));
        assert!(slots.taken.lock().is_empty());
    }
}
