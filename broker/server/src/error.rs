//! Errors that prevent the broker from starting, serving or stopping cleanly. Failed requests get Kafka error
//! codes in their responses instead.

use std::{
    io,
    path::{Path, PathBuf},
};

use broker_log::TopicPartition;

use self::cluster::ClusterError;
pub use self::data_dir::DataDirError;

pub(crate) mod change;
pub(crate) mod cluster;
mod data_dir;

/// A failure to start, run or stop the broker.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration is invalid.
    #[error("invalid broker configuration: {}", join(problems))]
    Config {
        /// All validation errors.
        problems: Vec<Problem>,
    },
    /// The listener could not be opened.
    #[error("cannot listen on {address} ({key})")]
    Listen {
        /// The setting with the address.
        key: String,
        /// The configured address.
        address: String,
        /// The OS error.
        #[source]
        source: io::Error,
    },
    /// A file of certificates, keys or users cannot be used.
    #[error("cannot use {}", path.display())]
    Security {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: FileFault,
    },
    /// The logs could not be opened, flushed or closed.
    #[error("cannot use the logs in {}", path.display())]
    Logs {
        /// The data directory.
        path: PathBuf,
        /// The log's error.
        #[source]
        source: Box<broker_log::Error>,
    },
    /// A metadata file could not be read or written.
    #[error("cannot {operation} {}", path.display())]
    File {
        /// `read`, `write` or `inspect`.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The OS error.
        #[source]
        source: io::Error,
    },
    /// A metadata file is corrupt or has an unsupported format.
    #[error(
        "{} is not usable: {reason}; restore it from a backup, or start with an empty directory",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The problem with its content.
        reason: String,
    },
    /// An internal error. The logs are in the same state as after a kill.
    #[error(
        "{operation} failed with an internal error; restart the broker to recover the logs, and report this bug"
    )]
    Internal {
        /// The operation that failed.
        operation: &'static str,
    },
    /// The data directory belongs to a broker with another id.
    #[error("{} belongs to node {stored}, not to node {configured}; correct node_id", path.display())]
    OtherNode {
        /// The file that holds the id.
        path: PathBuf,
        /// The id in the file.
        stored: i32,
        /// The id in the configuration.
        configured: i32,
    },
    /// The directory has records of a partition that the metadata does not know.
    #[error(
        "{} holds records of {partition}, which topics.json does not list; restore that file from a backup, or move the \
         partition's directory away", path.display()
    )]
    UnknownPartition {
        /// The data directory.
        path: PathBuf,
        /// The partition.
        partition: TopicPartition,
    },
    /// The open file limit is too low.
    #[error(
        "the limit of {limit} open files is too low: at least {needed} are required; raise it (LimitNOFILE, \
         ulimit -n)"
    )]
    Descriptors {
        /// The current limit.
        limit: u64,
        /// The minimum required.
        needed: u64,
    },
    /// All partitions have failed.
    #[error(
        "every partition in {} is offline after disk failures ({partitions}); check the disk, then restart the \
         broker to recover the logs", path.display()
    )]
    AllOffline {
        /// The data directory.
        path: PathBuf,
        /// The number of partitions.
        partitions: usize,
    },
    /// The broker cannot enter or stay in its cluster.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The data directories do not fit together.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The keytab or the Kerberos library cannot be used.
    #[error("cannot use [broker.kerberos]")]
    Kerberos(#[source] Box<broker_kerberos::Error>),
    /// The topic to create already exists.
    #[error("topic {topic} already exists")]
    TopicExists {
        /// Its name.
        topic: String,
    },
    /// The topic to change does not exist.
    #[error("topic {topic} does not exist")]
    NoSuchTopic {
        /// Its name.
        topic: String,
    },
}

impl Error {
    pub(crate) fn file(operation: &'static str, path: &Path, source: io::Error) -> Self {
        Self::File {
            operation,
            path: path.to_owned(),
            source,
        }
    }

    pub(crate) fn logs(path: &Path, source: broker_log::Error) -> Self {
        Self::Logs {
            path: path.to_owned(),
            source: Box::new(source),
        }
    }

