//! `logferry registry`, and the security of a registry inside a broker.

use broker_client::protocol::ids::TopicName;
use broker_registry::server::{
    AccessControl, Caller, DEFAULT_LISTEN, DEFAULT_TOPIC, Denial, Server, TlsAcceptor,
};
use broker_server::{Broker, BrokerConfig, ClientAuth, HttpAccess, SecurityProtocol};
use clap::Args;
use futures::future::BoxFuture;

use super::Brokers;
use crate::config::EmbeddedRegistryConfig;
use crate::failure::{Failure, Outcome};
use crate::shutdown;

/// Run a schema registry that Confluent's clients can use.
///
/// The registry stores everything in one topic, in Confluent's format. It checks the compatibility of Avro, Protobuf and
/// JSON Schema. Only a registry inside a broker has users. See `logferry docs registry`.
#[derive(Debug, Args)]
pub(super) struct RegistryCommand {
    /// Address to listen on.
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_LISTEN)]
    listen: String,
    /// Topic that holds the schemas; it is created if it does not exist.
    #[arg(long, default_value = DEFAULT_TOPIC)]
    topic: TopicName,
    #[command(flatten)]
    brokers: Brokers,
}

impl RegistryCommand {
    pub(super) async fn run(self) -> Outcome {
        let brokers = self.brokers.config()?;
        let stop = shutdown::on_signal()?;
        shutdown::outlive_hangups()?;
        Server::bind(&self.listen)
            .await?
            .serve(brokers, self.topic, stop)
            .await?;
        Ok(None)
    }
}

/// Binds the address of a broker's registry.
pub(super) async fn bind(
    table: &EmbeddedRegistryConfig,
    broker: &BrokerConfig,
) -> Result<Server, Failure> {
    let server = Server::bind(&table.listen).await?;
    warn_if_open(&server, table, broker);
    Ok(match &broker.cluster {
        Some(cluster) => server.waiting_for_cluster(cluster.replication_factor),
        None => server,
    })
}

/// Gives the registry the broker's certificate, users and ACLs, if its protocol asks for them.
pub(super) fn secured(server: Server, table: &EmbeddedRegistryConfig, broker: &Broker) -> Server {
    if table.protocol == SecurityProtocol::Plaintext {
        return server;
    }
    server.with_access_control(BrokerAccess {
        access: broker.http_access("registry", table.protocol),
        topic: table.topic.clone(),
    })
}

/// Warns if the broker has users or ACLs, but anonymous clients can change its registry.
fn warn_if_open(server: &Server, table: &EmbeddedRegistryConfig, broker: &BrokerConfig) {
    let needs_certificate = broker
        .tls
        .as_ref()
        .is_some_and(|tls| tls.client_auth == ClientAuth::Required);
    let allows_anonymous =
        !needs_certificate && (!broker.acls.enabled || broker.acls.allow_everyone_if_no_acl_found);
    let is_open = table.protocol == SecurityProtocol::Plaintext
        || (table.protocol == SecurityProtocol::Ssl && allows_anonymous);
    if is_open && (broker.sasl.is_some() || broker.kerberos.is_some() || broker.acls.enabled) {
        tracing::warn!(
            address = %server.address(),
            "the registry ignores the broker's users and ACLs, so anybody who reaches it can change it; set `registry.protocol` to sasl_ssl"
        );
    }
}

#[derive(Debug)]
struct BrokerAccess {
    access: HttpAccess,
    /// Whoever may write to this topic can change the registry anyway, so that is the right for a change.
    topic: String,
}

impl AccessControl for BrokerAccess {
    fn tls_acceptor(&self) -> Option<TlsAcceptor> {
        self.access.tls_acceptor()
    }

    fn user<'a>(&'a self, caller: &'a Caller) -> BoxFuture<'a, Option<String>> {
        Box::pin(self.access.authenticate(
            caller.peer,
            caller.certificate.as_ref(),
            caller.credentials.as_ref(),
        ))
    }

    fn authorize<'a>(
        &'a self,
        caller: &'a Caller,
        is_change: bool,
    ) -> BoxFuture<'a, Result<(), Denial>> {
        Box::pin(async move {
            let user = self.user(caller).await.ok_or(Denial::Unauthenticated)?;
            if !is_change {
                return Ok(());
            }
            self.access
                .require_write(&user, caller.peer, &self.topic)
                .map_err(Denial::Forbidden)
        })
    }
}
