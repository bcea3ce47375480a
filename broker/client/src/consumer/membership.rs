//! The background task that keeps a consumer in its group.
//!
//! ```text
//!  JoinGroup ─► assign (the leader) ─► SyncGroup ─► Generation ─► Heartbeat, … ─► revoke
//!      ▲                                                                            │
//!      └──────────────── the consumer commits and drops the Generation ◄────────────┘
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use broker_common::causes::in_full;
use broker_protocol::messages::join_group::{JoinGroupRequestProtocol, JoinGroupResponseMember};
use broker_protocol::messages::leave_group::MemberIdentity;
use broker_protocol::messages::sync_group::SyncGroupRequestAssignment;
use broker_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, Message as _, Request, SyncGroupRequest, SyncGroupResponse,
};
use broker_protocol::subscription::{
    ByName, CONSUMER, Subscription, encode_assignment, partitions_in,
};
use broker_protocol::{ByteString, ErrorCode, TopicName};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, warn};

use super::assignor::{self, RANGE};
use super::config::ConsumerConfig;
use crate::backoff::{WarnThrottle, worth_retrying};
use crate::client::Client;
use crate::error::{Cause, Error, ErrorKind, Result};
use crate::group::CoordinatorKey;
use crate::request_context::RequestContext;
use crate::versions::ANY;

/// The longest time between heartbeats, which is also the time to notice a rebalance.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The time limit for leaving. The session timeout removes a member that could not leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between warnings about a rebalance that lasts.
const WARN_EVERY: Duration = Duration::from_secs(15);
/// The first version of `LeaveGroup` that names several members.
const LEAVE_SEVERAL: i16 = 3;

/// The identity that the coordinator checks in a commit.
#[derive(Debug, Clone)]
pub(super) struct MemberInGeneration {
    pub(super) member_id: ByteString,
    pub(super) generation: i32,
}

/// A member's share of one generation of its group. Dropping it makes the member join again.
#[derive(Debug)]
pub(super) struct Generation {
    pub(super) member: MemberInGeneration,
    pub(super) partitions: BTreeMap<TopicName, Vec<i32>>,
    pub(super) is_leader: bool,
    /// Cancelled when the consumer must give the partitions up.
    pub(super) revoked: CancellationToken,
    _release: DropGuard,
}

/// The consumer's end of the task. Dropping it makes the task leave the group.
#[derive(Debug)]
pub(super) struct Membership {
    generations: mpsc::Receiver<Result<Generation>>,
    failed: Option<Error>,
    stop: CancellationToken,
}

impl Membership {
    pub(super) fn start(client: &Client, config: &ConsumerConfig) -> Self {
        let (sender, generations) = mpsc::channel(1);
        let stop = client.inner.tasks.child_token();
        let member = Member {
            client: client.clone(),
            config: config.clone(),
            id: ByteString::new(),
            generation: -1,
            assigned_from: None,
        };
        client.inner.tasks.spawn(member.run(sender, stop.clone()));
        Self {
            generations,
            failed: None,
            stop,
        }
    }

    /// Waits for the next generation. After an error, further calls return the same error. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Generation> {
        match self.generations.recv().await {
            Some(next) => next.inspect_err(|error| self.failed = Some(error.clone())),
            None => Err(self.failed.clone().unwrap_or(Error::Closed)),
        }
    }

    /// Leaves the group, and waits for the task to end.
    pub(super) async fn leave(&mut self) {
        self.stop.cancel();
        while self.generations.recv().await.is_some() {}
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Returns true if the code means that the member must join again.
pub(super) fn ends_generation(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration | ErrorCode::UnknownMemberId
    )
}

/// The state of the task.
struct Member {
    client: Client,
    config: ConsumerConfig,
    /// Empty until the coordinator has chosen one.
    id: ByteString,
    generation: i32,
    /// The topics of all members and the partitions that they had, if this member has assigned them.
    assigned_from: Option<(Vec<TopicName>, ByName)>,
}

