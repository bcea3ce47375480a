//! Progress reporting for a load.

use std::time::Duration;

use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use rustix::time::{ClockId, clock_gettime};

use crate::columns::SchemaChange;

/// A stage of a task's CPU work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// Counting the headers of fetched record batches and decompressing them.
    Unpack,
    /// Decoding records into columns.
    Decode,
    /// Sorting rows by directory.
    Group,
    /// Encoding row groups, passing them to the store, and spilling rows and reading them back.
    Encode,
}

/// Receives progress. Calls come from several threads and must not block.
pub trait Progress: Send + Sync + std::fmt::Debug {
    /// The plan is stored and tasks are about to start; `finished` of them are already done.
    fn planned(&self, _plan: &Plan, _finished: usize) {}
    /// A task advanced by `offsets`, in batches of `bytes` bytes as the broker stores them.
    fn advanced(&self, _offsets: u64, _bytes: u64) {}
    /// A task is done.
    fn task_done(&self, _task: u32) {}
    /// A task failed and is retried.
    fn task_retried(&self, _task: u32, _error: &crate::error::Error) {}
    /// YARN has accepted the application that runs the tasks.
    fn submitted(&self, _application: &str) {}
    /// An attempt failed on another machine.
    fn attempt_failed(&self, _reason: &str) {}
    /// All tasks are done; the run is being assembled.
    fn assembling(&self) {}
    /// The run is published.
    fn published(&self, _manifest: &Manifest) {}
    /// A column of the published run differs from the previous run.
    fn column_changed(&self, _change: &SchemaChange) {}
    /// A task's thread spent CPU time on a stage.
    fn spent(&self, _stage: Stage, _cpu: Duration) {}
}

/// Reports a thread's CPU time per stage. Reads the thread's CPU clock once per lap.
pub(crate) struct StageClock<'a> {
    pub(crate) progress: &'a dyn Progress,
    last: Duration,
}

impl<'a> StageClock<'a> {
    pub(crate) fn start(progress: &'a dyn Progress) -> Self {
        let last = cpu_time(ClockId::ThreadCPUTime);
        Self { progress, last }
    }

    /// Attributes the time since the last lap to `stage`.
    pub(crate) fn lap(&mut self, stage: Stage) {
        let now = cpu_time(ClockId::ThreadCPUTime);
        self.progress.spent(stage, now.saturating_sub(self.last));
        self.last = now;
    }
}

/// Reads a CPU clock.
pub(crate) fn cpu_time(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(time.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}

/// Ignores all progress.
#[derive(Debug, Clone, Copy, Default)]
pub struct Quiet;

impl Progress for Quiet {}
