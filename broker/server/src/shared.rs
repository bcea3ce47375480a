//! The broker state that connections and housekeeping share.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::{
    cluster::node::Node,
    coordinator::{GroupCoordinator, transactions::Transactions},
    descriptors,
    error::Error,
    fetch_sessions::FetchSessions,
    mirrored::{CopyOwners, Mirrors, TopicClaims},
    pool::{FairPool, budget},
    request_memory::RequestMemory,
};

/// Limit on concurrent jobs in each of the pools for decompression and for patterns.
const MAX_CONCURRENT_JOBS: usize = 2;

/// The state shared by all connections. It dereferences to its [`Node`].
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) node: Arc<Node>,
    /// Consumer groups.
    pub(crate) groups: Arc<GroupCoordinator>,
    /// Transactional ids.
    pub(crate) transactions: Arc<Transactions>,
    /// The pool for decompressing produced batches, each up to 128 MiB. Only writes use it, so no query delays them.
    pub(crate) computing: FairPool,
    /// The pool for finding offsets by time, which decompresses stored batches.
    pub(crate) searching: FairPool,
    /// The pool for clients' patterns.
    pub(crate) matching: FairPool,
    /// Memory for requests being read.
    pub(crate) request_memory: RequestMemory,
    /// Bytes of records that may still be put into responses.
    pub(crate) fetch_budget: Arc<Semaphore>,
    /// Files that responses may still hold open.
    pub(crate) fetch_files: Arc<Semaphore>,
    /// The fetch session cache.
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) mirrors: Arc<Mirrors>,
    /// The effective connection limit.
    pub(crate) max_connections: usize,
}

impl Shared {
    pub(crate) fn open(
        node: Arc<Node>,
        plan: &descriptors::DescriptorBudget,
    ) -> Result<Self, Error> {
        let config = &node.config;
        let groups = Arc::new(GroupCoordinator::new(Arc::clone(&node)));
        Ok(Self {
            request_memory: RequestMemory::new(config),
            fetch_budget: budget(config.fetch_bytes_in_flight.as_u64()),
            fetch_files: Arc::new(Semaphore::new(plan.answers)),
            fetch_sessions: FetchSessions::new(config.max_fetch_sessions),
            computing: FairPool::new(MAX_CONCURRENT_JOBS, node.work.clone()),
            searching: FairPool::new(MAX_CONCURRENT_JOBS, node.work.clone()),
            matching: FairPool::new(MAX_CONCURRENT_JOBS, node.work.clone()),
            transactions: Arc::new(Transactions::new(Arc::clone(&node), Arc::clone(&groups))),
            groups: Arc::clone(&groups),
            mirrors: Arc::new(Mirrors {
                node: Arc::clone(&node),
                groups,
                claims: TopicClaims::default(),
                rights: CopyOwners::open(&config.data_dir)?,
            }),
            max_connections: plan.connections,
            node,
        })
    }
}

impl std::ops::Deref for Shared {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}
