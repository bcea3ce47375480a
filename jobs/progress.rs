//! Progress of a load or a rewrite: bars on a terminal, plain lines elsewhere, nothing with `--json`.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressDrawTarget, ProgressStyle};
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_pipeline::columns::SchemaChange;
use loader_pipeline::error::{Error, chain};
use loader_pipeline::maintenance::steps::StepProgress;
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
        let template = "{bar:30} {human_pos}/{human_len} offsets {msg}";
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
    fn task_done(&self, _: u32) {}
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
    fn advanced(&self, _: u64, _: u64) {}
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

/// The progress of several datasets: one bar over all of them on a terminal, and a line for each unusual event.
#[derive(Debug)]
pub(crate) struct SideBySide {
    bar: ProgressBar,
    json: bool,
}

impl SideBySide {
    pub(crate) fn new(json: bool, datasets: usize) -> Self {
        let target = if json {
            ProgressDrawTarget::hidden()
        } else {
            ProgressDrawTarget::stderr()
        };
        let bar = ProgressBar::with_draw_target(Some(datasets as u64), target);
        if let Ok(style) = ProgressStyle::with_template("{bar:30} {human_pos}/{human_len} datasets")
        {
            bar.set_style(style);
        }
        bar.tick();
        Self { bar, json }
    }

    /// Returns the listener for one dataset.
    pub(crate) fn dataset(&self, location: &str) -> Arc<dyn Progress> {
        match self.json {
            true => Arc::new(Quiet),
            false => Arc::new(OneOfSeveral {
                bar: self.bar.clone(),
                location: location.to_owned(),
            }),
        }
    }

    /// Counts a dataset as ended, and hides the bar while `report` prints.
    pub(crate) fn ended(&self, report: impl FnOnce()) {
        self.bar.suspend(report);
        self.bar.inc(1);
    }
}

#[derive(Debug)]
struct OneOfSeveral {
    bar: ProgressBar,
    location: String,
}

impl OneOfSeveral {
    fn tell(&self, text: &str) {
        self.bar
            .suspend(|| stderr::line(&format!("{}: {text}", self.location)));
    }
}

impl Progress for OneOfSeveral {
    fn planned(&self, _: &Plan, _: usize) {}
    fn advanced(&self, _: u64, _: u64) {}
    fn task_done(&self, _: u32) {}
    fn task_retried(&self, task: u32, error: &Error) {
        self.tell(&format!("retrying task {task}: {}", chain(error)));
    }
    fn submitted(&self, application: &str) {
        self.tell(&format!("running as {application}"));
    }
    fn attempt_failed(&self, reason: &str) {
        self.tell(reason);
    }
    fn assembling(&self) {}
    fn published(&self, _: &Manifest) {}
    fn column_changed(&self, change: &SchemaChange) {
        self.tell(&change.to_string());
    }
}

/// The progress of a command that rewrites files: a bar on a terminal, and nothing elsewhere.
#[derive(Debug)]
pub(crate) struct StepBar(ProgressBar);

impl StepBar {
    pub(crate) fn new(json: bool) -> Self {
        let target = if json {
            ProgressDrawTarget::hidden()
        } else {
            ProgressDrawTarget::stderr()
        };
        let bar = ProgressBar::with_draw_target(Some(0), target);
        if let Ok(style) = ProgressStyle::with_template("{bar:30} {bytes}/{total_bytes} {msg}") {
            bar.set_style(style);
        }
        Self(bar)
    }

    /// Removes the bar, so that a report can follow.
    pub(crate) fn clear(&self) {
        self.0.finish_and_clear();
    }
}

impl StepProgress for StepBar {
    fn begin(&self, step: &str, bytes: u64) {
        self.0.reset();
        self.0.set_length(bytes);
        self.0.set_message(step.to_owned());
    }
    fn advance(&self, bytes: u64) {
        self.0.inc(bytes);
    }
}
