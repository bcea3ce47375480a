//! The two headers of an audited record, encoded once per batch except for the sequence.

use broker_protocol::primitives::put_varint;
use broker_protocol::record::EncodedHeaders;

use crate::audit::{SEQUENCE_HEADER, SERVER_HEADER};

/// The headers of the latest record.
pub(super) struct AuditHeaders {
    bytes: Vec<u8>,
    /// The length of the part that all records share.
    shared: usize,
}

impl AuditHeaders {
    pub(super) fn new(server: &str) -> Self {
        let mut bytes = Vec::with_capacity(Self::size(server));
        for text in [SERVER_HEADER, server, SEQUENCE_HEADER] {
            put(&mut bytes, text);
        }
        let shared = bytes.len();
        Self { bytes, shared }
    }

    /// An upper bound of the size of the headers.
    pub(super) const fn size(server: &str) -> usize {
        /// Four lengths, and the digits of a sequence.
        const REST: usize = 5 + 19;
        SERVER_HEADER.len() + server.len() + SEQUENCE_HEADER.len() + REST
    }

    pub(super) fn of(&mut self, sequence: i64) -> EncodedHeaders<'_> {
        self.bytes.truncate(self.shared);
        put(&mut self.bytes, itoa::Buffer::new().format(sequence));
        EncodedHeaders {
            count: 2,
            bytes: &self.bytes,
        }
    }
}

#[inline]
fn put(bytes: &mut Vec<u8>, text: &str) {
    put_varint(bytes, i32::try_from(text.len()).unwrap_or(i32::MAX));
    bytes.extend_from_slice(text.as_bytes());
}
