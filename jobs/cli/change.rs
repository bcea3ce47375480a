//! `--dry-run` and `--execute`. Every destructive command accepts both; only its default differs.

use std::io;

use clap::Args;
use serde::Serialize;

use super::out::{self, ChangeReport};

/// The arguments of a command that only shows its change until it is confirmed.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct ExecuteFlag {
    /// Make the change. Without this, the command only shows what it would do.
    #[arg(long)]
    pub(super) execute: bool,
    /// Show what would be done, which is the default.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
}

/// The arguments of a command that makes its change at once.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct DryRunFlag {
    /// Show what would be done, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Make the change, which is the default.
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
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
                dry_run: Some(!self.execute),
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
