//! Mirrors that share a copy, and whose files give it different retentions.

use std::process::Command;

use test_support::{Process, kafka, random_topic, releases};

use super::{MIRROR_CHECK, PATIENCE, Site, start};
use crate::ends;

const MONTH: &str = "standby = true\nretention = '30d'";
const NONE: &str = "standby = true";

#[test]
fn a_standby_without_the_retention_keeps_the_history_and_is_reported() {
    let (source, _source) = Site::with_views(1);
    let site = Site::new(1);
    let _target = start(&site.file(1, ""));
    source.send("views", 0..90);
    let mut first = site.named_mirror("first", &source, MONTH);
    site.holds("views", 90);
    source.expire("views");

    let mut standby = site.named_mirror("mirror", &source, NONE);
    site.shows("mirror status mirror.toml", "standing by");
    let checked = site.run("mirror check mirror.toml");
    first.terminate(PATIENCE).unwrap();
    source.send("views", 90..100);
    site.shows("mirror status mirror.toml", "next offset 100");
    site.holds("views", 100);
    ends(
        &checked,
        0,
        &["the files differ", "keeps its records for 30d"],
    );
    site.shows(MIRROR_CHECK, "once without `standby`");

    standby.terminate(PATIENCE).unwrap();
    let mut unsynced = site.named_mirror("mirror", &source, "standby = true\nsync_configs = false");
    site.shows(MIRROR_CHECK, "keeps its records for 30d");
    site.holds("views", 100);

    unsynced.terminate(PATIENCE).unwrap();
    let _single = site.named_mirror("mirror", &source, "");
    site.holds("views", 10);
    site.shows(MIRROR_CHECK, "OK");
}

#[test]
fn files_that_differ_are_critical_before_a_takeover_which_shortens_nothing_in_kafka() {
    let (source, _source) = Site::with_views(1);
    let site = Site {
        brokers: vec![kafka().bootstrap().to_owned()],
        ..Site::new(0)
    };
    let prefix = random_topic("retention");
    let mirror = |name, keys| {
        site.named_mirror(
            name,
            &source,
            &format!("{keys}\nrename = '{prefix}.{{topic}}'"),
        )
    };
    let mut first = mirror("first", MONTH);
    site.shows("mirror status first.toml", "following");

    let mut standby = mirror("mirror", NONE);
    site.shows(
        "mirror status first.toml --max-lag 5m",
        "runs with no retention",
    );
    first.terminate(PATIENCE).unwrap();
    site.shows(MIRROR_CHECK, "keeps its records for 30d");
    assert!(
        site.ok(&format!("topics config {prefix}.views"))
            .contains("2592000000")
    );

    standby.terminate(PATIENCE).unwrap();
    let _corrected = mirror("mirror", MONTH);
    site.shows("mirror status mirror.toml", "following");
    site.ok(MIRROR_CHECK);
}

#[test]
#[ignore = "Mirrors and brokers of earlier releases, which the first run builds, work with today's. \
            Run: tests/long mirror_versions"]
fn long_mirror_versions_no_takeover_from_or_by_0_9_shortens_a_copy() {
    let earlier = releases::binary(releases::V0_9).unwrap();
    for earlier_mirror in ["first", "second"] {
        let (source, _source) = Site::with_views(1);
        let site = Site::new(1);
        let _target = start(&site.file(1, ""));
        for (name, keys, numbers) in [("first", MONTH, 0..90), ("second", NONE, 90..100)] {
            let file = site.mirror_file(name, &site.mirror_of_views(&source, keys));
            let mut command = if name == earlier_mirror {
                Command::new(&earlier)
            } else {
                crate::logferry()
            };
            let mut mirror = Process::start(
                name,
                command.args(["mirror", &file]),
                &site.path("mirror.log"),
            )
            .unwrap();
            source.send("views", numbers.clone());
            site.shows(
                &format!("mirror status {name}.toml"),
                &format!("next offset {}", numbers.end),
            );
            source.expire("views");
            mirror.terminate(PATIENCE).unwrap();
        }
        site.holds("views", 100);
        assert!(site.ok("mirror list").contains("30d"));
    }
}
