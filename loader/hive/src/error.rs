//! The errors of the Metastore's client.

/// A failed call. A change may have happened even so, which is why every call can be repeated.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No Metastore accepted a connection.
    #[error("cannot connect to the Metastore at {address}: {cause}")]
    Unreachable {
        /// `host:port`.
        address: String,
        /// The cause.
        cause: String,
    },
    /// The response is late, incomplete or not Thrift.
    #[error("no usable response to {call} from the Metastore at {address}: {cause}")]
    NoResponse {
        /// `host:port`.
        address: String,
        /// The method.
        call: &'static str,
        /// The cause.
        cause: String,
    },
    /// Kerberos failed.
    #[error("cannot log in to the Metastore at {address}: {cause}")]
    Login {
        /// `host:port`.
        address: String,
        /// The cause.
        cause: String,
        /// The suggested fix.
        remedy: String,
    },
    /// One call cannot carry this many partitions.
    #[error("{partitions} partitions with their columns exceed the 64 MiB of one call")]
    TooLarge {
        /// The number of partitions.
        partitions: usize,
    },
    /// Another writer holds the table's lock for longer than the timeout.
    #[error("the table {table} stays locked by another writer")]
    Locked {
        /// The table.
        table: String,
    },
    /// The Metastore threw an exception.
    #[error("the Metastore refused {call}: {message}")]
    Refused {
        /// The method.
        call: &'static str,
        /// The exception's position in the method's `throws` list; 0 for an undeclared one.
        exception: i16,
        /// Its message.
        message: String,
    },
}

impl Error {
    /// Returns [`Self::remedy`] for a job whose table `section` has the Metastore's address under `address_key`.
    #[must_use]
    pub fn remedy_for(&self, section: &str, address_key: &str) -> String {
        let remedy = self
            .remedy()
            .replace("`hive.metastore`", &format!("`hive.{address_key}`"));
        remedy.replace("`hive.", &format!("`{section}."))
    }

    /// Returns advice for the operator.
    #[must_use]
    pub fn remedy(&self) -> &str {
        match self {
            Self::Unreachable { .. } => "check `hive.metastore`, and that the Metastore is running",
            Self::NoResponse { .. } => {
                "set `hive.principal` if the Metastore uses SASL, and only then; raise `hive.timeout` if it is slow"
            }
            Self::TooLarge { .. } => {
                "register this run with `msck repair table`, and set `limits.max_offsets_per_partition` for smaller runs"
            }
            Self::Login { remedy, .. } => remedy,
            Self::Locked { .. } => {
                "try again; logferry removes its own locks after five minutes, and Hive's `show locks` names other holders"
            }
            Self::Refused { call: "lock", .. } => {
                "if this Metastore has no lock tables and is Hive 4, set the table's property `engine.hive.lock-enabled` to false"
            }
            Self::Refused { message, .. } if message.contains("No FileSystem for scheme") => {
                "write `output.dataset` and `iceberg.location` with s3a://, and give the Metastore Hadoop's S3A"
            }
            Self::Refused { .. } => {
                "check this user's rights on the table and its location; see the Metastore's log"
            }
        }
    }
}
