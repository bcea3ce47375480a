//! Groups move with the leader of their partition.

use broker_protocol::messages::FindCoordinatorRequest;

use super::{Cluster, LONG, eventually, settings};
use crate::groups::{commit, commit_request, fetch, heartbeat, join, sync_request};

const GROUP: &str = "readers";

/// Waits for a coordinator that is not `former` and has loaded the group.
async fn coordinator(cluster: &Cluster, former: i32) -> i32 {
    let request = FindCoordinatorRequest {
        key: GROUP.into(),
        ..FindCoordinatorRequest::default()
    };
    eventually("a coordinator", async || {
        let asked = *cluster.running.keys().next()?;
        let found = cluster.wire(asked).await.call(&request, 3).await.node_id;
        let mut wire = cluster
            .running
            .get(&found)
            .filter(|_| found != former)?
            .connect()
            .await;
        (heartbeat(&mut wire, "nobody", 0).await == "UNKNOWN_MEMBER_ID").then_some(found)
    })
    .await
}

#[tokio::test]
async fn members_and_offsets_move_to_the_next_leader_and_back() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    let first = coordinator(&cluster, -1).await;
    let other = first % 3 + 1;
    assert_eq!(
        commit(
            &mut cluster.wire(other).await,
            &commit_request(GROUP, 1, &[0])
        )
        .await,
        ["NOT_COORDINATOR"]
    );
    let mut wire = cluster.wire(first).await;
    assert_eq!(
        commit(&mut wire, &commit_request(GROUP, 5, &[0])).await,
        ["NONE"]
    );
    let joined = join(&mut wire).await;
    assert_eq!(
        wire.call(&sync_request(&joined, &[(&joined.member_id, "all")]), 5)
            .await
            .error_code,
        0
    );

    cluster.stop(first).await;
    let second = coordinator(&cluster, first).await;
    let mut wire = cluster.wire(second).await;
    assert_eq!(
        heartbeat(&mut wire, &joined.member_id, joined.generation_id).await,
        "NONE"
    );
    assert_eq!(fetch(&mut wire, GROUP, &[0]).await[0].committed_offset, 5);
    let mut request = commit_request(GROUP, 9, &[0]);
    (request.member_id, request.generation_id_or_member_epoch) =
        (joined.member_id.clone(), joined.generation_id);
    assert_eq!(commit(&mut wire, &request).await, ["NONE"]);

    cluster.start(&[first]).await;
    assert_eq!(coordinator(&cluster, second).await, first);
    assert_eq!(
        fetch(&mut cluster.wire(first).await, GROUP, &[0]).await[0].committed_offset,
        9
    );
    let has_left = async || {
        (heartbeat(&mut wire, &joined.member_id, joined.generation_id).await == "NOT_COORDINATOR")
            .then_some(())
    };
    eventually("the former coordinator gives the group up", has_left).await;
}

#[tokio::test]
async fn a_commit_waits_for_the_replicas() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    let coordinator = coordinator(&cluster, -1).await;
    cluster.kill(coordinator % 3 + 1).await;
    let refused = commit(
        &mut cluster.wire(coordinator).await,
        &commit_request(GROUP, 5, &[0]),
    )
    .await;
    assert_eq!(refused, ["COORDINATOR_NOT_AVAILABLE"]);
}
