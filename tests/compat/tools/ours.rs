//! Makes each change twice on one broker: to names with `java` by Kafka's tool, and to names with `rust` by our command.
//! Both tools must then show the same state for both names.

use std::process::{Command, Output, Stdio};

use tempfile::TempDir;
use test_support::{Process, wait_until};

use super::secured::Secured;
use super::{CONFIGS, CONSUMER_GROUPS, PATIENCE, output, program};
use crate::brokers::logferry;
use crate::target::Target;

const ACLS: &str = "org.apache.kafka.tools.AclCommand";
const TRANSACTIONS: &str = "org.apache.kafka.tools.TransactionsCommand";

#[test]
#[ignore = "Each of the operator's commands leaves the same state as Kafka's tool, on our broker and on Apache \
            Kafka. Run: tests/long commands"]
fn long_commands_ours() {
    let target = Target::ours();
    groups(&Pair::new(target.address()));
    transactions(&Pair::new(target.address()));
    access(&Secured::ours(false));
}

#[test]
#[ignore = "some minutes of JVMs: tests/long commands"]
fn long_commands_apache_kafka() {
    // The last step deletes an internal topic, so the broker is not the shared one.
    let broker = Secured::apache_kafka(false);
    let pair = Pair::new(broker.plaintext_address().unwrap());
    groups(&pair);
    transactions(&pair);
    access(&broker);
    hanging(&pair);
}

struct Pair {
    address: String,
    /// The argument with which Kafka's tools log in. Ours read the file `login`.
    java_login: String,
    dir: TempDir,
}

impl Pair {
    fn new(address: &str) -> Self {
        let pair = Self {
            address: address.to_owned(),
            java_login: String::new(),
            dir: TempDir::new().unwrap(),
        };
        pair.write("login", "");
        pair.write("input", "");
        pair
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).unwrap();
    }

    fn log_in(&self, user: &str, mechanism: &str, password: &str) {
        self.write(
            "login",
            &format!(
                "[sasl]\nmechanism = '{mechanism}'\nusername = '{user}'\npassword = '{password}'\n"
            ),
        );
    }

    fn java(&self, class: &str, line: &str) -> String {
        let line = format!(
            "--bootstrap-server {} {} {line}",
            self.address, self.java_login
        );
        let (is_fine, printed) = output(class, &line.split_whitespace().collect::<Vec<_>>());
        assert!(is_fine, "{line}: {printed}");
        printed
    }

    fn run(&self, line: &str) -> Output {
        let mut command = logferry();
        command.args(line.split(' ')).args([
            "--brokers",
            &self.address,
            "--client-config",
            "login",
        ]);
        command.stdin(Stdio::from(
            std::fs::File::open(self.dir.path().join("input")).unwrap(),
        ));
        command.current_dir(self.dir.path()).output().unwrap()
    }

    #[track_caller]
    fn rust(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Ours goes first, so that its change has spread when the slower tool ends.
    #[track_caller]
    fn change(&self, ours: &str, class: &str, theirs: &str) {
        self.rust(&format!("{ours} --execute"));
        self.java(class, theirs);
    }
}

/// Checks that both names have the same `count` lines.
#[track_caller]
fn same(printed: &str, count: usize) {
    let [java, rust] = ["java", "rust"].map(|name| {
        let lines = printed.lines().filter(|line| line.contains(name));
        let mut lines: Vec<_> = lines.map(|line| line.replace(name, "")).collect();
        lines.sort();
        lines
    });
    assert!(java == rust && java.len() == count, "{printed}");
}

/// Returns some columns of the rows that begin with `first`, in order.
fn columns(printed: &str, first: &str, wanted: [usize; 4]) -> Vec<[String; 4]> {
    let rows = printed.lines().filter(|line| line.starts_with(first));
    let mut rows: Vec<_> = rows
        .map(|row| wanted.map(|n| row.split_whitespace().nth(n).unwrap().to_owned()))
        .collect();
    rows.sort();
    rows
}

fn groups(pair: &Pair) {
    pair.rust("topics create views --partitions 2");
    pair.write("input", &"x\n".repeat(10));
    pair.rust("produce views --partition 0");
    pair.rust("produce views --partition 1");
    let between = format!("{:.3}", jiff::Timestamp::now());
    pair.rust("produce views --partition 0");
    for (ours, theirs) in [
        ("earliest --topic views", "--to-earliest --topic views"),
        (&between, &format!("--to-datetime {between} --all-topics")),
        ("latest", "--to-latest --all-topics"),
        ("15", "--to-offset 15 --all-topics"),
        ("3 --topic views -p 1", "--to-offset 3 --topic views:1"),
    ] {
        pair.change(
            &format!("groups reset rust --to {ours}"),
            CONSUMER_GROUPS,
            &format!("--group java --reset-offsets {theirs} --execute"),
        );
        assert_eq!(
            pair.rust("groups lag rust").replace("rust", "java"),
            pair.rust("groups lag java")
        );
    }
    let described = pair.java(CONSUMER_GROUPS, "--describe --all-groups");
    same(&described, 3);
    assert_eq!(
        columns(&described, "rust", [2, 3, 4, 5]),
        columns(&pair.rust("groups lag rust"), "views", [1, 2, 4, 5])
    );
    same(&pair.rust("groups"), 1);
    pair.change(
        "groups delete rust",
        CONSUMER_GROUPS,
        "--delete --group java",
    );
    same(&pair.rust("groups"), 0);

    let mut kcat = Command::new("kcat");
    kcat.args(["-b", &pair.address, "-G", "busy", "views"]);
    let _member = Process::start("kcat", &kcat, &pair.dir.path().join("kcat.log")).unwrap();
    let owned = || {
        String::from_utf8_lossy(&pair.run("groups lag busy").stdout)
            .matches("rdkafka at 127.0.0.1")
            .count()
    };
    wait_until(PATIENCE, || owned() == 2).unwrap();
    assert_eq!(
        pair.run("groups reset busy --to 0 --topic views --execute")
            .status
            .code(),
        Some(2)
    );
}

