//! A dataset in a store: its documents, its layout, the commit protocol and the history of its runs.
//!
//! ```text
//! history ─► commit ─► plan, report, manifest ─► envelope, layout
//! ```
//! - [`plan`] describes a run in advance, [`report`] one of its tasks, and [`manifest`] its result;
//! - [`envelope`] gives each of them a version and a checksum, and [`layout`] a path;
//! - [`commit`] is the contract: data and offsets become visible by one rename;
//! - [`history`] lists the published runs, and [`removals`] the rows that were taken out of them;
//! - [`data_file`] reads and writes the files of rows, and [`rewrites`] keeps their prepared replacements;
//! - [`topic_states`] holds the settings and the groups that a backup records, and [`conversion`] the origin of a copy.
//!
//! The crate knows no Kafka client and no job file, and never falls back to an older run.
//!
//! Programs may rely on [`DatasetLocation`], [`Error`], [`history`], [`layout`], [`manifest`], [`plan`] and [`skip`].
//! The other modules are internal to logferry and may change in any release.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the errors of other crates are non-exhaustive, so unlisted variants need a default"
)]

#[cfg_attr(doc, doc(hidden))]
pub mod cached_file;
#[cfg_attr(doc, doc(hidden))]
pub mod commit;
#[cfg_attr(doc, doc(hidden))]
pub mod conversion;
#[cfg_attr(doc, doc(hidden))]
pub mod data_file;
#[cfg_attr(doc, doc(hidden))]
pub mod envelope;
mod error;
#[cfg_attr(doc, doc(hidden))]
pub mod exports;
#[cfg_attr(doc, doc(hidden))]
pub mod failpoint;
pub mod history;
pub mod layout;
pub mod manifest;
pub mod plan;
#[cfg_attr(doc, doc(hidden))]
pub mod removals;
#[cfg_attr(doc, doc(hidden))]
pub mod report;
#[cfg_attr(doc, doc(hidden))]
pub mod rewrites;
#[cfg_attr(doc, doc(hidden))]
pub mod run_files;
mod serde_text;
pub mod skip;
#[cfg_attr(doc, doc(hidden))]
pub mod topic_states;

pub use error::Error;
pub use layout::DatasetLocation;
