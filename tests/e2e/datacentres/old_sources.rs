//! Sources whose fetches have no topic ids.

use rustix::process::Signal;
use test_support::process::send;
use test_support::{Kafka, KafkaOptions};

use super::*;
use crate::harness::pause;
use crate::mirror::end_of;

#[test]
#[ignore = "Mirrors from Kafka 2.0, 2.5, 2.8 and 3.0 notice a recreated topic. Run: tests/long old_sources"]
fn long_old_sources() {
    for version in ["2.0.1", "2.5.1"] {
        copy_and_recreate(version, "has another record than the copy at offset 19");
    }
    for version in ["2.8.2", "3.0.2"] {
        copy_and_recreate(version, "which was recreated at the source");
    }
}

fn copy_and_recreate(version: &'static str, reason: &str) {
    let options = KafkaOptions {
        properties: [("auto.create.topics.enable".to_owned(), "false".to_owned())].into(),
        ..KafkaOptions::default()
    };
    let (kafka, offline) = (
        Kafka::start_old(version, &options).unwrap(),
        OurBroker::start(),
    );
    let dc1 = kafka.bootstrap();
    kafka.create_topic("t", 1, 1, &[]).unwrap();
    fill(dc1, "t", 0..10);
    let job = Job::new(dc1, "t", "");
    job.load().expect(0);
    let mut mirror = Process::of(&renaming(dc1, &offline.address, "dc1.{topic}"));
    wait_for(&offline, "dc1.t", 0, 10);
    mirror.kill();
    fill(dc1, "t", 10..20);
    mirror.start_again();
    wait_for(&offline, "dc1.t", 0, 20);
    run(&format!(
        "logferry mirror verify --brokers {} --source {dc1}",
        offline.address
    ));
    job.edit(dc1, &offline.address);
    job.edit("[\"t\"]", "['dc1.t']");
    assert_eq!(job.load().expect(0).rows(), 10);

    // The mirror keeps its connection, and sees no error.
    send(mirror.child.id(), Signal::STOP).unwrap();
    pause(std::time::Duration::from_secs(1));
    kafka.delete_topic("t").unwrap();
    wait_until(PATIENCE, || kafka.create_topic("t", 1, 1, &[]).is_ok()).unwrap();
    fill(dc1, "t", 20..40);
    fill(dc1, "t", 40..50);
    send(mirror.child.id(), Signal::CONT).unwrap();
    wait_for_log(&mirror, reason);
    assert_eq!(end_of(&offline.address, "dc1.t", 0), 20);

    mirror.kill();
    assert_success(&offline.topics(&["delete", "dc1.t"]));
    mirror.start_again();
    wait_for(&offline, "dc1.t", 0, 30);
    job.load().expect(66);
    job.load_with(&["--accept-gap"]).expect(0);
    assert_eq!(loaded(&job), Vec::from_iter(0..50));
}

#[test]
fn a_copy_continues_when_an_upgrade_gives_its_topic_an_id() {
    use broker_client::MirrorTopic;
    use broker_client::protocol::TopicId;

    let (dc1, offline) = (OurBroker::holding(&events(0, 10, 100)), OurBroker::start());
    let (name, source_cluster_id) = ("t".parse().unwrap(), cluster_id(&dc1.address));
    let topic_id = TopicId::derived(&source_cluster_id, &name);
    let earlier = MirrorTopic {
        name,
        topic_id,
        source_cluster_id,
        partitions: 1,
        settings: None,
        mirror_epoch: None,
    };
    crate::mirror::block_on(async {
        let client = crate::mirror::connect(&offline.address).await;
        client.mirror_begin(&earlier, false).await.unwrap().unwrap();
    });
    let _mirror = Process::start(&dc1.address, &offline.address, &["t"], "");
    wait_for(&offline, "t", 0, 10);
    run(&format!(
        "logferry mirror verify --brokers {} --source {}",
        offline.address, dc1.address
    ));
}
