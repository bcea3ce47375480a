//! Broker configuration, validated before anything is opened.

use std::{path::PathBuf, time::Duration};

use broker_common::quantity::{exact_size, text_duration};
use bytesize::ByteSize;
use serde::{Deserialize, Serialize};

use self::{
    acls::AclConfig,
    cluster::ClusterConfig,
    kerberos::KerberosConfig,
    security::{ListenerConfig, SaslConfig, SecurityProtocol, TlsConfig},
};
use crate::error::Problem;

pub(crate) mod acls;
pub(crate) mod cluster;
pub(crate) mod dynamic;
pub(crate) mod groups;
pub(crate) mod kerberos;
pub(crate) mod security;
pub(crate) mod transactions;

/// The batch overhead that Apache Kafka adds to 1 MiB in its default of `message.max.bytes`.
const RECORD_BATCH_OVERHEAD: u64 = 12;

/// The largest request that may ever be allowed: a frame's length is a signed 32-bit number.
const MAX_FRAME: u64 = i32::MAX as u64;

/// Configuration of the embedded broker.
///
/// Sizes are text such as `"1GiB"` or a number of bytes, durations are text such as `"30s"`, `"168h"` or `"7d"`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct BrokerConfig {
    /// Address to listen on, `host:port`. Default `127.0.0.1:9092`. Kafka: `listeners`.
    pub listen: String,
    /// Address advertised to clients, `host:port`. Default: none, which gives each client the address that it
    /// connected to. Kafka: `advertised.listeners`.
    pub advertised: Option<String>,
    /// Security protocol of `listen`: `plaintext`, `ssl`, `sasl_plaintext` or `sasl_ssl`. Default
    /// `plaintext`. Kafka: `listener.security.protocol.map`.
    pub protocol: SecurityProtocol,
    /// Additional listeners. Default: none. Kafka: `listeners`.
    pub listeners: Vec<ListenerConfig>,
    /// Certificate and key, for listeners with TLS. Default: none. Kafka: `ssl.*`.
    pub tls: Option<TlsConfig>,
    /// Mechanisms and users, for listeners with SASL. Default: none. Kafka: `sasl.*`.
    pub sasl: Option<SaslConfig>,
    /// Kerberos logins at the listeners with SASL. Default: none.
    pub kerberos: Option<KerberosConfig>,
    /// Timeout for a new connection's TLS handshake and authentication. Default 10 s. No Kafka property.
    #[serde(with = "text_duration")]
    pub authentication_timeout: Duration,
    /// In a cluster, the longest time that a fast producer's request waits for further ones, to be replicated with them.
    /// 0 turns that off. Default 10 ms.
    #[serde(with = "text_duration")]
    pub produce_linger: Duration,
    /// Interval at which the files of `tls` and `sasl` are checked, and reloaded if changed. Default 30 s. No
    /// Kafka property: Kafka reloads on request.
    #[serde(with = "text_duration")]
    pub reload_interval: Duration,
    /// Address of the unauthenticated HTTP endpoint for `/metrics`, `/healthz` and `/readyz`, `host:port`.
    /// Default: none. No Kafka property: Kafka has JMX.
    pub admin_listen: Option<String>,
    /// Additional host names that `admin_listen` accepts; `*` for any. Default: none. No Kafka property.
    pub admin_hosts: Vec<String>,
    /// The saved reports that the page `/audit` shows. Default: none. No Kafka property.
    pub admin_audits: Vec<PathBuf>,
    /// Names of the listeners whose clients may write, promote and demote copies. Default: none. No Kafka property.
    pub mirror_listeners: Vec<String>,
    /// Users who may do the same on any listener. If both lists are empty, a copy belongs to the user who
    /// began it, and only unauthenticated local clients may demote. Default: none. No Kafka property.
    pub mirror_users: Vec<String>,
    /// Adds per-partition offsets and sizes to `/metrics`. Default false. No Kafka property.
    pub metrics_per_partition: bool,
    /// Directory of the logs and the metadata; locked while the broker runs. Default `logferry-data`.
    /// Kafka: `log.dirs` (one only).
    pub data_dir: PathBuf,
    /// Further directories for logs, one on each other disk. They must exist. Default: none. Kafka: `log.dirs`.
    pub extra_data_dirs: Vec<PathBuf>,
    /// Id of this broker in metadata responses, 0 or more. Default 1. Kafka: `node.id`.
    pub node_id: i32,
    /// Default partition count of new topics. Default 1. Kafka: `num.partitions`.
    pub num_partitions: i32,
    /// Allows Metadata requests to create unknown topics. Default true. Kafka: `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// Limit on the total number of partitions. Default 4000. No Kafka property; it bounds memory and open
    /// files.
    pub max_partitions: u32,
    /// Bytes after which a new segment is rolled, unless the topic sets `segment.bytes`.
    /// Default 1 GiB. Kafka: `log.segment.bytes`.
    #[serde(with = "exact_size")]
    pub segment_bytes: ByteSize,
    /// Age after which a new segment is rolled, unless the topic sets `segment.ms`.
    /// Default 168 h. Kafka: `log.roll.hours`.
    #[serde(with = "text_duration")]
    pub segment_age: Duration,
    /// Age above which a segment's records are deleted, unless the topic sets `retention.ms`; 0 keeps them
    /// forever. Default 168 h. Kafka: `log.retention.hours`.
    #[serde(with = "text_duration")]
    pub retention_age: Duration,
    /// Size of a partition above which its oldest segments are deleted, unless the topic sets
    /// `retention.bytes`; 0 sets no limit. Default 0. Kafka: `log.retention.bytes`.
    #[serde(with = "exact_size")]
    pub retention_bytes: ByteSize,
    /// Time between two rounds of retention. Default 5 min. Kafka: `log.retention.check.interval.ms`.
    #[serde(with = "text_duration")]
    pub retention_check_interval: Duration,
    /// Age of unflushed records at which a log is flushed, unless the topic's `flush.ms` is shorter. It
    /// bounds the recovery scan and the data lost in a machine crash; the OS has written most of the data by
    /// then. Default 60 s. Kafka leaves flushing to the OS (`log.flush.interval.ms`).
    #[serde(with = "text_duration")]
    pub flush_interval: Duration,
    /// Interval between checks for partitions to compact. Default 15 s. Kafka: `log.cleaner.backoff.ms`.
    #[serde(with = "text_duration")]
    pub compaction_interval: Duration,
    /// Memory for the keys of the partition that is being compacted, 32 bytes per key; more keys take more passes.
    /// Default 128 MiB. Kafka: `log.cleaner.dedupe.buffer.size`.
    #[serde(with = "exact_size")]
    pub compaction_memory: ByteSize,
    /// Largest request frame; a larger one closes its connection before anything is allocated. Requests other than
    /// Produce are at most 8 MiB. Default 100 MiB. Kafka: `socket.request.max.bytes`.
    #[serde(with = "exact_size")]
    pub max_request_bytes: ByteSize,
    /// Largest record batch, after compression, unless the topic sets `max.message.bytes`.
    /// Default 1048588 bytes (1 MiB + 12). Kafka: `message.max.bytes`.
    #[serde(with = "exact_size")]
    pub max_message_bytes: ByteSize,
    /// Limit on open connections, lowered if the open file limit requires it. At the limit, a new connection
    /// evicts an unauthenticated one or is rejected. Default 1000. Kafka: `max.connections`.
    pub max_connections: usize,
    /// Limit on open connections per address. Default: none. Kafka: `max.connections.per.ip`.
    pub max_connections_per_address: Option<usize>,
    /// Time without a request, or without progress while a response is written, after which a connection is
    /// closed. Default 10 min. Kafka: `connections.max.idle.ms`.
    #[serde(with = "text_duration")]
    pub idle_timeout: Duration,
    /// Timeout from the first byte of a request to its last. Closing a stalled connection releases its
    /// in-flight bytes. Default 60 s. No Kafka property.
    #[serde(with = "text_duration")]
    pub request_read_timeout: Duration,
    /// Cap on the records in one Fetch response, whatever the client asks for; one whole batch may exceed it.
    /// Default 55 MiB. Kafka: `fetch.max.bytes`.
    #[serde(with = "exact_size")]
    pub fetch_max_bytes: ByteSize,
    /// Memory for all large requests being read or handled; further ones wait in their sockets. Must be at
    /// least `max_request_bytes`, which is reserved for one request at a time. Connection buffers are extra:
    /// 16 to 64 KiB per active connection, and 256 KiB for up to 128 busy ones. Default 256 MiB. Kafka:
    /// `queued.max.request.bytes`.
    #[serde(with = "exact_size")]
    pub request_bytes_in_flight: ByteSize,
    /// Memory for records in all Fetch responses; at the limit, a response holds only one batch. Large parts
    /// go from the page cache to the socket and are not counted. Default 256 MiB. No Kafka property.
    #[serde(with = "exact_size")]
    pub fetch_bytes_in_flight: ByteSize,
    /// Limit on cached fetch sessions (KIP-227). At the limit, a session that is smaller or was idle for 2
    /// min is evicted; otherwise the client sends full requests. 0 disables sessions. Default 1000. Kafka:
    /// `max.incremental.fetch.session.cache.slots`.
    pub max_fetch_sessions: usize,
    /// Free space to reserve on the log disk. Below it, produce requests get a storage error and other
    /// requests still work. 0 reserves none. Default 64 MiB. No Kafka property.
    #[serde(with = "exact_size")]
    pub min_free_bytes: ByteSize,
    /// Flushes all logs at shutdown and writes the clean-shutdown marker. Without the marker, the next start
    /// scans the log tails. Default true. No Kafka property: Kafka always flushes.
    pub flush_on_shutdown: bool,
    /// Time that open connections get to finish their current request when the broker stops. Default 10 s.
    /// No Kafka property.
    #[serde(with = "text_duration")]
    pub drain_timeout: Duration,
    /// Consumer groups.
    pub groups: groups::GroupConfig,
    /// Transactions.
    pub transactions: transactions::TransactionConfig,
    /// Access control lists.
    pub acls: AclConfig,
    /// The cluster that this broker belongs to. Default: none, which makes it a single broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterConfig>,
}