impl Member {
    async fn run(mut self, generations: mpsc::Sender<Result<Generation>>, stop: CancellationToken) {
        let ended = stop
            .run_until_cancelled(Box::pin(self.take_part(&generations)))
            .await;
        if let Some(Err(error)) = ended {
            // The receiver is only gone if the consumer was dropped.
            let _dropped = stop.run_until_cancelled(generations.send(Err(error))).await;
        }
        let is_client_closed = self.client.inner.tasks.child_token().is_cancelled();
        if !self.id.is_empty() && !is_client_closed {
            self.leave().await;
        }
    }

    async fn take_part(
        &mut self,
        generations: &mpsc::Sender<Result<Generation>>,
    ) -> Result<Infallible> {
        loop {
            let partitions = self.join().await?;
            debug!(
                group = self.config.group,
                generation = self.generation,
                ?partitions,
                "joined"
            );
            let (revoked, released) = (CancellationToken::new(), CancellationToken::new());
            // A task that ends sends no more heartbeats, so the consumer must stop reading.
            let _revoke = revoked.clone().drop_guard();
            let generation = Generation {
                member: MemberInGeneration {
                    member_id: self.id.clone(),
                    generation: self.generation,
                },
                partitions,
                is_leader: self.assigned_from.is_some(),
                revoked: revoked.clone(),
                _release: released.clone().drop_guard(),
            };
            generations
                .send(Ok(generation))
                .await
                .map_err(|_| Error::Closed)?;
            let stay = async {
                tokio::try_join!(
                    self.send_heartbeats(&revoked),
                    self.watch_partitions(&revoked)
                )
            };
            if let Some(ended) = released.run_until_cancelled(stay).await {
                ended?;
                released.cancelled().await;
            }
        }
    }

    /// Joins the next generation and returns this member's partitions. It cannot use `retry`, because one attempt may
    /// rightly outlast the retry deadline.
    async fn join(&mut self) -> Result<BTreeMap<TopicName, Vec<i32>>> {
        let policy = self.client.policy();
        let (mut delays, mut warn_throttle) = (policy.delays(), WarnThrottle::default());
        let mut failing_since = None;
        loop {
            let started = Instant::now();
            let error = match self.join_once().await {
                Ok(partitions) => return Ok(partitions),
                Err(error) => error,
            };
            let (group, code) = (&self.config.group, error.code());
            if code == Some(ErrorCode::UnknownMemberId) {
                self.id = ByteString::new();
            }
            if code.is_some_and(ends_generation) || started.elapsed() >= policy.deadline {
                failing_since = None;
            }
            let elapsed = failing_since.get_or_insert_with(Instant::now).elapsed();
            if !code.is_some_and(ends_generation) && !worth_retrying(&policy, &error, elapsed) {
                let subject = RequestContext::new(JoinGroupRequest::NAME);
                return Err(match error.kind() {
                    ErrorKind::Retriable => subject.timed_out(policy.deadline, Some(error)),
                    ErrorKind::Fatal | ErrorKind::Caller => error,
                });
            }
            if !code.is_some_and(ends_generation) && warn_throttle.is_due() {
                warn!(
                    group,
                    error = in_full(&error),
                    "cannot join the group, retrying"
                );
            }
            sleep(delays.next()).await;
        }
    }

