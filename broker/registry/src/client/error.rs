//! The errors of a registry client.

use std::path::PathBuf;

/// The reason that a lookup has no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The settings are incomplete or contradict each other.
    #[error("invalid registry settings: {0}")]
    Config(String),
    /// A schema file cannot be used.
    #[error("cannot use the schema file {}: {problem}", path.display())]
    File {
        /// The file or its directory.
        path: PathBuf,
        /// The cause.
        problem: String,
    },
    /// A subject has no usable schema of the wanted version.
    #[error("cannot use the subject `{subject}`: {problem}")]
    Subject {
        /// The subject.
        subject: String,
        /// The cause.
        problem: String,
    },
    /// The registry did not answer, or answered that it cannot now.
    #[error("the schema registry is unavailable: {url}: {problem}")]
    Unavailable {
        /// The last request.
        url: String,
        /// Its failure.
        problem: String,
    },
    /// The TLS handshake was refused by either side.
    #[error("cannot secure the connection to the schema registry: {url}: {problem}")]
    Tls {
        /// The request.
        url: String,
        /// The cause.
        problem: String,
    },
    /// The registry wants other credentials.
    #[error("the schema registry denies access: {url}: {status}")]
    Denied {
        /// The request.
        url: String,
        /// 401 or 403, with its phrase.
        status: String,
    },
    /// The registry refuses a request, for example an incompatible schema.
    #[error("the schema registry refuses the request: {url}: {message}")]
    Refused {
        /// The request.
        url: String,
        /// The registry's reason.
        message: String,
    },
    /// Something other than a registry answered.
    #[error("the answer does not come from a schema registry: {url}: {found}")]
    Foreign {
        /// The request.
        url: String,
        /// The status and the kind of the body.
        found: String,
    },
    /// The answer is too large to be a schema.
    #[error("the schema registry's answer exceeds the limit for a schema, 4 MiB: {url}")]
    TooLarge {
        /// The request.
        url: String,
    },
}

impl Error {
    /// Returns true if the caller's own settings or input are at fault, and not the registry or the way to it.
    #[must_use]
    pub const fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::Config(_)
                | Self::File { .. }
                | Self::Subject { .. }
                | Self::Refused { .. }
                | Self::TooLarge { .. }
        )
    }

    /// Returns advice for the operator.
    #[must_use]
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::Config(_) => "correct the registry's settings; see `logferry docs avro`",
            Self::File { .. } => {
                "correct the file or its path; a schema file holds one schema in the language of the format"
            }
            Self::Subject { .. } => {
                "check the name and the version; `logferry subjects` lists the subjects"
            }
            Self::Unavailable { .. } => {
                "check the registry's `url` or --registry, and that the registry is running; to work without it, put the schemas into its `directory`"
            }
            Self::Tls { .. } => {
                "check that the `url` is a TLS port, and set the registry's `tls.ca_file` to its CA"
            }
            Self::Denied { .. } => "check the registry's `username` and password, or its token",
            Self::Refused { .. } | Self::TooLarge { .. } => {
                "correct the schema, or change the subject's compatibility level"
            }
            Self::Foreign { .. } => {
                "check the registry's `url` and `kind`; a proxy or a login page may be answering in its place"
            }
        }
    }
}
