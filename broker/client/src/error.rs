//! Client errors, classified by how the caller can react.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::{Message as _, ProduceRequest};
use broker_protocol::record;
use broker_protocol::sasl;

use crate::old_brokers::PRODUCE_WITH_ZSTD;
use crate::remedy;
use crate::sasl::SaslMechanism;
use crate::tls::TlsFault;

/// Result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A shared cause, so that one failure can be returned to every waiting caller.
pub type Cause = Arc<dyn std::error::Error + Send + Sync + 'static>;

/// The class of an error, which determines whether to retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The same call may succeed later; the client has already retried until its deadline.
    Retriable,
    /// The same call will fail again: the data is invalid or the peer misbehaves.
    Fatal,
    /// The request is malformed, is not allowed, or refers to something that does not exist.
    Caller,
}

/// Failure of an operation of this crate. Cheap to clone.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid.
    #[error("setting {field} {problem}")]
    InvalidConfig {
        /// Name of the setting.
        field: &'static str,
        /// The cause.
        problem: String,
    },
    /// No connection could be opened.
    #[error("cannot connect to {address}")]
    Unreachable {
        /// One address, or all that were tried.
        address: Arc<str>,
        /// The cause.
        source: Arc<io::Error>,
    },
    /// TLS failed, during the handshake or through a later alert from the broker.
    #[error("TLS connection to {address} failed: {fault}")]
    Tls {
        /// The broker.
        address: Arc<str>,
        /// The cause.
        fault: TlsFault,
        /// The error from the TLS library or the operating system.
        source: Option<Arc<io::Error>>,
    },
    /// The broker uses TLS, but the client is configured for plaintext.
    #[error("{address} uses TLS, but this client is configured for plaintext")]
    WantsTls {
        /// The broker.
        address: Arc<str>,
    },
    /// The peer is not a Kafka broker.
    #[error("{address} is an HTTP server, not a Kafka broker")]
    NotKafka {
        /// The peer's address.
        address: Arc<str>,
    },
    /// The broker rejected the credentials.
    #[error("{address} rejected authentication of {username} with {mechanism}: {message}")]
    NotAuthenticated {
        /// The broker.
        address: Arc<str>,
        /// The configured mechanism.
        mechanism: SaslMechanism,
        /// The configured username.
        username: Box<str>,
        /// The broker's error message.
        message: Box<str>,
    },
    /// The client has no Kerberos ticket for the broker.
    #[error("cannot log in to Kafka with GSSAPI")]
    Kerberos {
        /// The cause.
        source: Arc<broker_kerberos::Error>,
    },
    /// The file or command that gave an OAuth token earlier gives none now.
    #[error("cannot renew the OAuth token: {field} {problem}")]
    NoToken {
        /// The setting that names the file or command.
        field: &'static str,
        /// The problem.
        problem: String,
    },
    /// The broker does not know the SASL mechanism.
    #[error("{address} does not offer {mechanism} (offered: {offered})")]
    MechanismNotOffered {
        /// The broker.
        address: Arc<str>,
        /// The configured mechanism.
        mechanism: SaslMechanism,
        /// The mechanisms that the broker offers.
        offered: Box<str>,
    },
    /// The broker violated the SASL mechanism, or failed to prove that it knows the password.
    #[error("{address} failed to prove that it knows the password ({mechanism})")]
    Sasl {
        /// The broker.
        address: Arc<str>,
        /// The configured mechanism.
        mechanism: SaslMechanism,
        /// The cause.
        source: sasl::Fault,
    },
    /// The broker closed a new connection on the first request after the handshake, which suggests that it
    /// requires SASL or TLS. The outcome of the request is unknown.
    #[error("{address} closed the connection before its first response")]
    Unwelcome {
        /// The broker.
        address: Arc<str>,
        /// The I/O error, if any.
        source: Option<Arc<io::Error>>,
    },
    /// The connection closed before the response arrived. The outcome of the request is unknown.
    #[error("connection to {address} was closed before the response arrived")]
    Disconnected {
        /// The broker.
        address: Arc<str>,
        /// The I/O error, if any.
        source: Option<Arc<io::Error>>,
    },
    /// A single request timed out. Its outcome is unknown.
    #[error("{address} did not respond to {operation} within {after:?}")]
    NoAnswer {
        /// The broker.
        address: Arc<str>,
        /// Kafka's name of the request.
        operation: &'static str,
        /// The time that the client waited.
        after: Duration,
    },
    /// An operation was retried until its deadline.
    #[error("{operation}{} did not succeed within {after:?}", LocationText(topic.as_ref(), *partition, *offset))]
    Timeout {
        /// The operation that failed.
        operation: &'static str,
        /// Its topic.
        topic: Option<TopicName>,
        /// Its partition.
        partition: Option<i32>,
        /// The offset at which progress stopped.
        offset: Option<i64>,
        /// The time spent retrying.
        after: Duration,
        /// The error of the last attempt; `None` if it got a response but made no progress.
        source: Option<Box<Self>>,
    },
    /// The broker returned an error code.
    #[error("{operation}{} was rejected: {code}{}", LocationText(topic.as_ref(), *partition, None), DetailText(message.as_deref()))]
    Kafka {
        /// Kafka's name of the request.
        operation: &'static str,
        /// Kafka's error code.
        code: ErrorCode,
        /// The affected topic.
        topic: Option<TopicName>,
        /// The affected partition.
        partition: Option<i32>,
        /// The broker's error message.
        message: Option<String>,
    },
    /// The offset is not, or no longer, in the log.
    #[error(
        "offset {offset} of {topic}-{partition} is outside the log [{log_start_offset}, {log_end_offset})"
    )]
    OffsetOutOfRange {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
        /// The requested offset.
        offset: i64,
        /// First offset the broker has.
        log_start_offset: i64,
        /// The broker's high watermark (exclusive).
        log_end_offset: i64,
    },
    /// No such topic.
    #[error("topic {topic} does not exist")]
    UnknownTopic {
        /// Its name.
        topic: TopicName,
    },
    /// The topic has no such partition.
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition {
        /// The topic.
        topic: TopicName,
        /// The requested partition.
        partition: i32,
    },
    /// The topic was deleted and recreated while it was being read.
    #[error("topic {topic} was deleted and recreated while in use")]
    TopicReplaced {
        /// Its name.
        topic: TopicName,
    },
    /// The partition had no leader until the deadline.
    #[error("{topic}-{partition} has no leader")]
    NoLeader {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
    },
    /// A batch is corrupt.
    #[error("record batch at offset {offset} of {topic}-{partition} is corrupt")]
    CorruptBatch {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
        /// Base offset of the batch, or the position it was found at.
        offset: i64,
        /// The cause.
        source: BatchFault,
    },
    /// A batch is larger than the client may hold.
    #[error(
        "record batch at offset {offset} of {topic}-{partition} is {size} bytes, exceeding the limit of {cap}"
    )]
    BatchTooLarge {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
        /// The position at which the batch was found.
        offset: i64,
        /// Size of the batch, or of the response around it if that was already too large to read.
        size: usize,
        /// The configured limit.
        cap: usize,
    },
    /// A record to be produced is too large.
    #[error("record of {size} bytes for topic {topic} is too large{}", LimitText(*cap))]
    RecordTooLarge {
        /// The topic.
        topic: TopicName,
        /// Size of the record before compression.
        size: usize,
        /// The producer's limit; `None` if the broker rejected the record.
        cap: Option<usize>,
    },
    /// The broker lacks an API, or every version of it that this client can use.
    #[error("{address} does not offer {api} in a usable version (offered: {}, usable: {}-{})", OfferedText(*offered), usable.0, usable.1)]
    UnsupportedApi {
        /// The broker.
        address: Arc<str>,
        /// Kafka's name of the request.
        api: &'static str,
        /// Lowest and highest version offered.
        offered: Option<(i16, i16)>,
        /// Lowest and highest version this client can use.
        usable: (i16, i16),
    },
    /// The broker is older than any supported Apache Kafka.
    #[error("{address} is older than Apache Kafka 2.0, the oldest supported version")]
    BrokerTooOld {
        /// The broker.
        address: Arc<str>,
    },
    /// A response exceeds the client's size limit.
    #[error("{address} sent a response of {size} bytes, exceeding the limit of {cap}")]
    ResponseTooLarge {
        /// The broker.
        address: Arc<str>,
        /// Announced size.
        size: usize,
        /// The configured limit.
        cap: usize,
    },
    /// The peer violated the protocol, or a request could not be encoded.
    #[error("protocol error on the connection to {address}")]
    Protocol {
        /// The broker.
        address: Arc<str>,
        /// The cause.
        source: Cause,
    },
    /// A response was lost, and the broker no longer remembers whether it has the batch. Resending could
    /// duplicate its records.
    #[error("cannot determine whether the records were appended to {topic}-{partition}")]
    OutcomeUnknown {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
        /// The broker's error for the retried batch.
        source: Box<Self>,
    },
    /// A batch to be produced cannot be encoded.
    #[error("records for topic {topic} cannot be encoded")]
    Unencodable {
        /// The topic.
        topic: TopicName,
        /// The cause.
        source: Arc<record::Error>,
    },
    /// A consumer lost its partitions before it could commit.
    #[error(
        "cannot commit offsets: group {group} has reassigned this consumer's partitions ({code})"
    )]
    PartitionsLost {
        /// The group.
        group: String,
        /// The coordinator's answer to the commit.
        code: ErrorCode,
    },
    /// The client or producer was closed while the operation was in progress.
    #[error("the client was closed while the operation was in progress")]
    Closed,
}

