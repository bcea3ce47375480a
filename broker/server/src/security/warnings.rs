//! Startup warnings about security settings that are risky but valid.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use tracing::warn;

use crate::config::{
    BrokerConfig, host_and_port,
    security::{ClientAuth, ListenerConfig, SecurityProtocol},
};

/// A warning about the listeners or their files.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SecurityWarning {
    /// PLAIN is enabled, and this listener uses SASL without TLS.
    PlainWithoutTls { listener: String },
    /// Remote clients can connect without authenticating.
    OpenListener { listener: String, address: String },
    /// `client_auth` is set, but no listener requests certificates.
    ClientAuthUnused,
    /// No user has credentials for an enabled mechanism.
    NoUsableUser { path: Option<PathBuf> },
    /// Users other than the owner may read a secret, or more than the owner may change it.
    OpenFile { path: PathBuf },
    /// The broker takes ACLs or users from nodes in ZooKeeper that no login protects.
    OpenZooKeeper,
}

impl SecurityWarning {
    /// Logs the warning.
    pub(super) fn warn(&self) {
        match self {
            Self::PlainWithoutTls { listener } => {
                warn!(%listener, "passwords cross the network unencrypted: PLAIN without TLS");
            }
            Self::OpenListener { listener, address } => warn!(
                %listener, %address,
                "this listener accepts unauthenticated clients from other machines; set its protocol to sasl_ssl, \
                 or listen on 127.0.0.1"
            ),
            Self::ClientAuthUnused => warn!(
                "client_auth has no effect: clients of sasl_ssl are not asked for certificates, and no \
                 listener's protocol is ssl"
            ),
            Self::NoUsableUser { path } => warn!(
                path = path.as_ref().map(|path| path.display().to_string()),
                "no client can authenticate: no user has a password or a credential for an enabled mechanism"
            ),
            Self::OpenZooKeeper => warn!(
                "whoever reaches ZooKeeper can change this cluster's ACLs and users, and read their SCRAM keys; set \
                 cluster.zookeeper_user and cluster.zookeeper_password_file on every broker"
            ),
            Self::OpenFile { path } => warn!(
                path = %path.display(),
                "other users can read this file, or its group can write it: chmod 600, or 640 with a group \
                 dedicated to the broker"
            ),
        }
    }
}

/// Returns the warnings for a valid configuration.
pub(super) fn of_config(config: &BrokerConfig) -> Vec<SecurityWarning> {
    let mut found = Vec::new();
    let listeners = config.all_listeners();
    let asks = |listener: &ListenerConfig| listener.protocol == SecurityProtocol::Ssl;
    let auth = config.tls.as_ref().map(|tls| tls.client_auth);
    if auth.is_some_and(|auth| auth != ClientAuth::None) && !listeners.iter().any(asks) {
        found.push(SecurityWarning::ClientAuthUnused);
    }
    let lacks_login = config
        .cluster
        .as_ref()
        .is_some_and(|cluster| cluster.zookeeper_user.is_none());
    if lacks_login && (config.acls.enabled || config.sasl.is_some() || config.kerberos.is_some()) {
        found.push(SecurityWarning::OpenZooKeeper);
    }
    let offers_plain = config.sasl.as_ref().is_some_and(|sasl| sasl.offers_plain());
    for listener in &listeners {
        if listener.protocol == SecurityProtocol::SaslPlaintext && offers_plain {
            let listener = listener.name.clone();
            found.push(SecurityWarning::PlainWithoutTls { listener });
        }
        let by_certificate = asks(listener) && auth == Some(ClientAuth::Required);
        let knows_all = listener.protocol.has_sasl() || by_certificate;
        if !knows_all && !is_loopback(&listener.listen) {
            found.push(SecurityWarning::OpenListener {
                listener: listener.name.clone(),
                address: listener.listen.clone(),
            });
        }
    }
    found
}

