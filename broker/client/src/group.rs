//! Reads and commits consumer group offsets without joining the group: for lag tools, and for resuming from
//! another consumer's position.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use broker_protocol::ByteString;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use broker_protocol::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use broker_protocol::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, Message, OffsetCommitRequest,
    OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, Request,
};

use crate::backoff::retry;
use crate::client::Client;
use crate::config::join_address;
use crate::connection::FrameFault;
use crate::error::{Error, Result};
use crate::offsets::IsolationLevel;
use crate::pool::ConnectionPurpose;
use crate::request_context::RequestContext;
use crate::versions::ANY;

/// First version of `FindCoordinator` that asks for several keys.
const FIND_SEVERAL: i16 = 4;
/// First version of `OffsetFetch` that asks for several groups.
const FETCH_SEVERAL: i16 = 8;
/// First version of `OffsetFetch` that can wait for open transactions.
const FETCH_STABLE: i16 = 7;
/// Versions that identify topics by name; later ones use ids.
const BY_NAME: RangeInclusive<i16> = 1..=9;

/// A group's committed position in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// Offset of the next record to be read.
    pub offset: i64,
    /// The leader epoch of the last record read, if the group committed it.
    pub leader_epoch: Option<i32>,
    /// The metadata stored with the offset.
    pub metadata: String,
}

impl CommittedOffset {
    /// Returns an offset without a leader epoch or metadata.
    pub(crate) const fn at(offset: i64) -> Self {
        Self {
            offset,
            leader_epoch: None,
            metadata: String::new(),
        }
    }
}

/// An entity that has a coordinator.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CoordinatorKey<'a> {
    /// A group, by its id.
    Group(&'a str),
    /// The transactions of a transactional id.
    Transaction(&'a str),
}

impl CoordinatorKey<'_> {
    /// Returns Kafka's key type and the id.
    fn key(self) -> (i8, String) {
        match self {
            Self::Group(id) => (0, id.to_owned()),
            Self::Transaction(id) => (1, id.to_owned()),
        }
    }
}

