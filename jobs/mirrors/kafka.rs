//! The mirrors of a process that writes to another Kafka cluster.

use broker_client::Client;
use mirror_targets::Ends;
pub use mirror_targets::{Kafka, KafkaPartition};
use tokio_util::sync::CancellationToken;

use super::{MirrorPages, MirrorSection, process};

/// Runs mirrors into the cluster of `target` until `stop`, then finishes the writes in flight.
pub async fn run(
    sections: Vec<MirrorSection>,
    target: Client,
    cluster_id: String,
    pages: &MirrorPages,
    stop: CancellationToken,
) {
    let of = move |_, section: &MirrorSection, source: &Client| {
        Kafka::new(&target, &cluster_id, source, section)
    };
    process::run(sections, of, pages, Ends::new(stop)).await;
}
