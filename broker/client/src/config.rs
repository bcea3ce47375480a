//! Settings of a client and of a producer, with the Kafka property each mirrors.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use broker_protocol::record::Compression;

use crate::error::{Error, Result};
use crate::sasl::SaslConfig;
use crate::tls::TlsConfig;

/// Settings of a [`Client`](crate::Client). Sizes are bytes.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// The bootstrap brokers, each `host:port` or `[v6]:port` (`bootstrap.servers`).
    pub bootstrap: Vec<String>,
    /// Name the broker logs for this client (`client.id`).
    pub client_id: String,
    /// TLS settings; `None` for plaintext (`security.protocol`).
    pub tls: Option<TlsConfig>,
    /// SASL credentials; `None` for listeners without SASL (`security.protocol`).
    pub sasl: Option<SaslConfig>,
    /// The timeout for opening a connection, including TLS, SASL and the handshake. Default: 10 s.
    pub connect_timeout: Duration,
    /// The timeout for one response (`request.timeout.ms`). Default: 30 s. A long poll adds
    /// [`fetch_max_wait`](Self::fetch_max_wait).
    pub request_timeout: Duration,
    /// The time to retry an operation before it fails with its last cause (`default.api.timeout.ms`).
    /// Default: 60 s.
    pub retry_deadline: Duration,
    /// The initial retry delay, which grows by a factor of two, with jitter (`retry.backoff.ms`). Default:
    /// 100 ms.
    pub retry_backoff: Duration,
    /// The maximum retry delay, before jitter (`retry.backoff.max.ms`). Default: 1 s.
    pub retry_backoff_max: Duration,
    /// The time to retry an unknown topic or partition, because metadata lags after creation. Default: 3 s.
    pub unknown_topic_grace: Duration,
    /// The age at which cached metadata is refreshed (`metadata.max.age.ms`). Default: 5 min.
    pub metadata_max_age: Duration,
    /// The size limit of a fetch response (`fetch.max.bytes`). Default: 50 MiB.
    pub fetch_max_bytes: usize,
    /// The size limit per partition in a fetch response (`max.partition.fetch.bytes`). Default: 32 MiB. Only a
    /// distant broker is asked for more than 2 MiB. The first batch is returned in full even if it is larger.
    pub fetch_partition_max_bytes: usize,
    /// The time that the broker may delay an empty response (`fetch.max.wait.ms`). Default: 500 ms.
    pub fetch_max_wait: Duration,
    /// The size limit of a batch. A larger batch is an error and is never skipped. Default: 64 MiB.
    pub max_batch_bytes: usize,
    /// The size of each range's prefetch buffer. Default: 16 MiB.
    pub prefetch_bytes: usize,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            bootstrap: Vec::new(),
            client_id: "logferry".to_owned(),
            tls: None,
            sasl: None,
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            retry_deadline: Duration::from_secs(60),
            retry_backoff: Duration::from_millis(100),
            retry_backoff_max: Duration::from_secs(1),
            unknown_topic_grace: Duration::from_secs(3),
            metadata_max_age: Duration::from_secs(300),
            fetch_max_bytes: 50 << 20,
            fetch_partition_max_bytes: 32 << 20,
            fetch_max_wait: Duration::from_millis(500),
            max_batch_bytes: 64 << 20,
            prefetch_bytes: 16 << 20,
        }
    }
}

/// The allowance for everything in a response other than record batches.
const RESPONSE_OVERHEAD_BYTES: usize = 1 << 20;

impl ClientConfig {
    /// The defaults, for a comma separated list of `host:port`.
    pub fn new(bootstrap: &str) -> Self {
        let bootstrap = bootstrap
            .split(',')
            .map(str::trim)
            .filter(|address| !address.is_empty())
            .map(str::to_owned)
            .collect();
        Self {
            bootstrap,
            ..Self::default()
        }
    }

