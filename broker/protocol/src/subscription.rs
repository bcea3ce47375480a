//! The bytes that classic consumers exchange through their coordinator: subscriptions and assignments.
//!
//! ```text
//!  subscription: version i16, topics, user data, owned partitions (1), …
//!  assignment:   version i16, partitions, user data
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};

use crate::ByteString;
use crate::primitives::{
    DecodeError, DecodeFault, LengthForm, MAX_STRING, get_bytes, get_i16, get_i32, get_length,
    get_string,
};

/// The protocol type of groups that use these formats.
pub const CONSUMER: &str = "consumer";

/// Partition indexes by topic name.
pub type ByName = BTreeMap<ByteString, Vec<i32>>;

/// A member's metadata.
#[derive(Debug)]
#[non_exhaustive]
pub struct Subscription {
    /// The topics that the member wants to read.
    pub topics: BTreeSet<ByteString>,
    /// The partitions that the member keeps while it joins.
    pub owned: ByName,
}

impl Subscription {
    /// Reads any version.
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn decode(mut metadata: Bytes) -> Result<Self, DecodeError> {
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
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn topics_in(mut metadata: Bytes) -> Result<BTreeSet<ByteString>, DecodeError> {
        get_i16(&mut metadata)?;
        topics(&mut metadata)
    }

    /// Encodes version 0, which has only the topics.
    pub fn encode(topics: &BTreeSet<ByteString>) -> Bytes {
        let mut out = begin(topics.len());
        topics.iter().for_each(|topic| put_string(&mut out, topic));
        end(out)
    }
}

/// Reads an assignment. Returns `None` if it has user data, which only the members' own assignor understands.
///
/// # Errors
/// The bytes are malformed.
pub fn decode_assignment(mut assignment: Bytes) -> Result<Option<ByName>, DecodeError> {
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

/// Reads the partitions of an assignment, and ignores the rest.
///
/// # Errors
/// The bytes are malformed.
pub fn partitions_in(mut assignment: Bytes) -> Result<ByName, DecodeError> {
    if assignment.is_empty() {
        return Ok(ByName::new());
    }
    get_i16(&mut assignment)?;
    partitions(&mut assignment)
}

/// Encodes version 0 of an assignment, without user data.
pub fn encode_assignment(assigned: &ByName) -> Bytes {
    let mut out = begin(assigned.len());
    for (topic, partitions) in assigned {
        put_string(&mut out, topic);
        put_count(&mut out, partitions.len());
        partitions.iter().for_each(|index| out.put_i32(*index));
    }
    end(out)
}

fn topics(buf: &mut Bytes) -> Result<BTreeSet<ByteString>, DecodeError> {
    array(buf, string)
}

fn partitions(buf: &mut Bytes) -> Result<ByName, DecodeError> {
    array(buf, |buf| Ok((string(buf)?, array(buf, get_i32)?)))
}

fn array<T, C: FromIterator<T>>(
    buf: &mut Bytes,
    read: impl Fn(&mut Bytes) -> Result<T, DecodeError>,
) -> Result<C, DecodeError> {
    let count = get_length(buf, LengthForm::Int32)?.unwrap_or(0);
    (0..count).map(|_| read(buf)).collect()
}

fn string(buf: &mut Bytes) -> Result<ByteString, DecodeError> {
    get_string(buf, LengthForm::Int16)?.ok_or_else(|| DecodeFault::Null.into())
}

/// Writes a string, truncated to fit a two-byte length.
fn put_string(out: &mut BytesMut, text: &str) {
    let text = text
        .get(..text.floor_char_boundary(MAX_STRING))
        .unwrap_or_default();
    out.put_i16(i16::try_from(text.len()).unwrap_or(0));
    out.put_slice(text.as_bytes());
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
