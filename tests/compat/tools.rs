//! Runs Kafka's command-line tools and load generators by their Java classes, and checks their output.
//!
//! | module | what it shows |
//! |---|---|
//! | `access` | the tools for ACLs, SCRAM users and quotas, and throttle times in Java's clients |
//! | `acls` | generated ACLs give the same verdicts as in Apache Kafka (`tests/long acls`) |
//! | `ours` | our commands leave the same state as Kafka's tools (`tests/long commands`) |
//! | `transactions` | the tool that finds and ends open transactions |

mod access;
mod acls;
mod ours;
mod secured;
mod transactions;

use std::time::Duration;

use broker_client::Replicas;
use test_support::process::tail;
use test_support::{kafka, wait_until};

use crate::brokers::{ask, wait_in_sync};
use crate::target::Target;

const CONFIGS: &str = "kafka.admin.ConfigCommand";
const CONSUMER_GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
const CONSUMER_PERFORMANCE: &str = "org.apache.kafka.tools.ConsumerPerformance";
const DELETE_RECORDS: &str = "org.apache.kafka.tools.DeleteRecordsCommand";
const GET_OFFSETS: &str = "org.apache.kafka.tools.GetOffsetShell";
const LEADER_ELECTION: &str = "org.apache.kafka.tools.LeaderElectionCommand";
const LOG_DIRS: &str = "org.apache.kafka.tools.LogDirsCommand";
const PRODUCER_PERFORMANCE: &str = "org.apache.kafka.tools.ProducerPerformance";
const REASSIGN: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";

const RECORDS: &str = "3000";

/// Time for a cluster to complete what a tool has started.
const PATIENCE: Duration = Duration::from_secs(60);

#[test]
#[ignore = "Kafka's command-line tools work with our broker, also for ACLs, quotas, users and transactions. \
            Run: tests/long tools"]
fn long_tools_ours() {
    let problems = run_all(&Target::ours());
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
}

#[test]
#[ignore = "some minutes of JVMs: tests/long tools"]
fn long_tools_apache_kafka() {
    let problems = run_all(&Target::ApacheKafka);
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
}

#[test]
#[ignore = "Kafka's command-line tools run against three brokers. Run: tests/long cluster_tools"]
fn long_cluster_tools() {
    let target = Target::our_cluster();
    let problems = run_all(&target).join("\n\n");
    assert!(problems.is_empty(), "{problems}\n\n{}", target.log());
}

/// Runs the tools in order, each building on the previous one. Returns one message per failure.
fn run_all(target: &Target) -> Vec<String> {
    let topic = test_support::random_topic("tools");
    let mut tools = Tools {
        address: target.address(),
        topic: &topic,
        problems: Vec::new(),
    };
    topics(&mut tools, target.nodes());
    performance(&mut tools);
    if target.nodes() > 1 {
        // The later tools then show that the records have moved too.
        reassignment(&mut tools);
        leader_election(&mut tools);
    }
    configs(&mut tools);
    consumer_groups(&mut tools);
    offsets_and_records(&mut tools);
    tools.on_topic(TOPICS, &["--delete"], &[]);
    transactions::run(&mut tools, target.nodes());
    tools.problems
}

fn topics(tools: &mut Tools<'_>, nodes: usize) {
    let replicas = nodes.to_string();
    let create = [
        "--create",
        "--partitions",
        "2",
        "--replication-factor",
        &replicas,
    ];
    let with_config = [&create[..], &["--config", "retention.ms=3600000"]].concat();
    tools.on_topic(TOPICS, &with_config, &["Created topic"]);
    tools.fails_on_topic(TOPICS, &create, &["already exists"]);
    tools.on_topic(TOPICS, &["--alter", "--partitions", "3"], &[]);
    let described = [
        "PartitionCount: 3",
        &format!("ReplicationFactor: {nodes}"),
        "retention.ms=3600000",
        "Leader: 1",
        "Isr: 1",
    ];
    tools.on_topic(TOPICS, &["--describe"], &described);
    tools.on_topic(TOPICS, &["--list"], &[tools.topic]);
}

