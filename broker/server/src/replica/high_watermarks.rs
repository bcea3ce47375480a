//! `high-watermarks.json`: a checkpoint from which a restarted replica knows what was committed (R13).
//!
//! An entry names the topic id and the leader epoch of the last committed record. It therefore never applies to a log
//! that has replaced the original, so a stale or lost file is harmless.

use std::{collections::BTreeMap, path::Path, sync::Mutex};

use broker_log::PartitionLog;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::partition::Partition;
use crate::{
    durable::replace_file,
    envelope::{seal, unseal},
};

pub(crate) const FILE_NAME: &str = "high-watermarks.json";
const FORMAT: &str = "logferry-high-watermarks";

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

    /// Notes a partition's current high watermark.
    pub(crate) fn insert(&mut self, topic_id: Uuid, partition: &Partition) {
        let offset = partition.reader().offsets().high_watermark;
        if let Some(epoch) = partition.reader().leader_epoch_at(offset - 1) {
            let topic = self.0.entry(topic_id).or_default();
            topic.insert(partition.id().partition, (offset, epoch));
        }
    }

    /// Replaces the file. Blocks on the disk.
    pub(crate) fn write(&self, data_dir: &Path) -> std::io::Result<()> {
        let _writing = WRITING.lock();
        let content = seal(FORMAT, self);
        replace_file(&data_dir.join(FILE_NAME), content.as_bytes()).map_err(|failed| failed.source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_of_version_1_opens() {
        let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/cluster-1");
        let partitions = BTreeMap::from([(0, (42, 3)), (2, (7, 0))]);
        let expected = BTreeMap::from([(Uuid::from_u128(1), partitions)]);
        assert_eq!(HighWatermarks::read(&sample).0, expected);
    }
}
