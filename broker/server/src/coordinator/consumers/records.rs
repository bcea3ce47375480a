//! The records of a group whose coordinator assigns, in Apache Kafka's format (`ConsumerGroup…Key` and `…Value`).
//!
//! | key version | key | value, version 0 |
//! |---|---|---|
//! | 3 | group | group epoch |
//! | 5 | group, member | details |
//! | 6 | group | epoch of the targets |
//! | 7 | group, member | target |
//! | 8 | group, member | epochs, progress, assigned partitions, partitions to give up |
//!
//! A large change takes several batches. While the group also has a classic record, that one counts: a conversion
//! therefore takes effect with the write or the deletion of that record.

use std::{collections::BTreeMap, time::Duration};

use broker_protocol::{
    ByteString, ErrorCode,
    primitives::{LengthForm::Compact, get_bytes, get_i8, get_i32, get_uuid},
    subscription::{CONSUMER, Subscription},
};
use bytes::{BufMut, Bytes, BytesMut};
use tokio::time::Instant;
use tracing::warn;

use super::{
    Consumers, HeartbeatError, TopicIdPartition, by_topic, claim,
    member::{ClassicDetails, Consumer, CurrentAssignment, MemberDetails, MemberState},
};
use crate::{
    config::groups::GroupConfig,
    coordinator::{
        flexible::{array, nullable, put_array, put_bytes, put_tags, put_text, tags, text},
        records::{RecordError, RecordKey, put_string, string, version},
        state::{Group, GroupContext},
    },
};

/// A bound on the bytes of a record beside its key and value.
const RECORD_OVERHEAD: usize = 32;
/// A bound on a key's bytes: two strings and a version.
const MAX_KEY_BYTES: usize = 2 * (2 + i16::MAX as usize) + 2;

/// The subject of one record. Parts are written in this order, so that the targets' epoch follows the targets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum GroupPart {
    Epoch,
    Member(ByteString),
    Current(ByteString),
    Target(ByteString),
    TargetEpoch,
}

impl GroupPart {
    pub(super) fn of_member(id: &ByteString) -> [Self; 3] {
        [Self::Member, Self::Current, Self::Target].map(|part| part(id.clone()))
    }

    pub(in crate::coordinator) fn put_key(&self, out: &mut BytesMut, group: &ByteString) {
        let (version, member) = match self {
            Self::Epoch => (3, None),
            Self::Member(id) => (5, Some(id)),
            Self::TargetEpoch => (6, None),
            Self::Target(id) => (7, Some(id)),
            Self::Current(id) => (8, Some(id)),
        };
        out.put_i16(version);
        std::iter::once(group)
            .chain(member)
            .for_each(|text| put_string(out, Some(text)));
    }

    /// Reads the group and the part from a key, after its version.
    pub(in crate::coordinator) fn read_key(
        version: i16,
        key: &mut Bytes,
    ) -> Result<(ByteString, Self), RecordError> {
        let of_member = match version {
            3 => return Ok((string(key, "group")?, Self::Epoch)),
            6 => return Ok((string(key, "group")?, Self::TargetEpoch)),
            5 => Self::Member,
            7 => Self::Target,
            8 => Self::Current,
            _ => {
                return Err(RecordError::Version {
                    what: "key",
                    version,
                });
            }
        };
        Ok((string(key, "group")?, of_member(string(key, "member id")?)))
    }
}

impl Group {
    /// Writes the parts that have changed. After a failure they stay marked.
    pub(super) fn store_parts(&mut self, at: &GroupContext<'_>) -> Result<(), ErrorCode> {
        if let Some(consumers) = &mut self.consumers {
            self.unstored.append(&mut consumers.changed);
        }
        if self.unstored.is_empty() {
            return Ok(());
        }
        let (group, consumers) = (&self.id, self.consumers.as_deref());
        let parts = self.unstored.iter().map(|part| {
            (
                RecordKey::Consumers {
                    group: group.clone(),
                    part: part.clone(),
                },
                consumers.and_then(|consumers| consumers.value(part)),
            )
        });
        let ends_classic = self.stored && consumers.is_some();
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for record in parts.chain(ends_classic.then(|| {
            (
                RecordKey::Group {
                    group: group.clone(),
                },
                None,
            )
        })) {
            let size =
                record.0.encode().len() + record.1.as_ref().map_or(0, Bytes::len) + RECORD_OVERHEAD;
            if !batch.is_empty() && bytes + size > at.journal.max_record_bytes() {
                at.journal.write(&std::mem::take(&mut batch))?;
                bytes = 0;
            }
            batch.push(record);
            bytes += size;
        }
        at.journal.write(&batch)?;
        self.unstored.clear();
        self.stored &= !ends_classic;
        Ok(())
    }