    /// Validates the settings without contacting a broker.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`] names the first invalid setting.
    pub fn validate(&self) -> Result<()> {
        if self.bootstrap.is_empty() {
            return Err(invalid(
                "bootstrap",
                "is empty; specify at least one host:port",
            ));
        }
        // A password may contain the separator, so no entry is repeated if any has a login.
        if self.bootstrap.iter().any(|address| address.contains('@')) {
            return Err(invalid(
                "bootstrap",
                "has a login before an `@`; give only host:port, and put the user and the password into `sasl`",
            ));
        }
        for address in &self.bootstrap {
            if self.tls.is_none() && address.to_uppercase().contains("SSL://") {
                return Err(invalid(
                    "bootstrap",
                    &format!("{address:?} needs `tls`, or a `security.protocol` with SSL"),
                ));
            }
            if split_address(address).is_none() {
                return Err(invalid(
                    "bootstrap",
                    &format!("{address:?} is not host:port"),
                ));
            }
        }
        let durations = [
            ("connect_timeout", self.connect_timeout),
            ("request_timeout", self.request_timeout),
            ("retry_backoff", self.retry_backoff),
        ];
        for (field, duration) in durations {
            if duration.is_zero() {
                return Err(invalid(field, "is zero"));
            }
        }
        let sizes = [
            ("fetch_max_bytes", self.fetch_max_bytes),
            ("fetch_partition_max_bytes", self.fetch_partition_max_bytes),
            ("max_batch_bytes", self.max_batch_bytes),
            ("prefetch_bytes", self.prefetch_bytes),
        ];
        for (field, size) in sizes {
            if size == 0 || size > i32::MAX as usize - RESPONSE_OVERHEAD_BYTES {
                return Err(invalid(field, "is zero or too large for a 32-bit size"));
            }
        }
        Ok(())
    }

    /// The largest response this client reads.
    pub(crate) fn max_response_bytes(&self) -> usize {
        self.fetch_max_bytes
            .max(self.max_batch_bytes)
            .saturating_add(RESPONSE_OVERHEAD_BYTES)
    }
}

fn invalid(field: &'static str, problem: &str) -> Error {
    Error::InvalidConfig {
        field,
        problem: problem.to_owned(),
    }
}

/// Splits `host:port` or `[v6]:port`. Like Kafka's Java client, it ignores a protocol before them.
pub(crate) fn split_address(address: &str) -> Option<(&str, u16)> {
    let is_protocol = |name: &str| {
        ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]
            .iter()
            .any(|own| name.eq_ignore_ascii_case(own))
    };
    let address = address
        .split_once("://")
        .filter(|(name, _)| is_protocol(name))
        .map_or(address, |(_, rest)| rest);
    let (host, port) = address.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    if host.is_empty() {
        return None;
    }
    Some((host, port.parse().ok()?))
}

/// The inverse of [`split_address`].
pub(crate) fn join_address(host: &str, port: i32) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// The replicas that must have a batch before the broker acknowledges it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acks {
    /// All in-sync replicas (`acks=all`).
    #[default]
    All,
    /// Only the leader (`acks=1`). Incompatible with idempotence.
    Leader,
}

/// A source of timestamps for records that have none.
pub trait Clock: Debug + Send + Sync {
    /// Milliseconds since the Unix epoch.
    fn now_ms(&self) -> i64;
}

/// The machine's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the injectable system clock"
    )]
    fn now_ms(&self) -> i64 {
        let since_epoch = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
    }
}

