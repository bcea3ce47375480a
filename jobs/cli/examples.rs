//! The examples with which each command's help ends. `tests/e2e/manual/examples.rs` runs them.

use clap::Command;

/// A paragraph for each command: its name, and then the lines of its examples.
const EXAMPLES: &str = include_str!("examples.txt");

/// Adds the examples to the help of all commands.
pub(super) fn add_to(cli: Command) -> Command {
    add_below(cli, "")
}

/// `prefix` is the beginning of the subcommands' whole names, such as `topics `.
fn add_below(parent: Command, prefix: &str) -> Command {
    parent.mut_subcommands(|command| {
        let name = format!("{prefix}{}", command.get_name());
        add_below(with_examples(command, &name), &format!("{name} "))
    })
}

fn with_examples(command: Command, name: &str) -> Command {
    let mut paragraphs = EXAMPLES
        .split("\n\n")
        .filter_map(|paragraph| paragraph.split_once('\n'));
    let Some((_, examples)) = paragraphs.find(|(of, _)| *of == name) else {
        return command;
    };

    let style = *command.get_styles().get_header();
    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n"));
    let lines = Vec::from_iter(examples.lines().map(|line| format!("  {line}")));
    command.after_help(format!(
        "{}{style}Examples:{style:#}\n{}",
        notes.unwrap_or_default(),
        lines.join("\n")
    ))
}
