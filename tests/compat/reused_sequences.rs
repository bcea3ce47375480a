//! librdkafka reuses the sequence numbers of a batch that an abort has removed from its queue of retries. If the
//! broker has stored that batch, the next transaction's batch looks like a duplicate.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use test_support::{Fault, TcpProxy, free_ports, wait_until};
use tokio::runtime::Runtime;

use crate::programs::python;
use crate::target::Target;

const TOPIC: &str = "orders";
const PATIENCE: Duration = Duration::from_secs(60);

#[test]
fn librdkafka_cannot_commit_records_that_look_like_the_retry_of_an_aborted_batch() {
    let runtime = Runtime::new().unwrap();
    let hidden = format!("127.0.0.1:{}", free_ports(1).unwrap()[0]);
    let proxy = runtime.block_on(TcpProxy::start(&hidden)).unwrap();
    let proxied = proxy.address().to_string();
    let broker = Target::ours_with(&format!(
        "[[broker.listeners]]\nname = 'PROXIED'\nlisten = '{hidden}'\nadvertised = '{proxied}'\n"
    ));
    broker.create_topic(TOPIC, 1);

    let mut command = python("reused_sequences.py");
    command.args([&proxied, TOPIC]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut producer = command.spawn().unwrap();
    let mut lines = BufReader::new(producer.stdout.take().unwrap()).lines();
    let mut next_line = || lines.next().expect("the producer has ended").unwrap();
    assert_eq!(next_line(), "connected");

    // The broker stores a batch, but the producer loses its connection before the response arrives.
    proxy.set(Fault::DropAnswers);
    writeln!(producer.stdin.take().unwrap()).unwrap();
    let is_stored = || read(&broker, "read_uncommitted").contains("unacknowledged");
    wait_until(PATIENCE, is_stored).unwrap();
    proxy.set(Fault::Refuse);
    assert_eq!(next_line(), "_PURGE_QUEUE");

    proxy.set(Fault::None);
    let outcome = next_line();
    assert!(producer.wait().unwrap().success());
    let is_complete = || read(&broker, "read_committed").contains("again");
    wait_until(PATIENCE, is_complete).unwrap();
    assert_eq!(
        (&*outcome, &*read(&broker, "read_committed")),
        ("OUT_OF_ORDER_SEQUENCE_NUMBER", "again\n")
    );
}

/// Returns the topic's values, one on each line.
fn read(broker: &Target, isolation: &str) -> String {
    let output = Command::new("kcat")
        .args(["-C", "-q", "-e", "-b", broker.address(), "-t", TOPIC])
        .args(["-X", "fetch.wait.max.ms=10"])
        .args(["-X", &format!("isolation.level={isolation}")])
        .output()
        .unwrap();
    String::from_utf8(output.stdout).unwrap()
}