/// The reason that a batch is corrupt.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum BatchFault {
    /// It does not parse, or its CRC does not match.
    #[error(transparent)]
    Record(Arc<record::Error>),
    /// It overlaps the batch before it.
    #[error("it starts at {found}, but the batch before it ended at {expected}")]
    OutOfOrder {
        /// The end offset of the previous batch.
        expected: i64,
        /// Base offset found.
        found: i64,
    },
}

impl From<record::Error> for BatchFault {
    fn from(error: record::Error) -> Self {
        Self::Record(Arc::new(error))
    }
}

impl Error {
    /// Returns the class of this error, which determines whether to retry.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Unreachable { .. }
            | Self::Disconnected { .. }
            | Self::Unwelcome { .. }
            | Self::NoAnswer { .. }
            | Self::Timeout { .. }
            | Self::NoLeader { .. }
            | Self::NoToken { .. }
            | Self::Tls {
                fault: TlsFault::Closed,
                ..
            } => ErrorKind::Retriable,
            Self::Kafka { code, .. } if code.retriable() => ErrorKind::Retriable,
            Self::Kerberos { source } if source.may_pass() => ErrorKind::Retriable,
            Self::Kafka { .. }
            | Self::Kerberos { .. }
            | Self::InvalidConfig { .. }
            | Self::Tls { .. }
            | Self::WantsTls { .. }
            | Self::NotKafka { .. }
            | Self::NotAuthenticated { .. }
            | Self::MechanismNotOffered { .. }
            | Self::OffsetOutOfRange { .. }
            | Self::UnknownTopic { .. }
            | Self::UnknownPartition { .. }
            | Self::RecordTooLarge { .. }
            | Self::UnsupportedApi { .. }
            | Self::BrokerTooOld { .. }
            | Self::Unencodable { .. }
            | Self::PartitionsLost { .. }
            | Self::Closed => ErrorKind::Caller,
            Self::TopicReplaced { .. }
            | Self::CorruptBatch { .. }
            | Self::BatchTooLarge { .. }
            | Self::ResponseTooLarge { .. }
            | Self::Sasl { .. }
            | Self::OutcomeUnknown { .. }
            | Self::Protocol { .. } => ErrorKind::Fatal,
        }
    }

    /// Returns the Kafka error code of this error, or of the last cause of a timeout.
    pub fn code(&self) -> Option<ErrorCode> {
        if let Self::Kafka { code, .. } = self.root() {
            Some(*code)
        } else {
            None
        }
    }

    /// Returns true if the principal may not make the request, or the cluster does not have it.
    #[doc(hidden)]
    pub fn is_denied(&self) -> bool {
        use ErrorCode::{
            ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed,
        };
        matches!(self.root(), Self::UnsupportedApi { .. })
            || matches!(
                self.code(),
                Some(
                    TopicAuthorizationFailed
                        | GroupAuthorizationFailed
                        | ClusterAuthorizationFailed
                )
            )
    }

    /// The last cause of a timeout, or the error itself.
    pub fn root(&self) -> &Self {
        if let Self::Timeout {
            source: Some(source),
            ..
        } = self
        {
            source.root()
        } else {
            self
        }
    }

    /// Returns one sentence of advice for the operator.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::InvalidConfig { .. } => "correct the setting",
            Self::Unreachable { .. } | Self::Disconnected { .. } | Self::NoAnswer { .. } => {
                "check that the broker is running and that its advertised address is reachable from this host"
            }
            Self::Tls { fault, .. } => fault.remedy(),
            Self::NotKafka { .. } => "use the address of a broker's Kafka listener",
            Self::WantsTls { .. } => {
                "set tls, or use the address of the broker's plaintext listener"
            }
            Self::NotAuthenticated { mechanism, .. } => mechanism.remedy(),
            Self::Kerberos { source } => source.remedy(),
            Self::NoToken { .. } => "check the program that provides the token",
            Self::MechanismNotOffered { .. } => "set sasl.mechanism to one that the broker offers",
            Self::Sasl { .. } => {
                "check that the address belongs to your broker: another server may be impersonating it"
            }
            Self::Unwelcome { .. } => {
                "check that the broker is running; if this listener requires TLS or SASL, set tls or set sasl"
            }
            Self::Timeout {
                source: Some(source),
                ..
            } => source.remedy(),
            Self::Timeout { source: None, .. } => "check the partition's leader and its log",
            Self::Kafka { code, .. } => remedy::of(*code),
            Self::OffsetOutOfRange { .. } => {
                "retention, deletion or truncation removed the offset; start from an offset within the log"
            }
            Self::UnknownTopic { .. } | Self::UnknownPartition { .. } => {
                "check the name and the number of partitions with `logferry topics`; `logferry topics create` makes a new topic"
            }
            Self::TopicReplaced { .. } => "start over with the new topic",
            Self::NoLeader { .. } => {
                "restart a broker that has a replica; on a single node, check the broker's log: the partition's directory \
                 or disk may have failed"
            }
            Self::CorruptBatch { .. } => "check the broker's disk and log; restore the replica",
            Self::BatchTooLarge { .. } | Self::ResponseTooLarge { .. } => {
                "raise max_batch_bytes if the machine has enough memory"
            }
            Self::RecordTooLarge { .. } => {
                "raise the topic's max.message.bytes, or send smaller records"
            }
            Self::OutcomeUnknown { .. } => {
                "look for the records at the end of the partition, and resend any that are missing"
            }
            Self::Unencodable { .. } => "send smaller records, or check the compression codec",
            Self::UnsupportedApi {
                api: ProduceRequest::NAME,
                offered: Some(_),
                usable: (PRODUCE_WITH_ZSTD, _),
                ..
            } => "choose another compression: zstd needs Apache Kafka 2.1 or later",
            Self::UnsupportedApi { .. } => {
                "use a broker that supports this API; check that the port is not a KRaft controller's"
            }
            Self::BrokerTooOld { .. } => "upgrade the cluster to Apache Kafka 2.0 or later",
            Self::Protocol { .. } => "check that the address belongs to a Kafka broker",
            Self::PartitionsLost { .. } => {
                "expect the next owner to repeat the records since the last commit; raise the session timeout if this recurs"
            }
            Self::Closed => "flush before dropping the producer",
        }
    }

    /// Returns true if the cached leader or coordinator is probably stale.
    pub(crate) fn wants_refresh(&self) -> bool {
        if let Self::Kafka { code, .. } = self {
            // An epoch unknown to the broker may belong to an earlier topic with the same name.
            return code.refreshes_metadata() || *code == ErrorCode::UnknownLeaderEpoch;
        }
        matches!(
            self,
            Self::Unreachable { .. }
                | Self::Disconnected { .. }
                | Self::Unwelcome { .. }
                | Self::Tls { .. }
                | Self::NoAnswer { .. }
                | Self::NoLeader { .. }
                | Self::UnknownTopic { .. }
                | Self::UnknownPartition { .. }
        )
    }

    /// Returns true if the cause may be that the broker's metadata lags.
    pub(crate) fn may_lag(&self) -> bool {
        matches!(
            self,
            Self::UnknownTopic { .. } | Self::UnknownPartition { .. }
        )
    }
}

