//! Brokers with several data directories.

use std::fs;
use std::process::Command;

use test_support::kafka;

use super::{PATIENCE, Site, new_cluster, printed, start};
use crate::ends;

fn extra(site: &Site, names: &[&str]) -> String {
    format!(
        "extra_data_dirs = {:?}\n",
        Vec::from_iter(names.iter().map(|name| site.path(name)))
    )
}

fn logs_in(site: &Site, directory: &str) -> Vec<String> {
    let all = (0..8).map(|partition| format!("{directory}/views-{partition}"));
    all.filter(|log| site.path(log).is_dir()).collect()
}

fn copy_sample(site: &Site, sample: &str, to: &str) {
    let sample = format!("{}/tests/samples/{sample}", env!("CARGO_MANIFEST_DIR"));
    ends(
        &Command::new("cp")
            .args(["-R", &sample])
            .arg(site.path(to))
            .output()
            .unwrap(),
        0,
        &[],
    );
}

#[test]
fn an_old_directory_gains_a_disk_which_never_passes_as_empty() {
    let site = Site::new(1);
    copy_sample(&site, "0.8.0/broker", "data1");
    let file = |names: &[&str]| {
        site.file(
            1,
            &format!("retention_age = '36500d'\n{}", extra(&site, names)),
        )
    };
    let refused = |names: &[&str], cause| {
        drop(ends(
            &site.run(&format!("broker --config {}", file(names))),
            2,
            &[cause],
        ));
    };
    refused(&["second"], "is no directory");
    fs::create_dir(site.path("second")).unwrap();
    refused(&["second", "second/."], "named twice");
    let mut broker = start(&file(&["second"]));
    site.fill();
    assert!((4..=6).contains(&logs_in(&site, "second").len()));
    let arguments = ["--describe", "--bootstrap-server", &site.brokers.join(",")];
    let described = printed(
        &kafka()
            .run_tool("org.apache.kafka.tools.LogDirsCommand", &arguments)
            .unwrap(),
    );
    assert_eq!(
        ["\"logDir\"", "views-"].map(|part| described.matches(part).count()),
        [2, 8]
    );
    broker.kill().unwrap();

    for disk in ["data1", "second"].map(|name| site.path(name)) {
        fs::rename(&disk, site.path("away")).unwrap();
        fs::create_dir(&disk).unwrap();
        refused(&["second"], "mount its disk");
        fs::rename(site.path("away"), &disk).unwrap();
    }
    let _broker = start(&file(&["second"]));
    site.has_records(1);
    assert_eq!(site.ok("cat t").lines().count(), 6);
    site.ok("topics delete views --execute");
    assert!(logs_in(&site, "second").is_empty() && logs_in(&site, "data1").is_empty());
    site.logs_line(&["a client has deleted a topic topic=views principal=User:ANONYMOUS"]);
}

#[test]
fn a_member_refills_only_the_disk_that_has_failed() {
    let (site, cluster) = (Site::new(3), new_cluster());
    fs::create_dir(site.path("second")).unwrap();
    site.file(1, &(extra(&site, &["second"]) + &cluster));
    ends(
        &site.run("broker --config broker1.toml"),
        2,
        &["all data directories are empty"],
    );
    fs::create_dir(site.path("data1")).unwrap();
    fs::write(site.path("data1/new-disk"), "").unwrap();
    let first = |names| start(&site.file(1, &(extra(&site, names) + &cluster)));
    let (mut broker, _others) = (
        first(&["second"]),
        [2, 3].map(|id| start(&site.file(id, &cluster))),
    );
    site.fill();
    let segments = |directory| {
        Vec::from_iter(logs_in(&site, directory).iter().map(|log| {
            let found = fs::metadata(site.path(log).join("00000000000000000000.log")).ok();
            found.map(|found| (found.len(), found.modified().unwrap()))
        }))
    };
    let bytes = |directory| {
        segments(directory)
            .iter()
            .flatten()
            .map(|(bytes, _)| bytes)
            .sum::<u64>()
    };
    for (lost, kept, names) in [
        ("second", "data1", &["second"][..]),
        ("data1", "second", &["second"]),
        ("second", "data1", &[]),
    ] {
        broker.terminate(PATIENCE).unwrap();
        let before = segments(kept);
        assert!(bytes(lost) > 0 && bytes(kept) > 0);
        fs::remove_dir_all(site.path(lost)).unwrap();
        fs::create_dir(site.path(lost)).unwrap();
        ends(&site.run("broker --config broker1.toml"), 2, &["new-disk"]);
        fs::write(site.path(lost).join("new-disk"), "").unwrap();
        broker = first(names);
        site.wait_for(|| bytes(lost) + bytes(kept) == bytes("data2"));
        site.status_shows("every replica in sync");
        assert!(
            before
                .iter()
                .all(|segment| segments(kept).contains(segment))
        );
        site.has_records(1);
    }
}

#[test]
fn a_stored_list_of_disks_opens() {
    let site = Site::new(1);
    fs::create_dir(site.path("data1")).unwrap();
    copy_sample(&site, "disks-1.json", "data1/disks.json");
    site.file(1, "extra_data_dirs = ['/tmp/logferry-sample-disks/b']");
    ends(
        &site.run("broker --config broker1.toml"),
        2,
        &["has lost its contents"],
    );
}
