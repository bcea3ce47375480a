//! Keeps a broker without a session from serving the partitions that others have taken over (R12).
//!
//! A takeover has two signs: another broker knows a newer leader epoch, or no follower fetches any more. An outage of
//! ZooKeeper itself causes neither.

use std::{sync::Arc, time::Duration};

use broker_protocol::messages::MetadataRequest;
use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::{Instant, sleep};

use super::Member;
use crate::{
    cluster::{metadata::PeerPlacements, node::Node},
    rate_limited::warn_rate_limited,
};

/// The interval between checks while this broker has no session.
const INTERVAL: Duration = Duration::from_millis(100);
/// The longest interval during a session. It is limited because a new session may have a shorter timeout.
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// Four times the longest wait of a fetch on a follower's first connection.
const MAX_SILENCE: Duration = Duration::from_secs(2);
/// The longest wait of an idle fetch on its other connections. It is long because each fetch visits all its partitions.
pub(crate) const IDLE_FETCH_WAIT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the future is dropped. A broker that does not answer delays no suspension.
pub(crate) async fn run(node: &Node, member: &Member) {
    tokio::join!(suspend_leaders(node, member), follow_peers(member));
}

/// Returns the time until the next check. Isolation cannot begin before the lease ends.
fn interval(member: &Member) -> Duration {
    member.remaining_lease().clamp(INTERVAL, MAX_INTERVAL)
}

async fn suspend_leaders(node: &Node, member: &Member) {
    let mut was_isolated = false;
    loop {
        sleep(interval(member)).await;
        let is_isolated = !member.has_live_session();
        if !std::mem::replace(&mut was_isolated, is_isolated) && !is_isolated {
            continue;
        }
        let (peer, now) = (member.peer_placements(), node.clock.monotonic());
        for topic in node.topics.all() {
            for partition in topic.online() {
                let newer = peer
                    .as_ref()
                    .and_then(|peer| peer.newer(&topic, partition.id().partition));
                let is_replaced = newer.is_some()
                    || partition.followers_silent_for(now, IDLE_FETCH_WAIT) > Some(MAX_SILENCE);
                if partition.set_suspended(is_isolated && is_replaced) {
                    warn_rate_limited!(
                        partition = %partition.id(),
                        "no longer serving as the leader, because this broker has lost ZooKeeper and its followers"
                    );
                }
            }
        }
        if !is_isolated {
            // The coordinators load the partitions that have resumed.
            member.applied.send_modify(|_| {});
        }
    }
}

async fn follow_peers(member: &Member) {
    loop {
        let begun = Instant::now();
        if member.has_live_session() {
            member.peer_placements.send_replace(None);
            sleep(interval(member)).await;
            continue;
        }
        if let Some(placements) = ask_peers(member).await {
            member
                .peer_placements
                .send_replace(Some(Arc::new(placements)));
        }
        // The metadata of a large cluster must not keep both brokers busy.
        sleep((4 * begun.elapsed()).clamp(INTERVAL, REQUEST_TIMEOUT)).await;
    }
}

/// Returns the partitions as the first broker with a session knows them. Only such a broker names a controller.
async fn ask_peers(member: &Member) -> Option<PeerPlacements> {
    let ask = |broker, topics| async move {
        let request = MetadataRequest {
            topics,
            ..MetadataRequest::default()
        };
        let response = member.call(broker, request, REQUEST_TIMEOUT).await?;
        (response.controller_id >= 0).then_some((broker, response))
    };
    let mut answers = FuturesUnordered::new();
    for broker in member
        .view()
        .brokers
        .keys()
        .filter(|id| **id != member.id())
    {
        answers.push(ask(*broker, Some(Vec::new())));
    }
    loop {
        if let Some((broker, _)) = answers.next().await? {
            // The other calls end, so that their connections can be used again.
            let (answer, _) = tokio::join!(
                ask(broker, None),
                tokio::time::timeout(INTERVAL, answers.count())
            );
            return Some(answer?.1.into());
        }
    }
}
