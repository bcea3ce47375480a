//! The retention and the freshness of copies.

use std::process::Command;

use serde_json::Value;
use test_support::{Process, clock};

use super::{PATIENCE, Site, free_address, new_cluster, printed, start};
use crate::ends;
use crate::operator::http;

#[test]
fn a_copy_keeps_its_records_as_long_as_its_source_or_as_its_mirror_says() {
    let (source, site) = (Site::new(1), Site::new(1));
    let _brokers =
        [&source, &site].map(|site| start(&site.file(1, "retention_check_interval = '1s'")));
    source.fill();
    source.ok("topics config views --set retention.ms=1800000");
    let mut mirror = site.mirror(&source);
    site.shows("mirror list", "30m, as its source");
    site.job("views", "");
    let checked = site.run("check job.toml");
    assert!(
        !checked.status.success()
            && format!("{checked:?}").contains("`retention` in its [[mirror]]"),
        "{checked:?}"
    );
    ends(
        &site.run("mirror resume views --accept-gaps --dry-run"),
        0,
        &["loaded or not"],
    );
    ends(
        &site.run("topics config views --set retention.ms=2592000000"),
        0,
        &["reverts this"],
    );
    site.wait_for(|| site.logs().contains("has replaced a copy's retention"));

    mirror.terminate(PATIENCE).unwrap();
    mirror = site.named_mirror("mirror", &source, "retention = '30d'");
    site.shows("mirror list --json", "2592000000");
    assert!(site.ok("check job.toml").contains("is long enough"));
    assert_eq!(
        ends(&site.run("mirror resume views --accept-gaps"), 0, &[]),
        ""
    );

    site.ok("load job.toml --create");
    mirror.terminate(PATIENCE).unwrap();
    source.produce();
    source.ok("topics config views --set retention.ms=1");
    source.has_records(0);
    source.ok("topics config views --set retention.ms=1800000");
    source.produce();
    let _mirror = site.named_mirror("mirror", &source, "retention = '30d'");
    site.has_records(2);
    ends(&site.run("load job.toml"), 65, &["with --accept-gap"]);
    site.ok("load job.toml --accept-gap");
    assert!(site.ok("verify job.toml").contains("400 rows"));
}

/// Runs a command three hours from now.
fn later(site: &Site, line: &str) -> Command {
    let mut command = clock::at_time("3 hours", &site.command(line)).unwrap();
    command.current_dir(site.dir.path());
    command
}

#[test]
fn no_hour_is_complete_beyond_the_last_report_of_a_mirror() {
    let (source, middle, site) = (Site::new(1), Site::new(2), Site::new(1));
    let (cluster, admin) = (new_cluster() + "replication_factor = 2\n", free_address());
    let _brokers = [
        source.file(1, ""),
        middle.file(1, &format!("admin_listen = '{admin}'\n{cluster}")),
        middle.file(2, &cluster),
    ]
    .map(|file| start(&file));
    source.fill();
    let mut mirror = middle.mirror(&source);
    middle.shows("mirror list", "current");
    assert!(http(&admin, "GET /audit", "").contains(r#""topic":"views","state":"current""#));
    middle.ok("mirror status mirror.toml --max-lag 1m");
    mirror.kill().unwrap();
    assert!(printed(&middle.run("mirror status mirror.toml --max-lag 1m")).starts_with("CRITICAL"));

    // The second mirror works, but its copy is no fresher than its source.
    site.file(
        1,
        &format!(
            "[[mirror]]\nbrokers = {:?}\ntopics = ['views']",
            middle.brokers
        ),
    );
    let start_later = |site: &Site, line| {
        Process::start("later", &later(site, line), &site.path("later.log")).unwrap()
    };
    let _broker = start_later(&site, "broker --config broker1.toml");
    site.shows("mirror list", "current");
    site.job("views", "[completeness]\ngrace = '5m'");
    let run = |line| later(&site, line).output().unwrap();
    let is_this_hour_complete = || {
        let status: Value = serde_json::from_slice(&run("status job.toml --json").stdout).unwrap();
        status
            .pointer("/complete/hour_start_ms")
            .unwrap()
            .as_i64()
            .unwrap()
            + 3_600_000
            > jiff::Timestamp::now().as_millisecond()
    };
    ends(
        &run("load job.toml --create"),
        0,
        &["the copy views may lack"],
    );
    assert!(!is_this_hour_complete());
    ends(&run("status job.toml --max-lag 1000"), 2, &[]);
    assert!(printed(&run("mirror list")).contains("stale"));

    let _mirror = start_later(&middle, "mirror mirror.toml");
    site.wait_for(|| run("status job.toml --max-lag 1000").status.success());
    ends(&run("load job.toml"), 0, &[]);
    assert!(is_this_hour_complete());
}

#[test]
fn hours_become_complete_again_once_a_datacentre_is_retired() {
    let (source, site) = (Site::new(1), Site::new(1));
    let _brokers = [&source, &site].map(|site| start(&site.file(1, "")));
    source.fill();
    site.fill();
    let mut mirror = site.named_mirror("mirror", &source, "rename = 'dc2.{topic}'");
    site.shows("mirror list", "current");
    site.job("*views", "[completeness]\ngrace = '5m'");
    site.ok("load job.toml --create");
    mirror.kill().unwrap();
    let load = || later(&site, "load job.toml").output().unwrap();
    ends(&load(), 0, &["mirror promote"]);
    site.ok("topics delete dc2.views");
    ends(&load(), 0, &["`source.exclude`"]);
    site.job(
        "*views",
        "exclude = ['dc2.*']\n[completeness]\ngrace = '5m'",
    );
    assert!(printed(&load()).contains("run="));
}
