//! The memory budget for requests that are being read.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::{config::BrokerConfig, pool::budget};

/// The broker's total budget for large buffers.
pub(crate) const LARGE_BUFFERS: usize = 32 * 1024 * 1024;

/// A broker's memory for requests that are being read.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    /// Bytes of requests that may still be read.
    pub(crate) in_flight: Arc<Semaphore>,
    /// The reserve for one request of maximum size, in addition to `in_flight`.
    pub(crate) set_aside: Arc<Semaphore>,
    /// The budget for large buffers.
    pub(crate) large: Arc<Semaphore>,
}

impl RequestMemory {
    /// Creates the budgets. `config` must be validated, so that the largest request fits in the in-flight
    /// budget.
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        let in_flight = config.request_bytes_in_flight.as_u64() - config.max_request_bytes.as_u64();
        Self {
            in_flight: budget(in_flight),
            set_aside: Arc::new(Semaphore::new(1)),
            large: Arc::new(Semaphore::new(LARGE_BUFFERS)),
        }
    }
}
