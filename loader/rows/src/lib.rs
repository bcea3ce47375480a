//! Records to rows to file bytes: columns, decoding, grouping, encoding.
//!
//! ```text
//! record batch ─► transform: decode ─► partitioner ─► rows by directory ─► encode ─► bytes of a file
//!                              └───────────┴────────► rejected
//! ```
//! [`columns`] describes the columns, infers them from records and says how they may change.
//! [`filter`] leaves records out, and [`privacy`] fields; [`aliases`] lets both follow a renamed field.
//! [`untaken`] counts everything in the records that did not reach a column, and `field_counts` what did.
//! `time_survey` finds the event time in sampled rows, and `csv` reads the tables that people save.
//! For stored rows, `conform` gives them other columns, `erasure` finds values in them, `current` keeps one for each key,
//! `merge` joins their columns with the rest column, `reshape` decodes that again, `sort` orders them,
//! and `raw_records` turns them back into records.
//!
//! The crate is synchronous and does no I/O: it knows no store, no broker and no clock, so the same
//! records and settings always give the same bytes.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "Arrow has dozens of types, and the columns use few of them"
)]

pub mod aliases;
#[doc(hidden)]
pub mod column_change;
pub mod columns;
#[doc(hidden)]
pub mod conform;
#[doc(hidden)]
pub mod csv;
#[doc(hidden)]
pub mod current;
pub mod decode;
pub mod encode;
#[doc(hidden)]
pub mod erasure;
#[doc(hidden)]
pub mod field_counts;
#[doc(hidden)]
pub mod field_names;
pub mod filter;
mod headers;
#[doc(hidden)]
pub mod identity;
#[doc(hidden)]
pub mod merge;
pub mod partitioner;
mod prefetch;
pub mod privacy;
#[doc(hidden)]
pub mod raw_records;
pub mod rejected;
mod released;
#[doc(hidden)]
pub mod reshape;
#[doc(hidden)]
pub mod sort;
#[doc(hidden)]
pub mod source_survey;
#[doc(hidden)]
pub mod time_survey;
pub mod transform;
pub mod untaken;

/// Durations and sizes in job files.
pub mod quantity {
    pub use broker_common::quantity::{Period, byte_size, in_bytes};
}

#[expect(deprecated, reason = "the paths of earlier releases")]
pub use released::schema;

/// The type of a column in the errors that were released with it.
#[expect(deprecated, reason = "the fields of those errors cannot change")]
type ReportedType = schema::ColumnType;
