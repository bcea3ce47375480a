//! The mirrors that run inside a broker.

use std::sync::Arc;

use broker_client::Client;
use broker_server::MirrorTarget;
use mirror_targets::{Embedded, Renaming};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{ConfiguredMirror, MirrorSettings};

/// Runs the mirrors of a broker until `stop`. `target` creates the write handle for a named mirror.
pub async fn run_in_broker(
    sections: Vec<MirrorSettings>,
    target: impl Fn(String) -> MirrorTarget,
    stop: CancellationToken,
) {
    let mut running = JoinSet::new();
    for (index, section) in sections.into_iter().enumerate() {
        let mirror = ConfiguredMirror::new(index, section);
        let target = target(mirror.name.clone());
        let watched = Arc::clone(&mirror);
        target.watch(move |now_ms| watched.report(now_ms));
        let stop = stop.clone();
        running.spawn(async move {
            let target = |source: &Client| {
                Renaming::new(
                    Embedded::new(target.clone()),
                    source,
                    mirror.section.clone(),
                )
            };
            mirror.run(target, stop).await;
        });
    }
    while running.join_next().await.is_some() {}
}
