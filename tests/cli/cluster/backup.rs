//! `init --backup`, and the `restore` of a whole cluster.

mod copies;
mod drill;
mod kinds;
mod offline_drill;
mod settings;

use std::collections::BTreeSet;

use serde_json::{Value, json};
use test_support::{Process, kafka, random_topic};

use super::{PATIENCE, Site, free_address, printed, start};
use crate::{ends, write};

impl Site {
    /// Starts a broker with a registry, and returns that one's URL too.
    fn with_registry() -> (Self, Process, String) {
        let (site, registry) = (Self::new(1), free_address());
        let broker = start(&site.file(1, &format!("[registry]\nlisten = '{registry}'")));
        site.shows("topics describe _schemas", "_schemas");
        (site, broker, format!("http://{registry}"))
    }

    /// Creates a topic with ten Avro records, whose schema has its name.
    fn send_avro(&self, topic: &str, registry: &str) {
        let fields = json!([{"name": "n", "type": "long"}]);
        let schema = json!({"type": "record", "name": topic, "fields": fields});
        write(self.dir.path(), "schema.avsc", schema.to_string());
        self.ok(&format!(
            "topics create {topic} --config max.message.bytes=2000000"
        ));
        self.send(
            &format!("{topic} --schema schema.avsc --registry {registry}"),
            0..10,
        );
    }

    fn restore_line(&self, target: &Self) -> String {
        let job = self.path("backup.toml");
        format!("restore {} -b {}", job.display(), target.brokers.concat())
    }

    /// Returns a group's offset in its only partition.
    fn position(&self, group: &str) -> Value {
        let described = self.ok(&format!("groups describe {group} --json"));
        let described: Value = serde_json::from_str(&described).unwrap();
        described
            .pointer("/partitions/0/committed")
            .unwrap()
            .clone()
    }

    pub(super) fn place(&self, group: &str, topic: &str, offset: usize) {
        self.ok(&format!(
            "groups reset {group} --topic {topic} --to {offset} --execute"
        ));
    }
}

/// Returns the bytes of the segments at or below a path.
fn segment_bytes(path: &std::path::Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries
            .map(|entry| segment_bytes(&entry.unwrap().path()))
            .sum(),
        Err(_) if path.extension().is_some_and(|end| end == "log") => {
            path.metadata().unwrap().len()
        }
        Err(_) => 0,
    }
}

