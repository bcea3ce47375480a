//! Describes the commands and their flags as a page, so that a search finds what only `--help` says.

use std::sync::LazyLock;

use clap::{Arg, ArgAction, Command, CommandFactory as _};

use super::Cli;
use super::sections::{self, Section};

/// The name of that page. It cannot be printed, so a result points to the command's help instead.
pub(super) const PAGE: &str = "flags";

static TEXT: LazyLock<String> = LazyLock::new(|| {
    let mut cli = Cli::command().disable_help_subcommand(true);
    cli.build();
    format!("# Commands\n{}", describe("", &cli))
});

/// Returns a section for each command, with a table of its arguments.
pub(super) fn sections() -> impl Iterator<Item = Section> {
    let all = sections::all(&[(PAGE, TEXT.as_str())]).into_iter();
    all.filter(|section| section.heading != section.title)
}

/// Returns the whole names of the commands that have the flag, such as `--to`.
pub(super) fn commands_with(flag: &str) -> Vec<String> {
    flag.strip_prefix("--")
        .map_or_default(|long| commands_below(&Cli::command(), long))
}

/// Returns the names of the commands below `parent` that have the long flag.
///
/// The parent must not have been built, or its subcommands would repeat its global flags.
fn commands_below(parent: &Command, long: &str) -> Vec<String> {
    let mut names = Vec::new();
    for command in parent.get_subcommands().filter(|one| !one.is_hide_set()) {
        let name = command.get_name();
        let mut shown = command.get_arguments().filter(|arg| !arg.is_hide_set());
        if shown.any(|arg| arg.get_long() == Some(long)) {
            names.push(name.to_owned());
        }
        let below = commands_below(command, long);
        names.extend(below.iter().map(|below| format!("{name} {below}")));
    }
    names
}

/// Describes the commands below `parent`, each under its whole name, which begins with `prefix`.
fn describe(prefix: &str, parent: &Command) -> String {
    let is_inherited = |arg: &Arg| {
        let mut above = parent.get_arguments();
        above.any(|other| other.is_global_set() && other.get_id() == arg.get_id())
    };
    let is_shown = |arg: &&Arg| {
        let is_built_in = matches!(arg.get_action(), ArgAction::Help | ArgAction::Version);
        !arg.is_hide_set() && !is_built_in && !is_inherited(arg)
    };

    let section = |command: &Command| {
        let name = format!("{prefix}{}", command.get_name());
        let about = command.get_long_about().or_else(|| command.get_about());
        let about = about.map(ToString::to_string).unwrap_or_default();
        let rows = String::from_iter(command.get_arguments().filter(is_shown).map(row));
        let below = describe(&format!("{name} "), command);
        format!("\n## {name}\n\n{}\n\n{rows}{below}", one_line(&about))
    };
    let commands = parent.get_subcommands().filter(|one| !one.is_hide_set());
    commands.map(section).collect()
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
