//! `logferry acls`, `users` and `quotas`, and reports for a user from whom ACLs hide something.

use std::process::Output;

use serde_json::json;

use super::{Node, advice, has, printed};
use crate::{ends, write};

/// Starts a broker with the super user `admin` and the user `alice`.
fn secured(allows_everyone: bool) -> Node {
    let node = Node::start(&format!(
        "protocol = 'sasl_plaintext'\n[broker.sasl]\nmechanisms = ['SCRAM-SHA-512']\n\
         users = {{ admin = 'secret', alice = 'secret' }}\n\
         [broker.acls]\nenabled = true\nsuper_users = ['User:admin']\nallow_everyone_if_no_acl_found = {allows_everyone}\n"
    ));
    for user in ["admin", "alice", "bob"] {
        write(
            node.dir.path(),
            user,
            format!(
                "[sasl]\nmechanism = 'SCRAM-SHA-512'\nusername = '{user}'\npassword = 'secret'\n"
            ),
        );
    }
    node
}

impl Node {
    fn by(&self, user: &str, line: &str) -> Output {
        self.run(&format!("{line} --client-config {user}"))
    }

    #[track_caller]
    fn by_admin(&self, line: &str) -> String {
        printed(&self.by("admin", line), 0)
    }
}

#[test]
fn acls_change_only_when_confirmed_and_ineffective_ones_are_refused() {
    let node = secured(false);
    let acl = "--principal User:alice --operation read,describe-configs --topic page_";
    let count = |filter: &str| {
        node.by_admin(&format!("acls list {filter}"))
            .lines()
            .count()
            - 1
    };
    has(
        &node.by_admin(&format!("acls add {acl} --prefixed")),
        "would add the ACL: Allow User:alice",
    );
    assert_eq!(count("--principal User:alice"), 0);
    node.by_admin(&format!("acls add {acl} --prefixed --execute"));
    node.by_admin(&format!("acls remove {acl} --prefixed"));
    assert_eq!(
        [
            "--topic page_views",
            "--topic orders",
            "--principal User:bob"
        ]
        .map(count),
        [2, 0, 0]
    );
    for (line, remedy) in [
        (
            format!("remove {acl}"),
            "--prefixed, --deny and --host must match",
        ),
        (format!("add {acl}*"), "add --prefixed"),
        (format!("add {acl} --host web1"), "one IP address"),
        (format!("add {acl} --principal bob"), "write User:NAME"),
        (format!("add {acl} --principal user:bob"), "with `User:`"),
        ("add --operation Read --topic t".to_owned(), "--principal"),
    ] {
        ends(
            &node.by("admin", &format!("acls {line} --execute")),
            2,
            &[remedy],
        );
    }
    node.by_admin(&format!("acls remove {acl} --prefixed --execute"));
    assert_eq!(count("--principal User:alice"), 0);
}

#[test]
fn an_acl_that_locks_out_its_maker_is_refused() {
    let node = secured(true);
    let alice = |line: &str| node.by("alice", &format!("acls {line} --cluster --execute"));
    // The first ACL on the cluster ends everyone's default right.
    let first = "add --principal User:bob --operation Describe";
    let said = ends(&alice(first), 2, &["may lock out User:alice"]);
    ends(&node.by("alice", advice(&said)), 0, &[]);
    ends(&alice(first), 0, &[]);
    let denial = "--deny --principal User:* --operation All --host 127.0.0.1";
    for line in [
        &format!("add {denial}"),
        "remove --principal User:alice --operation Alter",
    ] {
        ends(
            &alice(line),
            2,
            &["may lock out User:alice", "--accept-lockout"],
        );
    }
    ends(&alice(&format!("add {denial} --accept-lockout")), 0, &[]);
    ends(
        &alice(&format!("remove {denial}")),
        2,
        &["CLUSTER_AUTHORIZATION_FAILED"],
    );
    node.by_admin(&format!("acls remove {denial} --cluster --execute"));
    ends(&node.by("alice", "acls"), 0, &[]);
}