    /// Adopts the group's records of the new protocol, or marks them for deletion if the group is classic.
    pub(in crate::coordinator) fn restore_consumers(
        &mut self,
        parts: BTreeMap<GroupPart, Bytes>,
        now: Instant,
        config: &GroupConfig,
    ) {
        if self.stored || parts.is_empty() {
            self.unstored = parts.into_keys().collect();
            return;
        }
        let mut consumers = Consumers::default();
        for (part, mut value) in parts {
            if let Err(error) = consumers.adopt(&part, &mut value, now, config) {
                warn!(group = %self.id, ?part, %error, "skipping a record of a group that cannot be decoded");
            }
        }
        claim(
            &mut consumers.owners,
            consumers.members.values().flat_map(Consumer::owned),
        );
        self.protocol_type = Some(ByteString::from_static(CONSUMER));
        self.consumers = Some(Box::new(consumers));
    }
}

impl Consumers {
    /// Encodes a part; `None` if it is gone.
    fn value(&self, part: &GroupPart) -> Option<Bytes> {
        let mut out = BytesMut::new();
        out.put_i16(0);
        match part {
            GroupPart::Epoch => out.put_i32(self.epoch),
            GroupPart::TargetEpoch => out.put_i32(self.target_epoch),
            GroupPart::Member(id) => {
                self.members.get(id)?.details.put(&mut out);
                return Some(out.freeze());
            }
            GroupPart::Target(id) => {
                put_partitions(&mut out, self.members.get(id)?.target.iter(), None);
            }
            GroupPart::Current(id) => self.members.get(id)?.current.put(&mut out),
        }
        put_tags(&mut out, &[]);
        Some(out.freeze())
    }

    fn adopt(
        &mut self,
        part: &GroupPart,
        value: &mut Bytes,
        now: Instant,
        config: &GroupConfig,
    ) -> Result<(), RecordError> {
        version(value, "group", 0)?;
        match part {
            GroupPart::Epoch => self.epoch = get_i32(value)?,
            GroupPart::TargetEpoch => self.target_epoch = get_i32(value)?,
            GroupPart::Member(id) => {
                let details = MemberDetails::read(value)?;
                let session = details
                    .classic
                    .as_ref()
                    .map_or(config.consumer_session_timeout, |classic| {
                        classic.session_timeout
                    });
                self.members
                    .insert(id.clone(), Consumer::new(details, now + session));
            }
            GroupPart::Target(id) if let Some(member) = self.members.get_mut(id) => {
                member.target = read_partitions(value, 0)?.into_keys().collect();
            }
            GroupPart::Current(id) if let Some(member) = self.members.get_mut(id) => {
                member.current = CurrentAssignment::read(value)?;
                member.due = (member.current.progress == MemberState::Revoking)
                    .then(|| now + member.details.rebalance_timeout);
            }
            GroupPart::Target(_) | GroupPart::Current(_) => drop(self.changed.insert(part.clone())),
        }
        Ok(())
    }
}

impl MemberDetails {
    /// Returns the size of a member with these details.
    ///
    /// # Errors
    /// It exceeds `groups.max_member_bytes` or a record.
    pub(super) fn check_size(
        &self,
        id: &str,
        at: &GroupContext<'_>,
    ) -> Result<usize, HeartbeatError> {
        let mut out = BytesMut::new();
        self.put(&mut out);
        let size = out.len() + id.len();
        let configured = usize::try_from(at.config.max_member_bytes.as_u64()).unwrap_or(usize::MAX);
        let room = at.journal.max_record_bytes();
        let limit = configured.min(room - MAX_KEY_BYTES.min(room / 2));
        if size > limit {
            let message = format!(
                "the member's subscription takes {size} bytes, and the limit is {limit}; subscribe to fewer topics, or by a pattern"
            );
            return Err(HeartbeatError::new(ErrorCode::InvalidRequest, message));
        }
        Ok(size)
    }

    fn put(&self, out: &mut BytesMut) {
        for text in [
            self.instance_id.as_ref(),
            self.rack.as_ref(),
            Some(&self.client_id),
            Some(&self.client_host),
        ] {
            put_text(out, text);
        }
        put_array(out, self.topics.iter(), |out, topic| {
            put_text(out, Some(topic));
        });
        put_text(out, self.pattern.as_ref());
        put_millis(out, self.rebalance_timeout);
        put_text(out, self.assignor.as_ref());
        let Some(classic) = &self.classic else {
            return put_tags(out, &[]);
        };
        let (mut field, metadata) = (BytesMut::new(), Subscription::encode(&self.topics));
        // A struct that is not null.
        field.put_u8(1);
        put_millis(&mut field, classic.session_timeout);
        // Only the first protocol gets the subscription, because a member may name very many.
        put_array(
            &mut field,
            classic.protocols.iter().enumerate(),
            |out, (at, name)| {
                put_text(out, Some(name));
                put_bytes(out, if at == 0 { &metadata } else { &[] });
                put_tags(out, &[]);
            },
        );
        put_tags(&mut field, &[]);
        put_tags(out, &[(0, &field)]);
    }

