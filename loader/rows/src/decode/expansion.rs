//! Limits the bytes by which a row exceeds its record.
//!
//! A null in a list of structs takes the room of a whole struct, so a small record can decode to a large row. The
//! limit depends on the record alone, because the memory setting must not affect the output.

/// The bytes to which the lists, maps and defaults of any record may decode.
const FREE_BYTES: usize = 16 << 20;
/// A larger record may decode to this multiple of its size: a decimal for each byte.
const BYTES_PER_BYTE: usize = 16;

/// The end of the reason of a record beyond the limit.
pub(super) const BEYOND_LIMIT: &str =
    "would grow beyond the limit of one row: 16 MiB, or 16 times the size of a larger record";

/// The decoded bytes of the current record that its own size does not account for.
#[derive(Debug)]
pub(super) struct Expansion {
    bytes: usize,
    /// The bytes beyond which the current record is bad.
    limit: usize,
    /// The bytes for which the caller has memory at present.
    pub(super) reserved: usize,
}

impl Default for Expansion {
    fn default() -> Self {
        Self {
            bytes: 0,
            limit: FREE_BYTES,
            reserved: usize::MAX,
        }
    }
}

impl Expansion {
    #[inline]
    pub(super) fn start_record(&mut self, record_bytes: usize) {
        self.bytes = 0;
        self.limit = record_bytes.saturating_mul(BYTES_PER_BYTE).max(FREE_BYTES);
    }

    /// Counts bytes before they are appended. Returns false if they must not be.
    #[inline]
    pub(super) fn add(&mut self, bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(bytes);
        self.bytes <= self.limit.min(self.reserved)
    }

    #[inline]
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }
}
