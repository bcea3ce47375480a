//! Topics and groups that need more than their records: purged and compacted topics, schemas, and share groups.

use broker_client::ProducerRecord;
use serde_json::Value;
use test_support::{Process, kafka, random_topic};

use crate::cluster::clients::{COMPACTED, PURGED, QUICK_COMPACTION, name};
use crate::cluster::{MIRROR_CHECK, PATIENCE, Site, printed, start};
use crate::{ends, write};

const BACKUP_CHECK: &str = "status backup.toml --max-age 1h";

#[test]
fn a_purged_topic_stops_no_backup_but_an_expired_one_of_that_name_does() {
    let (site, _broker) = Site::with_views(1);
    site.ok(&format!("topics create app-repartition {PURGED}"));
    site.ok("topics create own-repartition");
    let send_and_purge = |topic| {
        site.send(topic, 0..10);
        site.purge(topic);
        site.send(topic, 10..15);
    };
    site.ok("init * --backup");
    site.ok("load backup.toml --create");

    send_and_purge("app-repartition");
    site.ok(BACKUP_CHECK);
    site.ok("load backup.toml");
    site.ok("verify backup.toml");
    let (new, _broker) = Site::with_views(1);
    assert_eq!(ends(&site.run(&site.restore_line(&new)), 0, &[]), "");
    new.holds("app-repartition", 5);

    send_and_purge("own-repartition");
    ends(&site.run("load backup.toml"), 66, &["own-repartition"]);
}

#[test]
fn a_purged_topic_stops_no_mirror_and_no_backup_of_its_copy() {
    let ((source, _first), (site, _second)) = (Site::with_views(1), Site::with_views(1));
    let topic = random_topic("app") + "-repartition";
    source.ok(&format!("topics create {topic} {PURGED}"));
    source.send(&topic, 0..10);
    let apache = Site::at(kafka().bootstrap());
    let mirror = |target: &Site| {
        let file = target.mirror_of_views(&source, "retention = '30d'");
        target.start_mirror("mirror", &file.replace("'views'", &format!("'{topic}'")))
    };
    let mut mirrors = [&site, &apache].map(mirror);
    for (target, mirror) in [&site, &apache].iter().zip(&mut mirrors) {
        target.holds(&topic, 10);
        mirror.terminate(PATIENCE).unwrap();
    }
    site.ok("init * --backup");
    site.ok("load backup.toml --create");

    source.send(&topic, 10..20);
    source.purge(&topic);
    source.send(&topic, 20..25);
    for target in [&site, &apache] {
        let _mirror = mirror(target);
        target.holds(&topic, 15);
        target.shows(MIRROR_CHECK, "OK");
    }
    site.ok("load backup.toml");
    site.ok(BACKUP_CHECK);
    site.ok(&format!(
        "mirror verify --source {}",
        source.brokers.concat()
    ));
}

#[test]
fn a_key_whose_tombstone_was_compacted_away_stays_deleted() {
    let old = Site::new(1);
    let _broker = start(&old.file(1, QUICK_COMPACTION));
    old.ok(&format!("topics create users {COMPACTED}"));
    old.send("users", 0..5);
    old.ok("init * --backup");
    old.ok("load backup.toml --create");
    assert!(
        old.ok("check backup.toml")
            .contains("raise its delete.retention.ms")
    );

    // Compaction alone, which leaves holes too, is no reason for a warning.
    old.send("users", 0..5);
    old.delete_without_trace("users", "never stored");
    assert!(!ends(&old.run("load backup.toml"), 0, &[]).contains("tombstones"));

    old.delete_without_trace("users", "0");
    ends(&old.run("load backup.toml"), 0, &["deleted keys, 1 in all"]);
    assert!(old.ok(BACKUP_CHECK).contains("[deletes-missed]"));

    let (new, _broker) = Site::with_views(1);
    let restore = old.restore_line(&new);
    assert!(old.ok(&restore).contains("new tombstones for 1 key"));
    let mut restored = new.last_values("users");
    restored.retain(|_, value| !value.is_null());
    assert_eq!(restored, old.last_values("users"));

    // At the time of the earlier run, the key had its value.
    old.ok(&format!("{restore} --into earlier --to-run 2"));
    assert_ne!(new.last_values("earlier").get("0"), Some(&Value::Null));
}