impl Default for BrokerConfig {
    fn default() -> Self {
        Self {
            listen: "127.0.0.1:9092".to_owned(),
            advertised: None,
            protocol: SecurityProtocol::Plaintext,
            listeners: Vec::new(),
            tls: None,
            sasl: None,
            authentication_timeout: Duration::from_secs(10),
            produce_linger: Duration::from_millis(10),
            reload_interval: Duration::from_secs(30),
            admin_listen: None,
            admin_hosts: Vec::new(),
            admin_audits: Vec::new(),
            mirror_listeners: Vec::new(),
            mirror_users: Vec::new(),
            metrics_per_partition: false,
            data_dir: PathBuf::from("logferry-data"),
            extra_data_dirs: Vec::new(),
            kerberos: None,
            node_id: 1,
            num_partitions: 1,
            auto_create_topics: true,
            max_partitions: 4000,
            segment_bytes: ByteSize::gib(1),
            segment_age: Duration::from_secs(168 * 3600),
            retention_age: Duration::from_secs(168 * 3600),
            retention_bytes: ByteSize::b(0),
            retention_check_interval: Duration::from_secs(300),
            flush_interval: Duration::from_secs(60),
            compaction_interval: Duration::from_secs(15),
            compaction_memory: ByteSize::mib(128),
            max_request_bytes: ByteSize::mib(100),
            max_message_bytes: ByteSize::b(1024 * 1024 + RECORD_BATCH_OVERHEAD),
            max_connections: 1000,
            max_connections_per_address: None,
            idle_timeout: Duration::from_secs(600),
            request_read_timeout: Duration::from_secs(60),
            fetch_max_bytes: ByteSize::mib(55),
            request_bytes_in_flight: ByteSize::mib(256),
            fetch_bytes_in_flight: ByteSize::mib(256),
            max_fetch_sessions: 1000,
            min_free_bytes: ByteSize::mib(64),
            flush_on_shutdown: true,
            drain_timeout: Duration::from_secs(10),
            groups: groups::GroupConfig::default(),
            transactions: transactions::TransactionConfig::default(),
            acls: AclConfig::default(),
            cluster: None,
        }
    }
}

