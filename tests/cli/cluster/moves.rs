//! A broker joins, restarts and leaves.

use std::process::Command;

use super::{PATIENCE, Site, free_address, new_cluster, printed, start};
use crate::operator::http;
use crate::{ends, write};

#[test]
fn a_new_broker_takes_its_share_of_its_rack_and_the_old_one_is_drained() {
    let (site, cluster) = (Site::new(4), new_cluster());
    let in_rack = |(id, rack)| start(&site.file(id, &format!("{cluster}rack = '{rack}'\n")));
    let [mut first, _second, _third] = [(1, "a"), (2, "b"), (3, "c")].map(in_rack);
    site.status_shows("broker 3: ");
    site.fill();
    ends(
        &site.run("cluster drain 1 --execute"),
        2,
        &["fewer replicas"],
    );
    let admin = free_address();
    let _fourth = start(&site.file(
        4,
        &format!("admin_listen = '{admin}'\n{cluster}rack = 'a'\n"),
    ));
    site.status_shows("broker 4: ");
    site.wait_for(|| {
        http(&admin, "GET /audit", "").contains(r#""topic":"views","partitions":8,"records":200"#)
    });
    ends(&site.run("cluster drain 2 --execute"), 2, &["fewer racks"]);

    let before = site.ok("cluster replicas views");
    assert!(site.ok("cluster rebalance").contains("add --execute"));
    assert_eq!(site.ok("cluster replicas views"), before);
    site.ok("cluster rebalance --execute");
    site.wait_for(|| {
        printed(&site.run("cluster status"))
            .matches("of its 4 partitions")
            .count()
            == 2
    });
    assert_eq!(site.ok("cluster rebalance"), "the cluster is balanced\n");
    for _ in 0..2 {
        assert!(
            site.ok("cluster drain 1 --execute --max-moves 3")
                .contains("has no replicas")
        );
    }
    assert!(!site.ok("topics config views").contains("52428800"));
    first.terminate(PATIENCE).unwrap();
    site.produce();
    site.has_records(2);
    site.ok("cluster status");
}

#[test]
fn a_broker_that_cannot_catch_up_is_ready_but_not_in_sync() {
    let (site, cluster) = (Site::new(2), new_cluster() + "replication_factor = 2\n");
    let admin = free_address();
    let file = site.file(2, &format!("admin_listen = '{admin}'\n{cluster}"));
    let (leader, mut follower) = (start(&site.file(1, &cluster)), start(&file));
    site.fill();
    follower.terminate(PATIENCE).unwrap();
    site.produce();
    leader.pause().unwrap();
    let _follower = start(&file);
    let answers = |request, text| {
        site.wait_for(|| {
            std::net::TcpStream::connect(&admin).is_ok() && http(&admin, request, "").contains(text)
        });
    };
    answers("GET /readyz", "200 OK");
    answers("GET /in-sync", "catching up (8)");
    leader.resume().unwrap();
    answers("GET /in-sync", "200 OK");
}

#[test]
fn a_broker_that_is_down_is_drained_of_copies_and_of_internal_topics() {
    let (source, site) = (Site::new(1), Site::new(3));
    let cluster = new_cluster() + "replication_factor = 2\noffsets_partitions = 3\n";
    let _source = start(&source.file(1, ""));
    let [mut first, _second, _third] = [1, 2, 3].map(|id| start(&site.file(id, &cluster)));
    site.wait_for(|| {
        printed(&site.run("cluster status"))
            .matches("leads")
            .count()
            == 3
    });
    source.fill();
    let _mirror = site.mirror(&source);
    site.has_records(1);
    let member = [
        "-G",
        "readers",
        "-e",
        "-o",
        "beginning",
        "-b",
        &site.brokers.join(","),
        "views",
    ];
    ends(&Command::new("kcat").args(member).output().unwrap(), 0, &[]);
    first.terminate(PATIENCE).unwrap();
    site.wait_for(|| site.run("cluster rebalance").status.code() == Some(69));
    let moves = site.ok("cluster drain 1 --execute");
    assert!(
        moves.contains("__consumer_offsets-") && moves.contains("views-"),
        "{moves}"
    );
    site.status_shows("every replica in sync");
    source.produce();
    site.catches_up(&source, 400);
}

#[test]
fn new_and_reassigned_partitions_spread_over_leaders_and_racks() {
    let (site, cluster, admin) = (Site::new(4), new_cluster(), free_address());
    let _brokers = [(1, "a"), (2, "b"), (3, "c"), (4, "a")].map(|(id, rack)| {
        let admin = if id == 1 {
            admin.clone()
        } else {
            free_address()
        };
        start(&site.file(
            id,
            &format!("admin_listen = '{admin}'\n{cluster}rack = '{rack}'\n"),
        ))
    });
    site.wait_for(|| {
        printed(&site.run("cluster status"))
            .matches("leads")
            .count()
            == 4
    });
    site.fill();
    assert_eq!(site.ok("cluster status").matches("leads 2 of").count(), 4);
    site.ok("cluster reassign views --to 1,4,2 --replication-factor 2");
    site.wait_for(|| {
        site.ok("cluster replicas views")
            .lines()
            .all(|line| line.ends_with("in sync 1,2") || line.ends_with("in sync 2,4"))
    });
    for group in ["g1", "g2", "g3", "g4"] {
        site.ok(&format!(
            "groups reset {group} --topic views --to earliest --execute"
        ));
        site.wait_for(|| {
            http(&admin, "GET /audit", "")
                .contains(&format!(r#""group":"{group}","topic":"views","lag":200"#))
        });
    }
}

#[test]
fn a_move_is_no_faster_than_its_rate() {
    let (site, cluster) = (Site::new(2), new_cluster() + "replication_factor = 1\n");
    let _first = start(&site.file(1, &cluster));
    site.wait_for(|| site.run("topics create views").status.success());
    write(
        site.dir.path(),
        "events",
        ("x".repeat(1023) + "\n").repeat(24 << 10),
    );
    site.ok("produce views --file events");
    let _second = start(&site.file(2, &cluster));
    site.status_shows("broker 2: ");
    ends(&site.run("cluster drain 9 --execute"), 2, &["neither runs"]);
    let began = std::time::Instant::now();
    site.ok("cluster drain 1 --execute --rate 4MiB");
    assert!(began.elapsed().as_secs() >= 3, "{:?}", began.elapsed());
}