    /// Returns true if a metadata file could not be written because the disk is full.
    pub(crate) fn is_full_disk(&self) -> bool {
        let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
        matches!(self, Self::File { source, .. } if full.contains(&source.kind()))
    }

    /// Returns advice for the operator, if the message does not include it.
    pub fn remedy(&self) -> Option<String> {
        match self {
            Self::Listen {
                key,
                address,
                source,
            } => Some(remedy_of_listening(key, address, source)),
            Self::Kerberos(source) => Some(source.remedy().to_owned()),
            Self::Security { .. } => Some(
                "correct the file, or the key under [broker.tls] or [broker.sasl] that names it"
                    .to_owned(),
            ),
            Self::Logs { path, source } if matches!(**source, broker_log::Error::InUse { .. }) => {
                let path = path.display();
                Some(format!(
                    "stop the other broker (`fuser -v {path}/.lock` shows its process), or set another data_dir"
                ))
            }
            Self::Logs { path, .. } | Self::File { path, .. } => {
                Some(remedy_of_place(path, self.unusable_place()?))
            }
            Self::Config { .. }
            | Self::Damaged { .. }
            | Self::Internal { .. }
            | Self::OtherNode { .. }
            | Self::UnknownPartition { .. }
            | Self::Descriptors { .. }
            | Self::AllOffline { .. }
            | Self::Cluster(_)
            | Self::DataDir(_)
            | Self::TopicExists { .. }
            | Self::NoSuchTopic { .. } => None,
        }
    }

    /// Returns the error kind if `data_dir` is not a directory that this user can use. That is a
    /// configuration error, which a restart does not fix.
    fn unusable_place(&self) -> Option<io::ErrorKind> {
        let source = if let Self::Logs { source, .. } = self
            && let broker_log::Error::Io { source, .. } = &**source
        {
            source
        } else if let Self::File { source, .. } = self {
            source
        } else {
            return None;
        };
        let kind = source.kind();
        let settled = matches!(
            kind,
            io::ErrorKind::PermissionDenied
                | io::ErrorKind::ReadOnlyFilesystem
                | io::ErrorKind::NotADirectory
                | io::ErrorKind::AlreadyExists
        );
        settled.then_some(kind)
    }

    /// Classifies the error, which shows whether a retry can help.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Config { .. } | Self::OtherNode { .. } | Self::Security { .. } => Kind::Caller,
            Self::TopicExists { .. } | Self::NoSuchTopic { .. } => Kind::Caller,
            Self::Cluster(error) => error.kind(),
            Self::Descriptors { .. } | Self::DataDir(_) | Self::Kerberos(_) => Kind::Caller,
            Self::Listen { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Kind::Caller
            }
            Self::Listen { .. } => Kind::Retriable,
            Self::Logs { .. } | Self::File { .. } if self.unusable_place().is_some() => {
                Kind::Caller
            }
            Self::Logs { source, .. } => match source.kind() {
                broker_log::ErrorKind::Retriable => Kind::Retriable,
                broker_log::ErrorKind::Fatal => Kind::Fatal,
                broker_log::ErrorKind::Caller => Kind::Caller,
            },
            Self::AllOffline { .. } | Self::Internal { .. } => Kind::Fatal,
            Self::File { .. } | Self::Damaged { .. } | Self::UnknownPartition { .. } => Kind::Fatal,
        }
    }
}

/// Classes of [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// May succeed later without a change.
    Retriable,
    /// An operator must check the disk or the files.
    Fatal,
    /// The configuration or the request is at fault.
    Caller,
}

fn remedy_of_place(path: &Path, kind: io::ErrorKind) -> String {
    let place = path.display();
    if kind == io::ErrorKind::PermissionDenied {
        return format!(
            "give the broker's user read and write access to all of data_dir (`ls -ld {place}` shows the owner, \
             `chown -R` changes it), or set another data_dir"
        );
    }
    if kind == io::ErrorKind::ReadOnlyFilesystem {
        return format!(
            "mount the file system of {place} read-write, add it to ReadWritePaths in the systemd unit, or set \
             another data_dir"
        );
    }
    format!(
        "data_dir must be a directory, but {place} or one of its parents is a file: move the file away, or set \
         another data_dir"
    )
}

