//! Small parts that every crate may use, and that know nothing of Kafka or Hadoop.
//!
//! This crate is internal. Only the items that other crates re-export are a stable interface.
//!
//! The modules:
//! - `sync`, `atomic_file`, `quantity`, `causes`, `saved_text`: locks; replacing a file; durations and sizes; error
//!   chains; byte-order marks.
//! - `key_shares`: a table of keys within a memory limit.

#[cfg_attr(doc, doc(hidden))]
pub mod atomic_file;
pub mod causes;
#[cfg_attr(doc, doc(hidden))]
pub mod key_shares;
#[cfg_attr(doc, doc(hidden))]
pub mod quantity;
pub mod saved_text;
#[cfg_attr(doc, doc(hidden))]
pub mod sync;