fn performance(tools: &mut Tools<'_>) {
    let properties = format!("bootstrap.servers={}", tools.address);
    let (size, rate) = (["--record-size", "200"], ["--throughput", "-1"]);
    let produce = ["--topic", tools.topic, "--num-records", RECORDS];
    let producer = [
        &produce[..],
        &size,
        &rate,
        &["--command-property", &properties],
    ]
    .concat();
    tools.run(PRODUCER_PERFORMANCE, &producer, &["3000 records sent"]);
    let read = [
        "--num-records",
        RECORDS,
        "--group",
        "perf",
        "--timeout",
        "20000",
    ];
    let printed = tools.on_topic(CONSUMER_PERFORMANCE, &read, &["nMsg.sec"]);
    let all = printed
        .lines()
        .any(|line| line.split(", ").any(|field| field == RECORDS));
    tools.expect(
        all,
        "ConsumerPerformance",
        "did not read 3000 records",
        &printed,
    );
}

/// Takes partition 0 from three replicas to one, to the two other brokers, and back to three.
fn reassignment(tools: &mut Tools<'_>) {
    let topics = json_file(&format!(
        r#"{{"topics":[{{"topic":"{}"}}],"version":1}}"#,
        tools.topic
    ));
    let path = topics.path().to_str().unwrap();
    let generate = [
        "--generate",
        "--broker-list",
        "1,2,3",
        "--topics-to-move-json-file",
        path,
    ];
    tools.connected(REASSIGN, &generate, &["Proposed partition reassignment"]);
    reassign(tools, &[1]);
    reassign(tools, &[2, 3]);
    reassign(tools, &[1, 2, 3]);
    tools.connected(REASSIGN, &["--list"], &["No partition reassignments found"]);
}

