//! `--group` through the broker's coordinator, and `Stream::join`.

use broker_client::consumer::{ConsumerConfig, Position};
use broker_client::{Client, ClientConfig, Stream};

use super::*;

/// Starts a broker with quick rebalances and the topic `t`.
fn broker(partitions: &str) -> Broker {
    let broker = Broker::start_with(
        "groups.initial_rebalance_delay = \"0s\"\ngroups.min_session_timeout = \"1s\"",
    );
    broker.ok(&["topics", "create", "t", "--partitions", partitions]);
    broker
}

fn produce(broker: &Broker, partition: i32, values: &str) {
    let input = values.replace(' ', "\n");
    ends(
        &broker.produce(input, &format!("--partition {partition}")),
        0,
        &[],
    );
}

/// Waits until the group `g` is stable with this number of members.
fn wait_for_members(broker: &Broker, count: usize) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime
        .block_on(Client::connect(ClientConfig::new(&broker.address)))
        .unwrap();
    wait_for(|| {
        let group = runtime.block_on(client.describe_group("g")).unwrap();
        group.is_some_and(|group| group.state == "Stable" && group.members.len() == count)
    });
}

#[test]
fn a_group_continues_at_the_first_record_that_was_not_printed() {
    let broker = broker("1");
    broker.ok(&["topics", "create", "t2"]);
    produce(&broker, 0, "1 2 3");
    assert_eq!(printed(&broker, "cat t --group g --count 2"), "1 2");
    assert_eq!(printed(&broker, "cat t --group late --from latest"), "");
    produce(&broker, 0, "4");
    let file = write(broker.dir.path(), "input", "5");
    ends(&broker.run(&["produce", "t2", "--file", &file]), 0, &[]);
    assert_eq!(sorted(&printed(&broker, "cat t* --group g")), "3 4 5");
    assert_eq!(printed(&broker, "cat t* --group g"), "");
    assert_eq!(printed(&broker, "cat t --group late --from latest"), "4");

    let refused = run(&broker, "cat t --group g --session-timeout 3600");
    ends(
        &refused,
        2,
        &[
            "group g",
            "INVALID_SESSION_TIMEOUT",
            "within the broker's limits",
        ],
    );
}

#[test]
fn an_offset_outside_the_log_needs_accept_gap() {
    let broker = broker("1");
    produce(&broker, 0, "1 2 3 4");
    assert_eq!(printed(&broker, "cat t --group g --count 1"), "1");
    delete_records(&broker, 3);
    let gap = "offset 1 of t-0 is outside the log [3, 4)";
    ends(
        &run(&broker, "cat t --group g"),
        66,
        &["group g", gap, "--accept-gap"],
    );
    let accepted = run(&broker, "cat t --group g --accept-gap");
    ends(&accepted, 0, &[gap, "continuing at 3"]);
    assert_eq!(accepted.stdout, b"4\n");
    assert_eq!(printed(&broker, "cat t --group g"), "");
}

#[test]
fn members_share_the_partitions_and_take_over_without_repeats() {
    let broker = broker("2");
    let follow = "cat t --group g --follow --session-timeout 2";
    produce(&broker, 0, "1");
    produce(&broker, 1, "2");
    let mut first = Running::start(&broker, follow);
    assert_eq!(sorted(&first.read(2)), "1 2");
    let mut second = Running::start(&broker, follow);
    wait_for_members(&broker, 2);
    produce(&broker, 0, "3");
    produce(&broker, 1, "4");
    assert_eq!(
        sorted(&format!("{} {}", first.read(1), second.read(1))),
        "3 4"
    );
    first.signal(Signal::TERM);
    assert_eq!(first.end(0, &[]), "");
    produce(&broker, 0, "5");
    produce(&broker, 1, "6");
    assert_eq!(sorted(&second.read(2)), "5 6");
}

#[test]
fn a_blocked_member_stays_in_the_group_and_a_suspended_one_cannot_commit() {
    let broker = broker("1");
    // The one record is larger than the pipe.
    let value = "x".repeat(500_000);
    produce(&broker, 0, &value);
    let start = |group| {
        let mut member = Running::start(
            &broker,
            &format!("cat t --group {group} --session-timeout 1 --count 1"),
        );
        member.stdout.fill_buf().unwrap();
        member
    };
    let (blocked, suspended) = (start("blocked"), start("suspended"));
    suspended.signal(Signal::STOP);
    // This waits for the session of the suspended member, which began later, to expire.
    assert_eq!(printed(&broker, "cat t --group suspended"), value);
    suspended.signal(Signal::CONT);
    suspended.end(
        75,
        &[
            "group suspended has reassigned",
            "raise the session timeout",
        ],
    );
    assert_eq!(blocked.end(0, &[]), value);
    assert_eq!(printed(&broker, "cat t --group blocked"), "");
}

#[test]
fn a_stream_joins_a_group_and_commits_what_it_has_returned() {
    let broker = broker("1");
    produce(&broker, 0, "1 2 3 4");
    let join = || {
        let mut config = ConsumerConfig::new("g", ["t".parse().unwrap()]);
        config.end = Some(Position::Latest);
        Stream::join(ClientConfig::new(&broker.address), config).unwrap()
    };
    let mut stream = join();
    assert_eq!(stream.next().unwrap().unwrap().value.unwrap(), "1");
    stream.commit().unwrap();
    stream.next().unwrap().unwrap();
    drop(stream);
    // A group with a member would refuse this stream's commit.
    let mut fixed = Stream::open(
        ClientConfig::new(&broker.address),
        &"t".parse().unwrap(),
        Some("g"),
        1,
    )
    .unwrap()
    .remove(0);
    assert_eq!(fixed.next().unwrap().unwrap().value.unwrap(), "2");
    fixed.commit().unwrap();
    let rest: Vec<_> = join().map(|message| message.unwrap().offset).collect();
    assert_eq!(rest, [2, 3]);
    assert_eq!(join().count(), 0, "a stream commits at its end");
}

#[test]
fn the_latest_position_is_the_one_before_the_rebalance() {
    let broker = broker("1");
    produce(&broker, 0, "old");
    let mut config = ConsumerConfig::new("g", ["t".parse().unwrap()]);
    (config.start, config.end) = (Position::Latest, Some(Position::Latest));
    let stream = Stream::join(ClientConfig::new(&broker.address), config).unwrap();
    produce(&broker, 0, "new");
    let offsets: Vec<_> = stream.map(|message| message.unwrap().offset).collect();
    assert_eq!(offsets, [1]);
}
