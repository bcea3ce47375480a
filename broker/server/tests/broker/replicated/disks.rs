//! Tests a cluster member's checkpoints, and its reaction to a failed disk.

use std::{fs, io::ErrorKind, sync::Arc};

use broker_log::disk::faulty::{Fault, FaultyDisk, Operation};
use broker_server::{ClusterError, Error};
use tokio::time::timeout;

use super::{Cluster, LONG, ORDERS, SHORT, eventually, settings};
use crate::support::{PATIENCE, StillClock, TestBroker, batch, produce_request};

#[tokio::test]
async fn a_leader_whose_log_goes_offline_leaves_the_cluster() {
    let mut cluster = Cluster::empty(settings(SHORT));
    let folder = cluster.folder(1);
    let disk = FaultyDisk::new(folder.path()).unwrap();
    let (clock, faulty) = (Arc::new(StillClock::default()), Arc::new(disk.clone()));
    let broker =
        TestBroker::start_in(folder, |config| cluster.configure(1, config), clock, faulty).await;
    cluster.running.insert(1, broker);
    cluster.start(&[2, 3]).await;
    let created = cluster.create(ORDERS, &[1, 2, 3], &[("flush.messages", "1")]);
    assert_eq!(created.await.0, "NONE");
    cluster.settles(1, &[1, 2, 3]).await;
    cluster.commit(1, batch(&["a"])).await;

    disk.inject(Fault::once(
        Operation::Sync,
        "orders-0/00000000000000000000.log",
        ErrorKind::Other,
    ));
    let mut wire = cluster.wire(1).await;
    wire.send(&produce_request(ORDERS, 0, batch(&["b"])), 9)
        .await;
    let ended = timeout(PATIENCE, cluster.running.remove(&1).unwrap().ended()).await;
    assert!(
        matches!(&ended, Ok(Err(Error::Cluster(ClusterError::Offline { partition }))) if partition == "orders-0"),
        "{ended:?}"
    );
    cluster.settles(2, &[2, 3]).await;
    assert_eq!(cluster.values(2).await[0], "a");
}

#[tokio::test]
async fn every_replica_stores_each_new_high_watermark() {
    let cluster = Cluster::with_orders(settings(LONG)).await;
    for end in 1..=2 {
        cluster.commit(1, batch(&["a"])).await;
        for folder in cluster.folders.values() {
            eventually("the checkpoint", async || {
                let text =
                    fs::read_to_string(folder.path().join("data/high-watermarks.json")).ok()?;
                let compact: String = text.split_whitespace().collect();
                compact.contains(&format!(r#""0":[{end},"#)).then_some(())
            })
            .await;
        }
    }
}
