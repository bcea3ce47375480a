//! Counts a day of events by minute and kind into a topic, exactly once.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use test_support::{KafkaOptions, Process, compile_java, jars, java, probe};

use super::{Workload, report};
use crate::cost::{Cost, cost, output};

const TIMEOUT: Duration = Duration::from_secs(900);

pub(super) fn beside_kafka_streams(workload: &Workload, records: u64) -> Result<()> {
    workload.broker.create_topic("counts", 1)?;
    let mut costs = Vec::new();
    for round in 0..workload.rounds {
        let name = format!("round{round}");
        costs.push(vec![
            ours(workload, &name, records)?,
            kafka_streams(workload, &name, records)?,
        ]);
    }
    report("count by minute", &["logferry", "Kafka Streams"], &costs)
}

fn ours(workload: &Workload, name: &str, records: u64) -> Result<Cost> {
    output(&mut workload.shell(&format!("logferry topics create {name}")))?;
    let statement = "select event, count(*) n from events group by event";
    let spent = cost(&workload.shell(&format!(
        "logferry sql --window 1m --time ts --once --into {name} '{statement}'"
    )))?;
    let sum = output(&mut workload.shell(&format!("sql 'select sum(n) from {name}'")))?;
    ensure!(sum == records.to_string(), "the counts add up to {sum}");
    Ok(spent)
}

/// The cost leaves out the start of the JVM and of the application.
fn kafka_streams(workload: &Workload, name: &str, records: u64) -> Result<Cost> {
    let (jars, directory) = (jars::KAFKA_STREAMS.fetch()?, workload.scratch.path());
    let source = [("WindowCount.java", include_str!("WindowCount.java"))];
    let classes = compile_java("WindowCount", &source, &jars)?;
    let mut command = java(1024, &format!("{}:{}/*", classes.display(), jars.display()));
    command
        .args(KafkaOptions::MEASURED)
        .arg(format!("-Djava.io.tmpdir={}", directory.display()));
    command.args([
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        "WindowCount",
        &workload.broker.address,
        name,
    ]);
    command.arg(directory).arg(records.to_string());
    let process = Process::start("Kafka Streams", &command, &directory.join("streams.log"))?;
    let wait_for = |line| {
        process.wait_ready(TIMEOUT, |process| {
            Ok(process.output()?.lines().any(|found| found == line))
        })
    };
    wait_for("running")?;
    let (began, start_up) = (Instant::now(), probe::cpu(process.pid())?);
    wait_for("counted")?;
    Ok(Cost::of_process(process.pid(), began)?.without_cpu(start_up))
}