impl Client {
    /// Returns a group's committed offsets, with `None` for partitions that have none. Waits for pending
    /// transactional commits. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Kafka`], such as `GROUP_AUTHORIZATION_FAILED`; [`Error::UnsupportedApi`];
    /// [`Error::Timeout`].
    pub async fn committed_offsets(
        &self,
        group: &str,
        topic: &TopicName,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, Option<i64>>> {
        let isolation = IsolationLevel::ReadCommitted;
        let committed = self.committed(group, topic, partitions, isolation).await?;
        let offset = |(partition, found): (i32, Option<CommittedOffset>)| {
            (partition, found.map(|found| found.offset))
        };
        Ok(committed.into_iter().map(offset).collect())
    }

    /// Like [`Client::committed_offsets`], but includes leader epochs and metadata. Under `ReadUncommitted`,
    /// it neither waits for pending transactional commits nor returns them.
    ///
    /// # Errors
    /// See [`Client::committed_offsets`].
    pub async fn committed(
        &self,
        group: &str,
        topic: &TopicName,
        partitions: &[i32],
        isolation: IsolationLevel,
    ) -> Result<BTreeMap<i32, Option<CommittedOffset>>> {
        let request = |version| fetch_request(version, group, Some((topic, partitions)), isolation);
        let read = |response: OffsetFetchResponse| {
            let found = committed(topic, &response)?;
            let offset = |partition: &i32| (*partition, found.get(partition).cloned());
            Ok(partitions.iter().map(offset).collect())
        };
        self.on_coordinator(
            CoordinatorKey::Group(group),
            Some(topic),
            &BY_NAME,
            request,
            read,
        )
        .await
    }

    /// Fetches the ids of all groups in the cluster, along with the errors of brokers that failed to list
    /// theirs. Cancel safe.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster metadata.
    pub async fn groups(&self) -> Result<(BTreeSet<String>, Vec<Error>)> {
        let (groups, missing) = self.listed_groups().await?;
        Ok((
            groups.into_iter().map(|listed| listed.group).collect(),
            missing,
        ))
    }

    /// Returns all committed offsets of a group, by topic and partition. Waits for pending transactional
    /// commits. Cancel safe.
    ///
    /// # Errors
    /// The same as [`Client::committed_offsets`].
    pub async fn group_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<(TopicName, i32), CommittedOffset>> {
        self.group_offsets_at(group, IsolationLevel::ReadCommitted)
            .await
    }

    /// Like [`Client::group_offsets`]. Under `ReadUncommitted`, it neither waits for pending transactional commits nor
    /// returns them.
    ///
    /// # Errors
    /// The same as [`Client::committed_offsets`].
    pub async fn group_offsets_at(
        &self,
        group: &str,
        isolation: IsolationLevel,
    ) -> Result<BTreeMap<(TopicName, i32), CommittedOffset>> {
        let request = |version| fetch_request(version, group, None, isolation);
        let read = |response: OffsetFetchResponse| {
            let rows = rows(&response)?;
            let rows = rows.into_iter().map(|row| {
                let topic = TopicName::new(row.topic.to_string()).ok();
                row.check(topic.as_ref())?;
                Ok(topic
                    .zip(row.committed)
                    .map(|(topic, at)| ((topic, row.partition), at)))
            });
            let rows: Result<Vec<_>> = rows.collect();
            Ok(rows?.into_iter().flatten().collect())
        };
        self.on_coordinator(CoordinatorKey::Group(group), None, &(2..=9), request, read)
            .await
    }

    /// Commits offsets (the next to be read) for a group without members. Cancel safe and idempotent.
    ///
    /// # Errors
    /// [`Error::Kafka`], such as `UNKNOWN_MEMBER_ID` if the group has members; [`Error::UnsupportedApi`];
    /// [`Error::Timeout`].
    pub async fn commit_offsets(
        &self,
        group: &str,
        topic: &TopicName,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<()> {
        let offsets = offsets
            .iter()
            .map(|(partition, offset)| (*partition, CommittedOffset::at(*offset)))
            .collect();
        self.commit(group, topic, &offsets).await
    }

    /// Like [`Client::commit_offsets`], but includes leader epochs and metadata.
    ///
    /// # Errors
    /// See [`Client::commit_offsets`].
    pub async fn commit(
        &self,
        group: &str,
        topic: &TopicName,
        offsets: &BTreeMap<i32, CommittedOffset>,
    ) -> Result<()> {
        self.commit_as(group, None, &[(topic, offsets)]).await
    }

    /// Commits offsets as a member with this id and generation, or from outside the group.
    pub(crate) async fn commit_as(
        &self,
        group: &str,
        member: Option<(&ByteString, i32)>,
        offsets: &[(&TopicName, &BTreeMap<i32, CommittedOffset>)],
    ) -> Result<()> {
        let partition = |(partition, at): (&i32, &CommittedOffset)| OffsetCommitRequestPartition {
            partition_index: *partition,
            committed_offset: at.offset,
            committed_leader_epoch: at.leader_epoch.unwrap_or(-1),
            committed_metadata: Some(ByteString::from(at.metadata.as_str())),
        };
        let request = |_| OffsetCommitRequest {
            group_id: ByteString::from(group),
            member_id: member.map(|(id, _)| id.clone()).unwrap_or_default(),
            generation_id_or_member_epoch: member.map_or(-1, |(_, generation)| generation),
            topics: offsets
                .iter()
                .map(|(topic, offsets)| OffsetCommitRequestTopic {
                    name: topic.to_byte_string(),
                    partitions: offsets.iter().map(partition).collect(),
                })
                .collect(),
            ..Default::default()
        };
        let read = |response: OffsetCommitResponse| {
            for topic in &response.topics {
                let name = TopicName::new(topic.name.to_string()).ok();
                for result in &topic.partitions {
                    RequestContext::new(OffsetCommitRequest::NAME)
                        .topic(name.as_ref())
                        .partition(result.partition_index)
                        .check(result.error_code, None)?;
                }
            }
            Ok(())
        };
        let topic = offsets.first().map(|(topic, _)| *topic);
        self.on_coordinator(CoordinatorKey::Group(group), topic, &BY_NAME, request, read)
            .await
    }

    /// Sends a request to a coordinator, retrying until the deadline.
    pub(crate) async fn on_coordinator<R: Request, T: Send>(
        &self,
        of: CoordinatorKey<'_>,
        topic: Option<&TopicName>,
        wanted: &RangeInclusive<i16>,
        request: impl Fn(i16) -> R + Send + Sync,
        read: impl Fn(R::Response) -> Result<T> + Send + Sync,
    ) -> Result<T> {
        let subject = RequestContext::new(R::NAME).topic(topic);
        let (request, read) = (&request, &read);
        retry(&self.policy(), subject, || async move {
            let address = self.coordinator(of).await?;
            let call = self
                .call(&address, ConnectionPurpose::Control, wanted, request)
                .await;
            call.and_then(read)
                .inspect_err(|error| self.forget_stale_coordinator(of, error))
        })
        .await
    }

    /// Evicts the cached coordinator if the error suggests that it has moved.
    pub(crate) fn forget_stale_coordinator(&self, of: CoordinatorKey<'_>, error: &Error) {
        if error.wants_refresh() || has_moved(error) {
            self.inner.coordinators.lock().remove(&of.key());
        }
    }

    pub(crate) async fn coordinator(&self, of: CoordinatorKey<'_>) -> Result<Arc<str>> {
        let (key_type, id) = of.key();
        if let Some(address) = self.inner.coordinators.lock().get(&of.key()) {
            return Ok(Arc::clone(address));
        }
        let request = |version| {
            let key = ByteString::from(id.as_str());
            if version < FIND_SEVERAL {
                return FindCoordinatorRequest {
                    key,
                    key_type,
                    ..Default::default()
                };
            }
            FindCoordinatorRequest {
                key_type,
                coordinator_keys: vec![key],
                ..Default::default()
            }
        };
        let address = coordinator_in(&self.on_any(&ANY, request).await?)?;
        self.inner
            .coordinators
            .lock()
            .insert((key_type, id), Arc::clone(&address));
        Ok(address)
    }
}

fn has_moved(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)
    )
}