/// Leaves a transaction open at offset 3 of two new topics, each under its topic's name.
fn open_both(pair: &Pair, suffix: &str) {
    for name in ["java", "rust"].map(|name| format!("{name}{suffix}")) {
        pair.rust(&format!("topics create {name} --partitions 2"));
        let producer = program("OpenTransaction", &[&pair.address, &name, &name]).unwrap();
        let listed = columns(&pair.rust("transactions"), &name, [0, 1, 2, 4]);
        assert_eq!(
            listed,
            [[
                &name,
                producer.trim(),
                "Ongoing",
                &format!("{name}-0,{name}-1")
            ]]
        );
    }
}

fn is_aborted(pair: &Pair, topic: &str) {
    wait_until(PATIENCE, || {
        pair.rust(&format!("cat {topic} -p 0")) == "before\nbefore\nbefore\nafter\n"
    })
    .unwrap();
}

fn transactions(pair: &Pair) {
    open_both(pair, "");
    pair.rust("transactions hanging");
    pair.change(
        "transactions terminate rust",
        TRANSACTIONS,
        "forceTerminateTransaction --transactionalId java",
    );
    let listed = pair.java(TRANSACTIONS, "list");
    for name in ["java", "rust"] {
        is_aborted(pair, name);
        assert!(
            listed
                .lines()
                .any(|row| row.starts_with(name) && row.contains("Empty")),
            "{listed}"
        );
    }
}

/// Only for Apache Kafka, which leaves the transactions hanging when its coordinators lose their state.
fn hanging(pair: &Pair) {
    open_both(pair, "2");
    pair.rust("topics delete __transaction_state");
    let found = || {
        String::from_utf8_lossy(&pair.run("transactions hanging").stdout)
            .matches("at offset 3")
            .count()
    };
    wait_until(PATIENCE, || found() == 4).unwrap();
    let place = "--partition 0 --start-offset 3";
    pair.change(
        &format!("transactions abort --topic rust2 {place}"),
        TRANSACTIONS,
        &format!("abort --topic java2 {place}"),
    );
    is_aborted(pair, "java2");
    is_aborted(pair, "rust2");
    let theirs = pair.java(
        TRANSACTIONS,
        "find-hanging --broker-id 1 --max-transaction-timeout 0",
    );
    assert_eq!(
        (
            found(),
            theirs.matches("java2").count(),
            theirs.matches("rust2").count()
        ),
        (2, 1, 1),
        "{theirs}"
    );
}

fn access(broker: &Secured) {
    let mut pair = Pair::new(&broker.address);
    pair.java_login = format!(
        "--command-config {}",
        broker.login("admin", "PLAIN", "admin-secret")
    );
    pair.log_in("admin", "PLAIN", "admin-secret");
    let resources = "--topic p --group g --transactional-id x --operation Describe";
    let ours = format!("--deny --principal User:rust --host 127.0.0.1 {resources} --prefixed");
    let theirs = format!(
        "--deny-principal User:java --deny-host 127.0.0.1 {resources} --resource-pattern-type prefixed"
    );
    pair.change(
        &format!("acls add {ours}"),
        ACLS,
        &format!("--add {theirs}"),
    );
    let all = "--cluster --topic * --transactional-id * --operation Describe";
    pair.change(
        &format!("acls add --principal User:rust {all} --accept-lockout"),
        ACLS,
        &format!("--add --allow-principal User:java {all}"),
    );
    same(&pair.java(ACLS, "--list"), 6);
    same(&pair.rust("acls"), 6);

    let user = "--alter --entity-type users --entity-name java";
    pair.write("input", "secret\n");
    pair.change(
        "users set rust --iterations 8192",
        CONFIGS,
        &format!("{user} --add-config SCRAM-SHA-512=[iterations=8192,password=secret]"),
    );
    pair.change(
        "quotas set --user rust producer_byte_rate=5MB",
        CONFIGS,
        &format!("{user} --add-config producer_byte_rate=5000000"),
    );
    same(&pair.java(CONFIGS, "--describe --entity-type users"), 2);
    pair.change(
        "quotas set --user rust --default-client-id request_percentage=150.5",
        CONFIGS,
        &format!(
            "{user} --entity-type clients --entity-default --add-config request_percentage=150.5"
        ),
    );
    same(&(pair.rust("users") + &pair.rust("quotas")), 3);

    let reports_exit_with = |code| {
        for name in ["java", "rust"] {
            pair.log_in(name, "SCRAM-SHA-512", "secret");
            for output in ["cluster status", "transactions"].map(|line| pair.run(line)) {
                assert_eq!(output.status.code(), Some(code), "{output:?}");
            }
        }
        pair.log_in("admin", "PLAIN", "admin-secret");
    };
    reports_exit_with(76);
    pair.change(
        &format!("acls remove {ours}"),
        ACLS,
        &format!("--remove --force {theirs}"),
    );
    same(&pair.rust("acls"), 3);
    reports_exit_with(0);

    pair.change(
        "users delete rust",
        CONFIGS,
        &format!("{user} --delete-config SCRAM-SHA-512"),
    );
    pair.change(
        "quotas remove --user rust",
        CONFIGS,
        &format!("{user} --delete-config producer_byte_rate"),
    );
    same(&(pair.rust("users") + &pair.rust("quotas")), 1);
}