impl BrokerConfig {
    pub(crate) fn data_dirs(&self) -> impl Iterator<Item = &std::path::Path> {
        std::iter::once(&self.data_dir)
            .chain(&self.extra_data_dirs)
            .map(PathBuf::as_path)
    }

    /// Returns the number of partitions with which `__consumer_offsets` is created.
    pub(crate) fn offsets_partitions(&self) -> usize {
        let in_cluster = self
            .cluster
            .as_ref()
            .map(|cluster| cluster.offsets_partitions);
        in_cluster.unwrap_or(self.groups.offsets_partitions)
    }

    /// Validates each value and the constraints between values.
    ///
    /// # Errors
    /// All problems, not only the first.
    pub fn validate(&self) -> Result<(), Vec<Problem>> {
        let mut problems = Vec::new();
        let mut check = |ok: bool, key: &'static str, what: &dyn Fn() -> String| {
            if !ok {
                problems.push(Problem { key, what: what() });
            }
        };
        check(!self.data_dir.as_os_str().is_empty(), "data_dir", &|| {
            "must name a directory".to_owned()
        });
        check(host_and_port(&self.listen).is_some(), "listen", &|| {
            format!("`{}` is not host:port", self.listen)
        });
        if let Some(advertised) = &self.advertised {
            check(is_reachable(advertised), "advertised", &|| {
                format!("`{advertised}` is not {REACHABLE}")
            });
        }
        if let Some(admin) = &self.admin_listen {
            check(host_and_port(admin).is_some(), "admin_listen", &|| {
                format!("`{admin}` is not host:port")
            });
        }
        check(
            self.produce_linger <= Duration::from_secs(1),
            "produce_linger",
            &|| "is above 1s".to_owned(),
        );
        check(self.node_id >= 0, "node_id", &|| {
            format!("{} is below 0", self.node_id)
        });
        check(self.num_partitions >= 1, "num_partitions", &|| {
            format!("{} is below 1", self.num_partitions)
        });
        check(self.max_partitions >= 1, "max_partitions", &|| {
            "must be at least 1".to_owned()
        });
        check(self.max_connections >= 1, "max_connections", &|| {
            "must be at least 1".to_owned()
        });
        let per_address = self.max_connections_per_address;
        check(
            per_address != Some(0),
            "max_connections_per_address",
            &|| "must be at least 1; omit it for no limit".to_owned(),
        );
        for (ok, key, what) in self.sizes() {
            check(ok, key, &|| what.clone());
        }
        for (key, duration) in [
            ("segment_age", self.segment_age),
            ("retention_check_interval", self.retention_check_interval),
            ("flush_interval", self.flush_interval),
            ("compaction_interval", self.compaction_interval),
            ("idle_timeout", self.idle_timeout),
            ("request_read_timeout", self.request_read_timeout),
        ] {
            check(duration >= Duration::from_millis(1), key, &|| {
                "must be above 0".to_owned()
            });
        }
        problems.extend(self.groups.problems());
        problems.extend(self.transactions.problems());
        problems.extend(self.acls.problems());
        problems.extend(
            self.cluster
                .iter()
                .flat_map(|cluster| cluster.problems(self)),
        );
        problems.extend(security::problems(self));
        problems.extend(self.addresses_taken_twice());
        if problems.is_empty() {
            Ok(())
        } else {
            Err(problems)
        }
    }

    /// Every address to listen on, with its key.
    pub(crate) fn addresses(&self) -> Vec<(String, &'static str, &str)> {
        let first = ("broker.listen".to_owned(), "listen", self.listen.as_str());
        let more = self.listeners.iter().map(|listener| {
            let key = format!("broker.listeners[{}]", listener.name);
            (key, "listeners", listener.listen.as_str())
        });
        let admin = self.admin_listen.iter();
        let admin = admin.map(|address| {
            let key = "broker.admin_listen".to_owned();
            (key, "admin_listen", address.as_str())
        });
        std::iter::once(first).chain(more).chain(admin).collect()
    }

    /// Reports listen addresses that conflict with an earlier one.
    fn addresses_taken_twice(&self) -> Vec<Problem> {
        let addresses = self.addresses();
        let mut problems = Vec::new();
        for (index, (_, key, address)) in addresses.iter().enumerate() {
            let earlier = addresses.iter().take(index);
            for (other_key, _, other) in earlier {
                if overlap(address, other) {
                    let what = format!(
                        "`{address}` is taken by {other_key} = `{other}`; choose another port"
                    );
                    problems.push(Problem { key, what });
                }
            }
        }
        problems
    }

    /// Checks each size, alone and against the others. Returns (valid, key, message) for each check.
    fn sizes(&self) -> Vec<(bool, &'static str, String)> {
        let ranges = [
            ("segment_bytes", self.segment_bytes, 1024, MAX_FRAME),
            ("max_request_bytes", self.max_request_bytes, 1024, MAX_FRAME),
            ("max_message_bytes", self.max_message_bytes, 61, MAX_FRAME),
            ("fetch_max_bytes", self.fetch_max_bytes, 1024, MAX_FRAME / 2),
            (
                "fetch_bytes_in_flight",
                self.fetch_bytes_in_flight,
                1024,
                1 << 50,
            ),
            (
                "request_bytes_in_flight",
                self.request_bytes_in_flight,
                1024,
                1 << 50,
            ),
            (
                "compaction_memory",
                self.compaction_memory,
                1 << 10,
                1 << 40,
            ),
        ];
        let in_range = ranges.map(|(key, size, least, most)| {
            let size = size.as_u64();
            let what = format!("{size} bytes is outside {least}..={most}");
            ((least..=most).contains(&size), key, what)
        });
        let pairs = [
            (
                self.request_bytes_in_flight >= self.max_request_bytes,
                "request_bytes_in_flight",
                "is below max_request_bytes: the largest request could never be read",
            ),
            (
                self.max_request_bytes >= self.max_message_bytes,
                "max_request_bytes",
                "is below max_message_bytes: the largest batch could never be sent",
            ),
            (
                self.segment_bytes >= self.max_message_bytes,
                "segment_bytes",
                "is below max_message_bytes: the largest batch would not fit in a segment",
            ),
        ];
        let pairs = pairs.map(|(ok, key, what)| (ok, key, what.to_owned()));
        in_range.into_iter().chain(pairs).collect()
    }
}

