//! Disks that fill up, and logs that move to another disk or broker.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::{Process, Tmpfs, kafka};

use super::{PATIENCE, Site, free_address, new_cluster, printed, start};
use crate::operator::http;
use crate::{ends, write};

const MIB: u64 = 1 << 20;

impl Site {
    /// Writes the configuration of a broker whose data directories are these.
    fn file_on(&self, id: usize, disks: &[&Path], more: &str) -> String {
        let (first, extra) = disks.split_first().unwrap();
        std::os::unix::fs::symlink(first, self.path(&format!("data{id}"))).unwrap();
        let settings = format!("extra_data_dirs = {extra:?}\nmin_free_bytes = '1MiB'\n{more}");
        self.file(id, &settings)
    }

    /// Produces so many MiB, in records of one KiB.
    fn send_mib(&self, topic_and_flags: &str, mib: usize) {
        let lines = ("x".repeat(1023) + "\n").repeat(mib << 10);
        write(self.dir.path(), "bulk", lines);
        self.ok(&format!("produce {topic_and_flags} --file bulk"));
    }
}

/// Takes the free space of a disk, apart from `left` bytes, also while a broker writes to it.
fn fill_up(disk: &Tmpfs, left: u64) {
    let mut ballast = fs::File::create(disk.path().join("ballast")).unwrap();
    let free = || {
        let space = rustix::fs::statvfs(disk.path()).unwrap();
        space.f_bavail * space.f_frsize
    };
    while free() > left {
        ballast.write_all(&[1; 4096]).unwrap();
    }
}