    async fn join_once(&mut self) -> Result<BTreeMap<TopicName, Vec<i32>>> {
        let mut joined = self.ask_to_join().await?;
        if joined.error_code == ErrorCode::MemberIdRequired.code() {
            self.id = joined.member_id;
            joined = self.ask_to_join().await?;
        }
        self.check(JoinGroupRequest::NAME, joined.error_code)?;
        (self.id, self.generation) = (joined.member_id, joined.generation_id);
        self.assigned_from = None;
        let assignments = match joined.leader == self.id {
            true => self.assign(joined.members).await?,
            false => Vec::new(),
        };
        let request = SyncGroupRequest {
            group_id: self.group_id(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            protocol_type: Some(ByteString::from_static(CONSUMER)),
            protocol_name: Some(ByteString::from_static(RANGE)),
            assignments,
            ..Default::default()
        };
        let (synced, address): (SyncGroupResponse, _) = self.call_and_wait(request).await?;
        self.check(SyncGroupRequest::NAME, synced.error_code)?;
        by_topic(synced.assignment).map_err(|source| Error::Protocol { address, source })
    }

    async fn ask_to_join(&self) -> Result<JoinGroupResponse> {
        let millis = |time: Duration| i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        let topics = self.config.topics.iter().map(TopicName::to_byte_string);
        let request = JoinGroupRequest {
            group_id: self.group_id(),
            session_timeout_ms: millis(self.config.session_timeout),
            rebalance_timeout_ms: millis(self.config.rebalance_timeout),
            member_id: self.id.clone(),
            protocol_type: ByteString::from_static(CONSUMER),
            protocols: vec![JoinGroupRequestProtocol {
                name: ByteString::from_static(RANGE),
                metadata: Subscription::encode(&topics.collect()),
            }],
            ..Default::default()
        };
        Ok(self.call_and_wait(request).await?.0)
    }

    /// Sends a request whose response waits for the other members, and so would block a shared connection. Also returns
    /// the coordinator's address.
    async fn call_and_wait<R: Request>(&self, request: R) -> Result<(R::Response, Arc<str>)> {
        let (pool, group) = (&self.client.inner.pool, &self.config.group);
        let limit = self.config.rebalance_timeout + self.client.inner.config.request_timeout;
        let call = async {
            let address = self.client.coordinator(self.key()).await?;
            let connection = pool.lease(&address).await?;
            let response = connection.call(&ANY, limit, |_| request).await?;
            pool.give_back(connection);
            Ok((response, address))
        };
        let mut call = Box::pin(call);
        loop {
            match timeout(WARN_EVERY, &mut call).await {
                Ok(answer) => {
                    return answer.inspect_err(|error| {
                        self.client.forget_stale_coordinator(self.key(), error);
                    });
                }
                Err(_) => warn!(
                    group,
                    "the rebalance is still waiting, probably for a member that is busy or dead"
                ),
            }
        }
    }

    fn check(&self, operation: &'static str, code: i16) -> Result<()> {
        let checked = RequestContext::new(operation).check(code, None);
        checked.inspect_err(|error| self.client.forget_stale_coordinator(self.key(), error))
    }

    /// Computes the assignments of all members, as the group's leader.
    async fn assign(
        &mut self,
        mut members: Vec<JoinGroupResponseMember>,
    ) -> Result<Vec<SyncGroupRequestAssignment>> {
        let group = &self.config.group;
        // A static member keeps its place when a restart changes its id.
        members.sort_by_key(|member| (member.group_instance_id.clone(), member.member_id.clone()));
        let topics_of = |member: &JoinGroupResponseMember| {
            Subscription::topics_in(member.metadata.clone()).unwrap_or_else(|error| {
                let member = &*member.member_id;
                warn!(group, member, %error, "a member gets no partitions: its subscription is malformed");
                BTreeSet::new()
            })
        };
        let subscriptions: Vec<_> = members.iter().map(topics_of).collect();
        let names: BTreeSet<_> = subscriptions.iter().flatten().collect();
        let topics: Vec<_> = names
            .iter()
            .filter_map(|name| TopicName::new(name.to_string()).ok())
            .collect();
        let partitions = self.partitions_of(&topics).await?;
        for topic in names
            .into_iter()
            .filter(|name| !partitions.contains_key(*name))
        {
            warn!(group, %topic, "no member gets this topic: it does not exist, or this client may not describe it");
        }
        let assigned = assignor::assign(&subscriptions, &partitions);
        self.assigned_from = Some((topics, partitions));
        let assignments =
            members
                .into_iter()
                .zip(assigned)
                .map(|(member, own)| SyncGroupRequestAssignment {
                    member_id: member.member_id,
                    assignment: encode_assignment(&own),
                });
        Ok(assignments.collect())
    }

    async fn partitions_of(&self, topics: &[TopicName]) -> Result<ByName> {
        let mut found = self.client.topics(Some(topics)).await?;
        for topic in &mut found {
            // A passing error must not hide one of this member's own topics.
            if topic.error.is_some() && self.config.topics.contains(&topic.name) {
                *topic = self.client.current_topic(&topic.name).await?;
            }
        }
        let found = found
            .into_iter()
            .filter(|topic| !topic.partitions.is_empty())
            .map(|topic| {
                let partitions = topic.partitions.iter().map(|p| p.partition);
                (topic.name.to_byte_string(), partitions.collect())
            });
        Ok(found.collect())
    }

    /// Revokes the generation once the partitions differ from those that this member has assigned.
    async fn watch_partitions(&self, revoked: &CancellationToken) -> Result<()> {
        let Some((topics, partitions)) = &self.assigned_from else {
            return Ok(());
        };
        loop {
            sleep(self.config.refresh_interval).await;
            if self.partitions_of(topics).await? != *partitions {
                revoked.cancel();
                return Ok(());
            }
        }
    }

    /// Sends heartbeats until the group has removed this member. They go on during a rebalance, which waits for the
    /// consumer's commit.
    async fn send_heartbeats(&self, revoked: &CancellationToken) -> Result<()> {
        let request = |_| HeartbeatRequest {
            group_id: self.group_id(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: None,
        };
        let read = |response: HeartbeatResponse| {
            RequestContext::new(HeartbeatRequest::NAME).check(response.error_code, None)
        };
        loop {
            sleep(HEARTBEAT_INTERVAL.min(self.config.session_timeout / 3)).await;
            let answer = self
                .client
                .on_coordinator(self.key(), None, &ANY, request, read);
            let Err(error) = answer.await else { continue };
            let code = error
                .code()
                .filter(|code| ends_generation(*code))
                .ok_or(error)?;
            revoked.cancel();
            if code != ErrorCode::RebalanceInProgress {
                warn!(group = self.config.group, %code, "the group has removed this consumer, which will join again");
                return Ok(());
            }
        }
    }

    async fn leave(&self) {
        let request = |version| {
            let mut request = LeaveGroupRequest {
                group_id: self.group_id(),
                ..Default::default()
            };
            if version < LEAVE_SEVERAL {
                request.member_id = self.id.clone();
            } else {
                request.members = vec![MemberIdentity {
                    member_id: self.id.clone(),
                    ..Default::default()
                }];
            }
            request
        };
        let subject = RequestContext::new(LeaveGroupRequest::NAME);
        let read = |response: LeaveGroupResponse| subject.check(response.error_code, None);
        let left = self
            .client
            .on_coordinator(self.key(), None, &ANY, request, read);
        let left = timeout(LEAVE_TIMEOUT, left).await;
        if let Err(error) = left.unwrap_or_else(|_| Err(subject.timed_out(LEAVE_TIMEOUT, None)))
            && error.code() != Some(ErrorCode::UnknownMemberId)
        {
            let (group, error) = (&self.config.group, in_full(&error));
            warn!(
                group,
                error,
                "cannot leave the group; its other members take over after the session timeout"
            );
        }
    }

    fn key(&self) -> CoordinatorKey<'_> {
        CoordinatorKey::Group(&self.config.group)
    }

    fn group_id(&self) -> ByteString {
        ByteString::from(self.config.group.as_str())
    }
}

/// Decodes this member's assignment.
fn by_topic(assignment: Bytes) -> Result<BTreeMap<TopicName, Vec<i32>>, Cause> {
    let mut topics = BTreeMap::new();
    for (name, partitions) in partitions_in(assignment).map_err(|error| Arc::new(error) as Cause)? {
        let topic = TopicName::new(name.to_string()).map_err(|error| Arc::new(error) as Cause)?;
        if !partitions.is_empty() {
            topics.insert(topic, partitions);
        }
    }
    Ok(topics)
}
