//! Kafka's tool for transactions, on a transaction that its producer has left open.

use std::process::Stdio;

use super::{TOPICS, Tools, program};

const TRANSACTIONS: &str = "org.apache.kafka.tools.TransactionsCommand";

/// Finds an open transaction and ends it in two ways. Uses a topic of its own.
pub(super) fn run(tools: &mut Tools<'_>, nodes: usize) {
    let topic = &test_support::random_topic("open");
    let create = format!("--create --topic {topic} --partitions 2 --replication-factor {nodes}");
    tools.connected(TOPICS, &words(&create), &["Created topic"]);
    let (id, place) = (topic, format!("--topic {topic} --partition 0"));
    let producer = match program("OpenTransaction", &[tools.address, topic, id]) {
        Ok(printed) => printed.trim().to_owned(),
        Err(error) => return tools.problems.push(error),
    };
    row(tools, "list", &[id, &producer, "Ongoing"]);
    let describe = format!("describe --transactional-id {id}");
    let described = row(tools, &describe, &[id, &producer, "Ongoing", "600000"]);
    let both = (0..2).all(|partition| described.contains(&format!("{topic}-{partition}")));
    tools.expect(both, &describe, "a partition is missing", &described);
    // The last columns are the coordinator's epoch, the last sequence, a time and the transaction's first offset.
    let producers = format!("describe-producers {place}");
    row(tools, &producers, &[&producer, "2", "3"]);

    // The coordinator knows the transaction, so it does not hang, however old it is.
    let find = format!("find-hanging --topic {topic} --max-transaction-timeout 0");
    let hanging = tools.connected(TRANSACTIONS, &words(&find), &["StartOffset"]);
    tools.expect(!hanging.contains(topic), &find, "finds one", &hanging);

    visible(tools, topic, "");
    let abort = format!("abort {place} --start-offset 3");
    tools.connected(TRANSACTIONS, &words(&abort), &[]);
    row(tools, &producers, &[&producer, "None"]);
    visible(tools, topic, "0 ");

    let terminate = format!("forceTerminateTransaction --transactionalId {id}");
    tools.connected(TRANSACTIONS, &words(&terminate), &[]);
    row(tools, &describe, &[id, "Empty"]);
    visible(tools, topic, "0 1 ");
    tools.connected(TOPICS, &["--delete", "--topic", topic], &[]);
}

/// Runs the tool, which must print a row with all these cells. Returns its output.
fn row(tools: &mut Tools<'_>, line: &str, cells: &[&str]) -> String {
    let printed = tools.connected(TRANSACTIONS, &words(line), &[]);
    let has = |row: &str, cell: &str| row.split_whitespace().any(|it| it == cell);
    let mut rows = printed.lines();
    let found = rows.any(|row| cells.iter().all(|cell| has(row, cell)));
    tools.expect(found, line, &format!("no row has {cells:?}"), &printed);
    printed
}

/// Checks that a `read_committed` reader reaches the last record of exactly these partitions, and no aborted one.
fn visible(tools: &mut Tools<'_>, topic: &str, partitions: &str) {
    let output = std::process::Command::new("kcat")
        .args(words("-C -q -e -X isolation.level=read_committed"))
        .args(["-f", "%p %s\n", "-b", tools.address, "-t", topic])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let mut reached: Vec<&str> = printed
        .lines()
        .filter_map(|it| it.strip_suffix("after"))
        .collect();
    reached.sort_unstable();
    let fine = reached.concat() == partitions
        && printed.matches("before").count() == 6
        && !printed.contains("open");
    let trouble = format!("should read past the transaction in partitions {partitions:?}");
    tools.expect(fine, "kcat", &trouble, &printed);
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}
