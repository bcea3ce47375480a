//! Java's producer with its default settings.

use std::process::Command;

use anyhow::Result;
use test_support::jars::KAFKA_CLIENTS;
use test_support::{compile_java, java};

/// Returns the command that sends `records` in each transaction, or once if there are no transactions.
pub(crate) fn command(
    (brokers, topic): (&str, &str),
    transactions: u64,
    records: u64,
    value_bytes: usize,
) -> Result<Command> {
    let jars = KAFKA_CLIENTS.fetch()?;
    let source = ("JavaProducer.java", include_str!("JavaProducer.java"));
    let classes = compile_java("java-producer", &[source], &jars)?;
    let mut command = java(256, &format!("{}:{}/*", classes.display(), jars.display()));
    command.args(["JavaProducer", brokers, topic]);
    command.args([
        transactions.to_string(),
        records.to_string(),
        value_bytes.to_string(),
    ]);
    Ok(command)
}
