//! Confluent's message indexes: the path to a record's type among the messages of its schema's file.
//!
//! They follow the schema's id as a count and that many numbers, all in Avro's encoding of a long. A count of 0 stands
//! for the first message.

use broker_avro::binary::{Reader, put_count};

use super::MAX_DEPTH;

/// Reads the indexes at the start of `bytes` into `indexes`, and returns the bytes after them.
///
/// # Errors
/// The bytes do not begin with indexes.
#[inline]
pub fn split<'a>(bytes: &'a [u8], indexes: &mut Vec<usize>) -> Result<&'a [u8], String> {
    indexes.clear();
    if let [0, rest @ ..] = bytes {
        indexes.push(0);
        return Ok(rest);
    }
    let mut from = Reader::new(bytes);
    let mut next = || {
        from.long()
            .ok()
            .and_then(|number| usize::try_from(number).ok())
    };
    let count = next().filter(|count| *count <= MAX_DEPTH);
    let read = count
        .and_then(|count| (0..count).try_for_each(|_| next().map(|index| indexes.push(index))));
    read.ok_or("the schema's id is not followed by a valid message index")?;
    Ok(from.rest())
}

/// Appends indexes.
pub fn put(indexes: &[usize], out: &mut Vec<u8>) {
    let indexes = if indexes == [0] { &[] } else { indexes };
    put_count(out, indexes.len());
    for index in indexes {
        put_count(out, *index);
    }
}