fn remedy_of_listening(key: &str, address: &str, source: &io::Error) -> String {
    let port = address.rsplit(':').next().unwrap_or_default();
    let kind = source.kind();
    if kind == io::ErrorKind::AddrInUse {
        return format!(
            "stop the process that uses the port (`ss -ltnp 'sport = :{port}'` shows it), or set another port in \
             {key}"
        );
    }
    if kind == io::ErrorKind::PermissionDenied {
        return format!(
            "grant CAP_NET_BIND_SERVICE for a port below 1024 (AmbientCapabilities and CapabilityBoundingSet in \
             the systemd unit), or set another port in {key}"
        );
    }
    if kind == io::ErrorKind::AddrNotAvailable {
        return format!(
            "set {key} to an address of this machine (`ip addr` lists them), or to 0.0.0.0:{port} for all"
        );
    }
    format!("set {key} to a free address of this machine")
}

fn join(problems: &[Problem]) -> String {
    problems
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("; ")
}

/// One validation error in a [`BrokerConfig`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {what}")]
#[non_exhaustive]
pub struct Problem {
    /// The field at fault, spelt as in the file.
    pub key: &'static str,
    /// The problem with the value, and the expected value.
    pub what: String,
}

impl Problem {
    /// Returns a problem for each check that is false.
    pub(crate) fn of_checks(
        checks: impl IntoIterator<Item = (bool, &'static str, &'static str)>,
    ) -> Vec<Self> {
        let wrong = checks.into_iter().filter(|(ok, ..)| !ok);
        wrong
            .map(|(_, key, what)| Self {
                key,
                what: what.to_owned(),
            })
            .collect()
    }
}

/// The reason that a certificate, key or users file is unusable. Never includes the file's content.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileFault {
    /// It cannot be read.
    #[error("it cannot be read")]
    Unreadable(#[source] io::Error),
    /// A PEM section is malformed.
    #[error("it contains a malformed PEM section")]
    NotPem,
    /// It has no certificate.
    #[error("it contains no certificate")]
    NoCertificate,
    /// It has no private key.
    #[error("it contains no private key (PKCS#8, PKCS#1 or SEC1)")]
    NoKey,
    /// The private key does not match the certificate.
    #[error("key_file does not match certificate_file")]
    OtherKey,
    /// The first certificate is X.509 version 1. The broker no longer refuses that.
    #[error("it is X.509 version 1; version 3 with subjectAltName is needed")]
    Version1,
    /// Certificate, key or authority cannot be used.
    #[error("it cannot be used for TLS")]
    Tls(#[source] tokio_rustls::rustls::Error),
    /// The client CA certificates are unusable. The broker reports that as [`Self::Tls`] instead.
    #[error("it cannot be used to verify clients: {0}")]
    ClientCa(String),
    /// A line is not a valid user entry.
    #[error("line {line}: {what}")]
    Line {
        /// The line number, from 1.
        line: usize,
        /// The problem, without the line's content.
        what: String,
    },
    /// The OS cannot supply random bytes for salts.
    #[error("cannot get random bytes from the operating system")]
    NoRandom,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_that_no_start_makes_right_is_the_configurations_fault() {
        let logs = |kind: io::ErrorKind| {
            let source = broker_log::Error::Io {
                operation: "lock",
                path: PathBuf::from("/data/.lock"),
                source: kind.into(),
            };
            Error::logs(Path::new("/data"), source)
        };
        for (kind, part) in [
            (io::ErrorKind::NotADirectory, "must be a directory"),
            (io::ErrorKind::PermissionDenied, "chown"),
            (io::ErrorKind::ReadOnlyFilesystem, "read-write"),
        ] {
            let error = logs(kind);
            assert_eq!(error.kind(), Kind::Caller);
            let remedy = error.remedy().unwrap();
            assert!(
                remedy.contains(part) && remedy.contains("data_dir"),
                "{remedy}"
            );
        }
        assert_eq!(logs(io::ErrorKind::Other).kind(), Kind::Fatal);
        let path = PathBuf::from("/data");
        let in_use = Error::logs(&path.clone(), broker_log::Error::InUse { path });
        assert!(in_use.remedy().unwrap().contains("fuser -v /data/.lock"));
    }
}
