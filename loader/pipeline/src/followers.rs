//! Tables that follow a dataset's published runs, outside the commit.

pub mod hive;
#[cfg_attr(doc, doc(hidden))]
pub mod iceberg;
