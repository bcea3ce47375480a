//! The settings in effect go with a topic, also those that it inherits from its brokers.

use std::collections::BTreeMap;

use test_support::{Kafka, KafkaOptions};

use crate::cluster::clients::name;
use crate::cluster::{QUICK_RETENTION, Site, start};
use crate::rng::Rng;

/// Each setting's name for a topic and for a broker, and the values that it may get.
const SETTINGS: [(&str, &str, [&str; 2]); 14] = [
    (
        "cleanup.policy",
        "log.cleanup.policy",
        ["compact", "compact,delete"],
    ),
    (
        "compression.type",
        "compression.type",
        ["zstd", "uncompressed"],
    ),
    (
        "delete.retention.ms",
        "log.cleaner.delete.retention.ms",
        ["3600000", "999000000"],
    ),
    (
        "max.compaction.lag.ms",
        "log.cleaner.max.compaction.lag.ms",
        ["90000000", "80000000"],
    ),
    (
        "max.message.bytes",
        "message.max.bytes",
        ["500000", "5000000"],
    ),
    (
        "message.timestamp.after.max.ms",
        "log.message.timestamp.after.max.ms",
        ["600000", "99000000"],
    ),
    (
        "message.timestamp.before.max.ms",
        "log.message.timestamp.before.max.ms",
        ["86400000", "7200000"],
    ),
    (
        "message.timestamp.type",
        "log.message.timestamp.type",
        ["LogAppendTime", "CreateTime"],
    ),
    (
        "min.cleanable.dirty.ratio",
        "log.cleaner.min.cleanable.ratio",
        ["0.1", "0.9"],
    ),
    (
        "min.compaction.lag.ms",
        "log.cleaner.min.compaction.lag.ms",
        ["60000", "3600000"],
    ),
    (
        "retention.bytes",
        "log.retention.bytes",
        ["-1", "9000000000"],
    ),
    (
        "retention.ms",
        "log.retention.ms",
        ["2592000000", "172800000"],
    ),
    (
        "segment.bytes",
        "log.segment.bytes",
        ["2000000", "50000000"],
    ),
    ("segment.ms", "log.roll.ms", ["3600000", "999000000"]),
];

impl Site {
    fn settings_in_effect(&self, topic: &str) -> BTreeMap<String, Option<String>> {
        let all = self.ask(async |client| client.topic_settings(&name(topic)).await);
        let known = all
            .into_iter()
            .filter(|one| SETTINGS.iter().any(|(name, ..)| *name == one.name));
        known.map(|one| (one.name, one.value)).collect()
    }

    /// Promotes a copy, and runs the command that gives it its source's retention.
    fn promote_with_retention(&self, topic: &str) {
        let report = self.ok(&format!("mirror promote {topic}"));
        for line in report.lines().filter(|line| line.contains("topics config")) {
            self.ok(line.trim().trim_start_matches("logferry "));
        }
    }
}

#[test]
fn inherited_settings_survive_a_promotion_and_a_restore() {
    let (source, site, new) = (Site::new(1), Site::new(1), Site::new(1));
    let short = format!("{QUICK_RETENTION}retention_age = '1h'\n");
    let _brokers = [
        source.file(1, "retention_age = '30d'\nmax_message_bytes = '3MB'"),
        site.file(1, &short),
        new.file(1, &short),
    ]
    .map(|file| start(&file));
    source.ok("topics create views");
    let yesterday = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(24);
    source.send(&format!("views --time {yesterday}"), 0..150);
    source.send("views", 150..155);
    let expected = source.settings_in_effect("views");

    let _mirror = site.named_mirror("mirror", &source, "follow_log_start = false");
    site.holds("views", 155);
    site.ok("mirror promote views");
    assert_eq!(site.settings_in_effect("views"), expected);
    let overrides = site.ok("topics config views").matches("\tset").count();
    assert_eq!(overrides, 2, "equal defaults need none");

    source.ok("init * --backup");
    source.ok("load backup.toml --create");
    source.ok(&source.restore_line(&new));
    assert_eq!(new.settings_in_effect("views"), expected);
}

#[test]
#[ignore = "Generated topic settings stay in effect after a restore. Run: tests/long backup_settings"]
fn long_backup_settings_are_in_effect_after_a_restore_and_after_a_promotion() {
    let mut rng = Rng(93);
    let mut pick = move |values: [&'static str; 2]| rng.pick(&values);
    let mut start_kafka = || {
        let properties =
            SETTINGS.map(|(_, name, values)| (name.to_owned(), pick(values).to_owned()));
        let options = KafkaOptions {
            properties: properties.into(),
            ..KafkaOptions::default()
        };
        Kafka::start(&options).unwrap()
    };
    let kafkas = [start_kafka(), start_kafka()];
    let [source, apache] = kafkas.each_ref().map(|kafka| Site::at(kafka.bootstrap()));

    let topics = Vec::from_iter((0..20).map(|number| format!("topic{number}")));
    for topic in &topics {
        let mut line = format!("topics create {topic}");
        for (name, _, values) in SETTINGS {
            if pick(["own", "inherited"]) == "own" {
                line += &format!(" --config {name}={}", pick(values));
            }
        }
        source.ok(&line);
        source.send(topic, 0..3);
    }
    source.ok("init * --backup");
    source.ok("load backup.toml --create");

    let ((restored, _first), (promoted, _second)) = (Site::with_views(1), Site::with_views(1));
    for new in [&restored, &apache] {
        source.ok(&source.restore_line(new));
    }
    let file = promoted
        .mirror_of_views(&source, "")
        .replace("'views'", "'*'");
    let _mirror = promoted.start_mirror("mirror", &file);
    for topic in &topics {
        promoted.holds(topic, 3);
        promoted.promote_with_retention(topic);

        let expected = source.settings_in_effect(topic);
        assert_eq!(expected.len(), SETTINGS.len());
        for (kind, site) in [
            ("restored", &restored),
            ("Kafka", &apache),
            ("promoted", &promoted),
        ] {
            assert_eq!(site.settings_in_effect(topic), expected, "{kind} {topic}");
        }
    }
}
