//! Describes the commands and their flags as a page, so that a search finds what only `--help` says.

use std::sync::LazyLock;

use clap::{Arg, ArgAction, Command, CommandFactory as _};

use super::Cli;
use super::sections::{self, Section};

/// The name of that page. It cannot be printed, so a result points to the command's help instead.
pub(super) const PAGE: &str = "flags";

/// A command that `--help` lists.
struct Listed {
    /// The whole name, such as `topics create`.
    name: String,
    about: String,
    /// The visible arguments, without those that it inherits.
    arguments: Vec<Arg>,
}

static COMMANDS: LazyLock<Vec<Listed>> = LazyLock::new(|| {
    let mut cli = Cli::command().disable_help_subcommand(true);
    cli.build();
    list_below("", &cli)
});

static TEXT: LazyLock<String> = LazyLock::new(|| {
    let sections = String::from_iter(COMMANDS.iter().map(describe));
    format!("# Commands\n{sections}")
});

/// Returns a section for each command, with a table of its arguments.
pub(super) fn sections() -> impl Iterator<Item = Section> {
    let all = sections::all(&[(PAGE, TEXT.as_str())]).into_iter();
    all.filter(|section| section.heading != section.title)
}

/// Returns the whole names of the commands that have the flag, such as `--to`.
pub(super) fn commands_with(flag: &str) -> Vec<String> {
    let Some(long) = flag.strip_prefix("--") else {
        return Vec::new();
    };
    let has_flag = |listed: &&Listed| {
        listed
            .arguments
            .iter()
            .any(|arg| arg.get_long() == Some(long))
    };
    let commands = COMMANDS.iter().filter(has_flag);
    commands.map(|listed| listed.name.clone()).collect()
}

/// Lists the visible commands below `parent`, whose whole names begin with `prefix`.
fn list_below(prefix: &str, parent: &Command) -> Vec<Listed> {
    let is_inherited = |arg: &Arg| {
        let mut above = parent.get_arguments();
        above.any(|other| other.is_global_set() && other.get_id() == arg.get_id())
    };
    let is_shown = |arg: &&Arg| {
        let is_built_in = matches!(arg.get_action(), ArgAction::Help | ArgAction::Version);
        !arg.is_hide_set() && !is_built_in && !is_inherited(arg)
    };

    let mut all = Vec::new();
    for command in parent.get_subcommands().filter(|one| !one.is_hide_set()) {
        let name = format!("{prefix}{}", command.get_name());
        let below = list_below(&format!("{name} "), command);
        let about = command.get_long_about().or_else(|| command.get_about());
        all.push(Listed {
            name,
            about: about.map(ToString::to_string).unwrap_or_default(),
            arguments: command.get_arguments().filter(is_shown).cloned().collect(),
        });
        all.extend(below);
    }
    all
}

fn describe(command: &Listed) -> String {
    let rows = String::from_iter(command.arguments.iter().map(row));
    format!(
        "\n## {}\n\n{}\n\n{rows}",
        command.name,
        one_line(&command.about)
    )
}

fn row(arg: &Arg) -> String {
    let help = arg.get_long_help().or_else(|| arg.get_help());
    let mut meaning = one_line(&help.map(ToString::to_string).unwrap_or_default());

    let mut add = |label: &str, values: Vec<&str>| {
        if !values.is_empty() {
            meaning += &format!(" {label}: `{}`.", values.join("`, `"));
        }
    };
    if arg.get_action().takes_values() {
        let choices = arg.get_possible_values();
        let shown = choices.iter().filter(|choice| !choice.is_hide_set());
        add("Values", shown.map(|choice| choice.get_name()).collect());
    }
    add(
        "Variable",
        Vec::from_iter(arg.get_env().and_then(|name| name.to_str())),
    );

    format!("| `{arg}` | {meaning} |\n")
}

/// Joins the lines of a help text, and restores the full stop that clap removes.
fn one_line(help: &str) -> String {
    let words: Vec<_> = help.trim_end_matches('.').split_whitespace().collect();
    words.join(" ") + "."
}
