//! `logferry produce`, `cat` and `restore` beside kcat, and beside an earlier build. Each has its default settings.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use test_support::Scratch;

use crate::cost::{output, take_turns};
use crate::loads;
use crate::peers::{Peer, logferry};
use crate::rounds::Rounds;

pub(crate) fn run(records: u64, rounds: usize, earlier: Option<&Path>) -> Result<()> {
    let (scratch, broker) = (Scratch::new("logferry-speed-")?, Peer::ours()?);
    loads::generate(&loads::python()?, scratch.path(), records)?;
    let command = |mut program: Command, arguments: &str| {
        program
            .args(arguments.split(' '))
            .args(["-b", &broker.address])
            .current_dir(scratch.path());
        program
    };
    broker.create_topic("written", 6)?;
    broker.create_topic("read", 6)?;
    output(&mut command(logferry(), "produce read --file events.json"))?;
    let lines = output(&mut command(logferry(), "cat read --output json"))?
        .lines()
        .count();
    ensure!(lines as u64 == records, "cat has printed {lines} lines");
    for (title, ours, kcat) in [
        (
            "produce",
            "produce written --file events.json",
            "-P -t written -l events.json",
        ),
        (
            "produce --format json",
            "produce written --file events.json --format json",
            "-P -t written -l events.json",
        ),
        (
            "cat --output json",
            "cat read --output json",
            "-C -t read -e -q -J",
        ),
    ] {
        let mut tools = vec![
            ("logferry", command(logferry(), ours)),
            ("kcat", command(Command::new("kcat"), kcat)),
        ];
        tools
            .extend(earlier.map(|program| ("earlier build", command(Command::new(program), ours))));
        let costs = take_turns(&tools, rounds, |_| Ok(()))?;
        let names: Vec<_> = tools.iter().map(|(name, _)| *name).collect();
        Rounds::of(&names, &costs, |cost| cost.per_cpu_second(records))
            .print(title, "records/CPU s")?;
    }
    output(&mut command(logferry(), "init read --format raw"))?;
    output(
        logferry()
            .args(["load", "read.toml", "--create"])
            .current_dir(scratch.path()),
    )?;
    let tools = [
        (
            "logferry",
            command(logferry(), "restore read.toml --into restored"),
        ),
        (
            "kcat",
            command(Command::new("kcat"), "-P -t written -l events.json"),
        ),
    ];
    let costs = take_turns(&tools, rounds, |name| {
        if name == "logferry" {
            let lines = output(&mut command(logferry(), "cat restored"))?
                .lines()
                .count();
            ensure!(lines as u64 == records, "{lines} records were restored");
            output(&mut command(logferry(), "topics delete restored"))?;
        }
        Ok(())
    })?;
    Rounds::of(&["logferry", "kcat"], &costs, |cost| {
        cost.per_cpu_second(records)
    })
    .print("restore", "records/CPU s")
}