/// " of topic-partition at offset n", as far as known.
struct LocationText<'a>(Option<&'a TopicName>, Option<i32>, Option<i64>);

impl fmt::Display for LocationText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0, self.1) {
            (Some(topic), Some(partition)) => write!(f, " of {topic}-{partition}")?,
            (Some(topic), None) => write!(f, " of {topic}")?,
            (None, _) => {}
        }
        match self.2 {
            Some(offset) => write!(f, " at offset {offset}"),
            None => Ok(()),
        }
    }
}

struct DetailText<'a>(Option<&'a str>);

impl fmt::Display for DetailText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(text) if !text.is_empty() => write!(f, " ({text})"),
            _ => Ok(()),
        }
    }
}

struct LimitText(Option<usize>);

impl fmt::Display for LimitText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(cap) => write!(f, ": the limit is {cap}"),
            None => f.write_str(" for the broker"),
        }
    }
}

struct OfferedText(Option<(i16, i16)>);

impl fmt::Display for OfferedText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some((min, max)) => write!(f, "{min}-{max}"),
            None => f.write_str("none"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic() -> TopicName {
        TopicName::new("orders").unwrap()
    }

    #[test]
    fn timeout_names_the_place_and_carries_the_cause() {
        let last = Error::NoLeader {
            topic: topic(),
            partition: 3,
        };
        let error = Error::Timeout {
            operation: "Fetch",
            topic: Some(topic()),
            partition: Some(3),
            offset: Some(17),
            after: Duration::from_secs(60),
            source: Some(Box::new(last)),
        };
        assert_eq!(
            error.to_string(),
            "Fetch of orders-3 at offset 17 did not succeed within 60s"
        );
        let cause = std::error::Error::source(&error).expect("cause");
        assert_eq!(cause.to_string(), "orders-3 has no leader");
        assert!(matches!(error.root(), Error::NoLeader { partition: 3, .. }));
    }

    #[test]
    fn error_stays_small_enough_to_return() {
        assert!(size_of::<Error>() <= 120, "{}", size_of::<Error>());
    }
}