    fn read(value: &mut Bytes) -> Result<Self, RecordError> {
        let mut details = Self {
            instance_id: nullable(value)?,
            rack: nullable(value)?,
            client_id: text(value, "client id")?,
            client_host: text(value, "client host")?,
            topics: array(value, Compact, |value| text(value, "topic"))?,
            pattern: nullable(value)?.filter(|pattern| !pattern.is_empty()),
            rebalance_timeout: read_millis(value)?,
            assignor: nullable(value)?,
            classic: None,
        };
        if let Some((_, field)) = tags(value)?.iter_mut().find(|(tag, _)| *tag == 0)
            && get_i8(field)? > 0
        {
            let session_timeout = read_millis(field)?;
            let protocols = array(field, Compact, |field| {
                let name = text(field, "protocol")?;
                get_bytes(field, Compact)?;
                tags(field).map(|_| name)
            })?;
            details.classic = Some(ClassicDetails {
                session_timeout,
                protocols,
            });
        }
        Ok(details)
    }
}

impl CurrentAssignment {
    fn put(&self, out: &mut BytesMut) {
        out.put_i32(self.epoch);
        out.put_i32(self.previous_epoch);
        out.put_i8(self.progress as i8);
        for partitions in [&self.assigned, &self.revoking] {
            put_partitions(out, partitions.keys(), Some(partitions));
        }
    }

    fn read(value: &mut Bytes) -> Result<Self, RecordError> {
        let epoch = get_i32(value)?;
        Ok(Self {
            epoch,
            previous_epoch: get_i32(value)?,
            progress: match get_i8(value)? {
                0 => MemberState::Stable,
                1 => MemberState::Revoking,
                _ => MemberState::Waiting,
            },
            assigned: read_partitions(value, epoch)?,
            revoking: read_partitions(value, epoch)?,
        })
    }
}

/// Writes partitions by topic, with their `epochs` as tag 0.
fn put_partitions<'a>(
    out: &mut BytesMut,
    partitions: impl Iterator<Item = &'a TopicIdPartition>,
    epochs: Option<&BTreeMap<TopicIdPartition, i32>>,
) {
    put_array(
        out,
        by_topic(partitions).into_iter(),
        |out, (topic, indexes)| {
            out.put_slice(topic.as_bytes());
            put_array(out, indexes.iter().copied(), BytesMut::put_i32);
            let Some(epochs) = epochs else {
                return put_tags(out, &[]);
            };
            let mut field = BytesMut::new();
            let epochs = indexes
                .iter()
                .map(|index| epochs.get(&(topic, *index)).copied().unwrap_or(0));
            put_array(&mut field, epochs, BytesMut::put_i32);
            put_tags(out, &[(0, &field)]);
        },
    );
}

/// Reads partitions with their epochs, which are `otherwise` if the record has none.
fn read_partitions(
    value: &mut Bytes,
    otherwise: i32,
) -> Result<BTreeMap<TopicIdPartition, i32>, RecordError> {
    let numbers = |buf: &mut Bytes| -> Result<Vec<i32>, RecordError> {
        array(buf, Compact, |buf| Ok(get_i32(buf)?))
    };
    let topics: Vec<_> = array(value, Compact, |value| {
        let (topic, indexes) = (get_uuid(value)?, numbers(value)?);
        let field = tags(value)?.into_iter().find(|(tag, _)| *tag == 0);
        let epochs = field
            .map(|(_, mut field)| numbers(&mut field))
            .transpose()?;
        let epochs = epochs
            .into_iter()
            .flatten()
            .chain(std::iter::repeat(otherwise));
        Ok(indexes
            .into_iter()
            .map(move |index| (topic, index))
            .zip(epochs))
    })?;
    Ok(topics.into_iter().flatten().collect())
}

fn put_millis(out: &mut BytesMut, time: Duration) {
    out.put_i32(i32::try_from(time.as_millis()).unwrap_or(i32::MAX));
}

fn read_millis(value: &mut Bytes) -> Result<Duration, RecordError> {
    Ok(Duration::from_millis(
        u64::try_from(get_i32(value)?).unwrap_or(0),
    ))
}