/// Returns true if the address names a loopback interface.
fn is_loopback(address: &str) -> bool {
    let host = host_and_port(address).map(|(host, _)| host);
    host.is_some_and(|host| {
        let address = host.parse::<IpAddr>();
        host == "localhost" || address.is_ok_and(|address| address.to_canonical().is_loopback())
    })
}

/// Returns true if a secret file is readable by others, or writable by its group or others.
pub(super) fn is_open_to_others(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    /// Read by others, written by the group, written by others.
    const TOO_MUCH: u32 = 0o004 | 0o020 | 0o002;
    std::fs::metadata(path).is_ok_and(|found| found.permissions().mode() & TOO_MUCH != 0)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;
    use crate::config::security::{SaslConfig, TlsConfig};

    fn config(
        listeners: &[(&str, &str, SecurityProtocol)],
        client_auth: ClientAuth,
    ) -> BrokerConfig {
        let mut listeners = listeners
            .iter()
            .map(|&(name, listen, protocol)| ListenerConfig {
                name: name.to_owned(),
                listen: listen.to_owned(),
                advertised: None,
                protocol,
            });
        let first = listeners.next().unwrap();
        BrokerConfig {
            listen: first.listen,
            protocol: first.protocol,
            listeners: listeners.collect(),
            sasl: Some(SaslConfig::default()),
            tls: Some(TlsConfig {
                client_auth,
                ..TlsConfig::default()
            }),
            ..BrokerConfig::default()
        }
    }

    #[test]
    fn a_listener_without_sasl_beside_one_with_it_is_odd_unless_it_is_of_this_machine() {
        use SecurityProtocol::{Plaintext, SaslSsl, Ssl};
        let listeners = [
            ("first", "0.0.0.0:1", SaslSsl),
            ("LOCAL", "127.0.0.1:2", Plaintext),
            ("NAMED", "localhost:3", Plaintext),
            ("SIX", "[::1]:4", Plaintext),
            ("OPEN", "0.0.0.0:5", Plaintext),
            ("TLS", "10.0.0.1:6", Ssl),
        ];
        let open = |listener: &str, address: &str| SecurityWarning::OpenListener {
            listener: listener.to_owned(),
            address: address.to_owned(),
        };
        assert_eq!(
            of_config(&config(&listeners, ClientAuth::Requested)),
            [open("OPEN", "0.0.0.0:5"), open("TLS", "10.0.0.1:6")]
        );
        assert_eq!(
            of_config(&config(&listeners, ClientAuth::Required)),
            [open("OPEN", "0.0.0.0:5")]
        );
    }

    #[test]
    fn unused_certificates_cause_a_warning() {
        let listeners = [("first", "0.0.0.0:1", SecurityProtocol::SaslSsl)];
        for (auth, expected) in [
            (ClientAuth::None, vec![]),
            (
                ClientAuth::Requested,
                vec![SecurityWarning::ClientAuthUnused],
            ),
            (
                ClientAuth::Required,
                vec![SecurityWarning::ClientAuthUnused],
            ),
        ] {
            assert_eq!(of_config(&config(&listeners, auth)), expected);
        }
    }

    #[test]
    fn a_secret_may_be_at_most_group_readable() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        fs::write(&path, "x").unwrap();
        for (mode, open) in [
            (0o600, false),
            (0o640, false),
            (0o440, false),
            (0o644, true),
            (0o604, true),
            (0o660, true),
            (0o620, true),
            (0o602, true),
        ] {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(is_open_to_others(&path), open, "{mode:o}");
        }
    }

    #[test]
    fn an_open_listener_is_odd_on_a_broker_without_sasl() {
        assert_eq!(of_config(&BrokerConfig::default()), []);
        let (listener, address) = ("PLAINTEXT".to_owned(), "0.0.0.0:9092".to_owned());
        let config = BrokerConfig {
            listen: address.clone(),
            ..BrokerConfig::default()
        };
        assert_eq!(
            of_config(&config),
            [SecurityWarning::OpenListener { listener, address }]
        );
    }
}
