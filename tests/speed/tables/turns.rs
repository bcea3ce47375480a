//! The CPU time of a continuous load's turn with ten records, beside an earlier build.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use test_support::{Process, Scratch, probe, wait_until};

use crate::cost::output;
use crate::peers::{Peer, logferry};
use crate::rounds::Rounds;

const TURN_RECORDS: u32 = 10;
/// The turns after which the table's metadata has its lasting size, and the turns that are measured after them.
const WARM_UP_TURNS: u32 = 200;
const MEASURED_TURNS: u32 = 300;
const PATIENCE: Duration = Duration::from_secs(600);

pub(super) fn run(earlier: Option<&Path>, rounds: usize) -> Result<()> {
    let scratch = Scratch::new("logferry-speed-")?;
    let broker = Peer::ours()?;
    broker.create_topic("turns", 1)?;

    // The spare records keep the load busy until its last turn is noticed.
    let records = 2 * TURN_RECORDS * (WARM_UP_TURNS + MEASURED_TURNS);
    let lines = String::from_iter((0..records).map(|n| format!("{{\"n\": {n}}}\n")));
    fs::write(scratch.path().join("lines"), lines)?;
    let produce = ["produce", "turns", "--file", "lines", "-b", &broker.address];
    output(&mut super::command(scratch.path(), &produce))?;

    let ours = logferry();
    let mut builds = vec![("logferry", Path::new(ours.get_program()))];
    builds.extend(earlier.map(|program| ("earlier build", program)));
    let round = |_| {
        builds
            .iter()
            .map(|(_, program)| turn_ms(program, &broker))
            .collect()
    };
    let rounds = Rounds {
        names: builds.iter().map(|(name, _)| *name).collect(),
        figures: (0..rounds).map(round).collect::<Result<_>>()?,
    };
    rounds.print("a turn of ten records", "CPU ms")
}

/// Loads into a new table, and returns the mean CPU time of a turn, including its share of the maintenance.
fn turn_ms(program: &Path, broker: &Peer) -> Result<f64> {
    let scratch = Scratch::new("logferry-turns-")?;
    let job = format!(
        "source = {{ brokers = ['{}'], topics = ['turns'] }}\noutput.dataset = '{}'\n\
         limits.max_offsets_per_partition = {TURN_RECORDS}\n[iceberg]\n",
        broker.address,
        scratch.path().join("table").display()
    );
    let file = scratch.path().join("turns.toml");
    fs::write(&file, job)?;
    let mut command = Command::new(program);
    command
        .arg("load")
        .arg(file)
        .args(["--create", "--every", "10ms"]);
    let load = Process::start("load", &command, &scratch.path().join("log"))?;

    let spent_after = |wanted: u32| -> Result<(u32, Duration)> {
        let turns = || {
            load.output()
                .map_or(0, |log| log.matches(" rows in ").count())
        };
        wait_until(PATIENCE, || turns() >= wanted as usize)?;
        Ok((u32::try_from(turns())?, probe::cpu(load.pid())?))
    };
    let (first_turn, first_cpu) = spent_after(WARM_UP_TURNS)?;
    let (last_turn, last_cpu) = spent_after(first_turn + MEASURED_TURNS)?;
    Ok(last_cpu.saturating_sub(first_cpu).as_secs_f64() * 1e3 / f64::from(last_turn - first_turn))
}
