//! The records of `__consumer_offsets`, in Apache Kafka's format.
//!
//! ```text
//! key:   version i16   0, 1: group, topic, partition          2: group
//! value: version i16   0–3: offset, leader epoch (3),         0–3: protocol type, generation, protocol, leader,
//!                           metadata, commit time, expiry (1)       time (2), members: id, instance id (3), client,
//!                                                                   host, timeouts, metadata, assignment
//! ```
//! `consumers/records` describes key versions 3 to 8. The broker writes key versions 1 and 2 with value version 3, and
//! reads every version listed above. A null value is a tombstone. See `OffsetCommitKey`, `OffsetCommitValue`,
//! `GroupMetadataKey` and `GroupMetadataValue` in Kafka's message definitions.

use broker_protocol::{
    ByteString, DecodeError,
    primitives::{LengthForm, get_bytes, get_i16, get_i32, get_i64, get_length, get_string},
};
use bytes::{BufMut, Bytes, BytesMut};

use super::consumers::GroupPart;

const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;
const OFFSET_VALUE: i16 = 3;
const GROUP_VALUE: i16 = 3;

/// A failure to decode a record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    /// The bytes are truncated or contain invalid lengths.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    /// A version of a later Kafka.
    #[error("{what} has unknown version {version}")]
    Version { what: &'static str, version: i16 },
    /// A string that is null and must not be.
    #[error("{0} is null")]
    Null(&'static str),
    /// No key at all.
    #[error("the record has no key")]
    NoKey,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommittedOffset {
    /// Offset the group reads next.
    pub(crate) offset: i64,
    /// Leader epoch of the last record read, −1 when unknown.
    pub(crate) leader_epoch: i32,
    /// Metadata supplied with the commit.
    pub(crate) metadata: ByteString,
    /// Wall clock at the commit, in milliseconds since 1970.
    pub(crate) committed_ms: i64,
}

/// A generation of a group, as it is stored when it is complete and when its last member has left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredGroup {
    /// The protocol type, such as `consumer`.
    pub(crate) protocol_type: ByteString,
    /// Number of the generation.
    pub(crate) generation: i32,
    /// The protocol chosen.
    pub(crate) protocol: Option<ByteString>,
    /// The group leader.
    pub(crate) leader: Option<ByteString>,
    /// Creation time in milliseconds since 1970; −1 if unknown.
    pub(crate) since_ms: i64,
    pub(crate) members: Vec<StoredMember>,
}

/// A member of a [`StoredGroup`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredMember {
    pub(crate) member_id: ByteString,
    pub(crate) instance_id: Option<ByteString>,
    pub(crate) client_id: ByteString,
    pub(crate) client_host: ByteString,
    /// In milliseconds.
    pub(crate) rebalance_timeout_ms: i32,
    /// In milliseconds.
    pub(crate) session_timeout_ms: i32,
    /// Metadata for the chosen protocol.
    pub(crate) metadata: Bytes,
    pub(crate) assignment: Bytes,
}

/// A record's key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum RecordKey {
    /// A group's offset of a partition.
    Offset {
        group: ByteString,
        topic: ByteString,
        partition: i32,
    },
    /// A group.
    Group { group: ByteString },
    /// A part of a group whose coordinator assigns.
    Consumers { group: ByteString, part: GroupPart },
}

/// A record's key and value. A value of `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum JournalEntry {
    Offset {
        group: ByteString,
        topic: ByteString,
        partition: i32,
        committed: Option<CommittedOffset>,
    },
    Group {
        group: ByteString,
        stored: Option<StoredGroup>,
    },
    Consumers {
        group: ByteString,
        part: GroupPart,
        value: Option<Bytes>,
    },
}

impl JournalEntry {
    pub(crate) fn key(&self) -> RecordKey {
        match self {
            Self::Offset {
                group,
                topic,
                partition,
                ..
            } => RecordKey::Offset {
                group: group.clone(),
                topic: topic.clone(),
                partition: *partition,
            },
            Self::Group { group, .. } => RecordKey::Group {
                group: group.clone(),
            },
            Self::Consumers { group, part, .. } => RecordKey::Consumers {
                group: group.clone(),
                part: part.clone(),
            },
        }
    }

    /// The value's bytes; `None` for a tombstone.
    pub(crate) fn value(&self) -> Option<Bytes> {
        match self {
            Self::Offset { committed, .. } => committed.as_ref().map(CommittedOffset::encode),
            Self::Group { stored, .. } => stored.as_ref().map(StoredGroup::encode),
            Self::Consumers { value, .. } => value.clone(),
        }
    }

    /// The wall clock in the value, or 0 if it has none; `None` for a tombstone.
    pub(crate) fn written_ms(&self) -> Option<i64> {
        match self {
            Self::Offset { committed, .. } => Some(committed.as_ref()?.committed_ms),
            Self::Group { stored, .. } => Some(stored.as_ref()?.since_ms),
            Self::Consumers { value, .. } => value.as_ref().map(|_| 0),
        }
    }
}