fn coordinator_in(response: &FindCoordinatorResponse) -> Result<Arc<str>> {
    let (code, message, host, port) = match response.coordinators.first() {
        Some(found) => (
            found.error_code,
            &found.error_message,
            &found.host,
            found.port,
        ),
        None => (
            response.error_code,
            &response.error_message,
            &response.host,
            response.port,
        ),
    };
    RequestContext::new(FindCoordinatorRequest::NAME).check(code, message.as_ref())?;
    if host.is_empty() {
        return Err(FrameFault::Incomplete("coordinator").at(&Arc::from("the broker")));
    }
    Ok(Arc::from(join_address(host, port)))
}

/// Builds a request for the given partitions, or for all of them.
fn fetch_request(
    version: i16,
    group: &str,
    wanted: Option<(&TopicName, &[i32])>,
    isolation: IsolationLevel,
) -> OffsetFetchRequest {
    let group_id = ByteString::from(group);
    let require_stable = version >= FETCH_STABLE && isolation == IsolationLevel::ReadCommitted;
    let wanted = wanted.map(|(topic, partitions)| (topic.to_byte_string(), partitions.to_vec()));
    if version < FETCH_SEVERAL {
        let topics = wanted.map(|(name, partition_indexes)| OffsetFetchRequestTopic {
            name,
            partition_indexes,
        });
        return OffsetFetchRequest {
            group_id,
            topics: topics.map(|topic| vec![topic]),
            require_stable,
            ..Default::default()
        };
    }
    let topics = wanted.map(|(name, partition_indexes)| OffsetFetchRequestTopics {
        name,
        partition_indexes,
    });
    let groups = vec![OffsetFetchRequestGroup {
        group_id,
        topics: topics.map(|topic| vec![topic]),
        ..Default::default()
    }];
    OffsetFetchRequest {
        groups,
        require_stable,
        ..Default::default()
    }
}

/// One partition of a response.
struct OffsetRow<'a> {
    topic: &'a ByteString,
    partition: i32,
    /// `None` if the group has committed nothing.
    committed: Option<CommittedOffset>,
    code: i16,
}

impl<'a> OffsetRow<'a> {
    fn new(
        topic: &'a ByteString,
        partition: i32,
        (offset, epoch): (i64, i32),
        metadata: Option<&ByteString>,
        code: i16,
    ) -> Self {
        let committed = CommittedOffset {
            offset,
            leader_epoch: Some(epoch).filter(|epoch| *epoch >= 0),
            metadata: metadata.map(ToString::to_string).unwrap_or_default(),
        };
        Self {
            topic,
            partition,
            committed: (offset >= 0).then_some(committed),
            code,
        }
    }

    fn check(&self, topic: Option<&TopicName>) -> Result<()> {
        check(self.code, topic, Some(self.partition))
    }
}

fn check(code: i16, topic: Option<&TopicName>, partition: Option<i32>) -> Result<()> {
    RequestContext::new(OffsetFetchRequest::NAME)
        .topic(topic)
        .partition(partition)
        .check(code, None)
}

/// The partitions in a response of either form.
fn rows(response: &OffsetFetchResponse) -> Result<Vec<OffsetRow<'_>>> {
    check(response.error_code, None, None)?;
    let mut rows = Vec::new();
    for topic in &response.topics {
        rows.extend(topic.partitions.iter().map(|found| {
            let at = (found.committed_offset, found.committed_leader_epoch);
            let note = found.metadata.as_ref();
            OffsetRow::new(
                &topic.name,
                found.partition_index,
                at,
                note,
                found.error_code,
            )
        }));
    }
    for group in &response.groups {
        check(group.error_code, None, None)?;
        for topic in &group.topics {
            rows.extend(topic.partitions.iter().map(|found| {
                let at = (found.committed_offset, found.committed_leader_epoch);
                let note = found.metadata.as_ref();
                OffsetRow::new(
                    &topic.name,
                    found.partition_index,
                    at,
                    note,
                    found.error_code,
                )
            }));
        }
    }
    Ok(rows)
}

/// The offsets of a topic in a response; a partition without one is left out.
fn committed(
    topic: &TopicName,
    response: &OffsetFetchResponse,
) -> Result<BTreeMap<i32, CommittedOffset>> {
    let mut offsets = BTreeMap::new();
    for row in rows(response)? {
        if row.topic == topic.as_str() {
            row.check(Some(topic))?;
            offsets.extend(row.committed.map(|committed| (row.partition, committed)));
        }
    }
    Ok(offsets)
}
