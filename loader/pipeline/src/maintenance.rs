//! The commands that work on a dataset between its loads.
//!
//! [`convert`], [`erase`], [`export`], [`maintain`], [`missing_runs`], [`prune_days`] and [`rewrite`] are internal to logferry and
//! may change in any release.

#[cfg_attr(doc, doc(hidden))]
pub mod convert;
#[cfg_attr(doc, doc(hidden))]
pub mod erase;
mod erased_offsets;
#[cfg_attr(doc, doc(hidden))]
pub mod export;
mod external_sort;
mod locks;
#[cfg_attr(doc, doc(hidden))]
pub mod maintain;
#[cfg_attr(doc, doc(hidden))]
pub mod missing_runs;
mod new_file;
#[cfg_attr(doc, doc(hidden))]
pub mod prune_days;
#[doc(hidden)]
pub mod restore;
#[cfg_attr(doc, doc(hidden))]
pub mod retry;
pub mod rewind;
#[cfg_attr(doc, doc(hidden))]
pub mod rewrite;
pub mod status;
mod stored_records;
mod stray_rejects;
#[cfg(test)]
mod tests;
pub mod verify;
