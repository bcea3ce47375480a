//! The bytes that classic consumers exchange through their coordinator: subscriptions and assignments.
//!
//! ```text
//!  subscription: version i16, topics, user data, owned partitions (1), …
//!  assignment:   version i16, partitions, user data
//! ```

use std::collections::{BTreeMap, BTreeSet};

use broker_protocol::{
    ByteString,
    primitives::{LengthForm, get_bytes, get_i16, get_i32},
};
use bytes::{BufMut, Bytes, BytesMut};

use super::{
    flexible::array,
    records::{RecordError, put_string, string},
};

/// The protocol type of groups that use these formats.
pub(super) const CONSUMER: &str = "consumer";

/// Partition indexes by topic name.
pub(super) type ByName = BTreeMap<ByteString, Vec<i32>>;

/// A member's metadata.
#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) topics: BTreeSet<ByteString>,
    /// The partitions that the member keeps while it joins.
    pub(super) owned: ByName,
}

impl Subscription {
    pub(super) fn decode(mut metadata: Bytes) -> Result<Self, RecordError> {
        let (version, topics) = (get_i16(&mut metadata)?, topics(&mut metadata)?);
        if version < 1 {
            return Ok(Self {
                topics,
                owned: ByName::new(),
            });
        }
        get_bytes(&mut metadata, LengthForm::Int32)?;
        Ok(Self {
            topics,
            owned: partitions(&mut metadata)?,
        })
    }

    /// Reads the topics, and ignores the rest.
    pub(super) fn topics_in(mut metadata: Bytes) -> Result<BTreeSet<ByteString>, RecordError> {
        get_i16(&mut metadata)?;
        topics(&mut metadata)
    }

    /// Encodes version 0, which has only the topics.
    pub(super) fn encode(topics: &BTreeSet<ByteString>) -> Bytes {
        let mut out = begin(topics.len());
        topics
            .iter()
            .for_each(|topic| put_string(&mut out, Some(topic)));
        end(out)
    }
}

/// Reads an assignment. Returns `None` if it has user data, which only the members' own assignor understands.
pub(super) fn decode_assignment(mut assignment: Bytes) -> Result<Option<ByName>, RecordError> {
    if assignment.is_empty() {
        return Ok(Some(ByName::new()));
    }
    get_i16(&mut assignment)?;
    let assigned = partitions(&mut assignment)?;
    let user_data = get_bytes(&mut assignment, LengthForm::Int32)?;
    Ok(user_data
        .is_none_or(|data| data.is_empty())
        .then_some(assigned))
}

pub(super) fn encode_assignment(assigned: &ByName) -> Bytes {
    let mut out = begin(assigned.len());
    for (topic, partitions) in assigned {
        put_string(&mut out, Some(topic));
        put_count(&mut out, partitions.len());
        partitions.iter().for_each(|index| out.put_i32(*index));
    }
    end(out)
}

fn topics(buf: &mut Bytes) -> Result<BTreeSet<ByteString>, RecordError> {
    array(buf, LengthForm::Int32, |buf| string(buf, "topic"))
}

fn partitions(buf: &mut Bytes) -> Result<ByName, RecordError> {
    array(buf, LengthForm::Int32, |buf| {
        Ok((
            string(buf, "topic")?,
            array(buf, LengthForm::Int32, |buf| Ok(get_i32(buf)?))?,
        ))
    })
}

/// Writes version 0 and the number of topics.
fn begin(topics: usize) -> BytesMut {
    let mut out = BytesMut::new();
    out.put_i16(0);
    put_count(&mut out, topics);
    out
}

/// Writes empty user data.
fn end(mut out: BytesMut) -> Bytes {
    out.put_i32(0);
    out.freeze()
}

fn put_count(out: &mut BytesMut, count: usize) {
    out.put_i32(i32::try_from(count).unwrap_or(0));
}
