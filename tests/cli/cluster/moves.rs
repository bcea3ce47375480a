//! A broker joins, restarts and leaves.

use std::process::Command;

use test_support::free_ports;

use super::{PATIENCE, Site, new_cluster, printed, start};
use crate::ends;
use crate::operator::http;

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
    let admin = format!("127.0.0.1:{}", free_ports(1).unwrap().pop().unwrap());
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
    let admin = format!("127.0.0.1:{}", free_ports(1).unwrap().pop().unwrap());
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
