//! The backup of a cluster that has mirrors' copies.

use test_support::Process;

use crate::cluster::{MIRROR_CHECK, PATIENCE, Site, new_cluster, printed, start};
use crate::ends;

/// Starts a single broker, or the only member of a cluster.
fn offline(is_cluster: bool) -> (Site, Process) {
    let site = Site::new(1);
    let settings = match is_cluster {
        true => new_cluster() + "replication_factor = 1\n",
        false => String::new(),
    };
    let broker = start(&site.file(1, &settings));
    site.wait_for(|| site.run("topics").status.success());
    (site, broker)
}

/// Backs up a copy with two transactions, whose source then deletes the first and takes a third.
fn lost_copy(source: &Site, is_cluster: bool) -> Site {
    let (old, _broker) = offline(is_cluster);
    source.send("views --transactional", 0..10);
    source.send("views --transactional", 10..20);
    let _mirror = old.named_mirror("mirror", source, "retention = '30d'");
    old.holds("views", 20);
    old.ok("init * --backup");
    old.ok("load backup.toml --create");

    source.ask(async |client| {
        client
            .delete_records(&"views".parse().unwrap(), 0, 11)
            .await
    });
    source.send("views --transactional", 20..30);
    old
}

#[test]
fn a_restored_copy_is_a_copy_and_its_mirror_goes_on() {
    for (was_cluster, is_cluster) in [(false, false), (true, true), (true, false), (false, true)] {
        let (source, _broker) = Site::with_views(1);
        let old = lost_copy(&source, was_cluster);

        let (new, _broker) = offline(is_cluster);
        let report = old.ok(&old.restore_line(&new));
        assert!(report.contains("start its mirror"), "{report}");
        ends(
            &new.run("produce views --file /etc/hostname"),
            2,
            &["is a mirror"],
        );

        let _mirror = new.named_mirror("mirror", &source, "retention = '30d'");
        new.catches_up(&source, 30);
        new.shows(MIRROR_CHECK, "OK");
        assert!(
            old.ok(&old.restore_line(&new))
                .contains("was restored before")
        );
    }
}

#[test]
fn a_copy_that_is_no_longer_one_is_critical_until_it_is_demoted() {
    let (source, _broker) = Site::with_views(1);
    let old = lost_copy(&source, false);

    // A backup of 0.10.0 gives the same result.
    let (new, _broker) = offline(false);
    old.ok(&old.restore_line(&new));
    new.ok("mirror promote views");
    let _mirror = new.named_mirror("mirror", &source, "retention = '30d'");
    new.shows("mirror status mirror.toml", "views-0 promoted");
    let verdict = new.run(MIRROR_CHECK);
    assert_eq!(verdict.status.code(), Some(2));
    for part in [
        "`logferry mirror demote views --source",
        "[topic-not-mirrored]",
    ] {
        assert!(printed(&verdict).contains(part), "{verdict:?}");
    }

    new.ok(&format!(
        "mirror demote views --source {}",
        source.brokers.concat()
    ));
    let _mirror = new.named_mirror("mirror", &source, "retention = '30d'");
    new.catches_up(&source, 30);
    assert!(new.ok("mirror status mirror.toml").starts_with("OK"));
}

#[test]
fn a_mirror_that_was_faster_than_the_restore_is_named() {
    let (source, _broker) = Site::with_views(1);
    let old = lost_copy(&source, false);
    let (new, _broker) = offline(false);
    let mut mirror = new.mirror(&source);
    new.holds("views", 20);

    let advice = "stop the mirror, run `logferry topics delete views`";
    ends(&old.run(&old.restore_line(&new)), 2, &[advice]);
    mirror.terminate(PATIENCE).unwrap();
    new.ok("topics delete views");
    old.ok(&old.restore_line(&new));
    assert!(new.ok("cat views").starts_with(r#"{"n":0}"#));
}

#[test]
fn the_mirror_keeps_the_retention_that_the_lost_cluster_had_by_default() {
    let (source, _broker) = Site::with_views(1);
    let old = Site::new(1);
    let _broker = start(&old.file(1, "retention_age = '30d'"));
    source.send("views", 0..10);
    let mirror = old.named_mirror("mirror", &source, "follow_log_start = false");
    old.holds("views", 10);
    old.ok("init * --backup");
    old.ok("load backup.toml --create");
    drop(mirror);

    let (new, _broker) = offline(false);
    old.ok(&old.restore_line(&new));
    source.send("views", 10..20);
    let _mirror = new.named_mirror("mirror", &source, "follow_log_start = false");
    new.holds("views", 20);
    assert!(new.ok("mirror list").contains("30d"));
}
