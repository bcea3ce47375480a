//! The fields of record values in Kafka's flexible versions: compact lengths, and tagged fields after each struct.

use broker_protocol::{
    ByteString,
    primitives::{LengthForm, get_length, get_string, get_uvarint, put_uvarint, take},
};
use bytes::{BufMut, Bytes, BytesMut};

use super::records::RecordError;

fn put_length(out: &mut BytesMut, length: usize) {
    // Each value is part of a request or of a topic, and so far shorter.
    put_uvarint(out, u32::try_from(length + 1).unwrap_or(u32::MAX));
}

pub(super) fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_length(out, bytes.len());
    out.put_slice(bytes);
}

pub(super) fn put_text(out: &mut BytesMut, text: Option<&ByteString>) {
    match text {
        Some(text) => put_bytes(out, text.as_bytes()),
        None => out.put_u8(0),
    }
}

pub(super) fn put_array<T>(
    out: &mut BytesMut,
    items: impl ExactSizeIterator<Item = T>,
    put: impl Fn(&mut BytesMut, T),
) {
    put_length(out, items.len());
    items.for_each(|item| put(out, item));
}

/// Ends a struct. The tags must ascend.
pub(super) fn put_tags(out: &mut BytesMut, fields: &[(u32, &[u8])]) {
    put_uvarint(out, u32::try_from(fields.len()).unwrap_or(0));
    for (tag, value) in fields {
        put_uvarint(out, *tag);
        put_uvarint(out, u32::try_from(value.len()).unwrap_or(0));
        out.put_slice(value);
    }
}

pub(super) fn nullable(buf: &mut Bytes) -> Result<Option<ByteString>, RecordError> {
    Ok(get_string(buf, LengthForm::Compact)?)
}

pub(super) fn text(buf: &mut Bytes, what: &'static str) -> Result<ByteString, RecordError> {
    nullable(buf)?.ok_or(RecordError::Null(what))
}

/// Reads an array; null counts as empty.
pub(super) fn array<T, C: FromIterator<T>>(
    buf: &mut Bytes,
    form: LengthForm,
    mut read: impl FnMut(&mut Bytes) -> Result<T, RecordError>,
) -> Result<C, RecordError> {
    (0..get_length(buf, form)?.unwrap_or(0))
        .map(|_| read(buf))
        .collect()
}

/// Reads the end of a struct.
pub(super) fn tags(buf: &mut Bytes) -> Result<Vec<(u32, Bytes)>, RecordError> {
    let field = |buf: &mut Bytes| {
        let (tag, size) = (get_uvarint(buf)?, get_uvarint(buf)?);
        Ok((tag, take(buf, size as usize)?))
    };
    (0..get_uvarint(buf)?).map(|_| field(buf)).collect()
}
