//! Runs the mirrors of a separate process, for any kind of target.

use std::time::Duration;

use broker_client::Client;
use mirror::Target;
use mirror_targets::{Ends, Kafka, Remote, Renaming};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{ConfiguredMirror, MirrorPages, MirrorSettings, standby};

/// The time that writes in flight may take after a shutdown request.
const LAST_TRY: Duration = Duration::from_secs(10);
/// The time that mirrors may take to exit after that.
const TO_END: Duration = Duration::from_secs(1);

/// Runs mirrors into a logferry broker or cluster until `stop`, then finishes the appends in flight.
pub async fn run_into_logferry(
    sections: Vec<MirrorSettings>,
    target: Client,
    cluster_id: String,
    pages: &MirrorPages,
    stop: CancellationToken,
) {
    let ends = Ends::new(stop);
    let (client, of_remote) = (target.clone(), ends.clone());
    let of = move |index, section: &MirrorSettings, source: &Client| {
        let remote = Remote::new(client.clone(), cluster_id.clone(), index, of_remote.clone());
        Renaming::new(remote, source, section.clone())
    };
    run(sections, of, target, pages, ends).await;
}

/// Runs mirrors into any other Kafka cluster until `stop`, then finishes the writes in flight.
pub async fn run_into_kafka(
    sections: Vec<MirrorSettings>,
    target: Client,
    cluster_id: String,
    pages: &MirrorPages,
    stop: CancellationToken,
) {
    let client = target.clone();
    let of = move |_, section: &MirrorSettings, source: &Client| {
        Kafka::new(&client, &cluster_id, source, section)
    };
    run(sections, of, target, pages, Ends::new(stop)).await;
}

/// Runs mirrors until shutdown and reports them on `pages`. `target` creates each mirror's target once its
/// source responds.
async fn run<T: Target>(
    sections: Vec<MirrorSettings>,
    target: impl Fn(usize, &MirrorSettings, &Client) -> T + Clone + Send + Sync + 'static,
    client: Client,
    pages: &MirrorPages,
    ends: Ends,
) {
    let mut running = JoinSet::new();
    for (index, section) in sections.into_iter().enumerate() {
        let mirror = ConfiguredMirror::new(index, section);
        pages.add(&mirror);
        let (target, client, stop) = (target.clone(), client.clone(), ends.stop.clone());
        running.spawn(async move {
            let target = |source: &Client| target(index, &mirror.section, source);
            if mirror.section.standby {
                standby::run(&mirror, target, &client, stop).await;
            } else {
                mirror.run(target, stop).await;
            }
        });
    }
    let all = async { while running.join_next().await.is_some() {} };
    let last_try = async {
        ends.stop.cancelled().await;
        tokio::time::sleep(LAST_TRY).await;
        ends.too_late.cancel();
        tokio::time::sleep(TO_END).await;
    };
    tokio::select! {
        () = all => {}
        () = last_try => {}
    }
}
