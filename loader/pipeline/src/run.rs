//! One run of a job: its plan, its tasks and its publication.
//!
//! [`targets`] finds a job's datasets, and a [`session`] holds the connections and threads that their [`load`]s share.

pub mod bench;
pub(crate) mod completeness;
#[doc(hidden)]
pub mod conversion;
pub(crate) mod engine;
pub(crate) mod event_time_check;
mod held_types;
pub(crate) mod job_checks;
pub(crate) mod limits;
pub mod load;
pub(crate) mod memory;
pub(crate) mod planner;
pub mod session;
pub(crate) mod step_failure;
#[doc(hidden)]
pub mod table_names;
pub mod targets;
pub(crate) mod task;
mod yarn;
