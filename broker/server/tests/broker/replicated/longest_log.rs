//! Elections after all last members went down uncleanly, while another replica's log ends in a later epoch (R7).

use super::{Cluster, LONG, ORDERS, backup, orders, settings};
use crate::support::{batch, eventually, produce_request};

#[tokio::test]
async fn an_uncommitted_record_of_a_later_epoch_does_not_outrank_a_committed_one() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["a"])).await;
    cluster.stop(3).await;
    cluster.settles(1, &[1, 2]).await;
    cluster.commit(1, batch(&["b"])).await;
    stop_the_last_members(&mut cluster).await;

    // Broker 3 leads for a moment, and takes a record that nobody copies.
    cluster.start(&[3]).await;
    eventually("the stopped leader has lost its partition", async || {
        (cluster.described(3).await?.leader_id == -1).then_some(())
    })
    .await;
    let client = cluster.client().await;
    client.elect_unclean(&orders(), 0).await.unwrap();
    cluster.settles(3, &[3]).await;
    let mut request = produce_request(ORDERS, 0, batch(&["x"]));
    request.acks = 1;
    let response = cluster.wire(3).await.call(&request, 9).await;
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 1);
    cluster.stop(3).await;

    cluster.start(&[1, 2]).await;
    cluster.settles(1, &[1, 2]).await;
    assert_eq!(cluster.values(1).await, ["a", "b"]);
    let copies = [1, 2].map(|id| (id, backup(cluster.folder(id).path())));
    stop_the_last_members(&mut cluster).await;
    cluster.folders.extend(copies);
    cluster.start(&[3, 1, 2]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    assert_eq!(cluster.values(1).await, ["a", "b"]);
}

#[tokio::test]
async fn a_log_that_continues_the_last_members_in_a_later_epoch_leads() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["a"])).await;
    let copies = [1, 2].map(|id| (id, backup(cluster.folder(id).path())));
    cluster.stop(1).await;
    cluster.settles(2, &[2, 3]).await;
    cluster.commit(2, batch(&["b"])).await;
    cluster.start(&[1]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    cluster.stop(3).await;
    cluster.settles(1, &[1, 2]).await;
    stop_the_last_members(&mut cluster).await;
    cluster.folders.extend(copies);
    cluster.start(&[3, 1, 2]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    assert_eq!(cluster.values(1).await, ["a", "b"]);
}

async fn stop_the_last_members(cluster: &mut Cluster) {
    cluster.stop(2).await;
    cluster.settles(1, &[1]).await;
    cluster.stop(1).await;
}
