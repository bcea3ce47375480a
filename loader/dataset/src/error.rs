//! The errors of reading and changing a dataset.

use loader_store::StorePath;

use crate::envelope::Damage;
use crate::layout::RunNumber;
use crate::plan::Moved;

/// Error of an operation on a dataset.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The store cannot hold a dataset.
    #[error(
        "{store} cannot rename a directory atomically without overwriting, which commits require"
    )]
    UnsupportedStore {
        /// A description of the store.
        store: String,
    },
    /// The dataset lies below a router's mount with several destinations.
    #[error(
        "{location} lies below a router's mount with several destinations, in which a rename is not atomic"
    )]
    SpreadMount {
        /// The dataset.
        location: String,
    },
    /// The dataset's owner could not remove what this user writes.
    #[error("{location} belongs to {owner}, who could not remove what {user} writes there")]
    OtherUser {
        /// The dataset.
        location: String,
        /// The user who runs the command.
        user: String,
        /// The dataset's owner.
        owner: String,
    },
    /// There is no dataset at the path.
    #[error("there is no dataset at {location}")]
    NoDataset {
        /// The location that was checked.
        location: String,
    },
    /// A prune was asked to delete files that belong to an Iceberg table.
    #[error("the files of {location} belong to an Iceberg table, so a prune must not delete them")]
    IsTable {
        /// The dataset.
        location: String,
    },
    /// The dataset's export forbids the command, or does not fit the dataset.
    #[error("{problem}")]
    Export {
        /// The reason.
        problem: String,
        /// The suggested fix.
        remedy: String,
    },
    /// A document cannot be trusted.
    #[error("{path} cannot be trusted")]
    Damaged {
        /// The document.
        path: StorePath,
        /// The fault in it.
        #[source]
        damage: Damage,
    },
    /// The dataset's directory has an unexpected or missing entry.
    #[error("{path}: {problem}")]
    Inconsistent {
        /// The entry.
        path: StorePath,
        /// The fault in it.
        problem: String,
    },
    /// Another run has superseded this one.
    #[error("fenced by another run: {what}")]
    Fenced {
        /// The symptom.
        what: String,
    },
    /// A run whose files have their final paths cannot be published, although no other run has its records.
    #[error("the run's files cannot be published: {what}")]
    Outdated {
        /// The reason.
        what: String,
    },
    /// Another run moved a partition of this plan.
    #[error("fenced by run {number}")]
    Moved {
        /// The other run.
        number: RunNumber,
        /// The change that it made.
        #[source]
        moved: Moved,
    },
    /// The response to the publishing rename was lost, and its outcome cannot be checked.
    #[error(
        "it is unknown whether run {number} was published: the response was lost and the store is unavailable"
    )]
    PublishUnknown {
        /// The run that may have been published.
        number: RunNumber,
        /// The error that prevented the check.
        #[source]
        source: loader_store::Error,
    },
    /// A store operation failed.
    #[error("cannot use the store")]
    Store(#[from] loader_store::Error),
    /// A bug in logferry or in a library.
    #[error("{what}")]
    Internal {
        /// A description of the failure.
        what: String,
        /// The library's error, if there is one.
        #[source]
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
}
