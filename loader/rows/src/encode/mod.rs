//! Arrow rows to the bytes of a file.
//!
//! ```text
//! rows of a directory ─► RowGroupCut (by rows and bytes of the input) ─► ParquetEncoder ─► bytes
//! ```
//! A file's bytes depend only on its rows, not on their batching: [`RowGroupCut`] ends the row groups, each
//! is encoded [`Leaf`] by leaf in steps determined by its values, and an encoder writes no time or build
//! information. Between row groups an encoder holds only the footer's entries. Pending data can always stay in plain
//! rows, which spill to disk, unlike encoder state. [`avro`] writes container files instead of Parquet.

pub mod avro;
mod dictionary;
mod direct;
mod hive3;
#[doc(hidden)]
pub mod json;
mod leaves;
mod nan;
pub mod parquet;
mod row_groups;

use std::fmt::Debug;

use arrow_schema::{ArrowError, DataType};
use thiserror::Error;

pub use leaves::{Leaf, LeafSource};
pub use row_groups::bytes_of;
pub use row_groups::{GroupPiece, RowGroupCut};

#[expect(deprecated, reason = "the paths of earlier releases")]
pub use crate::released::{EncodedTail, FileEncoder};

/// Returns true if `wanted` holds for this type or one inside it.
pub fn contains_type(data_type: &DataType, wanted: &dyn Fn(&DataType) -> bool) -> bool {
    wanted(data_type)
        || match data_type {
            DataType::List(inner) | DataType::Map(inner, _) => {
                contains_type(inner.data_type(), wanted)
            }
            DataType::Struct(fields) => fields
                .iter()
                .any(|field| contains_type(field.data_type(), wanted)),
            _ => false,
        }
}

/// An encoder error: an I/O error of its source or output, or a bug.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// Rows could not be sliced or concatenated.
    #[error("rows could not be prepared for the file")]
    Arrow(#[from] ArrowError),
    /// The Parquet writer failed.
    #[error("the Parquet writer failed")]
    Parquet(#[from] ::parquet::errors::ParquetError),
    /// A level or size out of its range.
    #[error("invalid Parquet option: {problem}")]
    Options {
        /// The problem.
        problem: String,
    },
}

/// The key by which Spark tells a file's calendar, with the first version that wrote all types in the Gregorian one.
const SPARK_CALENDAR: [&str; 2] = ["org.apache.spark.version", "3.1.0"];
