//! `convert --reshape` beside a load of the same rows, and that load with and without `[drift]`.

use std::fs;
use std::path::Path;

use anyhow::Result;

use crate::cost::{Cost, output, take_turns};
use crate::peers::logferry;
use crate::rounds::Rounds;

/// Takes the topic `lines`. One reshaping turns its first column of integers into text, and the other all of them.
pub(super) fn run(brokers: &str, directory: &Path, rounds: usize) -> Result<()> {
    let command = |arguments: &[&str]| {
        let mut command = logferry();
        command.args(arguments).current_dir(directory);
        command
    };
    let init = |dataset: &str, more: &[&str]| {
        let job = output(
            command(&["init", "lines", "-o-", "-b", brokers, "--dataset"])
                .arg(directory.join(dataset))
                .args(more),
        )?;
        anyhow::Ok(job + "\n[engine]\nmemory = '256MiB'\n")
    };
    fs::write(directory.join("old.toml"), init("old", &[])?)?;
    fs::write(directory.join("drift.toml"), init("new", &[])?)?;
    fs::write(directory.join("strict.toml"), init("new", &["--no-guess"])?)?;
    fs::write(
        directory.join("all.toml"),
        init("new", &[])?.replace("int64", "string"),
    )?;
    fs::write(
        directory.join("one.toml"),
        init("new", &[])?.replacen("int64", "string", 1),
    )?;
    output(&mut command(&["load", "old.toml", "--create"]))?;

    let reshape = |job| {
        command(&[
            "convert",
            job,
            "--reshape",
            "--from",
            &directory.join("old").to_string_lossy(),
        ])
    };
    let commands = [
        ("with [drift]", command(&["load", "drift.toml", "--create"])),
        ("--no-guess", command(&["load", "strict.toml", "--create"])),
        ("reshape one", reshape("one.toml")),
        ("reshape all", reshape("all.toml")),
    ];
    let costs = take_turns(&commands, rounds, |_| {
        Ok(fs::remove_dir_all(directory.join("new"))?)
    })?;
    let names = commands.map(|(name, _)| name);
    Rounds::of(&names, &costs, |cost| cost.cpu.as_secs_f64()).print("init's job", "CPU s")?;
    Rounds::of(&names, &costs, Cost::megabytes).print("init's job", "MB at the peak")
}
