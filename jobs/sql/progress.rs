//! A progress bar for long scans on a terminal, and the engine's warnings.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use loader_sql::Observer;

/// The time after which a statement without rows shows its progress.
const DELAY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Progress(ProgressBar);

impl Progress {
    pub(crate) fn new() -> Self {
        let bar = ProgressBar::hidden();
        if let Ok(style) = ProgressStyle::with_template("{bar:30} {human_pos}/{human_len} records")
        {
            bar.set_style(style);
        }
        Self(bar)
    }

    /// Begins a statement, and shows the bar after a delay.
    pub(crate) async fn show_later(&self) {
        self.0.reset();
        self.0.set_length(0);
        tokio::time::sleep(DELAY).await;
        if !self.0.is_finished() {
            self.0.set_draw_target(ProgressDrawTarget::stderr());
        }
    }

    pub(crate) fn hide(&self) {
        self.0.finish_and_clear();
        self.0.set_draw_target(ProgressDrawTarget::hidden());
    }
}

impl Observer for Progress {
    fn planned(&self, records: u64) {
        self.0.inc_length(records);
    }

    fn advanced(&self, records: u64) {
        self.0.inc(records);
    }

    fn warn(&self, text: &str) {
        self.0.suspend(|| logferry_common::stderr::warn(text));
    }
}