/// Returns true if two listen addresses are equal or one includes the other.
fn overlap(one: &str, other: &str) -> bool {
    let (Some((one, port)), Some((other, other_port))) = (host_and_port(one), host_and_port(other))
    else {
        return false;
    };
    if port != other_port || port == 0 {
        return false;
    }
    let plain = |host: &str| match host {
        "localhost" => "127.0.0.1".to_owned(),
        host => host.to_ascii_lowercase(),
    };
    let (one, other) = (plain(one), plain(other));
    let within = |all: &str, host: &str| all == "::" || (all == "0.0.0.0" && !host.contains(':'));
    one == other || within(&one, &other) || within(&other, &one)
}

/// Describes the addresses that [`is_reachable`] accepts.
pub(crate) const REACHABLE: &str =
    "host:port with a host that clients can reach and a port above 0";

/// Returns true if `host:port` can be advertised to clients.
pub(crate) fn is_reachable(address: &str) -> bool {
    host_and_port(address).is_some_and(|(host, port)| {
        port != 0 && !["0.0.0.0", "::"].contains(&host) && !host.contains(char::is_whitespace)
    })
}

/// Splits `host:port`, removing the brackets of an IPv6 address.
pub fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let bare = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    (!bare.is_empty()).then_some(())?;
    Some((bare, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_survive_a_round_trip() {
        let config = BrokerConfig::default();
        assert_eq!(config.validate(), Ok(()));
        let text = serde_json::to_string(&config).unwrap();
        for part in [
            "\"idle_timeout\":\"10m\"",
            "\"1GiB\"",
            "\"100MiB\"",
            "\"max_message_bytes\":\"1048588B\"",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert_eq!(serde_json::from_str::<BrokerConfig>(&text).unwrap(), config);
    }

    #[test]
    fn sizes_and_durations_are_text() {
        let text =
            r#"{"segment_bytes": "64MiB", "idle_timeout": "90s", "max_message_bytes": 2000}"#;
        let config: BrokerConfig = serde_json::from_str(text).unwrap();
        assert_eq!(config.segment_bytes, ByteSize::mib(64));
        assert_eq!(config.idle_timeout, Duration::from_secs(90));
        assert_eq!(config.max_message_bytes, ByteSize::b(2000));
    }

    #[test]
    fn days_and_weeks_are_durations_and_longer_forms_too() {
        for (text, hours) in [
            ("7d", 168),
            ("1w", 168),
            ("1d 12h", 36),
            ("2 hours", 2),
            ("PT3H", 3),
        ] {
            let config = format!(r#"{{"retention_age": "{text}"}}"#);
            let config: BrokerConfig = serde_json::from_str(&config).unwrap();
            assert_eq!(
                config.retention_age,
                Duration::from_secs(hours * 3600),
                "{text}"
            );
        }
    }

    #[test]
    fn invalid_quantity_error_shows_the_syntax() {
        let error_text = |text: &str| {
            serde_json::from_str::<BrokerConfig>(text)
                .unwrap_err()
                .to_string()
        };
        for wrong in [r#""168""#, "168", "-1", "1.5", r#""7y""#, r#""-7d""#] {
            let error = error_text(&format!(r#"{{"retention_age": {wrong}}}"#));
            let advice = r#"write it as "168h", "10m" or "90s""#;
            let bare = wrong.trim_matches('"');
            assert!(error.contains(bare) && error.contains(advice), "{error}");
        }
        for (wrong, key) in [(r#""1Gigs""#, "segment_bytes"), ("-5", "max_request_bytes")] {
            let error = error_text(&format!(r#"{{"{key}": {wrong}}}"#));
            assert!(error.contains(r#"such as "1GiB""#), "{error}");
        }
        let error = error_text(r#"{"groups": {"max_member_bytes": "x"}}"#);
        assert!(error.contains(r#"`x` is not a size"#), "{error}");
    }

    #[test]
    fn a_misspelt_key_is_refused_by_name() {
        let error = serde_json::from_str::<BrokerConfig>(r#"{"segment_byte": 1}"#).unwrap_err();
        assert!(error.to_string().contains("segment_byte"), "{error}");
    }

    #[test]
    fn clients_are_not_sent_to_an_unreachable_address() {
        for address in ["host:9092", "[2001:db8::1]:9092", "127.0.0.1:1"] {
            assert!(is_reachable(address), "{address}");
        }
        for address in ["0.0.0.0:9092", "[::]:9092", "a host:9092", "host:0", "host"] {
            assert!(!is_reachable(address), "{address}");
        }
    }

    #[test]
    fn every_problem_is_reported() {
        let config = BrokerConfig {
            listen: "nowhere".to_owned(),
            advertised: Some("host:0".to_owned()),
            node_id: -1,
            num_partitions: 0,
            max_request_bytes: ByteSize::gib(3),
            idle_timeout: Duration::ZERO,
            ..BrokerConfig::default()
        };
        let problems = config.validate().unwrap_err();
        let keys: Vec<_> = problems.iter().map(|problem| problem.key).collect();
        assert_eq!(
            keys,
            [
                "listen",
                "advertised",
                "node_id",
                "num_partitions",
                "max_request_bytes",
                "request_bytes_in_flight",
                "idle_timeout"
            ]
        );
    }

    /// The keys in a page's table under this heading, each with its cell for Kafka's name.
    fn documented(page: &str, heading: &str) -> Vec<(String, String)> {
        let docs = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference");
        let text = std::fs::read_to_string(format!("{docs}/{page}")).unwrap();
        let lines = text.lines().skip_while(|line| !line.starts_with(heading));
        let rows = lines.skip(2).take_while(|line| line.starts_with('|'));
        let keys = rows.flat_map(|row| {
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            let kafka = cells[4].to_owned();
            let names = cells[1].split(", ").map(|name| name.trim_matches('`'));
            let named = names.map(|name| (name.to_owned(), kafka.clone()));
            named.collect::<Vec<_>>()
        });
        keys.collect()
    }

    fn keys_of(value: &impl Serialize) -> Vec<String> {
        let value = serde_json::to_value(value).unwrap();
        value.as_object().unwrap().keys().cloned().collect()
    }

    #[test]
    fn the_handbook_has_every_key_with_kafkas_name_beside_it() {
        let config = BrokerConfig::default();
        let tables = ["tls", "sasl", "kerberos", "groups", "transactions", "acls"];
        let own = keys_of(&config).into_iter();
        let mut keys: Vec<String> = own.filter(|key| !tables.contains(&key.as_str())).collect();
        let groups = keys_of(&config.groups).into_iter();
        keys.extend(groups.map(|key| format!("groups.{key}")));
        let tls: TlsConfig =
            serde_json::from_str(r#"{"certificate_file": "a", "key_file": "b"}"#).unwrap();
        let sasl: SaslConfig = serde_json::from_str("{}").unwrap();
        let security = "security.md";
        for (page, heading, mut keys) in [
            (
                "broker.md",
                "| key | type | default | Kafka | meaning |",
                keys,
            ),
            (security, "| key of `[broker.tls]` |", keys_of(&tls)),
            (security, "| key of `[broker.sasl]` |", keys_of(&sasl)),
            (
                security,
                "| key of `[broker.kerberos]` |",
                keys_of(&KerberosConfig::default()),
            ),
            (
                "transactions.md",
                "| key of `[broker.transactions]` |",
                keys_of(&config.transactions),
            ),
            (
                security,
                "| key of `[broker.acls]` |",
                keys_of(&config.acls),
            ),
            (
                "cluster.md",
                "| key of `[broker.cluster]` |",
                keys_of(&ClusterConfig::default()),
            ),
        ] {
            let rows = documented(page, heading);
            let mut documented: Vec<String> = rows.iter().map(|(key, _)| key.clone()).collect();
            documented.sort();
            keys.sort();
            assert_eq!(documented, keys, "under {heading}");
            for (key, kafka) in rows {
                let named = kafka.contains('`') || kafka == "–";
                assert!(
                    named,
                    "{key}: `{kafka}` is neither a property of Kafka's nor –"
                );
            }
        }
    }

    #[test]
    fn an_address_that_two_would_listen_on_is_refused() {
        let config = |listen: &str, admin: &str| BrokerConfig {
            listen: listen.to_owned(),
            admin_listen: Some(admin.to_owned()),
            ..BrokerConfig::default()
        };
        for (listen, admin) in [
            ("127.0.0.1:9092", "127.0.0.1:9092"),
            ("0.0.0.0:9092", "127.0.0.1:9092"),
            ("localhost:9092", "127.0.0.1:9092"),
            ("[::1]:9092", "[::]:9092"),
        ] {
            let problems = config(listen, admin).validate().unwrap_err();
            let error_text = format!(
                "admin_listen: `{admin}` is taken by broker.listen = `{listen}`; choose another port"
            );
            assert_eq!(problems[0].to_string(), error_text);
        }
        for (listen, admin) in [
            ("127.0.0.1:0", "127.0.0.1:0"),
            ("127.0.0.1:9092", "127.0.0.2:9092"),
            ("0.0.0.0:9092", "[::1]:9092"),
            ("0.0.0.0:9092", "0.0.0.0:9093"),
        ] {
            assert_eq!(config(listen, admin).validate(), Ok(()), "{listen} {admin}");
        }
    }

    #[test]
    fn host_and_port_are_split() {
        assert_eq!(host_and_port("localhost:9092"), Some(("localhost", 9092)));
        assert_eq!(host_and_port("[::1]:9092"), Some(("::1", 9092)));
        for bad in [
            "",
            "localhost",
            ":9092",
            "::1:9092",
            "[::1:9092",
            "a:b",
            "a:70000",
            "a:-1",
        ] {
            assert_eq!(host_and_port(bad), None, "{bad}");
        }
    }
}
