//! The mirrors of a process that writes to a logferry broker or cluster.

use broker_client::Client;
use mirror_targets::{Ends, Remote, Renaming};
use tokio_util::sync::CancellationToken;

use super::{MirrorPages, MirrorSection, process};

/// Runs mirrors into the cluster of `target` until `stop`, then finishes the appends in flight.
pub async fn run(
    sections: Vec<MirrorSection>,
    target: Client,
    cluster_id: String,
    pages: &MirrorPages,
    stop: CancellationToken,
) {
    let ends = Ends::new(stop);
    let of = {
        let ends = ends.clone();
        move |index, section: &MirrorSection, source: &Client| {
            let remote = Remote::new(target.clone(), cluster_id.clone(), index, ends.clone());
            Renaming::new(remote, source, section.clone())
        }
    };
    process::run(sections, of, pages, ends).await;
}
