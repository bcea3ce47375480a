//! Sessions with a `ZooKeeper` ensemble, for brokers in a cluster and for consumers that coordinate themselves.

pub mod consumer;
mod tls;

use std::sync::LazyLock;
use std::time::Duration;

use broker_protocol::sasl::Secret;
use futures::FutureExt as _;
pub use tls::TlsError;
use tokio::time::sleep;
pub use zookeeper_client as api;
use zookeeper_client::{Acl, Acls, AuthId, CreateMode, CreateOptions, Permission, SaslOptions};

use crate::TlsConfig;

/// The time without a session after which a client looks for a failure of TLS.
const SUSPICION: Duration = Duration::from_secs(1);

/// A failure to open a session.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// `BadArguments` for a malformed address, `AuthFailed` for wrong credentials, `Timeout` if no server answers.
    #[error(transparent)]
    Session(#[from] api::Error),
    /// The TLS settings fit no server.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The address of an ensemble and the settings of a session with it.
#[derive(Debug, Clone)]
pub struct Ensemble {
    /// The servers and an optional chroot: `zk1:2181,zk2:2181/logferry`.
    pub address: String,
    /// The session timeout to ask for. The servers clamp it to between 2 and 20 of their ticks.
    pub session_timeout: Duration,
    /// The user and password for SASL DIGEST-MD5.
    pub login: Option<(String, Secret)>,
    /// The TLS settings; `None` for plaintext. Each new session reads their files again.
    pub tls: Option<TlsConfig>,
}

/// Apache Kafka's ACL under `zookeeper.set.acl`: everyone reads, and only the creator changes.
static PROTECTED: LazyLock<[Acl; 2]> = LazyLock::new(|| {
    [
        Acl::new(Permission::ALL, AuthId::authed()),
        Acl::new(Permission::READ, AuthId::anyone()),
    ]
});

impl Ensemble {
    /// Splits the address into the servers, without white space, and the chroot, which is `/` if there is none.
    #[must_use]
    pub fn servers_and_chroot(&self) -> (String, String) {
        let address = self.address.trim();
        let (servers, chroot) = address.split_once('/').unwrap_or((address, ""));
        let servers = servers.split(|c: char| c == ',' || c.is_whitespace());
        let servers: Vec<&str> = servers.filter(|server| !server.is_empty()).collect();
        (servers.join(","), format!("/{}", chroot.trim_matches('/')))
    }

    /// Opens a session inside the chroot, which need not exist. Gives up after about one session timeout.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect(&self) -> Result<api::Client, ConnectError> {
        Box::pin(self.connect_by(api::Client::connector())).await
    }

    async fn connect_by(&self, connector: api::Connector) -> Result<api::Client, ConnectError> {
        let mut connector = connector.with_session_timeout(self.session_timeout);
        if let Some((user, password)) = &self.login {
            let password = password.expose().to_owned();
            connector = connector.with_sasl(SaslOptions::digest_md5(user.clone(), password));
        }
        let (servers, chroot) = self.servers_and_chroot();
        let address = format!("{servers}{chroot}");
        let (opening, tls) = match &self.tls {
            Some(config) => {
                let read = tls::TlsMaterial::read(config, &servers).await?;
                let opening = connector.with_tls(read.options).secure_connect(&address);
                (opening.boxed(), Some(read.connector))
            }
            None => (connector.connect(&address).boxed(), None),
        };
        let diagnosis = async {
            sleep(SUSPICION.min(self.session_timeout / 4)).await;
            tls::diagnose(&servers, tls.as_ref(), self.session_timeout / 2).await
        };
        tokio::select! {
            opened = opening => Ok(opened?),
            Some(error) = diagnosis.boxed() => Err(error.into()),
        }
    }

    /// Returns the options for a new node. With a login, only that user may change the node.
    #[must_use]
    pub fn options(&self, mode: CreateMode) -> CreateOptions<'static> {
        mode.with_acls(match self.login {
            Some(_) => Acls::new(&*PROTECTED),
            None => Acls::anyone_all(),
        })
    }

    /// Like [`Self::options`], for a node that only that user may read as well.
    #[must_use]
    pub fn private_options(&self, mode: CreateMode) -> CreateOptions<'static> {
        mode.with_acls(match self.login {
            Some(_) => Acls::creator_all(),
            None => Acls::anyone_all(),
        })
    }
}
