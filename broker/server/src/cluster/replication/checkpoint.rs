//! Stores the high watermarks periodically (R13).

use std::{io, time::Duration};

use tokio::time::sleep;

use crate::{
    cluster::node::Node,
    pool::JobFailed,
    rate_limited::warn_rate_limited,
    replica::{
        high_watermarks::{FILE_NAME, HighWatermarks},
        partition::Replication,
    },
};

const INTERVAL: Duration = Duration::from_secs(2);

/// Writes checkpoints until the future is dropped.
pub(crate) async fn run(node: &Node, replication: &Replication) {
    let mut written = HighWatermarks::default();
    loop {
        sleep(INTERVAL).await;
        if replication.take_checkpoint_request()
            && let Err(error) = store(node, &mut written).await
        {
            warn_rate_limited!(%error, "cannot write {FILE_NAME}, retrying");
            replication.request_checkpoint();
        }
    }
}

/// Rewrites the file, whose content is `written`, if a high watermark has changed.
pub(crate) async fn store(node: &Node, written: &mut HighWatermarks) -> io::Result<()> {
    let mut now = HighWatermarks::default();
    for topic in node.topics.all() {
        for partition in topic.online() {
            now.insert(topic.topic_id, partition);
        }
    }
    if now != *written {
        let data_dir = node.config.data_dir.clone();
        let write = move || now.write(&data_dir).map(|()| now);
        let job_failed = |JobFailed| {
            Err(io::Error::other(
                "the write panicked, or the broker is stopping",
            ))
        };
        *written = node.pool.run(write).await.unwrap_or_else(job_failed)?;
    }
    Ok(())
}
