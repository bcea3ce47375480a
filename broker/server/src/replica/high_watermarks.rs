//! `high-watermarks.json`: a checkpoint from which a restarted replica knows what was committed (R13).
//!
//! An entry names the topic id and the leader epoch of the last committed record. It therefore applies to no other log
//! that has taken the place of its own, and the file may be old or lost.

use std::{collections::BTreeMap, path::Path, sync::Mutex, time::Duration};

use broker_log::PartitionLog;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use uuid::Uuid;

use crate::{
    cluster::file_store::{seal, unseal},
    durable::replace_file,
    seldom::warn_seldom,
    shared::Shared,
};

const FILE_NAME: &str = "high-watermarks.json";
const FORMAT: &str = "logferry-high-watermarks";
const INTERVAL: Duration = Duration::from_secs(2);

/// Held during a write. The last checkpoint may begin while a periodic one still runs.
static WRITING: Mutex<()> = Mutex::new(());

/// Each high watermark with the leader epoch before it, by topic id and partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HighWatermarks(BTreeMap<Uuid, BTreeMap<i32, (i64, i32)>>);

impl HighWatermarks {
    /// Reads the file. A missing or damaged one has no entries. Blocks on the disk.
    pub(crate) fn read(data_dir: &Path) -> Self {
        let content = std::fs::read(data_dir.join(FILE_NAME)).unwrap_or_default();
        unseal(FORMAT, &content).unwrap_or_default()
    }

    /// Returns the offset below which a log is known to be committed.
    pub(crate) fn of(&self, log: &PartitionLog) -> i64 {
        let entry = log
            .topic_id()
            .and_then(|id| self.0.get(&id.0)?.get(&log.id().partition));
        let applies = |(offset, epoch): &&(i64, i32)| {
            *offset <= log.log_end_offset()
                && log.reader().leader_epoch_at(offset - 1) == Some(*epoch)
        };
        entry.filter(applies).map_or(0, |(offset, _)| *offset)
    }

    /// Rewrites the file, whose content is `self`, if a high watermark has changed.
    pub(crate) async fn checkpoint(&mut self, shared: &Shared) {
        let mut now = Self::default();
        for topic in shared.topics.all() {
            for partition in topic.online() {
                let (reader, index) = (partition.reader(), partition.id().partition);
                let offset = reader.offsets().high_watermark;
                if let Some(epoch) = reader.leader_epoch_at(offset - 1) {
                    now.0
                        .entry(topic.topic_id)
                        .or_default()
                        .insert(index, (offset, epoch));
                }
            }
        }
        if now == *self {
            return;
        }
        let path = shared.config.data_dir.join(FILE_NAME);
        let write = move || {
            let _writing = WRITING.lock();
            replace_file(&path, seal(FORMAT, &now).as_bytes()).map(|()| now)
        };
        match shared.pool.run(write).await {
            Ok(Ok(written)) => *self = written,
            Ok(Err(failed)) => {
                warn_seldom!(error = %failed.source, "cannot write {FILE_NAME}, retrying");
            }
            Err(_) => {}
        }
    }
}

/// Writes checkpoints until the future is dropped.
pub(crate) async fn run(shared: &Shared) {
    let mut written = HighWatermarks::default();
    loop {
        sleep(INTERVAL).await;
        written.checkpoint(shared).await;
    }
}
