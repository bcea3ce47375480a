//! Record values to Arrow columns.
//!
//! ```text
//! value bytes ─► Decoder (JSON)
//!                  ├─ one row appended to the builders, or
//!                  └─ Reject, with the builders unchanged
//! ```
//! A decoder is strict by construction: it reads each value in one pass along the target schema,
//! keeps no document tree and allocates nothing per record once its buffers have grown.

pub(crate) mod builder;
mod cursor;
mod decimal;
pub mod json;
mod leftovers;
mod object;
pub(crate) mod time;
mod value;

pub(crate) use cursor::{Cursor, Fault, FaultKind, MAX_DEPTH};
pub(crate) use decimal::parse_decimal;

/// The reason that a record was rejected. It names the column and shows the start of the offending value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reject {
    /// One line, lower case, no offset or topic (the caller knows them).
    pub reason: String,
}
