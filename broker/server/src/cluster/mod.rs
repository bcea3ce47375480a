//! The cluster: its topics, brokers and leaders, and the store that keeps them.
//!
//! ```text
//!  alone:    changes ─► topics ─► file_store
//!  cluster:  changes ─► zookeeper ─► member (session, view) ─► topics/hosting ─► roles of the partitions
//!                           ▲                   │
//!                           └─── controller ◄───┘
//! ```
//! - `topics`, `topic_config`, `layout`: the topics that handlers look up, their settings, their leaders.
//! - `changes`: creating, growing, configuring and deleting topics, in either store.
//! - `file_store`: a single broker's store. `zookeeper`: a cluster's store.
//! - `member`: this broker's life in a cluster. `controller`: the one broker that elects leaders.
//! - `join`: the step from a single broker to a cluster.

pub(crate) mod changes;
pub(crate) mod config;
pub(crate) mod controller;
pub(crate) mod error;
pub(crate) mod file_store;
pub(crate) mod join;
pub(crate) mod layout;
pub(crate) mod member;
pub(crate) mod topic_config;
pub(crate) mod topics;
pub(crate) mod zookeeper;