/// Does to a topic what Confluent's registry does when it starts.
pub(super) fn start_empty_registry(site: &Site, topic: &str) {
    site.ok(&format!(
        "topics create {topic} --config cleanup.policy=compact"
    ));
    let noop = ProducerRecord::tombstone(name(topic)).with_key(r#"{"keytype":"NOOP","magic":0}"#);
    site.put([noop.clone(), noop]);
}

#[test]
fn schemas_return_into_a_registry_that_has_only_started() {
    let (old, _broker) = Site::with_views(1);
    let topic = random_topic("registry") + "_schemas";
    old.ok(&format!(
        "topics create {topic} --config cleanup.policy=compact"
    ));
    old.send(&topic, 0..3);
    old.ok(&format!("init {topic} --backup"));
    old.ok("load backup.toml --create");

    let (ours, _broker) = Site::with_views(1);
    for new in [ours, Site::at(kafka().bootstrap())] {
        start_empty_registry(&new, &topic);
        old.ok(&old.restore_line(&new));
        assert_eq!(new.last_values(&topic), old.last_values(&topic));
    }
}

#[test]
fn other_schemas_or_other_records_stop_the_restore_of_all_topics() {
    let (old, _broker, registry) = Site::with_registry();
    old.send_avro("orders", &registry);
    old.send_avro("views", &registry);
    old.ok("init * --backup");
    old.ok("load backup.toml --create");

    let (with_schemas, _broker, registry) = Site::with_registry();
    with_schemas.send_avro("payments", &registry);
    let (with_records, _broker) = Site::with_views(1);
    with_records.send("views", 0..1);
    for (new, topic) in [(with_schemas, "_schemas"), (with_records, "views")] {
        let before = new.ok("topics");
        let parts = [&format!("cannot restore {topic}"), "nothing was restored"];
        ends(&old.run(&old.restore_line(&new)), 2, &parts);
        assert_eq!(new.ok("topics"), before);
        old.ok(&(old.restore_line(&new) + " --topic orders"));
    }
}

#[test]
fn a_share_group_is_named_as_omitted() {
    let site = Site::at(kafka().bootstrap());
    let [topic, group] = ["queue", "workers"].map(random_topic);
    site.ok(&format!("topics create {topic}"));
    site.send(&topic, 0..3);
    let mut consumer = kafka().tool_command("org.apache.kafka.tools.consumer.ConsoleShareConsumer");
    consumer.args([
        "--bootstrap-server",
        kafka().bootstrap(),
        "--topic",
        &topic,
        "--group",
        &group,
    ]);
    let _consumer = Process::start("consumer", &consumer, &site.path("consumer.log")).unwrap();
    site.shows("groups", &group);

    site.ok(&format!("init {topic} --backup"));
    let job = std::fs::read_to_string(site.path("backup.toml")).unwrap();
    let job = job.replace(r#"groups = ["*"]"#, &format!("groups = ['{group}']"));
    write(site.dir.path(), "backup.toml", job);
    ends(
        &site.run("load backup.toml --create"),
        0,
        &["share groups", &group],
    );
    for line in [BACKUP_CHECK, "check backup.toml"] {
        assert!(printed(&site.run(line)).contains(&group), "{line}");
    }
    ends(
        &site.run(&format!("groups describe {group}")),
        2,
        &["is a share group"],
    );

    let (new, _broker) = Site::with_views(1);
    ends(
        &site.run(&site.restore_line(&new)),
        0,
        &["share groups", &group],
    );
}