impl RecordKey {
    pub(crate) fn group(&self) -> &str {
        match self {
            Self::Offset { group, .. } | Self::Group { group } | Self::Consumers { group, .. } => {
                group
            }
        }
    }

    /// The key's bytes.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            Self::Offset {
                group,
                topic,
                partition,
            } => {
                out.put_i16(OFFSET_KEY);
                put_string(&mut out, Some(group));
                put_string(&mut out, Some(topic));
                out.put_i32(*partition);
            }
            Self::Group { group } => {
                out.put_i16(GROUP_KEY);
                put_string(&mut out, Some(group));
            }
            Self::Consumers { group, part } => part.put_key(&mut out, group),
        }
        out.freeze()
    }
}

impl CommittedOffset {
    /// The value's bytes.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_i16(OFFSET_VALUE);
        out.put_i64(self.offset);
        out.put_i32(self.leader_epoch);
        put_string(&mut out, Some(&self.metadata));
        out.put_i64(self.committed_ms);
        out.freeze()
    }
}

impl StoredGroup {
    /// The value's bytes.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_i16(GROUP_VALUE);
        put_string(&mut out, Some(&self.protocol_type));
        out.put_i32(self.generation);
        put_string(&mut out, self.protocol.as_ref());
        put_string(&mut out, self.leader.as_ref());
        out.put_i64(self.since_ms);
        // The coordinator bounds the member count.
        out.put_i32(i32::try_from(self.members.len()).unwrap_or(i32::MAX));
        for member in &self.members {
            put_string(&mut out, Some(&member.member_id));
            put_string(&mut out, member.instance_id.as_ref());
            put_string(&mut out, Some(&member.client_id));
            put_string(&mut out, Some(&member.client_host));
            out.put_i32(member.rebalance_timeout_ms);
            out.put_i32(member.session_timeout_ms);
            put_bytes(&mut out, &member.metadata);
            put_bytes(&mut out, &member.assignment);
        }
        out.freeze()
    }
}

/// Reads a record.
///
/// # Errors
/// The record is not in a supported format.
pub(crate) fn decode(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
) -> Result<JournalEntry, RecordError> {
    let mut key = Bytes::copy_from_slice(key.ok_or(RecordError::NoKey)?);
    let mut value = value.map(Bytes::copy_from_slice);
    match get_i16(&mut key)? {
        0 | OFFSET_KEY => Ok(JournalEntry::Offset {
            group: string(&mut key, "group")?,
            topic: string(&mut key, "topic")?,
            partition: get_i32(&mut key)?,
            committed: value.as_mut().map(committed).transpose()?,
        }),
        GROUP_KEY => Ok(JournalEntry::Group {
            group: string(&mut key, "group")?,
            stored: value.as_mut().map(stored_group).transpose()?,
        }),
        version => {
            let (group, part) = GroupPart::read_key(version, &mut key)?;
            Ok(JournalEntry::Consumers { group, part, value })
        }
    }
}

fn committed(value: &mut Bytes) -> Result<CommittedOffset, RecordError> {
    let version = version(value, "offset", OFFSET_VALUE)?;
    Ok(CommittedOffset {
        offset: get_i64(value)?,
        leader_epoch: if version >= 3 { get_i32(value)? } else { -1 },
        metadata: string(value, "metadata")?,
        committed_ms: get_i64(value)?,
    })
}

fn stored_group(value: &mut Bytes) -> Result<StoredGroup, RecordError> {
    let version = version(value, "group", GROUP_VALUE)?;
    let mut group = StoredGroup {
        protocol_type: string(value, "protocol type")?,
        generation: get_i32(value)?,
        protocol: nullable(value)?,
        leader: nullable(value)?,
        since_ms: if version >= 2 { get_i64(value)? } else { -1 },
        members: Vec::new(),
    };
    for _ in 0..get_length(value, LengthForm::Int32)?.unwrap_or(0) {
        group.members.push(stored_member(value, version)?);
    }
    Ok(group)
}

fn stored_member(value: &mut Bytes, version: i16) -> Result<StoredMember, RecordError> {
    let member_id = string(value, "member id")?;
    let instance_id = if version >= 3 { nullable(value)? } else { None };
    let client_id = string(value, "client id")?;
    let client_host = string(value, "client host")?;
    let first = get_i32(value)?;
    // Version 0 has no rebalance timeout; the session timeout served as both.
    let second = if version >= 1 { get_i32(value)? } else { first };
    Ok(StoredMember {
        member_id,
        instance_id,
        client_id,
        client_host,
        rebalance_timeout_ms: first,
        session_timeout_ms: second,
        metadata: get_bytes(value, LengthForm::Int32)?.unwrap_or_default(),
        assignment: get_bytes(value, LengthForm::Int32)?.unwrap_or_default(),
    })
}

pub(super) fn version(
    value: &mut Bytes,
    what: &'static str,
    highest: i16,
) -> Result<i16, RecordError> {
    match get_i16(value)? {
        version if (0..=highest).contains(&version) => Ok(version),
        version => Err(RecordError::Version { what, version }),
    }
}

fn nullable(buf: &mut Bytes) -> Result<Option<ByteString>, RecordError> {
    Ok(get_string(buf, LengthForm::Int16)?)
}

