//! The broker's certificates, users and ACLs, for an HTTP service that runs in its process.

use std::{collections::HashMap, net::SocketAddr, sync::Arc};

use broker_common::sync::Mutex;
use broker_protocol::sasl::{Mechanism, Secret, plain, scram::Client};
use tokio::sync::Semaphore;
use tokio_rustls::{TlsAcceptor, rustls::pki_types::CertificateDer};

use crate::security::session::Logins;
use crate::{
    access::acl::{AclSubject, Kind, Operation},
    config::security::SecurityProtocol,
    rate_limited::warn_rate_limited,
    security::{AuthFailure, Principal, SaslSession, users::Users},
    shared::Shared,
};

/// The passwords that are checked at once. Each takes milliseconds of CPU time.
const MAX_CONCURRENT_CHECKS: usize = 2;

/// Identifies and authorizes the clients of one HTTP service, as a listener with the same protocol would.
#[derive(Debug)]
pub struct HttpAccess {
    shared: Arc<Shared>,
    service: &'static str,
    protocol: SecurityProtocol,
    checks: Arc<Semaphore>,
    /// The holders of verified certificates by name, because callers keep only one of the spellings.
    holders: Mutex<HashMap<String, Principal>>,
}

impl HttpAccess {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        service: &'static str,
        protocol: SecurityProtocol,
    ) -> Self {
        Self {
            shared: Arc::clone(shared),
            service,
            protocol,
            checks: Arc::new(Semaphore::new(MAX_CONCURRENT_CHECKS)),
            holders: Mutex::default(),
        }
    }

    /// Returns the acceptor for the next connection, if the protocol has TLS.
    pub fn tls_acceptor(&self) -> Option<TlsAcceptor> {
        let tls = self
            .shared
            .security
            .tls()
            .filter(|_| self.protocol.has_tls());
        tls.map(|tls| tls.acceptor(self.protocol))
    }

    /// Returns the client's user name, or `None` if the protocol has SASL and the name or the password is wrong.
    pub async fn authenticate(
        &self,
        peer: SocketAddr,
        certificate: Option<&CertificateDer<'_>>,
        credentials: Option<&(String, Secret)>,
    ) -> Option<String> {
        if !self.protocol.has_sasl() {
            let Some(certificate) = certificate else {
                return Some(Principal::ANONYMOUS.to_owned());
            };
            let holder = Principal::of_certificate(certificate)?;
            let name = holder.name().to_owned();
            self.holders.lock().insert(name.clone(), holder);
            return Some(name);
        }
        let (user, password) = credentials?.clone();
        let failure_delay = self.shared.security.users()?.config().failure_delay;
        let (permit, shared) = (
            Arc::clone(&self.checks).acquire_owned().await,
            Arc::clone(&self.shared),
        );
        let check = move || {
            let _permit = permit;
            Some(verify_password(shared.security.users()?, &user, &password))
        };
        let refusal = match tokio::task::spawn_blocking(check).await.ok()?? {
            SaslSession::Done(principal) => return Some(principal.name().to_owned()),
            SaslSession::Failed(refusal) => refusal,
            SaslSession::Start
            | SaslSession::Kerberos(_)
            | SaslSession::Chosen(_)
            | SaslSession::Challenged { .. } => AuthFailure::new("the name is unusable"),
        };
        self.shared
            .security
            .note_failure(peer, self.service, &refusal);
        tokio::time::sleep(failure_delay).await;
        None
    }

    /// Checks that the ACLs let a user write to a topic.
    ///
    /// # Errors
    /// Names the user and the right that it lacks.
    pub fn require_write(&self, user: &str, peer: SocketAddr, topic: &str) -> Result<(), String> {
        let (config, rules) = (&self.shared.config.acls, self.shared.access.rules());
        let holder = self.holders.lock().get(user).cloned();
        let principal = holder.unwrap_or_else(|| Principal::user(user));
        let subject = AclSubject {
            names: principal.spellings(),
            address: peer.ip(),
        };
        let allowed = rules
            .acls
            .allows(subject, Operation::Write, Kind::Topic, topic);
        if !config.enabled
            || config.is_super_user(subject.names)
            || allowed.unwrap_or(config.allow_everyone_if_no_acl_found)
        {
            return Ok(());
        }
        let user = principal.shown();
        warn_rate_limited!(user = %format_args!("\"{user}\""), %peer, service = self.service, resource = topic, "request denied by the ACLs");
        Err(format!(
            "User:{user} lacks the right Write on Topic {topic}"
        ))
    }
}

/// Plays the client's side of a SASL exchange, so that a password works with every kind of stored credential.
fn verify_password(users: &Users, user: &str, password: &Secret) -> SaslSession {
    let offered = &users.config().mechanisms;
    let usable = offered
        .iter()
        .find(|mechanism| users.obstacle(user, **mechanism).is_none());
    let mechanism = usable
        .or_else(|| offered.first())
        .copied()
        .unwrap_or(Mechanism::Plain);
    let (mut session, logins) = (
        SaslSession::Start,
        Logins {
            users: Some(users),
            kerberos: None,
        },
    );
    session.handshake(mechanism.name(), logins);
    match mechanism.scram().map(|hash| Client::begin(hash, user)) {
        None => drop(session.authenticate(&plain::encode(user, password), logins)),
        Some(Ok((client, token))) => {
            let challenge = session.authenticate(&token, logins);
            if let Ok((_, proof)) = client.prove(password, &challenge.auth_bytes) {
                session.authenticate(&proof, logins);
            }
        }
        Some(Err(_)) => {}
    }
    session
}
