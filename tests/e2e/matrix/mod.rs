//! Every dataset command on every kind of job. The manual's overview shows the same table.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most kinds of job behave alike"
)]

mod effects;
mod world;

use self::Cell::{Idle, Refuses, Works};
use self::world::{Kind, World};
use crate::harness::{assert_success, catching, logferry};

/// The outcome of one command on one kind of job. In no case may anything else change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cell {
    /// It has the effect that `effects` checks.
    Works,
    /// It succeeds, but such a job never leaves it anything to do.
    Idle,
    /// It exits with 2. The first text is the manual's reason, and the second a part of the message.
    Refuses(&'static str, &'static str),
}

const ALL: [Cell; Kind::ALL.len()] = [Works; Kind::ALL.len()];
const TABLE_FILES: Cell = Refuses("read the table", "belong to an Iceberg table");
const TABLE_RUNS: Cell = Refuses("use `keep`", "set `iceberg.keep`");
const WHOLE_LOG: Cell = Refuses("needs its log", "is rebuilt from the whole change log");
const PLAIN: Cell = Refuses("no table", "is a plain dataset");
const NO_EXPORT: Cell = Refuses("add `[export]`", "has no `[export]`");
const OF_TABLE: Cell = Refuses("a table", "has no `[export]`");
const DECODED: Cell = Refuses("decoded", "decodes its records");

/// The cells are in the order of [`Kind::ALL`]. The commands run in this order, each on what the last has left.
#[rustfmt::skip]
const TABLE: [(&str, [Cell; Kind::ALL.len()]); 20] = [
    ("check", ALL),
    ("load", ALL),
    ("export", [NO_EXPORT, OF_TABLE, OF_TABLE, OF_TABLE, OF_TABLE, OF_TABLE, NO_EXPORT, NO_EXPORT, Works]),
    ("bench", ALL),
    ("status", ALL),
    ("verify", ALL),
    ("audit", ALL),
    ("wait", ALL),
    ("history", ALL),
    ("files", [Works, TABLE_FILES, TABLE_FILES, TABLE_FILES, TABLE_FILES, TABLE_FILES, Works, Works, Works]),
    ("locations", ALL),
    ("schema", ALL),
    ("restore", [DECODED, DECODED, DECODED, DECODED, DECODED, DECODED, Works, DECODED, DECODED]),
    ("convert", ALL),
    ("rewind", ALL),
    ("retry", [Works, Works, Works, Works, Idle, Idle, Idle, Works, Works]),
    ("fix", [Works, Works, Works, Works, Idle, Idle, Idle, Works, Works]),
    ("maintain", [PLAIN, Works, Works, Works, Works, Works, PLAIN, PLAIN, PLAIN]),
    ("erase", ALL),
    ("prune", [Works, TABLE_RUNS, TABLE_RUNS, TABLE_RUNS, WHOLE_LOG, WHOLE_LOG, Works, Works, Works]),
];

/// The commands under the same headings of `--help` that need no job.
const WITHOUT_JOB: [&str; 2] = ["demo", "init"];

/// The tables of a job file that make no kind of their own, because the commands treat such a job like any other.
const WITHOUT_KIND: [&str; 16] = [
    "audit",
    "completeness",
    "drift",
    "engine",
    "grouping",
    "hadoop",
    "health",
    "hive",
    "hooks",
    "limits",
    "metrics",
    "output",
    "privacy",
    "quarantine",
    "schema",
    "yarn",
];

fn run_column(kind: Kind) {
    let column = Kind::ALL.iter().position(|one| *one == kind).unwrap();
    let mut world = World::new(kind);
    for (command, cells) in TABLE {
        let checked = catching(|| effects::check(&mut world, command, cells[column]));
        assert!(checked.is_ok(), "`{command}` on {kind:?}: {checked:?}");
    }
}

/// Gives each kind a test of its own, and fails to compile if one has none.
macro_rules! columns {
    ($($test:ident: $kind:ident,)*) => {
        const _: fn(Kind) = |kind| match kind { $(Kind::$kind => ()),* };
        $(#[test] fn $test() { run_column(Kind::$kind); })*
    };
}

columns! {
    every_command_on_a_plain_dataset: Plain,
    every_command_on_a_table: Table,
    every_command_in_a_bucket: Bucket,
    every_command_beside_a_continuous_load: Continuous,
    every_command_on_a_current_state_table: Current,
    every_command_on_one_table_of_a_database: Database,
    every_command_on_one_topic_of_a_backup: Backup,
    every_command_on_one_of_many_topics: ManyTopics,
    every_command_on_a_dataset_with_an_export: Export,
}

#[test]
fn every_dataset_command_has_a_row() {
    let help = logferry().arg("--help").output().unwrap();
    assert_success(&help);
    let help = String::from_utf8(help.stdout).unwrap();

    let sections = help.split("\n\n");
    let of_datasets =
        sections.filter(|section| section.lines().next().unwrap().ends_with("datasets:"));
    let entries = of_datasets.flat_map(|section| section.lines().skip(1));
    let names = entries.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let mut listed =
        Vec::from_iter(names.filter(|name| !name.is_empty() && !WITHOUT_JOB.contains(name)));

    let mut rows = TABLE.map(|(command, _)| command);
    listed.sort_unstable();
    rows.sort_unstable();
    assert_eq!(listed, rows);
}

#[test]
fn every_table_of_a_job_file_belongs_to_a_kind_or_is_known_to_make_none() {
    let page = test_support::page("docs/reference/job-file.md");
    let headings = page
        .lines()
        .filter_map(|line| line.strip_prefix("## `[")?.strip_suffix("]`"));
    let tables = Vec::from_iter(headings.filter(|table| !WITHOUT_KIND.contains(table)));
    let jobs = String::from_iter(Kind::ALL.map(|kind| kind.job_text("", "")));

    assert!(!tables.is_empty());
    for table in tables {
        assert!(
            jobs.contains(&format!("[{table}]")),
            "no kind has [{table}]"
        );
    }
}

#[test]
fn the_overview_shows_this_table() {
    let line = |first: &str, cells: [String; Kind::ALL.len()]| {
        format!("| {first} | {} |\n", cells.join(" | "))
    };
    let shown = |cell| match cell {
        Works => "yes".to_owned(),
        Idle => "nothing to do".to_owned(),
        Refuses(reason, _) => format!("no: {reason}"),
    };
    let mut table = line("Command", Kind::ALL.map(|kind| kind.heading().to_owned()));
    table += &format!("|{}\n", "---|".repeat(Kind::ALL.len() + 1));
    let (everywhere, others): (Vec<_>, Vec<_>) =
        TABLE.into_iter().partition(|(_, cells)| *cells == ALL);
    for (command, cells) in others {
        table += &line(&format!("`{command}`"), cells.map(shown));
    }

    let page = test_support::page("docs/reference/overview.md");
    let everywhere = Vec::from_iter(everywhere.iter().map(|(command, _)| format!("`{command}`")));
    let sentence = format!("work on every kind of job: {}.", everywhere.join(", "));
    assert!(page.replace('\n', " ").contains(&sentence), "{sentence}");
    assert!(
        page.contains(&format!("\n\n{table}\n")),
        "the overview lacks:\n{table}"
    );
}
