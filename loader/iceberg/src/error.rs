//! The errors of tables and catalogs.

use std::fmt::Display;

/// The result of this crate's calls.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed call.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The catalog did not do what it was asked. A commit may have happened even so.
    #[error("{problem}")]
    Catalog {
        /// The catalog and its failure.
        problem: String,
        /// The suggested fix.
        remedy: String,
    },
    /// The table uses something that logferry cannot handle.
    #[error("{problem}")]
    Unsupported {
        /// The reason.
        problem: String,
        /// The suggested fix.
        remedy: String,
    },
    /// A file of the table is missing or does not have its format.
    #[error("{uri}: {problem}")]
    Damaged {
        /// The file.
        uri: String,
        /// The fault in it.
        problem: String,
    },
    /// A store operation failed.
    #[error("cannot use the store")]
    Store(#[from] loader_store::Error),
}

impl Error {
    pub(crate) fn catalog(problem: impl Display, remedy: &str) -> Self {
        Self::Catalog {
            problem: problem.to_string(),
            remedy: remedy.to_owned(),
        }
    }

    pub(crate) fn unsupported(problem: String, remedy: &str) -> Self {
        Self::Unsupported {
            problem,
            remedy: remedy.to_owned(),
        }
    }

    pub(crate) fn damaged(uri: &str, problem: impl Display) -> Self {
        Self::Damaged {
            uri: uri.to_owned(),
            problem: problem.to_string(),
        }
    }

    /// Returns advice for the operator.
    #[must_use]
    pub fn remedy(&self) -> &str {
        match self {
            Self::Catalog { remedy, .. } | Self::Unsupported { remedy, .. } => remedy,
            Self::Damaged { .. } => {
                "run the command again if snapshots expired meanwhile; otherwise restore the file from a backup"
            }
            Self::Store(error) => error.remedy(),
        }
    }
}

impl From<loader_hive::Error> for Error {
    fn from(error: loader_hive::Error) -> Self {
        Self::catalog(&error, &error.remedy_for("iceberg", "catalog"))
    }
}
