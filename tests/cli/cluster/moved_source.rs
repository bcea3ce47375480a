//! A datacentre moves to a new cluster behind its mirror, and takes its history there at other offsets.

use test_support::Process;

use super::{JOB_CHECK, Site};
use crate::ends;

/// Loads 100 records through a mirror, and returns the offline site and a new source with the last 70 and 50 more.
fn moved_datacentre() -> (Site, Site, [Process; 2]) {
    let ((old, _broker), (site, offline)) = (Site::with_views(2), Site::with_views(1));
    old.send("views", 0..100);
    let _mirror = site.named_mirror("mirror", &old, "rename = 'dc1.{topic}'");
    site.holds("dc1.views", 100);
    site.job("*.views", "");
    site.ok("load job.toml --create");

    let (new, broker) = Site::with_views(2);
    new.put(old.history("views", 2, 15));
    new.send("views", 100..150);
    (site, new, [offline, broker])
}

#[test]
fn the_load_finds_its_place_in_the_new_copy() {
    let (site, new, _brokers) = moved_datacentre();
    let mirror = site.named_mirror("mirror", &new, "rename = 'dc1.{topic}'");
    site.shows(
        "mirror status mirror.toml",
        "logferry topics delete dc1.views",
    );
    site.ok("topics delete dc1.views");
    drop(mirror);
    let _mirror = site.named_mirror("mirror", &new, "rename = 'dc1.{topic}'");
    site.holds("dc1.views", 120);

    ends(
        &site.run("load job.toml --accept-gap"),
        2,
        &["would load them twice"],
    );
    let advice = "load once with --continue-at offsets.txt";
    site.save_offsets(&ends(&site.run("load job.toml"), 2, &[advice]));
    site.ok("load job.toml --continue-at offsets.txt");
    site.has_loaded(150);
    site.wait_for(|| site.run(JOB_CHECK).status.success());
}

#[test]
fn the_load_finds_its_place_in_a_copy_of_another_name() {
    let (site, new, _brokers) = moved_datacentre();
    let _mirror = site.named_mirror("mirror", &new, "rename = 'dc9.{topic}'");
    site.holds("dc9.views", 120);

    let advice =
        "set `source.start = \"offsets:offsets.txt\"`, and load once with --accept-cluster";
    site.save_offsets(&ends(&site.run("load job.toml"), 2, &[advice]));
    site.job("*.views", "start = 'offsets:offsets.txt'");
    site.ok("load job.toml --accept-cluster");
    site.has_loaded(150);
}
