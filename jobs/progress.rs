//! Progress of a load: bars on a terminal, plain lines elsewhere, nothing with `--json`.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressStyle};
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_pipeline::columns::SchemaChange;
use loader_pipeline::error::{Error, chain};
use loader_pipeline::scan::progress::{Progress, Quiet};

use crate::stderr;
use crate::text::counted;

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::for_stderr;

/// Chooses the listener that suits standard error.
#[must_use]
pub fn on_stderr(json: bool) -> Arc<dyn Progress> {
    if json {
        Arc::new(Quiet)
    } else if std::io::stderr().is_terminal() {
        Arc::new(BarProgress::new())
    } else {
        Arc::new(LineProgress)
    }
}

/// One bar over all offsets of the plan.
#[derive(Debug)]
struct BarProgress {
    bar: ProgressBar,
    bytes: AtomicU64,
}

impl BarProgress {
    fn new() -> Self {
        let bar = ProgressBar::new(0);
        let template = "{bar:20} {human_pos}/{human_len} offsets, {per_sec:0}, {eta} left {msg}";
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self {
            bar,
            bytes: AtomicU64::new(0),
        }
    }
}

impl Progress for BarProgress {
    fn planned(&self, plan: &Plan, _: usize) {
        self.bar.set_length(plan.offsets());
        self.bar.enable_steady_tick(Duration::from_millis(200));
    }
    fn advanced(&self, offsets: u64, bytes: u64) {
        let bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.bar.inc(offsets);
        if bytes > 0 {
            self.bar.set_message(HumanBytes(bytes).to_string());
        }
    }
    fn task_retried(&self, task: u32, error: &Error) {
        self.bar.suspend(|| LineProgress.task_retried(task, error));
    }
    fn submitted(&self, application: &str) {
        self.bar.suspend(|| LineProgress.submitted(application));
    }
    fn attempt_failed(&self, reason: &str) {
        self.bar.suspend(|| LineProgress.attempt_failed(reason));
    }
    fn assembling(&self) {
        self.bar.set_message("assembling");
    }
    fn published(&self, _: &Manifest) {
        self.bar.finish_and_clear();
    }
    fn column_changed(&self, change: &SchemaChange) {
        LineProgress.column_changed(change);
    }
}

/// One line per step.
#[derive(Debug)]
struct LineProgress;

impl Progress for LineProgress {
    fn planned(&self, plan: &Plan, finished: usize) {
        let resumed = match finished {
            0 => String::new(),
            _ => format!("; an earlier load finished {}", counted(finished, "task")),
        };
        stderr::line(&format!(
            "loading {} {} in {}{resumed}",
            HumanCount(plan.offsets()),
            if plan.offsets() == 1 {
                "offset"
            } else {
                "offsets"
            },
            counted(plan.tasks.len(), "task")
        ));
    }
    fn task_done(&self, task: u32) {
        stderr::line(&format!("task {task} done"));
    }
    fn task_retried(&self, task: u32, error: &Error) {
        stderr::line(&format!("retrying task {task}: {}", chain(error)));
    }
    fn submitted(&self, application: &str) {
        stderr::line(&format!("running as {application}"));
    }
    fn attempt_failed(&self, reason: &str) {
        stderr::line(reason);
    }
    fn assembling(&self) {
        stderr::line("assembling the run");
    }
    fn published(&self, manifest: &Manifest) {
        stderr::line(&format!("published {}", manifest.number.directory()));
    }
    fn column_changed(&self, change: &SchemaChange) {
        stderr::line(&change.to_string());
    }
}
