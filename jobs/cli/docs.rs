//! `logferry docs`

use std::path::{Path, PathBuf};

use clap::{Args, CommandFactory as _};

use super::{Cli, out};
use crate::failure::{Failure, Outcome};

/// Name and text of each page and systemd unit, as `build.rs` lists them.
const PAGES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// The former names of pages, which scripts may still use, and their current names.
const RENAMED: &[(&str, &str)] = &[
    ("access-control", "security"),
    ("audit-producers", "audit"),
    ("broker-security", "security"),
    ("building", "contributing"),
    ("changelog", "compatibility"),
    ("faults", "hdfs"),
    ("grouping", "columns"),
    ("groups", "consumer-groups"),
    ("hive", "reading"),
    ("kerberos", "hdfs"),
    ("kubernetes", "distributed"),
    ("memory", "loading"),
    ("mirror-failover", "datacentres"),
    ("mirror-kafka", "mirror"),
    ("monitoring", "load-monitoring"),
    ("operating", "tools"),
    ("topics", "loading"),
    ("undo", "maintenance"),
    ("yarn", "distributed"),
    ("zookeeper-consumers", "consumer-groups"),
];

/// Print a page of the manual, or list the pages.
#[derive(Debug, Args)]
pub(super) struct Docs {
    /// Page, such as `job-file`. A link from another page works too.
    page: Option<String>,
    /// Write a man page for each command into this directory.
    #[arg(long, value_name = "DIR", conflicts_with = "page")]
    man: Option<PathBuf>,
}

impl Docs {
    pub(super) fn run(self) -> Outcome {
        match (self.page, self.man) {
            (Some(page), _) => out::verbatim(find(&page)?.trim_end())?,
            (None, Some(dir)) => write_man_pages(&dir)?,
            (None, None) => list()?,
        }
        Ok(None)
    }
}

fn list() -> std::io::Result<()> {
    PAGES.iter().try_for_each(|(name, text)| {
        let title = text.lines().next().unwrap_or_default();
        out::line(&format!("{name:<24} {}", title.trim_start_matches("# ")))
    })
}

/// Returns the text of the page that a name or link refers to.
fn find(link: &str) -> Result<&'static str, Failure> {
    let path = link.split('#').next().unwrap_or_default();
    let file = path.rsplit('/').next().unwrap_or_default();
    let name = file.trim_end_matches(".md");
    let name = look_up(RENAMED, name).unwrap_or(name);
    look_up(PAGES, name).ok_or_else(|| {
        let names: Vec<&str> = PAGES.iter().map(|(name, _)| *name).collect();
        Failure::usage(format!("the manual has no page `{link}`"))
            .try_this(format!("name one of {}", names.join(", ")))
    })
}

fn look_up(table: &[(&str, &'static str)], key: &str) -> Option<&'static str> {
    let row = table
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(key));
    row.map(|(_, value)| *value)
}

fn write_man_pages(dir: &Path) -> Result<(), Failure> {
    let written =
        std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir));
    written.map_err(|error| {
        Failure::from(error)
            .concerning(format!("cannot write man pages to {}", dir.display()))
            .try_this("name a directory that this user may write to")
    })
}