/// Settings of a [`Producer`](crate::Producer). Sizes are bytes.
#[derive(Debug, Clone)]
pub struct ProducerConfig {
    /// The required acknowledgement (`acks`). Default: all.
    pub acks: Acks,
    /// Prevents retries from duplicating or reordering records (`enable.idempotence`). Default: on, which
    /// fails if the broker does not support it. When off, only one batch per partition is in flight.
    pub idempotent: bool,
    /// The compression codec (`compression.type`). Default: none.
    pub compression: Compression,
    /// The uncompressed size at which a batch is sent (`batch.size`). Default: 256 KiB.
    pub batch_bytes: usize,
    /// The time that a batch waits for more records (`linger.ms`). Default: 5 ms.
    pub linger: Duration,
    /// Batches in flight per partition, 1 to 5 (`max.in.flight.requests.per.connection`). Default: 5.
    pub max_in_flight: usize,
    /// The limit on unacknowledged record bytes, above which `send` waits (`buffer.memory`). Default: 32 MiB.
    /// The encoded form of each unacknowledged batch is held in addition.
    pub buffer_bytes: usize,
    /// The maximum uncompressed record size (`max.request.size`). Default: 64 MiB.
    pub max_record_bytes: usize,
    /// The time allowed for queueing and retrying a batch, from its first record (`delivery.timeout.ms`).
    /// A delivered batch starts it again after a quota's pause. Default: 120 s. Must be longer than
    /// [`linger`](Self::linger).
    pub delivery_timeout: Duration,
    /// The clock for records without a timestamp.
    pub clock: Arc<dyn Clock>,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotent: true,
            compression: Compression::None,
            batch_bytes: 256 << 10,
            linger: Duration::from_millis(5),
            max_in_flight: 5,
            buffer_bytes: 32 << 20,
            max_record_bytes: 64 << 20,
            delivery_timeout: Duration::from_secs(120),
            clock: Arc::new(SystemClock),
        }
    }
}

impl ProducerConfig {
    /// Validates the settings without contacting a broker.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`] names the first invalid setting.
    pub fn validate(&self) -> Result<()> {
        if self.idempotent && self.acks != Acks::All {
            return Err(invalid("acks", "must be all for an idempotent producer"));
        }
        if !(1..=5).contains(&self.max_in_flight) {
            return Err(invalid("max_in_flight", "must be between 1 and 5"));
        }
        if self.delivery_timeout <= self.linger {
            return Err(invalid("delivery_timeout", "must be longer than linger"));
        }
        let sizes = [
            ("batch_bytes", self.batch_bytes),
            ("buffer_bytes", self.buffer_bytes),
            ("max_record_bytes", self.max_record_bytes),
        ];
        for (field, size) in sizes {
            if size == 0 || size > i32::MAX as usize {
                return Err(invalid(field, "is zero or too large for a 32-bit size"));
            }
        }
        Ok(())
    }
}

/// Checks a consumer's times. The upper limit keeps sums of them from overflowing.
pub(crate) fn check_times(times: &[(&'static str, Duration)]) -> Result<()> {
    let allowed = Duration::from_millis(1)..=Duration::from_secs(7 * 24 * 3600);
    match times.iter().find(|(_, time)| !allowed.contains(time)) {
        Some((field, _)) => Err(Error::InvalidConfig {
            field,
            problem: "is not between 1 ms and 7 days".to_owned(),
        }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_splits_into_host_and_port() {
        assert_eq!(split_address("a.b:9092"), Some(("a.b", 9092)));
        assert_eq!(split_address("[::1]:1"), Some(("::1", 1)));
        for bad in ["a", "a:", ":1", "a:65536", "::1:9", "[::1:9", ""] {
            assert_eq!(split_address(bad), None, "{bad}");
        }
        assert_eq!(join_address("::1", 9), "[::1]:9");
    }

    #[test]
    fn bootstrap_list_is_split_at_commas() {
        let config = ClientConfig::new("a:1, b:2,");
        assert_eq!(config.bootstrap, ["a:1", "b:2"]);
        config.validate().unwrap();
        let error = ClientConfig::new(" , ").validate().unwrap_err();
        assert!(
            matches!(
                error,
                Error::InvalidConfig {
                    field: "bootstrap",
                    ..
                }
            ),
            "{error}"
        );
    }

    #[test]
    fn idempotence_needs_all_acks() {
        let config = ProducerConfig {
            acks: Acks::Leader,
            ..ProducerConfig::default()
        };
        assert!(matches!(
            config.validate(),
            Err(Error::InvalidConfig { field: "acks", .. })
        ));
        ProducerConfig {
            idempotent: false,
            ..config
        }
        .validate()
        .unwrap();
    }
}
