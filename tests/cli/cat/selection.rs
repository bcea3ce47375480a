//! `--last`, `--key`, relative times and several topics.

use broker_client::{Client, ClientConfig, ProducerConfig, ProducerRecord};

use super::*;

/// Starts a broker with the values `0..count` in the order of their times. Partition 0 has the multiples of ten,
/// partition 1 the rest, and partition 2 nothing. The key is `seven` for 7 and 20, and otherwise `other`.
fn numbered(count: i64) -> Broker {
    let broker = Broker::with_topic(&["--partitions", "3", "--config", "retention.ms=-1"]);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(ClientConfig::new(&broker.address))
            .await
            .unwrap();
        let producer = client.producer(ProducerConfig::default()).unwrap();
        for n in 0..count {
            let record = ProducerRecord::new("t".parse().unwrap(), n.to_string())
                .with_partition(i32::from(n % 10 != 0))
                .with_key(if n == 7 || n == 20 { "seven" } else { "other" })
                .with_timestamp_ms(1_000_000 + n);
            producer.send(record).await.unwrap();
        }
        producer.flush().await.unwrap();
    });
    broker
}

#[test]
fn last_counts_the_selected_records_of_all_partitions() {
    let broker = numbered(2000);
    let from = |first: i32| {
        (first..2000)
            .map(|n| n.to_string())
            .collect::<Vec<_>>()
            .join(" ")
    };
    for (arguments, expected) in [
        ("--last 12", &*from(1988)),
        ("--last 1500", &from(500)),
        ("--last 9999", &from(0)),
        ("--last 0", ""),
        ("--last 2 --partition 0", "1980 1990"),
        ("--last 2 --partition 0 --to 5", "30 40"),
        ("--last 11 --count 2", "1989 1990"),
        ("--last 1 --key seven", "20"),
        ("--last 3 --key seven", "7 20"),
    ] {
        assert_eq!(
            printed(&broker, &format!("cat t {arguments}")),
            expected,
            "{arguments}"
        );
    }
    for refused in [
        "t --last 1 --group g",
        "t --key k --group g",
        "--split --last 1",
    ] {
        ends(
            &run(&broker, &format!("cat {refused}")),
            2,
            &["cannot be used with"],
        );
    }
}

#[test]
fn last_passes_over_markers_and_aborted_records_and_then_follows() {
    let broker = Broker::with_topic(&[]);
    for input in ["1\n2\n", "3\n"] {
        ends(&broker.produce(input, "--transactional"), 0, &[]);
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(ClientConfig::new(&broker.address))
            .await
            .unwrap();
        let begun = client.transaction(
            "aborted",
            Duration::from_secs(60),
            ProducerConfig::default(),
        );
        let transaction = begun.await.unwrap();
        for _ in 0..600 {
            let record = ProducerRecord::new("t".parse().unwrap(), "0");
            transaction.producer().send(record).await.unwrap();
        }
        transaction.producer().flush().await.unwrap();
        transaction.abort().await.unwrap();
    });
    ends(&broker.produce("4\n", "--transactional"), 0, &[]);
    // The last marker is written after the commit has been answered.
    wait_for(|| run(&broker, "cat t --last 3").stdout == b"2\n3\n4\n");

    let mut follower = Running::start(&broker, "cat t --last 2 --follow --count 3");
    assert_eq!(follower.read(2), "3 4");
    ends(&broker.produce("5\n", ""), 0, &[]);
    assert_eq!(follower.end(0, &[]), "5");
}

#[test]
fn a_key_is_found_in_every_partition_and_its_absence_is_reported() {
    let broker = numbered(30);
    assert_eq!(
        sorted(&printed(&broker, "cat t --key seven --key -1")),
        "20 7"
    );
    for line in ["cat t --key seve", "cat t --key seve --last 1"] {
        let output = run(&broker, line);
        ends(
            &output,
            0,
            &["nothing is selected in t: --key matches none of the 30 records read"],
        );
        assert!(output.stdout.is_empty());
    }
}

#[test]
fn times_may_be_relative() {
    let broker = Broker::with_topic(&[]);
    let now = jiff::Timestamp::now().as_millisecond();
    let lines = [72, 2, 0]
        .map(|hours| format!("{{\"h\":{hours},\"at\":{}}}\n", now - hours * 3_600_000 - 1));
    ends(
        &broker.produce(lines.concat(), "--format json --timestamp at"),
        0,
        &[],
    );
    for (bounds, count) in [
        ("--from -1h", 1),
        ("--from -4d --to -90m", 2),
        ("--from yesterday --to now", 2),
    ] {
        let records = printed(&broker, &format!("cat t {bounds} --by-record-time"));
        assert_eq!(records.split(' ').count(), count, "{bounds}: {records}");
    }
    ends(&run(&broker, "cat t --from 1h"), 2, &["-1h or now"]);
    ends(
        &run(&broker, "groups reset g --topic t --to -1h --execute"),
        0,
        &[],
    );
}

#[test]
fn topics_are_named_or_matched_and_read_once() {
    let broker = Broker::with_topic(&["--partitions", "70"]);
    // More partitions have records than are read at a time.
    let keyed: String = (0..1000).map(|key| format!("{key}:t\n")).collect();
    ends(&broker.produce(keyed, "--key-separator :"), 0, &[]);
    for topic in ["web.b", "web.a", "other"] {
        broker.ok(&["topics", "create", topic]);
        let file = write(broker.dir.path(), "input", topic);
        ends(&broker.run(&["produce", topic, "--file", &file]), 0, &[]);
    }
    assert_eq!(
        sorted(&printed(&broker, "cat t web.* web.a")),
        "t ".repeat(1000) + "web.a web.b"
    );
    assert_eq!(printed(&broker, "cat * --last 3"), "web.b web.a other");
    let said = ends(&run(&broker, "cat web.? --from -1h"), 0, &[]);
    assert_eq!(said.matches("note:").count(), 1, "{said}");
    ends(
        &run(&broker, "cat t wbe.*"),
        2,
        &["no topic matches `wbe.*`", "`logferry topics`"],
    );
    let zookeeper = run(&broker, "cat web.* --group g --zookeeper 127.0.0.1:1");
    ends(
        &zookeeper,
        2,
        &["reads one topic, not 2", "leave --zookeeper out"],
    );
}

#[test]
fn a_follower_finds_an_added_partition() {
    let broker = Broker::with_topic(&[]);
    ends(&broker.produce("1\n", ""), 0, &[]);
    let mut follower = Running::start(&broker, "cat t --follow --count 2");
    assert_eq!(follower.read(1), "1");
    broker.ok(&["topics", "grow", "t", "--partitions", "2"]);
    ends(&broker.produce("2\n", "--partition 1"), 0, &[]);
    assert_eq!(follower.end(0, &[]), "2");
}
