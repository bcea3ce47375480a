//! The reasons that a broker refuses its set of data directories.

use std::path::PathBuf;

use broker_log::TopicPartition;

/// A fault in the set of data directories. Each message says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum DataDirError {
    #[error("the data directory {} is named twice; remove it from extra_data_dirs", path.display())]
    NamedTwice { path: PathBuf },
    #[error("{} of extra_data_dirs is no directory; mount its disk, or create it for the broker's user", path.display())]
    Missing { path: PathBuf },
    #[error(
        "the data directory {0} has lost its contents; mount its disk. If the disk has failed, remove it from the \
         configuration, or confirm its replacement with `mkdir -p {0} && touch {0}/new-disk`, as the broker's user",
        path.display()
    )]
    NotMounted { path: PathBuf },
    #[error(
        "all data directories are empty; mount their disks. If the broker is new, confirm that with \
         `mkdir -p {0} && touch {0}/new-disk`, as its user",
        path.display()
    )]
    AllEmpty { path: PathBuf },
    #[error("{} has been a data_dir, or belongs to another broker; correct the configuration, or empty the directory", path.display())]
    Foreign { path: PathBuf },
    #[error(
        "both {} and {} have a log of {partition}; if the broker has run without one of them, empty that one",
        paths[0].display(), paths[1].display()
    )]
    DuplicateLog {
        partition: TopicPartition,
        paths: [PathBuf; 2],
    },
    #[error("{} lacks the metadata of this broker's logs; restore meta.properties, topics.json and access.json from a backup", path.display())]
    NoMetadata { path: PathBuf },
}
