//! Progress reporting for the commands that rewrite files.

use crate::scan::progress::Quiet;

/// Receives the progress of a command, one step after another.
pub trait StepProgress: Send + Sync + std::fmt::Debug {
    /// A step begins that reads files of this total size.
    fn begin(&self, step: &str, bytes: u64);
    /// It has dealt with files of this size.
    fn advance(&self, bytes: u64);
}

impl StepProgress for Quiet {
    fn begin(&self, _: &str, _: u64) {}
    fn advance(&self, _: u64) {}
}
