//! The loader as a library. A [`Job`] has one method for each command, which does all that the command does.
//!
//! ```text
//! config ─► Job ─► load, check, health, maintenance ─► Operation: a Report for each dataset, and the worst failure
//! ```
//! docs/guides/library.md has an example. The hidden items serve logferry's own programs, and may change in any release.

#![expect(clippy::wildcard_enum_match_arm, reason = "foreign enums may grow")]

#[doc(hidden)]
pub mod atomic_write;
mod check;
#[doc(hidden)]
pub mod config;
mod erase;
mod export;
pub mod failure;
mod fix;
mod health;
mod job;
mod load;
mod maintenance;
mod operation;
#[doc(hidden)]
pub mod schema;
#[doc(hidden)]
pub mod selection;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod textfile;

pub use check::{CheckOptions, Finding};
pub use failure::{Failure, Worst};
pub use fix::{FixOptions, FixReport};
#[doc(hidden)]
pub use health::job_files;
pub use health::{DatasetHealth, HealthOptions, HealthProblem, JobHealth, Severity};
pub use jiff::civil::Date;
pub use job::{Job, JobProgress, unmatched};
#[doc(hidden)]
pub use load::continuous::{ContinuousLoad, LoadHealth, LoadListener};
pub use load::{LoadOptions, LoadOutcome, LoadReport, LoadSummary};
pub use loader_dataset::commit::prune::{Keep, PruneReport};
pub use loader_dataset::{
    layout::RunNumber,
    manifest::{Alert, DriftKind, DriftSum, Manifest},
    skip::Skip,
};
pub use loader_pipeline::maintenance::{
    convert::ConversionReport,
    erase::{Erasure, ErasureReport},
    export::{ExportOptions, ExportReport, ExportStatus},
    maintain::{Maintenance, MaintenanceReport},
    missing_runs::{MissingRuns, RunLoss},
    prune_days::PrunedFiles,
    retry::{ReasonGroup, RetryOptions, RetryReport, UntriedRecords},
    rewind::RewindReport,
    rewrite::{ColumnChange, RewriteReport, RewrittenFiles},
    status::{CurrentStatus, RecentLoad, Status},
    verify::{VerifyOptions, VerifyReport},
};
pub use loader_pipeline::{
    error::Exit,
    job::{HealthConfig, JobConfig},
    quantity::Period,
};
pub use maintenance::RewindOptions;
pub use operation::{Operation, Report};
pub use tokio_util::sync::CancellationToken;
