//! Java's producer with its default settings.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use test_support::jars::KAFKA_CLIENTS;
use test_support::{compile_java, java};

use crate::cost::output;

/// Returns the command that sends `records` in each transaction, or once if there are no transactions.
pub(crate) fn command(
    (brokers, topic): (&str, &str),
    transactions: u64,
    records: u64,
    value_bytes: usize,
) -> Result<Command> {
    let mut command = program("JavaProducer")?;
    command.args([brokers, topic]);
    command.args([
        transactions.to_string(),
        records.to_string(),
        value_bytes.to_string(),
    ]);
    Ok(command)
}

/// Returns the time from sending to the acknowledgement for this many `records` of each producer.
pub(crate) fn latencies(
    (brokers, topic): (&str, &str),
    producers: u64,
    records: u64,
) -> Result<Vec<Duration>> {
    let mut command = program("JavaLatency")?;
    command.args([brokers, topic, &producers.to_string(), &records.to_string()]);
    let nanoseconds: Vec<u64> = serde_json::from_str(&output(&mut command)?)?;
    Ok(nanoseconds.into_iter().map(Duration::from_nanos).collect())
}

fn program(class: &str) -> Result<Command> {
    let jars = KAFKA_CLIENTS.fetch()?;
    let sources = [
        ("JavaLatency.java", include_str!("JavaLatency.java")),
        ("JavaProducer.java", include_str!("JavaProducer.java")),
    ];
    let classes = compile_java("java-producer", &sources, &jars)?;
    let mut command = java(256, &format!("{}:{}/*", classes.display(), jars.display()));
    command.arg(class);
    Ok(command)
}