#[test]
fn no_report_is_healthy_while_acls_hide_a_part() {
    let node = secured(false);
    node.by_admin("topics create orders");
    let lacks = |line: &str, resource: &str| {
        ends(
            &node.by("alice", line),
            76,
            &[&format!("lacks Describe on {resource}")],
        )
    };
    let follow = |said: &str| node.by_admin(&advice(said).replace("NAME", "alice"));
    lacks("cluster status", "all topics");
    lacks("groups", "the cluster");
    node.by_admin("groups reset g --topic orders --to 0 --execute");
    node.by_admin("acls add --principal User:alice --principal User:admin --operation All --group g --execute");
    node.by_admin(
        "acls add --principal User:alice --operation Describe --cluster --accept-lockout --execute",
    );

    assert!(!printed(&node.by("alice", "cluster status"), 76).contains("in sync"));
    has(
        &printed(&node.by("alice", "cluster status --json"), 76),
        "ACLs may hide topics",
    );
    lacks("groups lag g", "all topics");
    lacks("transactions hanging", "all topics");
    ends(
        &node.by("alice", "groups reset g --to 0"),
        2,
        &["name the topics"],
    );
    assert!(!ends(&node.by("alice", "topics"), 0, &["ACLs may hide topics"]).contains("no topics"));
    node.by_admin("acls add --principal User:alice --operation Read --topic orders --accept-lockout --execute");
    has(&printed(&node.by("alice", "groups lag g"), 0), "orders");
    follow(&lacks("cluster status", "all topics"));
    follow(&lacks("transactions", "all transactional ids"));
    for line in ["cluster status", "groups", "groups lag g", "transactions"] {
        ends(&node.by("alice", line), 0, &[]);
    }

    node.by_admin("acls add --deny --principal User:* --operation All --topic ord --transactional-id pay --prefixed --execute");
    lacks("cluster status", "the topic `ord*`");
    lacks("transactions", "the transactional id `pay*`");
    has(&node.by_admin("cluster status"), "every replica in sync");
}

#[test]
fn a_pattern_that_exceeds_the_users_rights_is_warned_of() {
    let node = secured(false);
    node.by_admin("topics create page_views");
    ends(
        &node.pipe("{\"n\":1}\n", "produce page_views --client-config admin"),
        0,
        &[],
    );
    node.by_admin("acls add --principal User:alice --operation Read,DescribeConfigs --topic page_ --topic logferry. --prefixed --execute");
    for (pattern, warns) in [("*", true), ("page_*", false)] {
        let job = format!(
            "name = 'j'\n[source]\nbrokers = ['{}']\ntopics = ['{pattern}']\n[source.sasl]\nmechanism = 'SCRAM-SHA-512'\n\
             username = 'alice'\npassword = 'secret'\n[output]\ndataset = '{}/{{topic}}'\n",
            node.address,
            node.dir.path().join("datasets").display()
        );
        write(node.dir.path(), "job.toml", job);
        for command in ["load --create", "audit"] {
            let said = String::from_utf8(node.run(&format!("{command} job.toml")).stderr).unwrap();
            assert_eq!(
                said.contains("ACLs may hide topics that match"),
                warns,
                "{command} {pattern}: {said}"
            );
        }
    }
}

#[test]
fn a_stored_user_logs_in_until_another_deletes_it() {
    let node = secured(true);
    has(&node.by_admin("users set bob"), "would create");
    ends(
        &node.by("admin", "users set bob --execute"),
        2,
        &["is empty", "read -rs"],
    );
    ends(
        &node.pipe("secret\n", "users set bob --execute --client-config admin"),
        0,
        &[],
    );
    has(&node.by_admin("users set bob"), "would replace");
    has(&node.by_admin("users delete bob"), "would delete");
    ends(
        &node.by("bob", "users delete bob --execute"),
        2,
        &["would lock out"],
    );
    has(
        &printed(&node.by("bob", "users"), 0),
        "bob   SCRAM-SHA-512  4096",
    );
    node.by_admin("users delete bob --execute");
    ends(&node.by("bob", "users"), 69, &["rejected authentication"]);
    ends(
        &node.by("admin", "users delete alice"),
        2,
        &["the brokers' files"],
    );
}

#[test]
fn quotas_change_only_when_confirmed() {
    let node = Node::start("");
    let set =
        "quotas set --user a --default-client-id consumer_byte_rate=5MB request_percentage=1.5";
    has(
        &node.ok(set),
        "of user a with the default client-id from none to 5000000",
    );
    assert_eq!(node.json("quotas")["quotas"], json!([]));
    node.ok(&format!("{set} --execute"));
    let remove = "quotas remove --user a --default-client-id";
    node.ok(remove);
    node.ok(&format!("{remove} consumer_byte_rate --execute"));
    let left = json!([{"entity": {"user": "a", "client-id": null}, "limits": {"request_percentage": 1.5}}]);
    assert_eq!(node.json("quotas")["quotas"], left);
    node.ok(&format!("{remove} --execute"));
    ends(&node.run(remove), 2, &["has no quota"]);
    ends(
        &node.run("quotas set --user a request_percentage=NaN"),
        2,
        &["above 0"],
    );
    let said = ends(&node.run("quotas set --user a speed=1"), 2, &[]);
    has(&node.ok(advice(&said)), "producer_byte_rate");
    ends(&node.run("acls"), 2, &["try: turn ACLs on"]);
}