#[test]
fn a_full_disk_is_named_with_its_topics_and_writers_and_relieved_by_a_rebalance() {
    let (site, admin) = (Site::new(1), free_address());
    let disks = [48 * MIB; 2].map(|bytes| Tmpfs::mount(bytes).unwrap());
    let paths = disks.each_ref().map(Tmpfs::path);
    fs::write(paths[0].join("new-disk"), "").unwrap();
    let _broker = start(&site.file_on(1, &paths, &format!("admin_listen = '{admin}'\n")));
    site.ok("topics create views --partitions 4");
    let on_second = (0..4).filter(|partition| paths[1].join(format!("views-{partition}")).is_dir());
    let on_second = Vec::from_iter(on_second);
    assert_eq!(on_second.len(), 2);
    for partition in on_second {
        site.send_mib(&format!("views --partition {partition}"), 12);
    }
    fill_up(&disks[1], 2 * MIB);

    let full = paths[1].display();
    let named = format!("{full} has 2.0 MiB free; its largest topics are views (24.");
    site.status_shows(&named);
    site.status_shows("its recent writes were 100 % to views by ");
    ends(&site.run("cluster status"), 76, &[]);
    site.logs_line(&[&named]);
    let series = format!("broker_directory_topic_bytes{{directory=\"{full}\",topic=\"views\"}} 25");
    assert!(http(&admin, "GET /metrics", "").contains(&series));

    assert!(site.ok("cluster rebalance").contains("add --execute"));
    let moved = site.ok("cluster rebalance --execute --rate 0");
    assert!(moved.contains("MiB moved between disks"), "{moved}");
    site.wait_for(|| site.run("cluster status").status.success());
    site.send_mib("views", 1);
    site.holds("views", 25 << 10);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_a_drain_needs_room_reports_a_stall_and_skips_a_deleted_topic() {
    let (site, cluster) = (Site::new(2), new_cluster() + "replication_factor = 1\n");
    let _first = start(&site.file(1, &cluster));
    site.wait_for(|| site.run("topics create a").status.success());
    site.ok("topics create b");
    site.send_mib("a", 12);
    site.send_mib("b", 1);
    let disk = Tmpfs::mount(40 * MIB).unwrap();
    let _second = start(&site.file_on(2, &[disk.path()], &cluster));
    site.status_shows("broker 2: ");

    let ballast = disk.path().join("ballast");
    fill_up(&disk, 10 * MIB);
    let refusal = ["broker 2 would need 12.", "for a-0", "only 9.0 MiB in "];
    ends(&site.run("cluster drain 1 --execute"), 2, &refusal);
    assert!(site.ok("cluster replicas a").contains("replicas 1, "));

    // Another program takes the room while the first topic moves.
    fs::remove_file(&ballast).unwrap();
    let drain = site.spawn("drain", "cluster drain 1 --execute --rate 4MiB");
    site.wait_for(|| disk.path().join("a-0").is_dir());
    fill_up(&disk, MIB / 2);
    let says = |text: &str| site.wait_for(|| drain.output().unwrap().contains(text));
    says("the move of a-0 to broker 2 has stalled");
    says("its largest topics are a (");

    site.ok("topics delete b --execute");
    fs::remove_file(&ballast).unwrap();
    says("b was deleted meanwhile, and is skipped");
    says("broker 1 has no replicas");
    site.holds("a", 12 << 10);
}

#[test]
fn each_new_replica_needs_room_on_one_disk_and_goes_there() {
    let (site, cluster) = (Site::new(2), new_cluster() + "replication_factor = 1\n");
    let _first = start(&site.file(1, &cluster));
    site.wait_for(|| site.run("topics create a --partitions 3").status.success());
    for partition in 0..3 {
        site.send_mib(&format!("a --partition {partition}"), 8);
    }
    let disks = [40 * MIB, 8 * MIB].map(|bytes| Tmpfs::mount(bytes).unwrap());
    let paths = disks.each_ref().map(Tmpfs::path);
    fs::write(paths[0].join("new-disk"), "").unwrap();
    let _second = start(&site.file_on(2, &paths, &cluster));
    site.status_shows("broker 2: ");

    // The two disks together have the room, and the first has it for any one log.
    fill_up(&disks[0], 22 * MIB);
    let small = format!("MiB in {}", paths[1].display());
    let refused = site.run("cluster drain 1 --execute");
    // Two of the three logs have found room.
    ends(&refused, 2, &["on one disk for a-", "has only 4.", &small]);

    // By free space for each partition, the broker itself would choose the small disk for some log.
    fs::remove_file(paths[0].join("ballast")).unwrap();
    site.ok("topics create idle --partitions 16");
    site.ok("cluster reassign idle --to 2");
    fill_up(&disks[0], 32 * MIB);
    site.ok("cluster drain 1 --execute --rate 0");
    assert!((0..3).all(|partition| paths[0].join(format!("a-{partition}")).is_dir()));
    site.holds("a", 24 << 10);
}

#[test]
fn a_stopped_rebalance_leaves_its_rate_only_on_what_still_moves() {
    let site = Site::new(1);
    let disks = [48 * MIB; 2].map(|bytes| Tmpfs::mount(bytes).unwrap());
    let paths = disks.each_ref().map(Tmpfs::path);
    fs::write(paths[0].join("new-disk"), "").unwrap();
    let _broker = start(&site.file_on(1, &paths, ""));
    // With the second disk nearly full, both logs go to the first.
    fill_up(&disks[1], 12 * MIB);
    for topic in ["a", "b"] {
        site.ok(&format!("topics create {topic}"));
        site.send_mib(topic, 6);
    }
    fs::remove_file(paths[1].join("ballast")).unwrap();
    fill_up(&disks[0], 12 * MIB);

    let mut rebalance = site.spawn("rebalance", "cluster rebalance --execute --rate 1MiB");
    let has_moved = |topic: &&str| paths[1].join(format!("{topic}-0")).is_dir();
    site.wait_for(|| ["a", "b"].iter().any(has_moved));
    let (moved, moving) = if has_moved(&"a") {
        ("a", "b")
    } else {
        ("b", "a")
    };
    let has_rate = |topic| {
        site.ok(&format!("topics config {topic}"))
            .contains("rate=1048576")
    };
    rebalance.terminate(PATIENCE).unwrap();
    let said = rebalance.output().unwrap();
    assert!(said.contains(&format!("moves of {moving} go on")), "{said}");
    assert!(has_rate(moving) && !has_rate(moved));

    site.ok("cluster rebalance --execute");
    assert!(has_moved(&moving) && !has_rate(moving));
}

/// Asks Kafka's tool to move `views-0` of broker 1 into a directory.
fn reassign(site: &Site, directory: &Path) {
    let plan = json!({"version": 1, "partitions": [
        {"topic": "views", "partition": 0, "replicas": [1], "log_dirs": [directory]}
    ]});
    let arguments = [
        "--bootstrap-server",
        &site.brokers.concat(),
        "--execute",
        "--reassignment-json-file",
        &write(site.dir.path(), "plan.json", plan.to_string()),
    ];
    let tool = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
    kafka().run_tool(tool, &arguments).unwrap();
}

/// Starts Java's idempotent producer, which logs each acknowledgement.
fn start_producer(site: &Site) -> Process {
    let settings = "retries=2147483647\nenable.idempotence=true\n";
    let mut java = kafka().tool_command("org.apache.kafka.tools.VerifiableProducer");
    java.args(["--topic", "views", "--throughput", "500"])
        .args(["--bootstrap-server", &site.brokers.concat()])
        .arg("--producer.config")
        .arg(write(site.dir.path(), "producer.properties", settings));
    Process::start("producer", &java, &site.path("producer.out")).unwrap()
}

fn moves_through_kills(more: &str, kills: u32) {
    let site = Site::new(1);
    let disks = ["first", "second"].map(|name| site.path(name));
    disks.iter().for_each(|disk| fs::create_dir(disk).unwrap());
    fs::write(disks[0].join("new-disk"), "").unwrap();
    let file = site.file_on(1, &[&disks[0], &disks[1]], more);
    let disks = [site.path("data1"), site.path("second")];
    let mut broker = start(&file);
    let settings = "--config segment.bytes=2000000 --config logferry.catch.up.rate=4000000";
    site.wait_for(|| {
        site.run(&format!("topics create views {settings}"))
            .status
            .success()
    });
    site.send_mib("views", 8);

    let mut producer = start_producer(&site);
    let has_log = |disk: &Path| disk.join("views-0").is_dir();
    for kill in 0..kills {
        let target = disks.iter().find(|disk| !has_log(disk)).unwrap();
        reassign(&site, target);
        let killed_at = std::time::Instant::now() + Duration::from_millis(220) * kill;
        site.wait_for(|| std::time::Instant::now() >= killed_at);
        broker.kill().unwrap();
        broker = start(&file);
        site.wait_for(|| disks.iter().all(|disk| has_log(disk) == (disk == target)));
    }
    producer.terminate(PATIENCE).unwrap();

    let stored = printed(&site.run("cat views"));
    let stored = Vec::from_iter(stored.lines().skip(8 << 10));
    let events = producer.output().unwrap();
    let events = events
        .lines()
        .filter(|line| line.contains("producer_send_success"));
    let acknowledged = Vec::from_iter(events.map(|line| {
        let event: Value = serde_json::from_str(line).unwrap();
        event.get("value").unwrap().as_str().unwrap().to_owned()
    }));
    println!("{kills} kills, {} acknowledged records", acknowledged.len());
    assert!(acknowledged.len() > 100 && stored == acknowledged);
}

#[test]
fn kafkas_tool_moves_a_log_between_disks_through_a_kill() {
    moves_through_kills("", 1);
}

#[test]
#[ignore = "Kafka's tool moves a log between disks under Java's producer, through ten kills. \
            Run: tests/long disk_moves"]
fn long_disk_moves_under_a_producer_survive_ten_kills() {
    moves_through_kills("", 10);
    moves_through_kills(&(new_cluster() + "replication_factor = 1\n"), 10);
}