pub(super) fn string(buf: &mut Bytes, what: &'static str) -> Result<ByteString, RecordError> {
    nullable(buf)?.ok_or(RecordError::Null(what))
}

/// Writes a string, truncated to fit a two-byte length.
pub(super) fn put_string(out: &mut BytesMut, text: Option<&ByteString>) {
    let Some(text) = text else {
        out.put_i16(-1);
        return;
    };
    let mut end = text.len().min(i16::MAX as usize);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    // Truncated above, so it fits.
    out.put_i16(i16::try_from(end).unwrap_or(0));
    out.put_slice(text.as_bytes().get(..end).unwrap_or_default());
}

pub(super) fn put_bytes(out: &mut BytesMut, bytes: &Bytes) {
    // Parts of a request, whose own length has 31 bits.
    out.put_i32(i32::try_from(bytes.len()).unwrap_or(0));
    out.put_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset_key() -> RecordKey {
        RecordKey::Offset {
            group: "g".into(),
            topic: "orders".into(),
            partition: 3,
        }
    }

    fn group() -> StoredGroup {
        StoredGroup {
            protocol_type: "consumer".into(),
            generation: 7,
            protocol: Some("range".into()),
            leader: Some("m".into()),
            since_ms: 1_700_000_000_000,
            members: vec![StoredMember {
                member_id: "m".into(),
                instance_id: Some("static".into()),
                client_id: "c".into(),
                client_host: "/127.0.0.1".into(),
                rebalance_timeout_ms: 60_000,
                session_timeout_ms: 10_000,
                metadata: Bytes::from_static(b"subscription"),
                assignment: Bytes::from_static(b"assignment"),
            }],
        }
    }

    #[test]
    fn offsets_are_written_as_kafka_does() {
        let committed = CommittedOffset {
            offset: 258,
            leader_epoch: 5,
            metadata: "note".into(),
            committed_ms: 1,
        };
        assert_eq!(
            offset_key().encode(),
            &b"\0\x01\0\x01g\0\x06orders\0\0\0\x03"[..]
        );
        assert_eq!(
            committed.encode(),
            &b"\0\x03\0\0\0\0\0\0\x01\x02\0\0\0\x05\0\x04note\0\0\0\0\0\0\0\x01"[..]
        );
    }

    #[test]
    fn groups_come_back_as_they_were_written() {
        let key = RecordKey::Group { group: "g".into() };
        assert_eq!(key.encode(), &b"\0\x02\0\x01g"[..]);
        let entry = decode(Some(&key.encode()), Some(&group().encode())).unwrap();
        let stored = Some(group());
        assert_eq!(
            entry,
            JournalEntry::Group {
                group: "g".into(),
                stored
            }
        );
        let gone = decode(Some(&key.encode()), None).unwrap();
        let stored = None;
        assert_eq!(
            gone,
            JournalEntry::Group {
                group: "g".into(),
                stored
            }
        );
    }

    #[test]
    fn older_versions_of_kafka_are_read() {
        let old = b"\0\x01\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03";
        let entry = decode(Some(&offset_key().encode()), Some(old)).unwrap();
        let JournalEntry::Offset {
            committed: Some(committed),
            ..
        } = entry
        else {
            panic!("{entry:?}")
        };
        assert_eq!(
            (
                committed.offset,
                committed.leader_epoch,
                committed.committed_ms
            ),
            (9, -1, 2)
        );
        let member = b"\0\x01m\0\x01c\0\x01h\0\0\0\x05\0\0\0\0\0\0\0\0";
        let mut v0 = Vec::from(&b"\0\0\0\x01t\0\0\0\x04\xff\xff\xff\xff\0\0\0\x01"[..]);
        v0.extend_from_slice(member);
        let key = RecordKey::Group { group: "g".into() }.encode();
        let JournalEntry::Group {
            stored: Some(group),
            ..
        } = decode(Some(&key), Some(&v0)).unwrap()
        else {
            panic!()
        };
        assert_eq!(
            (group.generation, group.protocol, group.since_ms),
            (4, None, -1)
        );
        let member = group.members.first().unwrap();
        assert_eq!(
            (member.session_timeout_ms, member.rebalance_timeout_ms),
            (5, 5)
        );
    }

    #[test]
    fn every_prefix_and_a_later_version_are_refused() {
        let key = RecordKey::Group { group: "g".into() }.encode();
        let value = group().encode();
        for end in 0..value.len() {
            assert!(decode(Some(&key), value.get(..end)).is_err(), "{end}");
        }
        for (key, value, part) in [
            (&b"\0\x09"[..], &b""[..], "key has unknown version 9"),
            (&key[..], &b"\0\x04"[..], "group has unknown version 4"),
            (&b"\0\x02\xff\xff"[..], &b"\0\x03"[..], "group is null"),
        ] {
            let error = decode(Some(key), Some(value)).unwrap_err();
            assert!(error.to_string().contains(part), "{error}");
        }
        assert!(matches!(decode(None, None), Err(RecordError::NoKey)));
    }
}
