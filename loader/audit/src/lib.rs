//! The audit: is each window of time complete, from the producers to the dataset?
//!
//! ```text
//!  counts topics ─► counts ──────────────┐
//!  manifests ─────► runs ────────────────┤
//!  log ends ──────► clusters ────────────┼─► ledger (one file per topic, in `state`) ─► reconcile ─► report
//!  new records ───► read ─► headers ─────┘
//! ```
//! - `pass` audits all topics once, and `topic` audits one of them, in the pass's `context`;
//! - the `ledger` maps each window to its producers' counts, and to the offsets of its records. Copies have the offsets
//!   of their originals, so the numbers of every tier follow from the offsets that it holds;
//! - the `archive` has the windows of settled hours, of which the ledger keeps only the sums;
//! - `partition` reads one log, and `rewrites` compares a dataset's newest positions with the logs;
//! - `reconcile` is a pure function. It gives a reason for everything that is not complete, and verdicts come only from
//!   these findings.
//!
//! A pass reads the counts first, then observes the tiers from the last to the first. Any record that a count or a
//! later tier mentions is therefore already visible when the earlier tier is read.

mod archive;
mod clusters;
mod context;
mod counts;
mod error;
mod finding;
mod headers;
mod hour;
mod ledger;
mod number_set;
mod partition;
mod pass;
mod ranges;
mod read;
mod reconcile;
mod released;
mod report;
mod rewrites;
mod runs;
mod scope;
mod settings;
mod state;
mod topic;

pub use error::Error;
pub use finding::{Cause, Finding, Kind, Named, Offsets, Verdict};
pub use hour::{day_of, hour_of};
pub use pass::audit;
pub use report::{Delay, Run, ServerNumbers, Span, Summary, TierNumbers, TopicReport, Verdicts};
pub use scope::Scope;
pub use settings::Question;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// Rounds a time down to a multiple of `step_ms`.
const fn floor(ms: i64, step_ms: i64) -> i64 {
    ms.saturating_sub(ms.rem_euclid(step_ms))
}

/// Rounds a time up to a multiple of `step_ms`.
const fn ceil(ms: i64, step_ms: i64) -> i64 {
    floor(ms.saturating_add(step_ms - 1), step_ms)
}

/// Converts an offset to the type of the sets. Offsets are never negative.
fn unsigned(offset: i64) -> u64 {
    u64::try_from(offset).unwrap_or(0)
}
