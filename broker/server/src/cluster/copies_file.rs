//! `copies.json`: a member's record of its topics that are or were a mirror's copies.
//!
//! ZooKeeper decides while it has its data. The file serves `cluster join --rebuild`, because a log alone does not show
//! whether it is a copy, how long it keeps records, or which of its holes are losses.

use std::{cmp::Ordering, collections::BTreeMap, fs, io, path::Path};

use broker_log::LogDir;
use broker_protocol::topic_settings::{COPY_RETENTION, MIRROR_GAPS, MIRROR_ORIGIN};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    file_store::MirrorOf,
    topic_config::Overrides,
    zookeeper::{TopicOrigin, TopicView},
};
use crate::{
    durable::replace_file,
    envelope::{seal, unseal},
    error::Error,
};

const FILE_NAME: &str = "copies.json";
const FORMAT: &str = "logferry-copies";

/// A topic's relation to another cluster, and its settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopyRecord {
    pub(crate) origin: TopicOrigin,
    pub(crate) settings: Overrides,
}

impl CopyRecord {
    pub(crate) fn new(mut origin: TopicOrigin, settings: Overrides) -> Self {
        // A new cluster counts mirror epochs by itself, so the mirror must begin again.
        if let Some(mirror) = &mut origin.mirror {
            mirror.mirror_epoch = MirrorOf::NOT_BEGUN;
        }
        Self { origin, settings }
    }

    /// Returns `None` for a topic that never was a copy.
    pub(crate) fn of(topic: &TopicView) -> Option<Self> {
        let was_copy = topic.origin != TopicOrigin::default()
            || topic.overrides.get(MIRROR_ORIGIN).is_some()
            || topic.overrides.get(MIRROR_GAPS).is_some();
        was_copy.then(|| Self::new(topic.origin.clone(), topic.overrides.clone()))
    }

    /// Combines the records of two brokers, of which one may have been down during a change.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        match self.progress().cmp(&other.progress()) {
            Ordering::Less => other,
            Ordering::Greater => self,
            Ordering::Equal => {
                // Nothing tells which retention is the newer one, so neither may delete records.
                let differs = |name| self.settings.get(name) != other.settings.get(name);
                if COPY_RETENTION.into_iter().any(differs) {
                    for name in COPY_RETENTION {
                        self.settings.copy_from(&unlimited_retention(), name);
                    }
                }
                self
            }
        }
    }

    /// Orders the states of a topic by time: each promotion has a higher epoch, and a demotion keeps it.
    fn progress(&self) -> impl Ord + use<> {
        let gaps = self.settings.get(MIRROR_GAPS).map(str::len);
        (
            !self.origin.is_unknown,
            self.origin.promoted_in,
            self.origin.mirror.is_some(),
            gaps,
        )
    }
}

/// Returns the settings of a topic that keeps all records.
pub(crate) fn unlimited_retention() -> Overrides {
    Overrides::of([
        ("retention.ms", Some("-1")),
        ("retention.bytes", Some("-1")),
    ])
    .unwrap_or_default()
}

/// The content of the file, by the topic id in the logs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopiesFile(pub(crate) BTreeMap<Uuid, CopyRecord>);

impl CopiesFile {
    /// Reads the file, which releases before 0.10.0 do not write. Blocks on the disk.
    pub(crate) fn read(data_dir: &Path) -> Result<Option<Self>, Error> {
        let path = data_dir.join(FILE_NAME);
        match fs::read(&path) {
            Ok(content) => unseal(FORMAT, &content)
                .map(Some)
                .map_err(|reason| Error::Damaged { path, reason }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(Error::file("read", &path, source)),
        }
    }

    /// Replaces the file durably, also on a full disk. Blocks on the disk.
    pub(crate) fn write(&self, dir: &LogDir) -> Result<(), Error> {
        let path = dir.path().join(FILE_NAME);
        let write = || {
            let written = replace_file(&path, seal(FORMAT, self).as_bytes());
            written.map_err(|failed| Error::file("write", &path, failed.source))
        };
        dir.write_in_reserve(write, Error::is_full_disk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> CopyRecord {
        sample_in("tests/data/cluster-1")
    }

    fn sample_in(folder: &str) -> CopyRecord {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
        let file = CopiesFile::read(&folder).unwrap().unwrap();
        file.0.into_values().next().unwrap()
    }

    #[test]
    fn the_sample_of_version_1_opens() {
        let copy = sample();
        assert!(copy.origin.mirror.is_some());
        assert_eq!(copy.settings.get("retention.ms"), Some("2592000000"));
        assert_eq!(copy.settings.get(MIRROR_GAPS), Some("0@100..200"));
    }

    #[test]
    fn the_file_of_0_10_opens() {
        let copy = sample_in("tests/data/0.10.0");
        assert!(copy.origin.mirror.is_some());
        assert_eq!(copy.settings.get(MIRROR_GAPS), Some("0@3..6"));
    }

    #[test]
    fn a_broker_that_missed_a_promotion_or_a_demotion_does_not_undo_it() {
        let mut demoted = sample();
        demoted.origin.promoted_in = Some(1_000);
        let mut promoted = demoted.clone();
        promoted.origin.mirror = None;
        for (older, newer) in [(sample(), promoted.clone()), (promoted, demoted)] {
            assert_eq!(older.clone().merge(newer.clone()), newer);
            assert_eq!(newer.clone().merge(older), newer);
        }
    }

    #[test]
    fn brokers_that_disagree_on_the_retention_keep_all_records() {
        let mut shorter = sample();
        shorter.settings.set("retention.ms", "5").unwrap();
        assert_eq!(
            shorter.merge(sample()).settings.get("retention.ms"),
            Some("-1")
        );
        assert_eq!(sample().merge(sample()), sample());
    }
}
