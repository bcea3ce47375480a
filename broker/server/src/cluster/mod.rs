//! The cluster's topics and their settings, and the store that keeps them.

pub(crate) mod file_store;
pub(crate) mod topic_config;
pub(crate) mod topics;
