//! `logferry docs`

mod files;
#[cfg(test)]
mod reference;
mod sections;

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::{Args, Command, CommandFactory as _};

use self::sections::Section;
use super::{Cli, out};
use crate::failure::{Failure, Outcome};

/// Name and text of each page and systemd unit, as `build.rs` has found them.
static EMBEDDED: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// The embedded pages, unless `build.rs` has named a source tree in which they may have changed.
static PAGES: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let tree = option_env!("MANUAL_SOURCE_TREE").map(Path::new);
    match tree.and_then(|tree| files::read_pages(tree).ok()) {
        Some(pages) => Vec::from_iter(
            pages
                .into_iter()
                .map(|(name, text)| (&*name.leak(), &*text.leak())),
        ),
        None => EMBEDDED.to_vec(),
    }
});

/// The former names of pages, which scripts may still use, and their current names.
const RENAMED: &[(&str, &str)] = &[
    ("access-control", "security"),
    ("audit-producers", "audit"),
    ("broker-security", "security"),
    ("building", "contributing"),
    ("changelog", "compatibility"),
    ("faults", "hdfs-faults"),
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

/// The most places or names that a search suggests.
const MAX_SUGGESTIONS: usize = 8;

/// Look up a page, a command or a heading in the manual, or list the pages.
#[derive(Debug, Args)]
pub(super) struct Docs {
    /// Page (`job-file`), link to a page, command (`topics create`) or words of a heading (`iceberg`).
    #[arg(value_name = "WORD")]
    words: Vec<String>,
    /// Write a man page for each command into this directory.
    #[arg(long, value_name = "DIR", conflicts_with = "words")]
    man: Option<PathBuf>,
}

impl Docs {
    pub(super) fn run(self) -> Outcome {
        match self.man {
            Some(dir) => write_man_pages(&dir)?,
            None if self.words.is_empty() => list()?,
            None => out::verbatim(find(&self.words.join(" "))?.trim_end())?,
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

/// Returns a page, or else a command's help or the best section, followed by the other places.
fn find(query: &str) -> Result<String, Failure> {
    if let Some(text) = page(query) {
        return Ok(text.to_owned());
    }
    let mut sections = sections::about(query, &PAGES).into_iter();
    let text = if let Some(help) = help(query) {
        help
    } else {
        let Section { page, text, .. } = sections.next().ok_or_else(|| not_found(query))?;
        format!("{}\n\nFrom `logferry docs {page}`.\n", text.trim_end())
    };
    let others: String = sections
        .take(MAX_SUGGESTIONS)
        .map(|Section { page, heading, .. }| format!("\n  logferry docs {page:<20} # {heading}"))
        .collect();
    if others.is_empty() {
        return Ok(text);
    }
    Ok(format!("{text}\nSee also:{others}"))
}

/// Returns the text of the page that a name or link refers to.
fn page(link: &str) -> Option<&'static str> {
    let path = link.split('#').next()?;
    let name = path.rsplit('/').next()?.trim_end_matches(".md");
    look_up(&PAGES, name).or_else(|| look_up(&PAGES, look_up(RENAMED, name)?))
}

/// Returns the help of a command, such as `topics create`.
fn help(query: &str) -> Option<String> {
    let mut cli = Cli::command();
    cli.build();
    let mut command = &mut cli;
    for name in query.split(' ') {
        command = command.find_subcommand_mut(name.to_lowercase())?;
    }
    Some(command.render_long_help().to_string())
}

/// Lists the commands below `parent`, each with its whole name, which begins with `prefix`.
fn commands<'a>(prefix: &str, parent: &'a Command) -> Vec<(String, &'a Command)> {
    let mut found = Vec::new();
    for command in parent.get_subcommands().filter(|one| !one.is_hide_set()) {
        let name = format!("{prefix}{}", command.get_name());
        found.push((name.clone(), command));
        found.extend(commands(&format!("{name} "), command));
    }
    found
}

fn pages_mentioning(query: &str) -> Vec<&'static str> {
    let wanted = sections::words(query);
    let mentions = |text| {
        !wanted.is_empty()
            && sections::words(text)
                .windows(wanted.len())
                .any(|words| words == wanted)
    };
    let pages = PAGES.iter().filter(|(_, text)| mentions(text));
    pages.map(|(name, _)| *name).take(MAX_SUGGESTIONS).collect()
}

/// Suggests the pages that mention the query, or else the names that are spelt most like it.
fn not_found(query: &str) -> Failure {
    let pages = PAGES.iter().chain(RENAMED);
    let mut names: Vec<String> = pages.map(|(name, _)| (*name).to_owned()).collect();
    names.extend(
        commands("", &Cli::command())
            .into_iter()
            .map(|(name, _)| name),
    );
    names.extend(sections::all(&PAGES).flat_map(|section| sections::words(section.heading)));
    let wanted = query.to_lowercase();
    let distance = |name: &str| strsim::osa_distance(&wanted, name);
    names.retain(|name| distance(name) <= (wanted.len() / 3).min(2));
    names.sort_by_cached_key(|name| (distance(name), name.clone()));
    names.dedup();
    names.truncate(MAX_SUGGESTIONS);
    let mentioning = pages_mentioning(&wanted);
    let remedy = if !mentioning.is_empty() {
        format!("look up a page that mentions it: {}", mentioning.join(", "))
    } else if names.is_empty() {
        "`logferry docs` lists the pages, and `logferry --help` the commands".to_owned()
    } else {
        format!("look up `{}`", names.join("` or `"))
    };
    Failure::usage(format!(
        "the manual has no page, command or heading `{query}`"
    ))
    .try_this(remedy)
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