/// Moves partition 0 to these brokers. `--verify` removes the throttle.
fn reassign(tools: &mut Tools<'_>, brokers: &[i32]) {
    let row = format!(
        r#"{{"topic":"{}","partition":0,"replicas":{brokers:?}}}"#,
        tools.topic
    );
    let file = json_file(&format!(r#"{{"partitions":[{row}],"version":1}}"#));
    let plan = ["--reassignment-json-file", file.path().to_str().unwrap()];
    let execute = [&plan[..], &["--execute", "--throttle", "50000000"]].concat();
    tools.connected(
        REASSIGN,
        &execute,
        &["throttle limit was set", "Successfully started"],
    );
    tools.wait_for("the move", |now| now.brokers == brokers);
    let verify = [&plan[..], &["--verify"]].concat();
    tools.connected(
        REASSIGN,
        &verify,
        &["-0 is completed", "Clearing broker-level throttles"],
    );
}

/// Asks for elections that are not needed: our controller gives a partition to its preferred leader unasked.
fn leader_election(tools: &mut Tools<'_>) {
    wait_in_sync(tools.address).unwrap();
    tools.wait_for("the election", |now| now.leader == Some(1));
    for kind in ["preferred", "unclean"] {
        let elect = ["--election-type", kind, "--partition", "0"];
        tools.on_topic(LEADER_ELECTION, &elect, &["Valid replica already elected"]);
    }
    let all = ["--election-type", "preferred", "--all-topic-partitions"];
    tools.connected(LEADER_ELECTION, &all, &[]);
}

fn json_file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

fn configs(tools: &mut Tools<'_>) {
    let topic = ["--entity-type", "topics", "--entity-name", tools.topic];
    let mut change = |what: [&str; 2], shown: &str| {
        let alter = [&topic[..], &["--alter"], &what].concat();
        tools.connected(CONFIGS, &alter, &["Completed updating config"]);
        let describe = [&topic[..], &["--describe"]].concat();
        tools.connected(CONFIGS, &describe, &[shown]);
    };
    change(
        ["--add-config", "max.message.bytes=123456"],
        "max.message.bytes=123456",
    );
    change(
        ["--add-config", "cleanup.policy=[compact,delete]"],
        "cleanup.policy=compact,delete",
    );
    change(
        ["--delete-config", "cleanup.policy"],
        "max.message.bytes=123456",
    );
}

/// Uses the group left by `ConsumerPerformance`, whose offsets are at the log ends.
fn consumer_groups(tools: &mut Tools<'_>) {
    let group = ["--group", "perf"];
    tools.connected(CONSUMER_GROUPS, &["--list"], &["perf"]);
    let describe = [&group[..], &["--describe"]].concat();
    tools.connected(CONSUMER_GROUPS, &describe, &[tools.topic]);
    let state = [&describe[..], &["--state"]].concat();
    tools.connected(CONSUMER_GROUPS, &state, &["Empty"]);
    let reset = [
        &group[..],
        &["--reset-offsets", "--execute", "--topic", tools.topic],
    ]
    .concat();
    let to_start = [&reset[..], &["--to-earliest"]].concat();
    let printed = tools.connected(CONSUMER_GROUPS, &to_start, &[tools.topic]);
    let rows: Vec<&str> = printed
        .lines()
        .filter(|line| line.contains(tools.topic))
        .collect();
    let zero = |row: &&str| row.split_whitespace().nth(3) == Some("0");
    let all = rows.len() == 3 && rows.iter().all(zero);
    tools.expect(
        all,
        "reset to earliest",
        "three rows with the new offset 0",
        &printed,
    );
    let by_one = [&reset[..], &["--shift-by", "1"]].concat();
    tools.connected(CONSUMER_GROUPS, &by_one, &[tools.topic]);
    let forget = [&group[..], &["--delete-offsets", "--topic", tools.topic]].concat();
    tools.connected(CONSUMER_GROUPS, &forget, &["Successful"]);
    let delete = [&group[..], &["--delete"]].concat();
    tools.connected(CONSUMER_GROUPS, &delete, &["was successful"]);
}

fn offsets_and_records(tools: &mut Tools<'_>) {
    let ends = tools.on_topic(GET_OFFSETS, &[], &[]);
    let sum: u32 = ends
        .lines()
        .filter_map(|line| line.rsplit(':').next()?.parse::<u32>().ok())
        .sum();
    tools.expect(
        sum == 3_000,
        "GetOffsetShell",
        "the ends do not add up to 3000",
        &ends,
    );
    let dirs = tools.connected(LOG_DIRS, &["--describe", "--topic-list", tools.topic], &[]);
    let partition = format!("\"partition\":\"{}-2\"", tools.topic);
    tools.expect(
        dirs.contains(&partition),
        "LogDirsCommand",
        "the partition is missing",
        &dirs,
    );

    let row = format!(r#"{{"topic":"{}","partition":0,"offset":7}}"#, tools.topic);
    let file = json_file(&format!(r#"{{"partitions":[{row}],"version":1}}"#));
    let path = file.path().to_str().unwrap();
    // The other partitions may hold more records than this one.
    let end_of_0 = ends
        .lines()
        .find_map(|line| line.strip_prefix(&format!("{}:0:", tools.topic)));
    if end_of_0.is_some_and(|end| end.parse::<u32>().unwrap() >= 7) {
        tools.connected(
            DELETE_RECORDS,
            &["--offset-json-file", path],
            &["low_watermark: 7"],
        );
        let start = format!("{}:0:7", tools.topic);
        tools.on_topic(GET_OFFSETS, &["--time", "earliest"], &[&start]);
    } else {
        tools
            .problems
            .push(format!("partition 0 has no records to delete:\n{ends}"));
    }
}

struct Tools<'a> {
    address: &'a str,
    topic: &'a str,
    problems: Vec<String>,
}

impl Tools<'_> {
    /// Runs a tool that must succeed and print these texts. Returns its output.
    fn run(&mut self, class: &str, arguments: &[&str], texts: &[&str]) -> String {
        let (ended_well, printed) = output(class, arguments);
        self.judge(class, arguments, ended_well, texts, &printed);
        printed
    }

    fn connected(&mut self, class: &str, arguments: &[&str], texts: &[&str]) -> String {
        let address = self.address;
        self.run(
            class,
            &[&["--bootstrap-server", address], arguments].concat(),
            texts,
        )
    }

    fn on_topic(&mut self, class: &str, arguments: &[&str], texts: &[&str]) -> String {
        let topic = self.topic;
        let named = arguments.contains(&"--list");
        let topic = if named {
            vec![]
        } else {
            vec!["--topic", topic]
        };
        self.connected(class, &[&topic, arguments].concat(), texts)
    }

    fn fails_on_topic(&mut self, class: &str, arguments: &[&str], texts: &[&str]) {
        let connection = ["--bootstrap-server", self.address, "--topic", self.topic];
        self.fails(class, &[&connection, arguments].concat(), texts);
    }

    /// Runs a tool that must fail and print these texts.
    fn fails(&mut self, class: &str, arguments: &[&str], texts: &[&str]) {
        let (ended_well, printed) = output(class, arguments);
        self.judge(class, arguments, !ended_well, texts, &printed);
    }

    /// Waits until the replicas of partition 0 meet a condition.
    fn wait_for(&mut self, what: &str, condition: impl Fn(&Replicas) -> bool) {
        let mut seen = None;
        let met = wait_until(PATIENCE, || {
            let all = ask(self.address, async |client| Ok(client.replicas().await?));
            seen = all
                .unwrap()
                .into_iter()
                .find(|one| one.topic.as_str() == self.topic);
            seen.as_ref().is_some_and(&condition)
        });
        self.expect(met.is_ok(), what, "did not end", &format!("{seen:?}"));
    }

    fn judge(
        &mut self,
        class: &str,
        arguments: &[&str],
        fine: bool,
        texts: &[&str],
        printed: &str,
    ) {
        let missing: Vec<&&str> = texts
            .iter()
            .filter(|text| !printed.contains(**text))
            .collect();
        let what = format!("{class} {}", arguments.join(" "));
        let trouble = match fine {
            true => format!("{missing:?} is missing"),
            false => "unexpected exit code".to_owned(),
        };
        self.expect(fine && missing.is_empty(), &what, &trouble, printed);
    }

    fn expect(&mut self, fine: bool, what: &str, trouble: &str, printed: &str) {
        if !fine {
            let end = tail(printed, 12);
            self.problems
                .push(format!("{what}: {trouble}; it printed:\n{end}"));
        }
    }
}

/// Runs a tool and returns its success and output. Each tool has its own timeouts, of a minute at most.
fn output(class: &str, arguments: &[&str]) -> (bool, String) {
    let mut command = kafka().tool_command(class);
    let output = command
        .args(arguments)
        .stdin(std::process::Stdio::null())
        .output()
        .unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&printed).into_owned(),
    )
}

/// Runs one of the Java programs in `tools/`. Returns its output, or a message if it fails.
fn program(class: &str, arguments: &[&str]) -> Result<String, String> {
    let sources = [
        ("AclCases.java", include_str!("tools/AclCases.java")),
        (
            "OpenTransaction.java",
            include_str!("tools/OpenTransaction.java"),
        ),
        ("Throttled.java", include_str!("tools/Throttled.java")),
        ("Wire.java", include_str!("tools/Wire.java")),
    ];
    let jars = test_support::jars::KAFKA.fetch().unwrap();
    let classes = test_support::compile_java("tools", &sources, &jars).unwrap();
    let class_path = format!("{}:{}/*", classes.display(), jars.display());
    let mut command = test_support::java(256, &class_path);
    let output = command.arg(class).args(arguments).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(printed);
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let (printed, said) = (tail(&printed, 3), tail(&said, 30));
    Err(format!(
        "{class}: {}; it printed:\n{printed}\n{said}",
        output.status
    ))
}
