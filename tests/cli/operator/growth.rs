//! The cost of a change must not grow with what exists.

use std::fs;
use std::ops::Range;

use broker_client::manage::{Acl, Operation, ResourceType};
use test_support::Process;

use super::{Node, register, registry};
use crate::ends;

/// The anonymous client may do everything until an ACL names a resource.
const SETTINGS: &str = "[broker.acls]\nenabled = true\nsuper_users = ['User:admin']\nallow_everyone_if_no_acl_found = true\n";

fn add_topics(node: &Node, numbers: Range<usize>) {
    node.with_client(async |client| {
        for n in numbers {
            client
                .create_topic(&format!("t{n:05}").parse().unwrap(), 1, 1, &[])
                .await
                .unwrap();
        }
    });
}

fn add_acls(node: &Node, numbers: Range<usize>) {
    node.with_client(async |client| {
        for n in numbers {
            let acl = Acl::allowing(
                "User:a",
                Operation::Read,
                ResourceType::Group,
                &format!("g{n:05}"),
            );
            client.create_acls(&[acl]).await.unwrap();
        }
    });
}

/// Returns the CPU ticks that a process has used, and the bytes that it has written.
fn cost(process: &Process) -> [f64; 2] {
    let field = |file: &str, index: usize| -> f64 {
        let text = fs::read_to_string(format!("/proc/{}/{file}", process.pid())).unwrap();
        text.split_whitespace().nth(index).unwrap().parse().unwrap()
    };
    [field("stat", 13) + field("stat", 14), field("io", 3)]
}

/// Returns the [`cost`] of ten times `count` additions over that of the first `count`.
fn ratios(what: &str, process: &Process, count: usize, add: impl Fn(Range<usize>)) -> [f64; 2] {
    let idle = cost(process);
    let [few, many] = [0..count, count..10 * count].map(|numbers| {
        add(numbers);
        let now = cost(process);
        [now[0] - idle[0], now[1] - idle[1]]
    });
    let ratios = [many[0] / few[0].max(1.0), many[1] / few[1].max(1.0)];
    println!(
        "{count} {what}, ticks and bytes: {few:?}; ten times as many: {many:?}; ratios {ratios:.1?}"
    );
    ratios
}

#[test]
fn topics_and_acls_cost_bytes_in_proportion_and_survive_a_kill() {
    let mut node = Node::start(SETTINGS);
    let process = node.process.as_ref().unwrap();
    let [_, topics] = ratios("topics", process, 30, |numbers| add_topics(&node, numbers));
    let [_, acls] = ratios("ACLs", process, 50, |numbers| add_acls(&node, numbers));
    assert!(topics <= 12.0 && acls <= 12.0);
    for round in 0..2 {
        node.ok(&format!("topics delete t0000{round}"));
        node.ok(&format!("topics grow t0001{round} --partitions 2"));
        node.ok(&format!(
            "acls remove --principal User:a --operation Read --group g0000{round} --execute"
        ));
        add_acls(&node, 500 + round..501 + round);
        let state = |node: &Node| {
            ends(
                &node.run(&format!("groups lag g0050{round}")),
                2,
                &["GROUP_AUTHORIZATION_FAILED"],
            );
            [node.json("topics"), node.json("acls")]
        };
        let before = state(&node);
        node.process.take().unwrap().kill().unwrap();
        for name in ["data/topics.json", "data/access.json"] {
            let path = node.dir.path().join(name);
            let content = fs::read_to_string(&path).unwrap();
            assert!(content.contains('\x1e'), "{name} has no appended change");
            fs::write(path, content + "\x1e0123abcd{\"torn").unwrap();
        }
        node.restart(SETTINGS);
        assert_eq!(state(&node), before);
    }
}

/// Fails unless one of three rounds is within the bound; CPU time varies with the machine's other work.
fn grows_in_proportion(round: impl Fn(&Node) -> [f64; 2]) {
    assert!((0..3).any(|_| {
        round(&Node::start(SETTINGS))
            .iter()
            .all(|ratio| *ratio <= 12.0)
    }));
}

#[test]
#[ignore = "Ten times the topics, ACLs or schemas cost a broker or a registry at most 12 times the CPU time and the \
            bytes. Run: tests/long growth"]
fn long_growth_of_topics() {
    grows_in_proportion(|node| {
        ratios("topics", node.process.as_ref().unwrap(), 400, |numbers| {
            add_topics(node, numbers);
        })
    });
}

#[test]
#[ignore = "measures CPU time: tests/long growth"]
fn long_growth_of_acls() {
    grows_in_proportion(|node| {
        ratios("ACLs", node.process.as_ref().unwrap(), 500, |numbers| {
            add_acls(node, numbers);
        })
    });
}

#[test]
#[ignore = "measures CPU time: tests/long growth"]
fn long_growth_of_schemas() {
    grows_in_proportion(|node| {
        let (process, address) = registry(node);
        ratios("schemas", &process, 1000, |numbers| {
            for n in numbers {
                register(
                    &address,
                    &format!("s{n:05}"),
                    &format!(r#"{{"type":"fixed","name":"f{n:05}","size":1}}"#),
                );
            }
        })
    });
}
