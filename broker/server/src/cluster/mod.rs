//! The cluster: its topics, brokers and leaders, and the store that keeps them.
//!
//! ```text
//!  alone:    changes ─► topics ─► file_store
//!  cluster:  changes ─► zookeeper ─► member (session, view) ─► topics/reconciler ─► roles of the partitions
//!                           ▲                   │
//!                           └─── controller ◄───┘
//! ```
//! - `topics`, `topic_config`, `metadata`: the topics that handlers look up, their settings, their leaders.
//! - `changes`: creating, growing, configuring and deleting topics, in either store.
//! - `file_store`: a single broker's store. `zookeeper`: a cluster's store.
//! - `copies_file`: what a member keeps on its disk about mirrored topics.
//! - `member`: this broker's membership in a cluster. `controller`: the one broker that elects leaders.
//! - `replication`: the tasks that keep replicas in sync. `node`: the state that they share with the layers above.

pub(crate) mod changes;
pub(crate) mod controller;
pub(crate) mod copies_file;
pub(crate) mod file_store;
pub(crate) mod member;
pub(crate) mod metadata;
pub(crate) mod node;
pub(crate) mod replication;
pub(crate) mod topic_config;
pub(crate) mod topics;
pub(crate) mod zookeeper;
