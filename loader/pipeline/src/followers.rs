//! Tables that follow a dataset's published runs, outside the commit.

pub mod hive;
pub mod iceberg;
