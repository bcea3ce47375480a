//! A load job that moves from a live cluster to its mirror, between two runs: nothing is lost, nothing loaded twice.

use broker_client::{Client, ClientConfig};
use test_support::{Kafka, kafka, random_topic};

use crate::harness::{Job, OurBroker, asleep_at, assert_success, events, produce, wake};
use crate::mirror::{mirror_of, wait_for};

/// Two partitions at Apache Kafka.
fn live_topic(kafka: &Kafka) -> String {
    let topic = random_topic("moved");
    kafka.create_topic(&topic, 2, 1, &[]).unwrap();
    topic
}

/// Events `from` (inclusive) to `to` (exclusive), half of them in each partition.
fn fill(kafka: &Kafka, topic: &str, from: u64, to: u64) {
    let middle = u64::midpoint(from, to);
    for (partition, lines) in [
        ("0", events(from, middle, 100)),
        ("1", events(middle, to, 100)),
    ] {
        let chosen = ["--partition", partition];
        assert_success(&produce(kafka.bootstrap(), topic, &chosen, &lines));
    }
}

pub(crate) fn cluster_id(brokers: &str) -> String {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = Client::connect(ClientConfig::new(brokers)).await.unwrap();
        client.cluster().await.unwrap().cluster_id.unwrap()
    })
}

/// Points the job at the mirror.
fn move_to(job: &Job, kafka: &Kafka, mirror: &OurBroker) {
    job.edit(kafka.bootstrap(), &mirror.address);
    job.load().expect(2).says(&["continues_cluster"]);
    let live = cluster_id(kafka.bootstrap());
    let confirmed = format!("[source]\ncontinues_cluster = '{live}'\n");
    job.edit("[source]\n", &confirmed);
}

#[test]
fn a_job_that_moves_to_the_mirror_continues_where_it_was() {
    let kafka = kafka();
    let topic = live_topic(kafka);
    fill(kafka, &topic, 0, 800);
    let job = Job::new(kafka.bootstrap(), &topic, "");
    assert_eq!(job.load().expect(0).rows(), 800);
    let mirror = mirror_of(kafka, &[&topic]);
    fill(kafka, &topic, 800, 1_200);
    for partition in 0..2 {
        wait_for(&mirror, &topic, partition, 600);
    }
    move_to(&job, kafka, &mirror);
    // Kill the first run from the mirror when it is complete but unpublished. Readers still see the old run.
    job.load_killed_at("assemble.out_made=return(kill)");
    assert_eq!(job.rows(), 800);
    // Run two loads concurrently, one of them paused during its commit.
    let sleeper = asleep_at(job.load_command(&[]), "publish.before");
    let other = job.load();
    let woken = wake(sleeper);
    let codes = [other.code, woken.code];
    assert!(codes.contains(&0), "{codes:?}");
    job.prove(1_200, "after the move");
    fill(kafka, &topic, 1_200, 1_300);
    for partition in 0..2 {
        wait_for(&mirror, &topic, partition, 650);
    }
    let last = job.load().expect(0);
    assert_eq!(last.rows(), 100);
    job.prove(1_300, "from the mirror alone");
    let here = cluster_id(&mirror.address);
    for partition in last.manifest()["partitions"].as_array().unwrap() {
        assert_eq!(
            partition["cluster_id"],
            here.as_str(),
            "recorded: {partition}"
        );
    }
}

#[test]
fn a_mirror_that_is_behind_the_job_stops_it_until_it_has_caught_up() {
    let kafka = kafka();
    let topic = live_topic(kafka);
    fill(kafka, &topic, 0, 100);
    let mut mirror = mirror_of(kafka, &[&topic]);
    for partition in 0..2 {
        wait_for(&mirror, &topic, partition, 50);
    }
    mirror.kill();
    fill(kafka, &topic, 100, 200);
    let job = Job::new(kafka.bootstrap(), &topic, "");
    assert_eq!(job.load().expect(0).rows(), 200);
    mirror.start_without_settings();
    move_to(&job, kafka, &mirror);
    job.load().expect(66).says(&["loaded to offset 100"]);
    assert_eq!(job.runs(), 1, "nothing was published");
}
