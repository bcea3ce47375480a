//! Requests to other brokers that a client's request waits for.
//!
//! A broker answers the requests of a connection in order, so each call has a connection to itself. Each API has its
//! own connections: adding a partition waits for markers, and must not use up the connections that markers need.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use broker_client::{Dialer, Peer};
use broker_common::{causes::in_full, sync::Mutex};
use broker_protocol::{
    ErrorCode,
    messages::{Message as _, Request},
};
use broker_replication::BrokerId;
use tokio::{sync::Semaphore, time::timeout};

use super::Member;
use crate::rate_limited::warn_rate_limited;

/// The maximum number of connections to one broker for one API.
const CONNECTIONS: usize = 8;

/// The connections to other brokers, by address and API key.
#[derive(Debug, Default)]
pub(super) struct Peers {
    pub(super) dialer: OnceLock<Arc<Dialer>>,
    lines: Mutex<HashMap<(String, i16), Arc<PeerPool>>>,
}

#[derive(Debug)]
struct PeerPool {
    idle: Mutex<Vec<Peer>>,
    permits: Semaphore,
}

impl Member {
    /// Sends a request to another broker. Logs a failure and returns `None`; the request may have taken effect. Cancel
    /// safe.
    pub(crate) async fn call<R: Request>(
        &self,
        broker: BrokerId,
        request: R,
        limit: Duration,
    ) -> Option<R::Response> {
        let (dialer, address) = (
            self.peers.dialer.get()?,
            self.address_of(&self.view(), broker)?,
        );
        let new = || {
            Arc::new(PeerPool {
                idle: Mutex::default(),
                permits: Semaphore::new(CONNECTIONS),
            })
        };
        let line = {
            let mut lines = self.peers.lines.lock();
            Arc::clone(
                lines
                    .entry((address.clone(), R::API_KEY))
                    .or_insert_with(new),
            )
        };
        let idle = || line.idle.lock();
        let _place = timeout(limit, line.permits.acquire()).await.ok()?.ok()?;
        let call = Box::pin(async {
            let known = idle().pop();
            let peer = match known {
                Some(peer) => peer,
                None => dialer.dial(&address).await?,
            };
            peer.call(request, limit)
                .await
                .inspect(|_| idle().push(peer))
        });
        // A broker that has stopped answering leaves the view long before the limit.
        let mut views = self.views();
        let called = tokio::select! {
            called = call => called,
            () = async { drop(views.wait_for(|view| !view.brokers.contains_key(&broker)).await) } => return None,
        };
        let response = called.inspect_err(|error| {
            idle().clear();
            warn_rate_limited!(
                broker,
                request = R::NAME,
                error = in_full(error),
                "a request to another broker failed"
            );
        });
        response.ok().inspect(|response| {
            response.error_codes(&mut |code| {
                if code == ErrorCode::ClusterAuthorizationFailed.code() {
                    warn_rate_limited!(
                        broker,
                        "another broker refuses this one; add the user of [broker.cluster] to acls.super_users"
                    );
                }
            });
        })
    }
}
