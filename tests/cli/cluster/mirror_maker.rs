//! `docs/guides/leave-mirrormaker.md`, with the real `MirrorMaker` 2, while a producer and a scheduled job go on.

use std::path::Path;
use std::process::Command;

use serde_json::json;
use test_support::{Process, jars, java, wait_until};

use super::{PATIENCE, Site, printed, repeating, start};
use crate::{ends, logferry, write};

fn mirror_maker(source: &Site, site: &Site) -> Process {
    let factors = [
        "",
        "checkpoints.topic.",
        "heartbeats.topic.",
        "offset-syncs.topic.",
        "config.storage.",
        "offset.storage.",
        "status.storage.",
    ]
    .map(|of| format!("{of}replication.factor = 1\n"))
    .concat();
    let settings = format!(
        "clusters = dc1, offline\ndc1.bootstrap.servers = {}\noffline.bootstrap.servers = {}\ndc1->offline.enabled = true\n{factors}",
        source.brokers.concat(),
        site.brokers.concat()
    );
    let mut command = java(
        512,
        &format!("{}/*", jars::MIRROR_MAKER.fetch().unwrap().display()),
    );
    command.args([
        "org.apache.kafka.connect.mirror.MirrorMaker",
        &write(site.dir.path(), "mm2.properties", settings),
    ]);
    Process::start("mm2", &command, &site.path("mm2.log")).unwrap()
}

fn shell(site: &Site, script: &str) {
    let command = logferry();
    let path = format!(
        "{}:{}",
        Path::new(command.get_program()).parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let output = Command::new("bash")
        .args(["-eo", "pipefail", "-c", script])
        .env("PATH", path)
        .current_dir(site.dir.path())
        .output()
        .unwrap();
    ends(&output, 0, &[]);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_job_moves_from_the_copy_of_mirror_maker() {
    let (source, site) = (Site::new(1), Site::new(1));
    let _brokers = [&source, &site].map(|site| start(&site.file(1, "")));
    let guide = test_support::page("docs/guides/leave-mirrormaker.md")
        .replace("offline:9092", &site.brokers.concat())
        .replace("dc1:9092", &source.brokers.concat());
    let blocks = Vec::from_iter(
        guide
            .split("```")
            .skip(1)
            .step_by(2)
            .map(|block| block.split_once('\n').unwrap().1),
    );
    let [finish, save, delete, file, resume] = blocks.try_into().unwrap();
    source.ok("topics create page_views --partitions 3");
    site.job("dc1.page_views", "");
    // Transaction markers make the offsets of the two copies differ.
    let produce = |round: usize| {
        write(
            source.dir.path(),
            "events",
            String::from_iter((0..20).map(|n| format!("{}\n", json!({"n": round * 20 + n})))),
        );
        source.ok("produce page_views --format json --key n --file events --transactional");
    };
    let (rounds, _mirror) = repeating(produce, || {
        let mut old = mirror_maker(&source, &site);
        assert!(
            wait_until(PATIENCE * 4, || !site
                .run("cat dc1.page_views")
                .stdout
                .is_empty())
            .is_ok(),
            "{}",
            site.logs()
        );
        site.ok("load job.toml --create");
        old.terminate(PATIENCE * 2).unwrap();
        shell(&site, finish);
        let scheduled = |_| drop(site.run("load job.toml"));
        let (_, mirror) = repeating(scheduled, || {
            shell(&site, &[save, delete].concat());
            let mirror = site.start_mirror("mirror", file);
            site.shows("mirror list", "current");
            mirror
        });
        ends(&site.run("load job.toml"), 66, &["--continue-at"]);
        for (offset, cause) in [
            (0, "lost or doubled"),
            (1, "lost or doubled"),
            (1 << 30, "has caught up"),
        ] {
            write(
                site.dir.path(),
                "wrong.txt",
                [0, 1, 2]
                    .map(|partition| format!("dc1.page_views:{partition}:{offset}\n"))
                    .concat(),
            );
            ends(
                &site.run("load job.toml --continue-at wrong.txt"),
                2,
                &[cause],
            );
        }
        shell(&site, resume);
        mirror
    });
    site.wait_for(|| printed(&site.run("cat dc1.page_views")).lines().count() == rounds * 20);
    site.ok("load job.toml");
    assert_eq!(
        site.select("select count(*), count(distinct n) from loaded"),
        json!([[rounds * 20, rounds * 20]])
    );
    assert!(source.ok("topics").contains("mm2-") && !site.ok("mirror list").contains("mm2-"));
}
