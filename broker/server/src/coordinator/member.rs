//! One member of a group.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use broker_protocol::{
    ByteString,
    messages::{JoinGroupResponse, SyncGroupResponse},
};
use bytes::Bytes;
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::Instant,
};
use uuid::Uuid;

/// The channel for a deferred response. Dropping it makes the client look up the coordinator again.
pub(crate) type ResponseSender<T> = oneshot::Sender<T>;

/// Sends a response. A client that has disconnected is noticed at the next deadline.
pub(crate) fn reply<T>(answer: ResponseSender<T>, response: T) {
    drop(answer.send(response));
}

/// Copies a string so that it does not keep its request's buffer alive.
pub(crate) fn own(text: &ByteString) -> ByteString {
    text.to_string().into()
}

/// A member's identity and capabilities, from its last join.
#[derive(Debug, Clone)]
pub(crate) struct MemberProfile {
    /// The static instance id (KIP-345).
    pub(crate) instance_id: Option<ByteString>,
    pub(crate) client_id: ByteString,
    /// The client's host.
    pub(crate) client_host: ByteString,
    /// Time without a heartbeat after which the member is removed.
    pub(crate) session_timeout: Duration,
    /// Time allowed to rejoin in a rebalance.
    pub(crate) rebalance_timeout: Duration,
    /// Protocol names and metadata, in order of preference.
    pub(crate) protocols: Vec<(ByteString, Bytes)>,
    /// The member's share of `groups.max_members_bytes`; `None` if the member was loaded from the log.
    pub(crate) held: Option<Arc<OwnedSemaphorePermit>>,
}

impl MemberProfile {
    /// The metadata for a protocol, empty if the member does not know it.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        let mut protocols = self.protocols.iter();
        let found = protocols.find(|(name, _)| **name == *protocol);
        found.map_or_else(Bytes::new, |(_, metadata)| metadata.clone())
    }

    /// Returns the member's minimum stored size: no assignment, and its shortest metadata.
    pub(crate) fn least_stored_bytes(&self, member_id: &str) -> usize {
        let metadata = self.protocols.iter().map(|(_, metadata)| metadata.len());
        let instance_id = self.instance_id.as_ref().map_or(0, |name| name.len());
        let texts = member_id.len() + instance_id + self.client_id.len() + self.client_host.len();
        // Four string lengths, two byte array lengths, two timeouts.
        texts + metadata.min().unwrap_or(0) + 4 * 2 + 2 * 4 + 2 * 4
    }

    /// Returns true if the member supports a protocol.
    pub(crate) fn knows(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|(name, _)| **name == *protocol)
    }
}

#[derive(Debug)]
pub(crate) struct GroupMember {
    /// The profile from the last join.
    pub(crate) profile: MemberProfile,
    /// Its part of the assignment; empty until there is one.
    pub(crate) assignment: Bytes,
    /// The time of the member's last activity.
    pub(crate) seen: Instant,
    /// A pending join, waiting for the generation to complete.
    pub(crate) joining: Option<ResponseSender<JoinGroupResponse>>,
    /// A pending sync, waiting for the leader's assignment.
    pub(crate) syncing: Option<ResponseSender<SyncGroupResponse>>,
}

impl GroupMember {
    pub(crate) fn new(profile: MemberProfile, seen: Instant) -> Self {
        Self {
            profile,
            assignment: Bytes::new(),
            seen,
            joining: None,
            syncing: None,
        }
    }

    /// Returns the session's expiry time, or `None` while a request is pending.
    pub(crate) fn expires(&self) -> Option<Instant> {
        let waits = self.joining.is_some() || self.syncing.is_some();
        (!waits).then(|| self.seen + self.profile.session_timeout)
    }
}

/// Generates a member id from the client id or instance id and a unique suffix.
pub(crate) fn new_member_id(profile: &MemberProfile) -> ByteString {
    let name = profile.instance_id.as_ref().unwrap_or(&profile.client_id);
    format!("{name}-{}", Uuid::new_v4()).into()
}

/// Picks the protocol that all members support and most prefer, breaking ties alphabetically. Returns `None`
/// if they have none in common.
pub(crate) fn vote(members: &[&MemberProfile]) -> Option<ByteString> {
    let mut known: HashMap<&ByteString, usize> = HashMap::new();
    for member in members {
        let names: BTreeSet<&ByteString> = member.protocols.iter().map(|(name, _)| name).collect();
        for name in names {
            *known.entry(name).or_default() += 1;
        }
    }
    let mut votes: HashMap<&ByteString, usize> = HashMap::new();
    for member in members {
        let mut names = member.protocols.iter().map(|(name, _)| name);
        let choice = names.find(|name| known.get(name) == Some(&members.len()))?;
        *votes.entry(choice).or_default() += 1;
    }
    let best = votes
        .into_iter()
        .max_by(|(a, a_votes), (b, b_votes)| a_votes.cmp(b_votes).then_with(|| b.cmp(a)));
    best.map(|(name, _)| name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profile(protocols: &[&str]) -> MemberProfile {
        let protocol = |name: &&str| (ByteString::from(*name), Bytes::from((*name).to_owned()));
        MemberProfile {
            instance_id: None,
            client_id: "tool".into(),
            client_host: "127.0.0.1".into(),
            session_timeout: Duration::from_secs(10),
            rebalance_timeout: Duration::from_secs(60),
            protocols: protocols.iter().map(protocol).collect(),
            held: None,
        }
    }

    #[test]
    fn the_protocol_that_all_know_and_most_prefer_wins() {
        let members = [
            profile(&["sticky", "range", "roundrobin"]),
            profile(&["roundrobin", "range"]),
            profile(&["range", "roundrobin"]),
        ];
        assert_eq!(vote(&members.each_ref()).as_deref(), Some("range"));
        let torn = [profile(&["b", "a"]), profile(&["a", "b"])];
        assert_eq!(vote(&torn.each_ref()).as_deref(), Some("a"));
        let strangers = [profile(&["a"]), profile(&["b"])];
        assert_eq!(vote(&strangers.each_ref()), None);
        let repetitive = [profile(&["a", "a", "b"]), profile(&["b"])];
        assert_eq!(vote(&repetitive.each_ref()).as_deref(), Some("b"));
        assert_eq!(vote(&[]), None);
    }

    #[test]
    fn metadata_belongs_to_its_protocol() {
        let member = profile(&["range", "sticky"]);
        assert_eq!(member.metadata("sticky"), "sticky");
        assert_eq!(member.metadata("other"), "");
    }

    #[test]
    fn member_ids_are_unique_and_begin_with_the_clients_name() {
        let mut client = profile(&["range"]);
        let (one, two) = (new_member_id(&client), new_member_id(&client));
        assert!(one.starts_with("tool-") && one != two, "{one} {two}");
        client.instance_id = Some("static".into());
        assert!(new_member_id(&client).starts_with("static-"));
    }
}
