//! Loads through the router of a federation of two HDFS clusters.

use tempfile::TempDir;
use test_support::{Hdfs, HdfsOptions, Router};

use crate::harness::{Job, OurBroker, assert_has, events};

#[test]
#[ignore = "Loads go through the router of two HDFS clusters, with each order of a mount. Run: tests/long router"]
fn long_router_mounts_need_a_single_destination() {
    let options = HdfsOptions {
        datanodes: 1,
        ..HdfsOptions::default()
    };
    let clusters = [(); 2].map(|()| Hdfs::start(&options).unwrap());
    let router = Router::start(&clusters).unwrap();
    let broker = OurBroker::holding(&events(0, 10, 100));
    let job_in = |mount: &str| {
        let dataset = format!("{}{mount}/views", router.uri());
        Job::at(
            TempDir::new().unwrap(),
            &broker.address,
            &["t"],
            dataset,
            "[iceberg]\n",
        )
    };
    let assert_refused = |job: &Job| {
        job.load()
            .expect(2)
            .says(&["several destinations", "a single destination"]);
        let check = job.command("check").output().unwrap();
        assert_eq!(check.status.code(), Some(2));
        assert_has(
            &String::from_utf8_lossy(&check.stdout),
            "several destinations",
        );
    };

    for order in ["HASH_ALL", "RANDOM", "SPACE"] {
        let mount = format!("/{order}");
        router.mount(&mount, 2, order).unwrap();
        assert_refused(&job_in(&mount));
    }

    // The order HASH keeps each directory below the mount in one cluster.
    for (mount, destinations) in [("/single", 1), ("/hashed", 2)] {
        for cluster in &clusters {
            cluster.dfs(&["-mkdir", mount]).unwrap();
        }
        router.mount(mount, destinations, "HASH").unwrap();
        let job = job_in(mount);
        job.prints("check", &[]);
        job.load().expect(0);
        job.prints("maintain", &[]);
        assert_eq!(job.rows(), 10);
    }

    // A dataset that exists already is refused too, once its directories lie in both clusters.
    let hidden = ["staging", "trash"].map(|name| format!("/single/views/.logferry/{name}"));
    clusters[1]
        .dfs(&["-mkdir", "-p", &hidden[0], &hidden[1]])
        .unwrap();
    router.mount("/single", 2, "HASH_ALL").unwrap();
    broker.add(&events(10, 20, 100));
    assert_refused(&job_in("/single"));
}
