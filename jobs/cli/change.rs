//! A change to a cluster or a dataset, which is only shown until `--execute` confirms it.

use std::io;

use clap::Args;
use serde::Serialize;

use super::out;

/// The argument that confirms a change.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct ExecuteFlag {
    /// Make the change. Without this, the command only shows what it would do.
    #[arg(long)]
    pub(super) execute: bool,
}

#[derive(Serialize)]
struct ChangeReport<T> {
    dry_run: bool,
    #[serde(flatten)]
    change: T,
}

impl ExecuteFlag {
    /// Prints the object `change` as JSON, or else a line for each item, after a verb such as `["add", "added"]`.
    pub(super) fn report(
        self,
        json: bool,
        change: impl Serialize,
        [verb, past]: [&str; 2],
        items: impl IntoIterator<Item = String>,
    ) -> io::Result<()> {
        if json {
            return out::json(&ChangeReport {
                dry_run: !self.execute,
                change,
            });
        }
        let mut items = items.into_iter().peekable();
        if items.peek().is_none() {
            return out::line(&format!("nothing to {verb}"));
        }
        if self.execute {
            return out::lines(items.map(|item| format!("{past} {item}")));
        }
        out::lines(items.map(|item| format!("would {verb} {item}")))?;
        out::line("nothing has changed; add --execute to do it")
    }
}
