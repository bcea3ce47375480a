//! Loads through a proxy that delays each request by 30 ms.

use std::time::Duration;

use anyhow::Result;
use test_support::DelayProxy;

use super::spark::Spark;
use super::{Workload, script};
use crate::cost::{output, take_turns};
use crate::peers::{logferry, rate};
use crate::rounds::Rounds;

const ROUND_TRIP: Duration = Duration::from_millis(30);

fn filled(records: u64, partitions: i32) -> Result<Workload> {
    let workload = Workload::new(records)?;
    workload.broker.create_topic("json", partitions)?;
    let mut produce = logferry();
    produce.args([
        "produce",
        "json",
        "--format",
        "json",
        "--key",
        "user_id",
        "-b",
        &workload.broker.address,
    ]);
    output(
        produce
            .arg("--file")
            .arg(workload.scratch.path().join("events.json")),
    )?;
    Ok(workload)
}

pub(crate) fn many_partitions(rounds: usize) -> Result<()> {
    let workload = filled(10_000, 1_000)?;
    let proxy = DelayProxy::start(&workload.broker.address, ROUND_TRIP)?;
    let (directory, address) = (workload.scratch.path(), proxy.address());
    let mut python = script(&workload.python, "load_python.py", directory);
    python.args(["json", &address]);
    let loaders = [
        ("logferry", workload.load_through(&address, "json", false)?),
        ("Python script", python),
    ];
    let mut costs = take_turns(&loaders, rounds, |name| workload.verify_and_remove(name))?;
    let (mut spark, _) = Spark::start(directory, "json", &address)?;
    // The first load warms Spark up.
    for round in [&mut Vec::new()].into_iter().chain(&mut costs) {
        round.push(spark.load()?);
        workload.verify_and_remove("Spark")?;
    }
    Rounds::of(
        &["logferry", "Python script", "Spark (warm)"],
        &costs,
        |cost| cost.wall.as_secs_f64(),
    )
    .print("1,000 partitions", "s elapsed")
}

pub(crate) fn one_partition(records: u64, rounds: usize) -> Result<()> {
    let workload = filled(records, 1)?;
    let direct = &workload.broker.address;
    let (near, far) = (
        DelayProxy::start(direct, Duration::ZERO)?,
        DelayProxy::start(direct, ROUND_TRIP)?,
    );
    let load = |address: &str| workload.load_through(address, "json", false);
    let loads = [
        ("no delay", load(&near.address())?),
        ("30 ms", load(&far.address())?),
        ("no proxy", load(direct)?),
    ];
    let costs = take_turns(&loads, rounds, |name| workload.verify_and_remove(name))?;
    Rounds::of(&loads.map(|(name, _)| name), &costs, |cost| {
        rate(records, cost.wall)
    })
    .print("one partition", "records/s")
}
