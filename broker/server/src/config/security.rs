//! Listener, TLS and SASL configuration.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::Duration};

use broker_common::quantity::text_duration;
use broker_protocol::sasl::{Mechanism, Secret};
use serde::{Deserialize, Serialize};

use super::kerberos::NameRule;
use crate::{
    config::{BrokerConfig, REACHABLE, host_and_port, is_reachable},
    error::Problem,
};

/// A listener's encryption and authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SecurityProtocol {
    /// Neither encrypted nor authenticated. Kafka: `PLAINTEXT`.
    #[default]
    Plaintext,
    /// TLS; the client may present a certificate. Kafka: `SSL`.
    Ssl,
    /// SASL without encryption. Kafka: `SASL_PLAINTEXT`.
    SaslPlaintext,
    /// SASL within TLS. Kafka: `SASL_SSL`.
    SaslSsl,
}

impl SecurityProtocol {
    /// Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Returns true if connections begin with a TLS handshake.
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Returns true if clients authenticate by SASL.
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One entry of `[[broker.listeners]]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListenerConfig {
    /// Name, unique in this broker, for logs and `DescribeConfigs`.
    pub name: String,
    /// Address to listen on, `host:port`. Kafka: an entry of `listeners`.
    pub listen: String,
    /// Address advertised to this listener's clients. Default: the address that each client connected to.
    /// Kafka: an entry of `advertised.listeners`.
    #[serde(default)]
    pub advertised: Option<String>,
    /// The security protocol. Default `plaintext`. Kafka: an entry of `listener.security.protocol.map`.
    #[serde(default)]
    pub protocol: SecurityProtocol,
}

/// The client certificate policy of `ssl` listeners.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    None,
    /// A certificate is optional. A client without one is anonymous; an invalid one is rejected.
    Requested,
    /// A valid certificate is required.
    Required,
}

/// The minimum TLS version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum TlsVersion {
    /// TLS 1.2 and 1.3.
    #[default]
    #[serde(rename = "1.2")]
    V1_2,
    /// TLS 1.3 only.
    #[serde(rename = "1.3")]
    V1_3,
}

/// `[broker.tls]`: for listeners with `ssl` and `sasl_ssl`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "WrittenTls")]
pub struct TlsConfig {
    /// The broker's certificate and any intermediates, in a format of [`broker_client::TlsConfig`]. Required. Kafka:
    /// `ssl.keystore.certificate.chain`.
    pub certificate_file: PathBuf,
    /// Its private key. Required. Kafka: `ssl.keystore.key`.
    pub key_file: PathBuf,
    /// CA certificates for verifying clients. Default: none. Kafka: `ssl.truststore.certificates`.
    pub client_ca_file: Option<PathBuf>,
    /// Client certificate policy of `ssl` listeners; `sasl_ssl` never requires one. Default `none`. Kafka:
    /// `ssl.client.auth`.
    pub client_auth: ClientAuth,
    /// Minimum TLS version, `1.2` or `1.3`. Default `1.2`. Kafka: `ssl.enabled.protocols`.
    pub min_version: TlsVersion,
}

/// `[broker.tls]` as written, where a forgotten `client_auth` differs from a deliberate `none`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default, rename = "TlsConfig")]
struct WrittenTls {
    certificate_file: PathBuf,
    key_file: PathBuf,
    client_ca_file: Option<PathBuf>,
    client_auth: Option<ClientAuth>,
    min_version: TlsVersion,
}

impl From<WrittenTls> for TlsConfig {
    fn from(written: WrittenTls) -> Self {
        let turned_off = written.client_auth == Some(ClientAuth::None);
        Self {
            certificate_file: written.certificate_file,
            key_file: written.key_file,
            client_ca_file: written.client_ca_file.filter(|_| !turned_off),
            client_auth: written.client_auth.unwrap_or_default(),
            min_version: written.min_version,
        }
    }
}

/// `[broker.sasl]`: for listeners with `sasl_plaintext` and `sasl_ssl`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SaslConfig {
    /// Enabled mechanisms. Default `SCRAM-SHA-256` and `SCRAM-SHA-512`. Kafka: `sasl.enabled.mechanisms`.
    pub mechanisms: Vec<Mechanism>,
    /// Users file, one user per line: `user = password`, or `user = SCRAM-SHA-256=[…]` with a credential as
    /// Kafka's tools print it. Default: none. Kafka: `sasl.jaas.config`.
    pub users_file: Option<PathBuf>,
    /// Additional users by name, intended for environment variables. Default: none.
    pub users: BTreeMap<String, Secret>,
    /// Delay before reporting a failed authentication. Default 100 ms. Kafka:
    /// `connection.failed.authentication.delay.ms`.
    #[serde(with = "text_duration")]
    pub failure_delay: Duration,
}

impl Default for SaslConfig {
    fn default() -> Self {
        Self {
            mechanisms: vec![Mechanism::ScramSha256, Mechanism::ScramSha512],
            users_file: None,
            users: BTreeMap::new(),
            failure_delay: Duration::from_millis(100),
        }
    }
}

impl SaslConfig {
    /// Returns true if PLAIN is enabled.
    pub(crate) fn offers_plain(&self) -> bool {
        self.mechanisms.contains(&Mechanism::Plain)
    }
}

impl BrokerConfig {
    /// Returns all listeners. The first is `listen`, named after its protocol.
    pub fn all_listeners(&self) -> Vec<ListenerConfig> {
        let first = ListenerConfig {
            name: self.protocol.name().to_owned(),
            listen: self.listen.clone(),
            advertised: self.advertised.clone(),
            protocol: self.protocol,
        };
        std::iter::once(first)
            .chain(self.listeners.iter().cloned())
            .collect()
    }
}

/// Validates listeners, TLS and SASL. The first listener's addresses are checked elsewhere.
pub(crate) fn problems(config: &BrokerConfig) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut check = |ok: bool, key: &'static str, what: String| {
        if !ok {
            problems.push(Problem { key, what });
        }
    };
    let all = config.all_listeners();
    for (index, listener) in all.iter().enumerate() {
        let ListenerConfig {
            name,
            listen,
            advertised,
            protocol,
        } = listener;
        if index > 0 {
            check(!name.is_empty(), "listeners", "a name is empty".to_owned());
            let twice = all.iter().take(index).any(|other| other.name == *name);
            let what = format!(
                "duplicate listener name `{name}`; the first listener is named after its protocol"
            );
            check(!twice, "listeners", what);
            let what = format!("{name}: listen `{listen}` is not host:port");
            check(host_and_port(listen).is_some(), "listeners", what);
            let usable = advertised.as_deref().is_none_or(is_reachable);
            let what = format!("{name}: advertised is not {REACHABLE}");
            check(usable, "listeners", what);
        }
        let what = format!("is missing, but listener {name} uses {protocol}");
        check(
            !protocol.has_tls() || config.tls.is_some(),
            "tls",
            what.clone(),
        );
        check(
            !protocol.has_sasl() || config.sasl.is_some() || config.kerberos.is_some(),
            "sasl",
            what,
        );
    }
    for name in &config.mirror_listeners {
        let what = format!(
            "no listener is named `{name}`; the first is named {}",
            config.protocol
        );
        check(
            all.iter().any(|listener| listener.name == *name),
            "mirror_listeners",
            what,
        );
    }
    let used = |wanted: fn(SecurityProtocol) -> bool| all.iter().any(|one| wanted(one.protocol));
    let unused = |protocols: &str| {
        format!("is set, but no listener's protocol is {protocols}; set `protocol` or remove it")
    };
    check(
        config.tls.is_none() || used(SecurityProtocol::has_tls),
        "tls",
        unused("ssl or sasl_ssl"),
    );
    check(
        config.sasl.is_none() || used(SecurityProtocol::has_sasl),
        "sasl",
        unused("sasl_plaintext or sasl_ssl"),
    );
    check(
        config.kerberos.is_none() || used(SecurityProtocol::has_sasl),
        "kerberos",
        unused("sasl_plaintext or sasl_ssl"),
    );
    problems.extend(half_set(config));
    problems
}

/// Validates `[broker.tls]`, `[broker.sasl]` and the related settings.
fn half_set(config: &BrokerConfig) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut check = |ok: bool, key: &'static str, what: String| {
        if !ok {
            problems.push(Problem { key, what });
        }
    };
    if let Some(tls) = &config.tls {
        for (path, what) in [
            (&tls.certificate_file, "certificate_file"),
            (&tls.key_file, "key_file"),
        ] {
            let named = !path.as_os_str().is_empty();
            check(named, "tls", format!("{what} names no file"));
        }
        check(
            tls.client_auth == ClientAuth::None || tls.client_ca_file.is_some(),
            "tls",
            "client_auth needs client_ca_file".to_owned(),
        );
        check(
            tls.client_auth != ClientAuth::None || tls.client_ca_file.is_none(),
            "tls",
            "client_ca_file is set without client_auth, so no client would be checked; set client_auth = \"required\", \
             or remove client_ca_file".to_owned(),
        );
    }
    if let Some(sasl) = &config.sasl {
        let some = !sasl.mechanisms.is_empty();
        check(some, "sasl", "mechanisms is empty".to_owned());
        let users = sasl.users_file.is_some() || !sasl.users.is_empty();
        let what = "names no users: set users_file or users".to_owned();
        check(users, "sasl", what);
    }
    if let Some(kerberos) = &config.kerberos {
        check(
            !kerberos.keytab.as_os_str().is_empty(),
            "kerberos",
            "keytab names no file".to_owned(),
        );
        for wrong in kerberos
            .rules
            .iter()
            .filter_map(|rule| NameRule::parse(rule).err())
        {
            check(false, "kerberos", wrong);
        }
    }
    for (key, duration) in [
        ("authentication_timeout", config.authentication_timeout),
        ("reload_interval", config.reload_interval),
    ] {
        let what = "must be above 0".to_owned();
        check(duration >= Duration::from_millis(1), key, what);
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listener(name: &str, protocol: SecurityProtocol) -> ListenerConfig {
        ListenerConfig {
            name: name.to_owned(),
            listen: "127.0.0.1:0".to_owned(),
            advertised: None,
            protocol,
        }
    }

    #[test]
    fn listeners_require_the_settings_of_their_protocol() {
        let mut bad = listener("SSL", SecurityProtocol::Ssl);
        bad.advertised = Some("host:0".to_owned());
        let config = BrokerConfig {
            protocol: SecurityProtocol::SaslSsl,
            listeners: vec![bad, listener("SSL", SecurityProtocol::Plaintext)],
            ..BrokerConfig::default()
        };
        let found: Vec<String> = problems(&config).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            [
                "tls: is missing, but listener SASL_SSL uses SASL_SSL",
                "sasl: is missing, but listener SASL_SSL uses SASL_SSL",
                "listeners: SSL: advertised is not host:port with a host that clients can reach and a port above 0",
                "tls: is missing, but listener SSL uses SSL",
                "listeners: duplicate listener name `SSL`; the first listener is named after its protocol",
            ]
        );
    }

    #[test]
    fn settings_that_no_listener_uses_are_refused() {
        let config = BrokerConfig {
            tls: Some(TlsConfig {
                certificate_file: "a".into(),
                key_file: "b".into(),
                ..TlsConfig::default()
            }),
            sasl: Some(SaslConfig {
                users_file: Some("c".into()),
                ..SaslConfig::default()
            }),
            ..BrokerConfig::default()
        };
        let found: Vec<String> = problems(&config).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            [
                "tls: is set, but no listener's protocol is ssl or sasl_ssl; set `protocol` or remove it",
                "sasl: is set, but no listener's protocol is sasl_plaintext or sasl_ssl; set `protocol` \
                 or remove it",
            ]
        );
        let used = BrokerConfig {
            listeners: vec![listener("S", SecurityProtocol::SaslSsl)],
            ..config
        };
        assert!(problems(&used).is_empty());
    }

    #[test]
    fn incomplete_settings_are_refused() {
        let config = BrokerConfig {
            protocol: SecurityProtocol::SaslSsl,
            tls: Some(TlsConfig {
                client_auth: ClientAuth::Required,
                ..TlsConfig::default()
            }),
            sasl: Some(SaslConfig {
                mechanisms: Vec::new(),
                ..SaslConfig::default()
            }),
            ..BrokerConfig::default()
        };
        let keys: Vec<_> = problems(&config).iter().map(|found| found.key).collect();
        assert_eq!(keys, ["tls", "tls", "tls", "sasl", "sasl"]);
    }

    #[test]
    fn a_secret_is_in_no_output() {
        let text = r#"{"protocol": "sasl_ssl", "sasl": {"mechanisms": ["PLAIN", "SCRAM-SHA-512"],
            "users": {"alice": "hunter2"}}}"#;
        let config: BrokerConfig = serde_json::from_str(text).unwrap();
        let shown = format!("{config:?} {}", serde_json::to_string(&config).unwrap());
        assert!(
            shown.contains("alice") && !shown.contains("hunter2"),
            "{shown}"
        );
        let wrong = r#"{"sasl": {"users": {"alice": 123456}}}"#;
        let error = serde_json::from_str::<BrokerConfig>(wrong).unwrap_err();
        assert!(!error.to_string().contains("123456"), "{error}");
    }
}
