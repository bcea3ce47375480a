//! Runs the mirrors of a separate process, for any kind of target.

use std::time::Duration;

use broker_client::Client;
use mirror::Target;
use mirror_targets::Ends;
use tokio::task::JoinSet;

use super::{ConfiguredMirror, MirrorPages, MirrorSection};

/// The time that writes in flight may take after a shutdown request.
const LAST_TRY: Duration = Duration::from_secs(10);
/// The time that mirrors may take to exit after that.
const TO_END: Duration = Duration::from_secs(1);

/// Runs mirrors until shutdown and reports them on `pages`. `target` creates each mirror's target once its
/// source responds.
pub(super) async fn run<T: Target>(
    sections: Vec<MirrorSection>,
    target: impl Fn(usize, &MirrorSection, &Client) -> T + Clone + Send + Sync + 'static,
    pages: &MirrorPages,
    ends: Ends,
) {
    let mut running = JoinSet::new();
    for (index, section) in sections.into_iter().enumerate() {
        let mirror = ConfiguredMirror::new(index, section);
        pages.add(&mirror);
        let (target, stop) = (target.clone(), ends.stop.clone());
        running.spawn(async move {
            let target = |source: &Client| target(index, &mirror.section, source);
            mirror.run(target, stop).await;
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
