//! The functions of release 0.7.0 that take types with successors. The product itself uses none of them.

#![deprecated(since = "0.8.0", note = "use `Scope::for_job` and `Scope::for_topic`")]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "the successors document these items"
)]
#![expect(deprecated, reason = "the released types of the pipeline")]

use broker_client::ClientConfig;
use loader_pipeline::config::{AuditConfig, JobConfig};

use crate::{Error, Scope};

impl Scope {
    pub fn of_job(job: &JobConfig) -> Result<Self, Error> {
        Self::for_job(&job.clone().into())
    }

    pub fn of_topic(topic: &str, source: ClientConfig, config: AuditConfig) -> Result<Self, Error> {
        Self::for_topic(topic, source, config.into())
    }
}
