//! Small parts that every crate may use, and that know nothing of Kafka or Hadoop.
//!
//! This crate is internal. Only the items that other crates re-export are a stable interface.

pub mod atomic_file;
pub mod causes;
pub mod quantity;
pub mod saved_text;
pub mod sync;
