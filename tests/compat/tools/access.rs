//! Kafka's tools for ACLs, SCRAM users and quotas, and the effect of each change on a client.

use super::secured::Secured;
use super::{CONFIGS, GET_OFFSETS, TOPICS, Tools, program};

const ACLS: &str = "org.apache.kafka.tools.AclCommand";

const TOPIC: &str = "orders";

#[test]
#[ignore = "some minutes of JVMs: tests/long tools"]
fn long_tools_for_access_ours() {
    run_all(&Secured::ours(false));
}

#[test]
#[ignore = "some minutes of JVMs: tests/long tools"]
fn long_tools_for_access_apache_kafka() {
    run_all(&Secured::apache_kafka(false));
}

fn run_all(broker: &Secured) {
    let mut session = Session {
        tools: Tools {
            address: &broker.address,
            topic: TOPIC,
            problems: Vec::new(),
        },
        broker,
        admin: broker.login("admin", "PLAIN", "admin-secret"),
    };
    session.admin(
        TOPICS,
        "--create --topic orders --partitions 1",
        &["Created"],
    );
    acls(&mut session);
    scram_users(&mut session);
    quotas(&mut session);
    let problems = session.tools.problems.join("\n\n");
    assert!(problems.is_empty(), "{problems}\n\n{}", broker.log());
}

fn acls(session: &mut Session<'_>) {
    let alice = session.broker.login("alice", "PLAIN", "alice-secret");
    let describe = "--describe --topic orders";
    session.refused(&alice, TOPICS, describe, "does not exist");
    let grant =
        "--allow-principal User:alice --producer --topic ord --resource-pattern-type prefixed";
    session.admin(ACLS, &format!("--add {grant}"), &["Adding ACLs"]);
    let granted = [
        "resourceType=TOPIC, name=ord, patternType=PREFIXED",
        "principal=User:alice, host=*, operation=WRITE, permissionType=ALLOW",
    ];
    let matching = "--list --topic orders --resource-pattern-type match";
    session.admin(ACLS, matching, &granted);
    session.admin(ACLS, "--list --principal User:alice", &granted);
    session.user(&alice, GET_OFFSETS, "--topic orders", &["orders:0:0"]);
    session.refused(&alice, ACLS, "--list", "ClusterAuthorizationException");
    let delete = "--delete --topic orders";
    session.refused(&alice, TOPICS, delete, "TopicAuthorizationException");

    let deny = "--deny-principal User:* --deny-host 127.0.0.1 --operation All --topic *";
    session.admin(ACLS, &format!("--add {deny}"), &["Adding ACLs"]);
    let denied = "principal=User:*, host=127.0.0.1, operation=ALL, permissionType=DENY";
    session.admin(ACLS, matching, &[granted[1], denied]);
    session.refused(&alice, TOPICS, describe, "does not exist");
    session.admin(ACLS, &format!("--remove --force {deny}"), &[]);
    session.user(&alice, TOPICS, "--list", &[TOPIC]);
    session.admin(ACLS, &format!("--remove --force {grant}"), &[]);
    session.lacks(ACLS, "--list", "principal=");
}

fn scram_users(session: &mut Session<'_>) {
    let (broker, user) = (session.broker, "--entity-type users --entity-name carol");
    let change = |session: &mut Session<'_>, change: &str| {
        let alter = format!("{user} --alter {change}");
        session.admin(CONFIGS, &alter, &["Completed updating config"]);
    };
    let grant = "--add --allow-principal User:carol --operation Describe --topic orders";
    session.admin(ACLS, grant, &[]);
    change(
        session,
        "--add-config SCRAM-SHA-256=[iterations=8192,password=first]",
    );
    change(session, "--add-config SCRAM-SHA-512=[password=second]");
    let both = [
        "SCRAM-SHA-256=iterations=8192",
        "SCRAM-SHA-512=iterations=4096",
    ];
    let describe = format!("{user} --describe");
    session.admin(CONFIGS, &describe, &both);
    let first = broker.login("carol", "SCRAM-SHA-256", "first");
    let second = broker.login("carol", "SCRAM-SHA-512", "second");
    let third = broker.login("carol", "SCRAM-SHA-512", "third");
    session.user(&first, TOPICS, "--list", &[TOPIC]);
    session.user(&second, TOPICS, "--list", &[TOPIC]);
    session.refused(&third, TOPICS, "--list", "SaslAuthenticationException");

    change(session, "--add-config SCRAM-SHA-512=[password=third]");
    change(session, "--delete-config SCRAM-SHA-256");
    session.lacks(CONFIGS, &describe, "SCRAM-SHA-256");
    session.user(&third, TOPICS, "--list", &[TOPIC]);
    for former in [first, second] {
        session.refused(&former, TOPICS, "--list", "SaslAuthenticationException");
    }
}

