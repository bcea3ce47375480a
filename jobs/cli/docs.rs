//! `logferry docs`

mod files;
mod flags;
mod hits;
mod names;
mod search;
mod sections;
mod synonyms;
mod vocabulary;

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::{Args, CommandFactory as _};
use loader_pipeline::error::NEXT_LINE;

use self::search::{Found, Hit, Index};
use self::sections::Section;
use super::{Cli, examples, out};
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
    ("client-tests", "clients"),
    ("data-paths", "architecture"),
    ("faults", "commit-protocol"),
    ("grouping", "columns"),
    ("groups", "consumer-groups"),
    ("hdfs-faults", "commit-protocol"),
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

/// The most words that a search without a result suggests.
const MAX_SUGGESTIONS: usize = 5;

/// Search the manual, print one of its pages, or list the pages.
///
/// The name of a page or a command prints that page or that command's help. Any other words list the sections that
/// fit them best.
#[derive(Debug, Args)]
pub(super) struct Docs {
    /// A page (`job-file`), a command (`topics create`), or words to search for (`max_past`, `dead letters`).
    #[arg(value_name = "WORD", allow_hyphen_values = true)]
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

/// Returns the page, the command's help or the section that the query names, or else the results of a search.
fn find(query: &str) -> Result<String, Failure> {
    // Some commands share their name with a page, so `topics --help` is how to ask for the command.
    if let Some(help) = query.strip_suffix(" --help").and_then(help) {
        return Ok(help);
    }

    let mut sections = sections::all(&PAGES);
    let is_addressed =
        |section: &&Section| query.contains('/') && section.address().eq_ignore_ascii_case(query);
    if let Some(Section { page, text, .. }) = sections.iter().find(is_addressed) {
        return Ok(format!(
            "{}\n\nFrom `logferry docs {page}`.",
            text.trim_end()
        ));
    }
    if let Some(text) = page(query) {
        return Ok(text.to_owned());
    }

    sections.extend(flags::sections());
    let index = Index::new(&sections);
    let found = index.search(query);
    if let Some(help) = help(query) {
        return Ok(help + &see_also(&found));
    }
    let flag = found.name.as_deref().unwrap_or_default();
    let commands = flags::commands_with(flag);
    if !commands.is_empty() {
        return Ok(hits::commands(flag, &commands) + &see_also(&found));
    }
    if found.hits.is_empty() {
        return Err(not_found(query, &found.unknown, &index));
    }

    let unknown = match found.unknown.as_slice() {
        [] => String::new(),
        words => format!(" (the manual does not mention `{}`)", words.join("` or `")),
    };
    let list = hits::list(found.hits.iter(), found.name.as_deref());
    Ok(format!(
        "The best sections for `{}`{unknown}:\n{list}",
        found.words.join(" ")
    ))
}

/// Lists the best sections of the manual that add to a command's help, if there are any.
fn see_also(found: &Found) -> String {
    let repeats_help = |hit: &Hit| [flags::PAGE, "commands"].contains(&hit.section.page);
    let others = found.hits.iter().filter(|hit| !repeats_help(hit));
    match hits::list(others.take(3), found.name.as_deref()) {
        list if list.is_empty() => list,
        list => format!("\nSee also:\n{list}"),
    }
}

/// Returns the text of the page that a name or link refers to.
fn page(link: &str) -> Option<&'static str> {
    let path = link.split('#').next()?;
    let name = path.rsplit('/').next()?.trim_end_matches(".md");
    look_up(&PAGES, name).or_else(|| look_up(&PAGES, look_up(RENAMED, name)?))
}

/// Returns the help of a command, such as `topics create`.
fn help(query: &str) -> Option<String> {
    let mut cli = examples::add_to(Cli::command());
    cli.build();
    let mut command = &mut cli;
    for name in query.split(' ') {
        command = command.find_subcommand_mut(name.to_lowercase())?;
    }
    Some(command.render_long_help().to_string())
}

/// Suggests the words that are spelt most like the query's unknown words, and lists the pages.
fn not_found(query: &str, unknown: &[String], index: &Index) -> Failure {
    let near = unknown
        .iter()
        .flat_map(|word| index.vocabulary.near(word, (word.len() / 2).min(3)));
    let near = Vec::from_iter(near.take(MAX_SUGGESTIONS));
    let mut remedy = if near.is_empty() {
        "read one of these pages with `logferry docs PAGE`:".to_owned()
    } else {
        format!(
            "search for `{}`, or read one of these pages with `logferry docs PAGE`:",
            near.join("` or `")
        )
    };

    let names = Vec::from_iter(PAGES.iter().map(|(name, _)| *name));
    for line in names.chunks(5) {
        remedy = format!("{remedy}{NEXT_LINE}{}", line.join(", "));
    }
    Failure::usage(format!("the manual does not mention `{query}`")).try_this(remedy)
}

fn look_up(table: &[(&str, &'static str)], key: &str) -> Option<&'static str> {
    let row = table
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(key));
    row.map(|(_, value)| *value)
}

fn write_man_pages(dir: &Path) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(examples::add_to(Cli::command()), dir));
    written.map_err(|error| {
        Failure::from(error)
            .concerning(format!("cannot write man pages to {}", dir.display()))
            .try_this("name a directory that this user may write to")
    })
}
