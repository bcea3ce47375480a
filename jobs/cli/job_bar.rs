//! The progress of an operation on all of a job's datasets.

use std::path::Path;
use std::sync::Arc;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use loader_job::{ExportReport, Failure, Job, JobProgress, MaintenanceReport};
use loader_pipeline::columns::SchemaChange;
use loader_pipeline::dataset::StepProgress;
use loader_pipeline::error::{Error, chain};
use loader_pipeline::scan::progress::Progress;

use super::export::print_exported;
use super::out;
use crate::progress::on_stderr;
use crate::stderr;

/// The progress of a job: on a terminal, one bar over several loads or over the step that rewrites files.
#[derive(Debug)]
pub(crate) struct JobBar(ProgressBar);

impl JobBar {
    /// Opens a job whose progress is shown, unless its output is JSON.
    pub(crate) fn open(file: &Path, json: bool) -> Result<(Job, ProgressBar), Failure> {
        let (mut job, bar) = (Job::open(file)?, ProgressBar::hidden());
        if !json {
            job.progress = Arc::new(Self(bar.clone()));
        }
        Ok((job, bar))
    }

    fn show(&self, template: &str, length: u64) {
        if self.0.is_hidden() {
            self.0.set_draw_target(ProgressDrawTarget::stderr());
        }
        if let Ok(style) = ProgressStyle::with_template(template) {
            self.0.set_style(style);
        }
        self.0.reset();
        self.0.set_length(length);
    }
}

impl StepProgress for JobBar {
    fn begin(&self, step: &str, bytes: u64) {
        self.show(
            &format!("{{bar:30}} {{bytes}}/{{total_bytes}} {step}, {{eta}} left"),
            bytes,
        );
    }

    fn advance(&self, bytes: u64) {
        self.0.inc(bytes);
    }
}

impl JobProgress for JobBar {
    fn of_load(&self, location: &str, datasets: usize) -> Arc<dyn Progress> {
        if datasets == 1 {
            return on_stderr(false);
        }
        self.show("{bar:30} {human_pos}/{human_len} datasets", datasets as u64);
        let (bar, location) = (self.0.clone(), location.to_owned());
        Arc::new(OneOfSeveral { bar, location })
    }

    fn end_steps(&self) {
        self.0.finish_and_clear();
    }

    fn maintained(&self, location: &str, report: &MaintenanceReport) {
        print_maintained(location, report);
    }

    fn exported(&self, report: &ExportReport) {
        drop(print_exported(report));
    }
}

pub(super) fn print_maintained(location: &str, report: &MaintenanceReport) {
    if let Some(steps) = super::maintain::steps(report, false) {
        drop(out::line(&format!("maintained {location}: {steps}")));
    }
}

/// Returns the progress of a load without a bar.
pub(super) fn unusual_events(location: &str) -> Arc<dyn Progress> {
    Arc::new(OneOfSeveral {
        bar: ProgressBar::hidden(),
        location: location.to_owned(),
    })
}

/// A line for each unusual event in one of several loads.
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
    fn task_retried(&self, task: u32, error: &Error) {
        self.tell(&format!("retrying task {task}: {}", chain(error)));
    }
    fn submitted(&self, application: &str) {
        self.tell(&format!("running as {application}"));
    }
    fn attempt_failed(&self, reason: &str) {
        self.tell(reason);
    }
    fn column_changed(&self, change: &SchemaChange) {
        self.tell(&change.to_string());
    }
}
