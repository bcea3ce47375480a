//! Copies under other names.

use super::*;
use crate::mirror::topic_id;

#[test]
fn a_name_that_is_taken_too_long_or_changed_stops_only_its_topic() {
    let [dc1, dc2] = [0, 5].map(|from| OurBroker::holding(&events(from, from + 5, 100)));
    let offline = OurBroker::start();
    dc1.create_topic(&"x".repeat(247), 1, &[]);
    dc1.create_topic("taken", 1, &[]);
    offline.create_topic("dc1.taken", 1, &[]);
    let mirror = Process::of(&renaming(&dc1.address, &offline.address, "dc1.{topic}"));
    wait_for(&offline, "dc1.t", 0, 5);
    wait_for_log(&mirror, "shorten `rename`");
    drop(mirror);
    for (source, rule, words) in [
        (
            &dc1,
            "dc1.{topic}",
            "t, 1 partition: would continue as dc1.t",
        ),
        (
            &dc1,
            "dc1.{topic}",
            "dc1.taken already exists at the target and is not a mirror",
        ),
        (&dc1, "dc1.{topic}", "249"),
        (
            &dc2,
            "dc1.{topic}",
            "dc1.t already exists at the target and is a mirror of cluster",
        ),
        (&dc1, "east.{topic}", "delete dc1.t there"),
        (
            &dc1,
            "east -> {topic}",
            "must be a name that contains {topic}",
        ),
    ] {
        let (output, said) = process::run(
            &["check"],
            &renaming(&source.address, &offline.address, rule),
        );
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert_has(&said, words);
    }

    let job = Job::new(&offline.address, "*.t", "");
    job.load().expect(0);
    assert_success(&offline.topics(&["delete", "dc1.t"]));
    fill(&dc1.address, "t", 5..8);
    let _mirror = Process::of(&renaming(&dc1.address, &offline.address, "east.{topic}"));
    wait_for(&offline, "east.t", 0, 8);
    job.load().expect(0);
    assert_eq!(loaded(&job), Vec::from_iter(0..8));
}

#[test]
fn a_chain_of_renames_keeps_its_origin_and_is_never_copied_back() {
    let dc1 = OurBroker::holding(&events(0, 5, 100));
    let embedded = format!(
        "[{{brokers=['{}'], topics=['t'], rename='dc1.{{topic}}'}}]",
        dc1.address
    )
    .replace('\'', "\"");
    let (region, world) = (
        OurBroker::start_with(&[("LOGFERRY__MIRROR", &embedded)]),
        OurBroker::start(),
    );
    wait_for(&region, "dc1.t", 0, 5);
    let _mirror = Process::of(
        &(renaming(&region.address, &world.address, "eu.{topic}") + "sync_configs = false"),
    );
    wait_for(&world, "eu.dc1.t", 0, 5);
    assert_eq!(
        topic_id(&world.address, "eu.dc1.t"),
        topic_id(&dc1.address, "t")
    );
    let verified = run(&format!(
        "logferry mirror verify --brokers {} --source {}",
        world.address, region.address
    ));
    assert_has(&verified, "eu.dc1.t-0: 5 records");

    let mut job = Job::new(&world.address, "*", "");
    job.edit("/dataset'", "/dataset/{original}'");
    job.dataset += "/t";
    job.load().expect(0);
    assert_eq!(job.select("_cluster")[0][0], cluster_id(&dc1.address));
    assert_has(&job.prints("schema", &["--ddl", "hive"]), "`t`");

    let (_, said) = process::run(
        &["check"],
        &renaming(&world.address, &dc1.address, "world.{topic}"),
    );
    assert_has(&said, "would create a cycle");
}
