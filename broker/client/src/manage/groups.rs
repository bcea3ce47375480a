//! Lists, describes and deletes consumer groups of both protocols.

use std::collections::BTreeSet;

use broker_protocol::error_code::ErrorCode;
use broker_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, ListGroupsRequest,
    ListGroupsResponse,
};
use bytes::Buf as _;
use serde::Serialize;

use super::check;
use crate::admin::only;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::group::CoordinatorKey;
use crate::versions::ANY;

/// A group as its coordinator lists it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct ListedGroup {
    /// The group's id.
    pub group: String,
    /// Its state, such as `Stable`; `None` before Kafka 2.6.
    pub state: Option<String>,
    /// True for a share group, which acknowledges single records and has no committed offsets.
    pub is_share_group: bool,
}

/// A group's state and members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct GroupDescription {
    /// The state, such as `Stable` or `Empty`.
    pub state: String,
    /// The members.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct GroupMember {
    /// The member id.
    pub member_id: String,
    /// The client id.
    pub client_id: String,
    /// The client's address.
    pub host: String,
    /// Its topics and partitions; empty if it is not a consumer.
    pub assignment: BTreeSet<(String, i32)>,
}

impl Client {
    /// Like [`Self::groups`], with each group's state.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster metadata.
    pub async fn listed_groups(&self) -> Result<(Vec<ListedGroup>, Vec<Error>)> {
        let read = |response: ListGroupsResponse| {
            check::<ListGroupsRequest>(response.error_code, None)?;
            let groups = response.groups.iter().map(|listed| ListedGroup {
                group: listed.group_id.to_string(),
                state: Some(listed.group_state.to_string()).filter(|state| !state.is_empty()),
                is_share_group: listed.protocol_type == "share",
            });
            Ok(groups.collect())
        };
        self.gather::<ListGroupsRequest, _>(read).await
    }

    /// Describes a group, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// `GROUP_AUTHORIZATION_FAILED`, `TOPIC_AUTHORIZATION_FAILED`; a timeout.
    pub async fn describe_group(&self, group: &str) -> Result<Option<GroupDescription>> {
        // Each of the two APIs calls a group of the other protocol absent.
        let is_absent = |error: &Error| {
            matches!(error, Error::UnsupportedApi { .. })
                || matches!(
                    error.code(),
                    Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion)
                )
        };
        match self.describe_consumer_group(group).await {
            Err(error) if is_absent(&error) => {}
            described => return described.map(Some),
        }
        match self.describe_classic_group(group).await {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(None),
            described => Ok(Some(described?).filter(|group| group.state != "Dead")),
        }
    }

    async fn describe_consumer_group(&self, group: &str) -> Result<GroupDescription> {
        let request = |_| ConsumerGroupDescribeRequest {
            group_ids: vec![group.into()],
            ..Default::default()
        };
        let read = |response: ConsumerGroupDescribeResponse| {
            let found = only(response.groups.first(), "described group")?;
            check::<ConsumerGroupDescribeRequest>(found.error_code, found.error_message.as_ref())?;
            let members = found.members.iter().map(|member| {
                let topics = member.assignment.topic_partitions.iter();
                let assignment = topics.flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|index| (topic.topic_name.to_string(), *index))
                });
                GroupMember {
                    member_id: member.member_id.to_string(),
                    client_id: member.client_id.to_string(),
                    host: member.client_host.trim_start_matches('/').to_owned(),
                    assignment: assignment.collect(),
                }
            });
            Ok(GroupDescription {
                state: found.group_state.to_string(),
                members: members.collect(),
            })
        };
        self.on_coordinator(CoordinatorKey::Group(group), None, &ANY, request, read)
            .await
    }

    async fn describe_classic_group(&self, group: &str) -> Result<GroupDescription> {
        let request = |_| DescribeGroupsRequest {
            groups: vec![group.into()],
            ..Default::default()
        };
        let read = |response: DescribeGroupsResponse| {
            let found = only(response.groups.first(), "described group")?;
            check::<DescribeGroupsRequest>(found.error_code, found.error_message.as_ref())?;
            let members = found.members.iter().map(|member| GroupMember {
                member_id: member.member_id.to_string(),
                client_id: member.client_id.to_string(),
                host: member.client_host.trim_start_matches('/').to_owned(),
                assignment: assignment(&member.member_assignment)
                    .filter(|_| found.protocol_type == "consumer")
                    .unwrap_or_default(),
            });
            Ok(GroupDescription {
                state: found.group_state.to_string(),
                members: members.collect(),
            })
        };
        self.on_coordinator(CoordinatorKey::Group(group), None, &ANY, request, read)
            .await
    }

    /// Returns true if the coordinator confirms that this user may consume in a group.
    ///
    /// # Errors
    /// `GROUP_AUTHORIZATION_FAILED`; a timeout.
    pub async fn may_join_group(&self, group: &str) -> Result<bool> {
        const READ: i32 = 1 << 3;
        let request = |version| DescribeGroupsRequest {
            groups: vec![group.into()],
            include_authorized_operations: version >= 3,
        };
        let read = |response: DescribeGroupsResponse| {
            let found = only(response.groups.first(), "described group")?;
            check::<DescribeGroupsRequest>(found.error_code, found.error_message.as_ref())?;
            Ok(found.authorized_operations & READ != 0)
        };
        // From version 6 on, a group that does not exist yet is an error.
        self.on_coordinator(CoordinatorKey::Group(group), None, &(0..=5), request, read)
            .await
    }

    /// Deletes a group without members, and its offsets.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP`, `GROUP_ID_NOT_FOUND`, `GROUP_AUTHORIZATION_FAILED`; a timeout.
    pub async fn delete_group(&self, group: &str) -> Result<()> {
        let request = |_| DeleteGroupsRequest {
            groups_names: vec![group.into()],
        };
        let read = |response: DeleteGroupsResponse| {
            check::<DeleteGroupsRequest>(
                only(response.results.first(), "deleted group")?.error_code,
                None,
            )
        };
        self.on_coordinator(CoordinatorKey::Group(group), None, &ANY, request, read)
            .await
    }
}

/// Decodes the part that all versions of a classic consumer's assignment share. A client wrote it, so it may be
/// anything.
fn assignment(mut bytes: &[u8]) -> Option<BTreeSet<(String, i32)>> {
    let _version = bytes.try_get_i16().ok()?;
    let mut partitions = BTreeSet::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        // No topic has a longer name.
        let length = u8::try_from(bytes.try_get_i16().ok()?).ok()?;
        let topic = str::from_utf8(bytes.split_off(..usize::from(length))?).ok()?;
        for _ in 0..bytes.try_get_i32().ok()? {
            partitions.insert((topic.to_owned(), bytes.try_get_i32().ok()?));
        }
    }
    Some(partitions)
}