fn quotas(session: &mut Session<'_>) {
    let grant = "--add --allow-principal User:alice --operation All --topic orders";
    session.admin(ACLS, grant, &[]);
    let entities = [
        (
            "--entity-type users --entity-name alice --entity-type clients --entity-name slow",
            "producer_byte_rate=50000",
            "user-principal 'alice', client-id 'slow'",
        ),
        (
            "--entity-type clients --entity-name reader",
            "consumer_byte_rate=50000",
            "client-id 'reader'",
        ),
        (
            "--entity-type users --entity-name carol",
            "request_percentage=150",
            "user-principal 'carol'",
        ),
        (
            "--entity-type clients --entity-default",
            "request_percentage=900",
            "the default client-id",
        ),
    ];
    for (entity, quota, named) in entities {
        let alter = format!("{entity} --alter --add-config {quota}");
        session.admin(CONFIGS, &alter, &["Completed updating"]);
        session.admin(CONFIGS, &format!("{entity} --describe"), &[named, quota]);
    }
    let negative =
        "--entity-type clients --entity-name slow --alter --add-config producer_byte_rate=-1";
    session.refused(
        &session.admin.clone(),
        CONFIGS,
        negative,
        "InvalidRequestException",
    );
    session.throttled(
        "slow",
        "producer throttled: true, consumer throttled: false",
    );
    session.throttled(
        "reader",
        "producer throttled: false, consumer throttled: true",
    );

    for (entity, quota, _) in entities {
        let (key, _) = quota.split_once('=').unwrap();
        let alter = format!("{entity} --alter --delete-config {key}");
        session.admin(CONFIGS, &alter, &["Completed updating"]);
    }
    session.lacks(CONFIGS, "--entity-type clients --describe", "Quota configs");
    session.throttled(
        "slow",
        "producer throttled: false, consumer throttled: false",
    );
}

/// Runs tools with a log-in. Spaces separate the arguments of a `line`.
struct Session<'a> {
    tools: Tools<'a>,
    broker: &'a Secured,
    /// The super user's log-in.
    admin: String,
}

impl Session<'_> {
    fn user(&mut self, login: &str, class: &str, line: &str, texts: &[&str]) -> String {
        let arguments = arguments(self.broker, login, line);
        self.tools.run(class, &arguments, texts)
    }

    fn admin(&mut self, class: &str, line: &str, texts: &[&str]) -> String {
        self.user(&self.admin.clone(), class, line, texts)
    }

    /// Runs a tool as the super user. It must succeed and must not print `text`.
    fn lacks(&mut self, class: &str, line: &str, text: &str) {
        let printed = self.admin(class, line, &[]);
        let trouble = format!("{text:?} is still there");
        self.tools
            .expect(!printed.contains(text), line, &trouble, &printed);
    }

    fn refused(&mut self, login: &str, class: &str, line: &str, text: &str) {
        let arguments = arguments(self.broker, login, line);
        self.tools.fails(class, &arguments, &[text]);
    }

    /// Writes and reads records as alice with this client id, and checks the clients' own throttle metrics.
    fn throttled(&mut self, client_id: &str, expected: &str) {
        let alice = self.broker.login("alice", "PLAIN", "alice-secret");
        let arguments = [&self.broker.address, TOPIC, &alice, client_id];
        let printed = program("Throttled", &arguments).unwrap_or_else(|error| error);
        let trouble = format!("{expected:?} is missing");
        self.tools
            .expect(printed.contains(expected), client_id, &trouble, &printed);
    }
}

fn arguments<'a>(broker: &'a Secured, login: &'a str, line: &'a str) -> Vec<&'a str> {
    let connection = [
        "--bootstrap-server",
        &broker.address,
        "--command-config",
        login,
    ];
    connection.into_iter().chain(line.split(' ')).collect()
}
