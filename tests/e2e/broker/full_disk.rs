//! A broker whose disk another process has filled.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use test_support::Tmpfs;

use crate::harness::{OurBroker, assert_success, events, logferry, produce};

/// Fills the disk to the last byte.
fn fill(path: &Path) {
    let mut file = File::create(path).unwrap();
    for size in [1 << 20, 4 << 10, 1] {
        while file.write_all(&vec![7; size]).is_ok() {}
    }
}

#[test]
#[ignore = "A broker that was killed on a full disk starts, serves reads and deletes topics. \
            Run: tests/long full_disk"]
fn long_full_disk_after_a_kill_still_serves_reads_and_deletions() {
    // Larger than the free space that the broker reserves.
    let disk = Tmpfs::mount(128 << 20).unwrap();
    let mut broker = OurBroker::start_in(disk.path());
    let lines = events(0, 100, 10);
    for topic in ["kept", "deleted"] {
        broker.create_topic(topic, 1, &[]);
        broker.produce(topic, 0, &lines);
    }
    let others = disk.path().join("others");
    fill(&others);
    broker.kill();
    broker.start_again();
    let read = logferry()
        .args(["cat", "kept", "--brokers", &broker.address])
        .output()
        .unwrap();
    assert_success(&read);
    assert_eq!(String::from_utf8(read.stdout).unwrap().lines().count(), 100);
    assert!(
        !produce(&broker.address, "kept", &[], &lines)
            .status
            .success()
    );
    assert_success(&broker.topics(&["delete", "deleted"]));
    std::fs::remove_file(&others).unwrap();
    broker.produce("kept", 0, &lines);
}
