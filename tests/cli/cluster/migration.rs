//! A job moves to a cluster that has its history at other offsets.

use std::ops::Range;

use test_support::Process;

use super::{JOB_CHECK, Site};
use crate::ends;

/// A dataset with the numbers up to 50 from partition 0 and up to 100 from partition 1, whose job points to a new cluster.
struct Migration {
    site: Site,
    /// The time of all records.
    time: jiff::Timestamp,
    topic: &'static str,
    _broker: Process,
}

impl Migration {
    fn to(topic: &'static str, partitions: usize) -> Self {
        let (mut site, _old) = Site::with_views(2);
        let time = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(3);
        site.job("views", "");
        for (partition, numbers) in [(0, 0..10), (0, 10..40), (1, 50..100), (0, 40..50)] {
            site.send(&format!("views -p {partition} --time {time}"), numbers);
            site.ok("load job.toml --create");
        }

        let address = super::free_address();
        site.brokers.push(address.clone());
        let broker = super::start(&site.file(2, ""));
        site.brokers = vec![address];
        site.ok(&format!("topics create {topic} --partitions {partitions}"));
        site.job(topic, "");
        Self {
            site,
            time,
            topic,
            _broker: broker,
        }
    }

    fn copy(&self, partition: usize, numbers: Range<usize>) {
        self.site.send(
            &format!("{} -p {partition} --time {}", self.topic, self.time),
            numbers,
        );
    }

    /// Asserts that the load is refused, also as that of a further datacentre, and returns its error.
    #[track_caller]
    fn refusal(&self, parts: &[&str]) -> String {
        ends(&self.site.run("load job.toml --accept-cluster"), 2, parts);
        ends(&self.site.run(JOB_CHECK), 2, &[]);
        ends(&self.site.run("load job.toml"), 2, parts)
    }

    /// Runs the command, sets the key and loads with the flags that the error gives.
    fn follow(&self, error: &str) {
        let quoted = |start| {
            error
                .split('`')
                .find(|part| part.starts_with(start))
                .unwrap()
        };
        self.site.save_offsets(error);
        self.site
            .job(self.topic, quoted("source.").trim_start_matches("source."));
        let (_, flags) = error.trim().rsplit_once("load once with ").unwrap();
        self.site.ok(&format!("load job.toml {flags}"));
        self.site.job(self.topic, "");
        for command in ["load job.toml", "verify job.toml", JOB_CHECK] {
            self.site.ok(command);
        }
    }
}

#[test]
fn the_printed_steps_load_each_record_once_also_under_a_prefixed_name() {
    for topic in ["views", "old.views"] {
        let migration = Migration::to(topic, 2);
        migration.copy(0, 30..50);
        migration.copy(1, 50..150);
        migration.follow(&migration.refusal(&["views:0:20", "views:1:50"]));
        migration.site.has_loaded(150);
    }
}

#[test]
fn a_cluster_that_lacks_the_last_records_is_waited_for() {
    let migration = Migration::to("views", 2);
    migration.copy(0, 30..45);
    let error = migration.refusal(&["views-0 lacks the last loaded record", "wait"]);
    assert!(!error.contains("printf"), "{error}");

    migration.copy(0, 45..50);
    migration.copy(1, 60..110);
    migration.follow(&migration.refusal(&[]));
    migration.site.has_loaded(110);
}

#[test]
fn a_last_record_that_is_there_twice_is_left_to_a_person() {
    let migration = Migration::to("views", 2);
    migration.copy(0, 30..50);
    migration.copy(0, 45..50);
    migration.copy(1, 50..120);
    let error = migration.refusal(&["more than once, at the offsets [19, 24]", "views:1:50"]);
    assert!(!error.contains("views:0:"), "{error}");

    crate::write(migration.site.dir.path(), "offsets.txt", "views:0:25\n");
    migration.follow(&error);
    migration.site.has_loaded(120);
}

#[test]
fn records_from_long_before_the_end_are_found_before_they_are_doubled() {
    let migration = Migration::to("views", 2);
    migration.copy(0, 30..50);
    migration.copy(0, 100..101_000);
    ends(
        &migration.site.run("load job.toml --accept-cluster"),
        2,
        &["views:0:20"],
    );
}

#[test]
fn other_partitions_get_no_offsets() {
    for partitions in [1, 3] {
        let migration = Migration::to("views", partitions);
        migration.copy(partitions - 1, 10..30);
        migration.copy(0, 30..50);
        migration.copy(1 % partitions, 50..100);
        let error = migration.refusal(&["has other partitions"]);
        assert!(!error.contains("printf"), "{error}");
    }
}

#[test]
fn a_copy_with_the_new_brokers_times_is_recognised() {
    let migration = Migration::to("views", 2);
    migration
        .site
        .ok("topics config views --set message.timestamp.type=LogAppendTime");
    migration.copy(0, 30..45);
    migration.refusal(&["views-0 lacks the last loaded record"]);

    migration.copy(0, 45..50);
    migration.copy(1, 50..150);
    migration.follow(&migration.refusal(&["views:0:20", "views:1:50"]));
    migration.site.has_loaded(150);
}

#[test]
fn a_copy_that_is_many_loads_behind_is_waited_for() {
    let migration = Migration::to("views", 2);
    migration.copy(0, 5..15);
    migration.refusal(&["views-0 lacks the last loaded record", "wait"]);
}

#[test]
fn a_copy_of_the_job_file_is_refused_until_the_records_are_said_to_be_others() {
    let migration = Migration::to("views", 2);
    migration.copy(0, 30..50);
    let site = &migration.site;
    std::fs::copy(site.path("job.toml"), site.path("other.toml")).unwrap();
    ends(&site.run("load other.toml"), 2, &["views:0:20"]);
    site.ok("load other.toml --accept-cluster");
}

#[test]
fn a_copy_through_a_producer_that_sets_new_times_is_left_to_a_person() {
    let migration = Migration::to("views", 2);
    let site = &migration.site;
    site.send("views -p 0", 30..50);
    site.send("views -p 1", 50..150);
    std::fs::copy(site.path("job.toml"), site.path("other.toml")).unwrap();
    ends(&site.run("load other.toml"), 2, &["with another time"]);
    let error = ends(
        &site.run("load job.toml"),
        2,
        &["with another time, at offset 19", "at offset 49"],
    );

    let key = error
        .split('`')
        .find_map(|part| part.strip_prefix("source."));
    site.job("views", key.unwrap());
    crate::write(site.dir.path(), "offsets.txt", "views:0:20\nviews:1:50\n");
    site.ok("load job.toml --continue-at offsets.txt --accept-gap");
    site.has_loaded(150);
}