#[test]
fn a_cluster_returns_with_its_schemas_settings_codecs_and_groups() {
    let (old, broker, registry) = Site::with_registry();
    old.send_avro("orders", &registry);
    old.ok("topics create views");
    old.send("views --compression zstd", 0..5_000);
    old.ok("topics create unused --partitions 3 --config cleanup.policy=compact");
    old.place("billing", "orders", 3);
    old.ok("init * --backup");
    old.ok("load backup.toml --create");

    // No record is new.
    old.place("billing", "orders", 7);
    old.ok("topics config views --set retention.ms=86400000");
    old.ok("load backup.toml");
    drop(broker);

    // The new broker's registry has made its topic, and so has an operator.
    let (new, mut broker, registry) = Site::with_registry();
    new.ok("topics create views");
    let report = old.ok(&old.restore_line(&new));
    assert!(report.starts_with("_schemas: restored"), "{report}");
    broker.terminate(PATIENCE).unwrap();
    let _broker = start(new.path("broker1.toml").to_str().unwrap());

    new.shows(&format!("cat orders --registry {registry}"), r#"{"n":9}"#);
    assert_eq!(new.position("billing"), 7);
    for (topic, setting) in [
        ("orders", "max.message.bytes=2000000\tset"),
        ("views", "retention.ms=86400000\tset"),
        ("unused", "cleanup.policy=compact\tset"),
    ] {
        let settings = new.ok(&format!("topics config {topic}"));
        assert!(settings.contains(setting), "{settings}");
    }
    new.send("unused --partition 2", 0..1);
    let [before, after] = [&old, &new].map(|site| segment_bytes(&site.path("data1/views-0")));
    assert!(after * 10 <= before * 12, "{before} bytes became {after}");
}

#[test]
fn a_retention_that_would_delete_the_records_is_held_back_and_no_group_passes_the_end() {
    let old = Site::new(1);
    let _broker = start(&old.file(1, ""));
    old.ok("topics create events --config retention.ms=-1");
    old.send("events --time 2020-01-01T00:00:00Z", 0..10);
    old.ok("init events --backup");
    old.ok("load backup.toml --create");

    // This load records the settings and the groups, but takes only some of the records.
    old.send("events --time 2020-01-01T00:00:00Z", 10..30);
    old.place("ahead", "events", 30);
    old.ok("topics config events --set retention.bytes=100000000 --set retention.ms=3600000");
    let job = std::fs::read_to_string(old.path("backup.toml")).unwrap();
    let limit = "\n[limits]\nmax_offsets_per_partition = 5\n";
    write(old.dir.path(), "backup.toml", job + limit);
    old.ok("load backup.toml");

    let (new, _broker) = Site::with_views(1);
    let advice = "`logferry topics config events --set retention.ms=3600000`";
    for _ in 0..2 {
        let report = old.ok(&old.restore_line(&new));
        assert!(
            report.contains("is held back") && report.contains(advice),
            "{report}"
        );
    }
    assert!(
        new.ok("topics config events")
            .contains("retention.bytes=100000000")
    );
    assert_eq!(new.position("ahead"), 15);
    new.holds("events", 15);

    new.ok("topics config events --set retention.ms=3600000");
    new.holds("events", 0);
}

#[test]
fn a_recreated_topic_returns_as_it_is_now() {
    let (old, _broker) = Site::with_views(3);
    old.send("views", 0..30);
    old.ok("init * --backup");
    old.ok("load backup.toml --create");
    old.ok("topics delete views");
    old.ok("topics create views");
    old.send("views", 30..35);
    old.ok("load backup.toml --accept-gap");

    let (new, _broker) = Site::with_views(1);
    let restore = old.restore_line(&new);
    let output = old.run(&restore);
    ends(&output, 0, &["was recreated", "--to-run 1"]);
    assert!(
        printed(&output).contains("5 records into 1 partition,"),
        "{output:?}"
    );
    assert!(old.ok(&restore).contains("was restored before"));
    old.ok(&format!(
        "{restore} --topic views --into earlier --to-run 1"
    ));
    new.holds("earlier", 30);
}

#[test]
fn the_backup_of_an_idle_topic_follows_two_restores() {
    let (old, _broker) = Site::with_views(1);
    old.send("views", 0..5);
    old.ok("init * --backup");
    old.ok("load backup.toml --create");
    let job = std::fs::read_to_string(old.path("backup.toml")).unwrap();

    let mut replaced = old.ok("cluster status --json");
    for _ in 0..2 {
        let status: Value = serde_json::from_str(&replaced).unwrap();
        let key = format!("continues_cluster = {}", status.get("cluster_id").unwrap());
        let (new, _broker) = Site::with_views(1);
        assert!(old.ok(&old.restore_line(&new)).contains(&key));

        let moved = job.replace(&old.brokers.concat(), &new.brokers.concat());
        write(
            old.dir.path(),
            "backup.toml",
            moved.replace("[source]", &format!("[source]\n{key}")),
        );
        old.ok("load backup.toml");
        replaced = new.ok("cluster status --json");
    }
}

#[test]
fn a_load_from_the_empty_successor_of_a_lost_broker_advises_the_restore() {
    let (site, mut broker) = Site::with_views(1);
    site.send("views", 0..5);
    site.ok("init * --backup");
    site.ok("load backup.toml --create");
    broker.terminate(PATIENCE).unwrap();
    std::fs::remove_dir_all(site.path("data1")).unwrap();

    let _broker = start(&site.file(1, ""));
    ends(&site.run("load backup.toml"), 2, &["`logferry restore`"]);
    site.ok("topics create views");
    ends(&site.run("load backup.toml"), 2, &["`logferry restore`"]);
    site.ok("restore backup.toml");
    site.holds("views", 5);
}

#[test]
fn a_single_broker_that_has_lost_a_disk_gets_its_topics_and_groups_back() {
    let site = Site::new(1);
    for disk in ["data1", "second"] {
        std::fs::create_dir(site.path(disk)).unwrap();
    }
    write(site.dir.path(), "data1/new-disk", "");
    let settings = format!(
        "extra_data_dirs = [{:?}]\ngroups.offsets_partitions = 2",
        site.path("second")
    );
    let file = site.file(1, &settings);
    let mut broker = start(&file);
    site.fill();
    // One of these lies on each disk, as do half of the groups' offsets.
    for topic in ["north", "south"] {
        site.ok(&format!("topics create {topic}"));
        site.send(topic, 0..10);
    }
    let groups = [
        ("a", "north"),
        ("b", "north"),
        ("c", "south"),
        ("d", "south"),
    ];
    for (group, topic) in groups {
        site.place(group, topic, 4);
    }
    site.ok("init * --backup");
    site.ok("load backup.toml --create");

    broker.terminate(PATIENCE).unwrap();
    std::fs::remove_dir_all(site.path("second")).unwrap();
    std::fs::create_dir(site.path("second")).unwrap();
    write(site.dir.path(), "second/new-disk", "");
    let _broker = start(&file);
    site.status_shows("no leader");
    let refused = site.run("restore backup.toml --topic views");
    ends(&refused, 69, &["`logferry topics delete views`"]);
    ends(&site.run("load backup.toml"), 76, &[]);

    let status = printed(&site.run("cluster status"));
    let advice = status
        .split('`')
        .filter_map(|text| text.strip_prefix("logferry "));
    let deletions = BTreeSet::from_iter(advice.filter(|line| line.starts_with("topics delete")));
    assert_eq!(deletions.len(), 3, "{status}");
    for deletion in deletions {
        site.ok(deletion);
    }
    // A scheduled load finds no groups, and must not forget them.
    site.run("load backup.toml");
    let preview = site.ok("restore backup.toml --dry-run");
    let report = site.ok("restore backup.toml");
    assert_eq!(report.matches("is still in this cluster").count(), 1);
    for printed in [preview, report] {
        assert_eq!(printed.matches("the offsets of").count(), 2, "{printed}");
    }
    site.has_records(1);
    for (group, topic) in groups {
        site.holds(topic, 10);
        assert_eq!(site.position(group), 4);
    }
    site.ok("cluster status");
    site.ok("load backup.toml");
}

#[test]
fn a_rewound_group_of_a_surviving_topic_stays_where_it_is() {
    let (site, _broker) = Site::with_views(1);
    site.send("views", 0..10);
    site.place("readers", "views", 8);
    site.ok("init * --backup");
    site.ok("load backup.toml --create");

    let rewind_and_restore = || {
        site.place("readers", "views", 2);
        assert!(!site.ok("restore backup.toml").contains("readers"));
        assert_eq!(site.position("readers"), 2);
    };
    rewind_and_restore();

    // A restored topic counts as well, once a load has read it.
    site.ok("topics delete views");
    site.ok("restore backup.toml");
    site.send("views", 10..20);
    site.ok("load backup.toml");
    rewind_and_restore();
}

#[test]
fn a_deleted_group_stays_in_the_backup_unless_the_job_no_longer_names_it() {
    let (site, _broker) = Site::with_views(1);
    site.send("views", 0..10);
    site.place("readers", "views", 8);
    site.ok("init * --backup");
    site.ok("load backup.toml --create");
    site.ok("groups delete readers --execute");
    let is_kept = || {
        site.ok("load backup.toml");
        site.ok("restore backup.toml --dry-run").contains("readers")
    };
    assert!(is_kept());

    let job = std::fs::read_to_string(site.path("backup.toml")).unwrap();
    let job = job.replace(r#"groups = ["*"]"#, "groups = []");
    write(site.dir.path(), "backup.toml", job);
    assert!(!is_kept());
}

#[test]
fn a_registry_waits_for_the_restore_of_its_lost_topic_and_reuses_no_id() {
    let (site, mut broker, registry) = Site::with_registry();
    site.send_avro("orders", &registry);
    site.ok("init * --backup");
    site.ok("load backup.toml --create");
    site.send_avro("late", &registry);
    broker.terminate(PATIENCE).unwrap();
    std::fs::remove_dir_all(site.path("data1/_schemas-0")).unwrap();

    let _broker = start(site.path("broker1.toml").to_str().unwrap());
    site.status_shows("topics delete _schemas");
    ends(&site.run("load backup.toml"), 76, &[]);
    site.ok("topics delete _schemas");

    // The registry must not answer this reader from an empty topic of that name.
    let reader = site.spawn("reader", &format!("cat orders --registry {registry}"));
    site.ok("topics create _schemas");
    site.wait_for(|| site.logs().contains("_schemas awaits its restore"));
    site.ok("restore backup.toml");
    site.wait_for(|| reader.output().unwrap().contains(r#"{"n":9}"#));

    // The backup lacks the schema of `late`, whose id must not go to another one.
    site.send_avro("next", &registry);
    let read = |topic| site.run(&format!("cat {topic} --registry {registry} --format avro"));
    assert!(printed(&read("next")).contains(r#"{"n":9}"#));
    ends(&read("late"), 65, &["does not know schema 2"]);
}

#[test]
fn a_topic_that_was_lost_before_its_first_load_fails_the_restore_until_the_advice_is_followed() {
    let (site, mut broker) = Site::with_views(1);
    site.ok("init * --backup");
    broker.terminate(PATIENCE).unwrap();
    std::fs::remove_dir_all(site.path("data1/views-0")).unwrap();
    let _broker = start(&site.file(1, ""));
    ends(&site.run("load backup.toml --create"), 76, &[]);
    site.ok("topics delete views");

    let advice = "create that and run a load";
    ends(&site.run("restore backup.toml"), 2, &[advice]);
    site.ok("topics create views");
    site.ok("load backup.toml");
    site.ok("restore backup.toml");
}

#[test]
fn the_check_of_a_backups_age_fails_while_its_loads_leave_a_partition_out() {
    let (site, mut broker) = Site::with_views(2);
    site.send("views --partition 0", 0..5);
    site.ok("init * --backup");
    site.ok("load backup.toml --create");
    broker.terminate(PATIENCE).unwrap();
    std::fs::remove_dir_all(site.path("data1/views-1")).unwrap();
    let _broker = start(&site.file(1, ""));

    ends(&site.run("load backup.toml"), 76, &[]);
    let status = printed(&site.run("status backup.toml"));
    assert!(!status.contains("found nothing to do"), "{status}");

    site.send("views --partition 0", 5..10);
    ends(&site.run("load backup.toml"), 76, &[]);
    let verdict = site.run("status backup.toml --max-age 1h");
    assert_eq!(verdict.status.code(), Some(2));
    assert!(printed(&verdict).contains("has left out views-1"));
}

#[test]
fn a_group_with_members_keeps_its_offsets_until_the_advice_is_followed() {
    let (old, _broker) = Site::with_views(1);
    old.send("views", 0..10);
    old.place("readers", "views", 4);
    old.ok("init * --backup");
    old.ok("load backup.toml --create");

    let (new, _broker) = Site::with_views(1);
    let mut kcat = std::process::Command::new("kcat");
    kcat.args(["-Xsession.timeout.ms=6000", "-Xheartbeat.interval.ms=500"])
        .args(["-b", &new.brokers.concat(), "-G", "readers", "views"]);
    let mut member = Process::start("member", &kcat, &new.path("member.log")).unwrap();
    new.wait_for(|| member.output().unwrap().contains("assigned: views"));
    let advice = "groups reset readers --topic views --to earliest --execute";
    let restore = old.restore_line(&new);
    ends(&old.run(&restore), 76, &["readers has members", advice]);
    new.holds("views", 10);

    member.terminate(PATIENCE).unwrap();
    new.wait_for(|| new.run(advice).status.success());
    old.ok(&restore);
    assert_eq!(new.position("readers"), 4);
}

#[test]
fn apache_kafka_gets_translated_offsets_and_the_settings_that_it_has() {
    let (old, _broker) = Site::with_views(1);
    let [topic, lagging, current] = ["backup", "lagging", "current"].map(random_topic);
    old.ok(&format!(
        "topics create {topic} --config max.message.bytes=2000000 --config logferry.visibility=flushed"
    ));
    old.send(&topic, 0..10);
    old.expire(&topic);
    old.send(&topic, 10..30);
    old.shows(&format!("cat {topic}"), r#"{"n":29}"#);
    old.place(&lagging, &topic, 25);
    old.place(&current, &topic, 30);
    old.ok(&format!("init {topic} --backup"));
    old.ok("load backup.toml --create");

    let new = Site::at(kafka().bootstrap());
    let report = old.ok(&old.restore_line(&new));
    let omission = "logferry.visibility=flushed is left out: the cluster has no such setting";
    assert!(report.contains(omission), "{report}");
    let settings = new.ok(&format!("topics config {topic}"));
    assert!(
        settings.contains("max.message.bytes=2000000\tset"),
        "{settings}"
    );
    let unread = |group| new.ok(&format!("cat {topic} --from {}", new.position(group)));
    assert_eq!(unread(&lagging).lines().next(), Some(r#"{"n":25}"#));
    assert_eq!(unread(&current), "");
}

#[test]
fn without_rights_the_records_are_loaded_and_the_gap_is_reported_until_they_are_granted() {
    let site = Site::new(1);
    let _broker = start(&site.file(
        1,
        "protocol = 'sasl_plaintext'\nacls = { enabled = true, super_users = ['User:admin'] }\n\
         sasl = { mechanisms = ['PLAIN'], users = { admin = 'secret', alice = 'secret' } }",
    ));
    for user in ["admin", "alice"] {
        let login = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password=secret\n"
        );
        write(site.dir.path(), user, login);
    }
    let by_admin = |line: &str| site.ok(&format!("{line} --client-config admin"));
    let grant = |acl: &str| by_admin(&format!("acls add --principal User:alice {acl} --execute"));
    by_admin("topics create views");
    site.send("views --client-config admin", 0..10);
    by_admin("groups reset readers --topic views --to 4 --execute");
    grant("--topic * --operation read");
    site.ok("init * --backup --client-config alice");
    site.ok("init v* --client-config alice");

    let causes = ["hide groups", "the settings of views", "DescribeConfigs"];
    ends(&site.run("load backup.toml --create"), 76, &causes);
    assert!(site.ok("verify backup.toml").contains("10 rows"));
    for line in ["check backup.toml", "status backup.toml --max-age 1h"] {
        let output = site.run(line);
        assert!(
            !output.status.success() && printed(&output).contains("hide groups"),
            "{output:?}"
        );
    }

    grant("--topic * --operation describe-configs");
    grant("--group * --operation describe");
    site.ok("load backup.toml");
    site.ok("status backup.toml --max-age 1h");
    let (new, _broker) = Site::with_views(1);
    let report = site.ok(&(site.restore_line(&new) + " --json"));
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report.get("groups"), Some(&json!(["readers"])));
}
