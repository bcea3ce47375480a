//! The top level of `--help`, which groups the commands by task.

use clap::Command;

/// The headings and their commands. A command that is missing here appears under [`OTHER`].
const TASKS: [(&str, &[&str]); 6] = [
    ("Run services", &["broker", "registry", "mirror"]),
    (
        "Load topics into datasets",
        &["demo", "init", "check", "load", "export", "bench"],
    ),
    (
        "Inspect and maintain datasets",
        &[
            "status",
            "fix",
            "verify",
            "audit",
            "wait",
            "history",
            "files",
            "locations",
            "schema",
            "maintain",
            "convert",
            "erase",
            "prune",
            "retry",
            "rewind",
            "restore",
        ],
    ),
    (
        "Write and read records",
        &["produce", "cat", "sql", "splits"],
    ),
    (
        "Operate a cluster",
        &["cluster", "topics", "groups", "transactions", "subjects"],
    ),
    ("Control access", &["users", "acls", "quotas"]),
];
const OTHER: &str = "Get help";

/// The widest line of help.
pub(super) const WIDTH: usize = 100;

/// Replaces the one list of commands in the help by a list for each task.
pub(super) fn by_task(cli: Command) -> Command {
    let style = *cli.get_styles().get_header();
    let section = |heading: &str, names: &[&str]| {
        let commands = names.iter().filter_map(|name| cli.find_subcommand(name));
        let list = Command::new("")
            .subcommands(
                commands
                    .enumerate()
                    .map(|(place, one)| one.clone().display_order(place)),
            )
            .disable_help_subcommand(heading != OTHER)
            .max_term_width(WIDTH)
            .help_template("{subcommands}")
            .render_help();
        format!("{style}{heading}:{style:#}\n{}\n", list.ansi())
    };
    let names = cli.get_subcommands().map(Command::get_name);
    let others: Vec<&str> = names
        .filter(|name| !TASKS.iter().any(|(_, names)| names.contains(name)))
        .collect();
    let sections = TASKS
        .map(|(heading, names)| section(heading, names))
        .concat()
        + &section(OTHER, &others);
    cli.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{sections}{style}Options:{style:#}\n{{options}}{{after-help}}"
    ))
}
