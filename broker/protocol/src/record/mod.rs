//! Record batches, version 2, as Kafka writes them to the wire and to disk.
//!
//! ```text
//!  0             8       12      16 17    21     23           27
//!  │ base offset │ length │ epoch │2│ crc │ attrs │ last delta │ times, producer, sequence, count │ records …
//!  │             │        │ leader│ │     │                                                       61
//!  └── stamp() ──┘        └stamp()┘       └──────────── the CRC-32C covers this ────────────────────────►
//! ```
//!
//! The batch is the unit of data: it is validated on entry and then copied as bytes. The base offset and
//! leader epoch lie outside the checksum, so assigning offsets rewrites twelve bytes. Only code that needs
//! individual records calls [`RecordBatch::records`], which decompresses once into a bounded buffer;
//! iteration does not allocate.
//!
//! Format: Kafka's `DefaultRecordBatch` and `DefaultRecord` (KIP-98), codecs as in `CompressionType`.

mod batch;
mod builder;
mod codec;
mod content_hash;
mod control;
mod filter;
mod fingerprint;
mod header;
mod legacy;
mod records;
mod resend;
mod small_frames;
#[cfg(test)]
mod tests;

pub use batch::{
    Batches, RecordBatch, batches, batches_of_any_format, stamp, stamp_log_append_time,
};
pub use builder::{BatchBuilder, EncodedHeaders};
pub use codec::{Compression, UnknownCompression};
pub use content_hash::ContentHash;
pub use control::{ControlRecord, ControlType, control_batch};
pub use filter::{fill_with_tombstones, retain_records, without_records};
pub use fingerprint::{InvalidFingerprint, RecordFingerprint};
pub use header::{BatchHeader, TimestampType};
pub use records::{Headers, HeadersIter, Record, Records, RecordsIter};
pub use resend::{SentBy, resend};

/// An error in reading or building a batch.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Fewer bytes than the batch says it has.
    #[error("record batch is truncated: {needed} bytes needed, {available} available")]
    Truncated {
        /// Bytes needed.
        needed: usize,
        /// Bytes available.
        available: usize,
    },
    /// More bytes than one batch.
    #[error("{extra} bytes follow the record batch")]
    ExtraBytes {
        /// Bytes after its end.
        extra: usize,
    },
    /// A message from before Kafka 0.11 where none is expected, or no record batch at all.
    #[error("record format {magic} at offset {base_offset} is not supported, only 2 is")]
    UnsupportedMagic {
        /// The format's number.
        magic: i8,
        /// Offset of the batch.
        base_offset: i64,
    },
    /// An invalid header field.
    #[error("record batch at offset {base_offset} has invalid {field} {value}")]
    Header {
        /// Name of the field.
        field: &'static str,
        /// Its value.
        value: i64,
        /// Offset of the batch.
        base_offset: i64,
    },
    /// The checksum does not match.
    #[error(
        "record batch at offset {base_offset} is corrupt: stored CRC {stored:#010x}, computed {computed:#010x}"
    )]
    Crc {
        /// Checksum in the header.
        stored: u32,
        /// Checksum of the bytes.
        computed: u32,
        /// Offset of the batch.
        base_offset: i64,
    },
    /// A compression codec that does not exist.
    #[error("record batch at offset {base_offset} has unknown compression codec {codec}")]
    UnknownCodec {
        /// The codec's number.
        codec: u8,
        /// Offset of the batch.
        base_offset: i64,
    },
    /// The records would take more memory than allowed.
    #[error("records decompress to more than the limit of {limit} bytes")]
    DecompressedTooLarge {
        /// Bytes allowed.
        limit: usize,
    },
    /// The compressed records cannot be decompressed.
    #[error("cannot decompress {compression} records")]
    Decompress {
        /// The codec.
        compression: Compression,
        /// The codec's error.
        #[source]
        source: std::io::Error,
    },
    /// The records cannot be compressed.
    #[error("cannot compress records with {compression}")]
    Compress {
        /// The codec.
        compression: Compression,
        /// The codec's error.
        #[source]
        source: std::io::Error,
    },
    /// A malformed record.
    #[error("record {index} of the batch at offset {base_offset} is malformed: {fault}")]
    Record {
        /// Index of the record in its batch, from 0.
        index: i32,
        /// Offset of the batch.
        base_offset: i64,
        /// The cause.
        fault: RecordFault,
    },
    /// A control batch without a control record.
    #[error("control batch at offset {base_offset} has no control record")]
    ControlRecord {
        /// Offset of the batch.
        base_offset: i64,
    },
    /// A record or batch that exceeds the format's limits.
    #[error("{what} of {size} bytes or entries exceeds the record format's limit")]
    TooLarge {
        /// The item that is too large.
        what: &'static str,
        /// Its size.
        size: usize,
    },
}

/// The reason that a record is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordFault {
    /// The batch has fewer records than it declares.
    #[error("records end early")]
    Missing,
    /// Bytes after the last record.
    #[error("{0} bytes follow the last record")]
    TrailingBytes(usize),
    /// A value that reaches beyond its record.
    #[error("{0} does not fit into the record")]
    Overrun(&'static str),
    /// A length or count below its minimum.
    #[error("{0} is negative")]
    Negative(&'static str),
    /// A varint longer than its type allows.
    #[error("{0} is not a valid varint")]
    Varint(&'static str),
    /// A compressed message from before Kafka 0.11 within another.
    #[error("a compressed message contains another compressed message")]
    Nested,
    /// Bytes that belong to the record but to none of its fields.
    #[error("{0} bytes of the record are left over")]
    LeftOver(usize),
    /// An offset that does not follow the one before, or exceeds the batch's last.
    #[error("offset delta {delta} does not lie between {above} (exclusive) and {last} (inclusive)")]
    OffsetDelta {
        /// The delta as read.
        delta: i32,
        /// The delta of the record before, −1 at the start.
        above: i32,
        /// The batch's last offset delta.
        last: i32,
    },
}

/// A result with this module's [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;
