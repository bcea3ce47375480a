//! The SASL exchange of one connection as a state machine.
//!
//! ```text
//!  Start ── SaslHandshake ─► Chosen ── SaslAuthenticate ─► Done        (PLAIN)
//!                              └─ SaslAuthenticate ─► Challenged ── SaslAuthenticate ─► Done   (SCRAM)
//!                 └────────► Kerberos ── SaslAuthenticate, repeatedly ─► Done   (GSSAPI)
//! ```
//!
//! Any unexpected input leads to `Failed`, whose response is the last.

use broker_kerberos::SaslServer;
use broker_protocol::{
    ByteString, ErrorCode,
    messages::{SaslAuthenticateResponse, SaslHandshakeResponse},
    sasl::{
        Fault, Mechanism, plain,
        scram::{ClientFirst, Server},
    },
};
use bytes::Bytes;

use super::kerberos::{GSSAPI, Kerberos};
use super::{AuthFailure, Principal, users::Users};

/// The message for every failure, whatever the cause.
const FAILED: ByteString = ByteString::from_static("authentication failed: invalid credentials");

/// The ways in which a client can log in.
#[derive(Clone, Copy)]
pub(crate) struct Logins<'a> {
    pub(crate) users: Option<&'a Users>,
    pub(crate) kerberos: Option<&'a Kerberos>,
}

/// The state of the exchange.
#[derive(Debug)]
pub(crate) enum SaslSession {
    /// No mechanism is named yet.
    Start,
    /// A mechanism is named.
    Chosen(Mechanism),
    /// A SCRAM challenge was sent.
    Challenged {
        /// Verifies the client's proof.
        server: Server,
        /// The claimed user name.
        username: String,
        /// The chosen mechanism.
        mechanism: Mechanism,
    },
    /// GSSAPI is named, and its exchange may have begun.
    Kerberos(Option<SaslServer>),
    /// The client is authenticated.
    Done(Principal),
    /// Authentication failed and the connection closes. The reason is not sent to the client.
    Failed(AuthFailure),
}

impl SaslSession {
    /// The client names a mechanism.
    pub(crate) fn handshake(&mut self, wanted: &str, logins: Logins<'_>) -> SaslHandshakeResponse {
        let offered = logins
            .users
            .map_or(&[][..], |users| &users.config().mechanisms);
        let answer = |code: ErrorCode| SaslHandshakeResponse {
            error_code: code.code(),
            mechanisms: offered
                .iter()
                .map(|mechanism| mechanism.name())
                .chain(logins.kerberos.map(|_| GSSAPI))
                .map(ByteString::from_static)
                .collect(),
        };
        if !matches!(self, Self::Start) {
            *self = Self::Failed("a second SaslHandshake".into());
            return answer(ErrorCode::IllegalSaslState);
        }
        if wanted == GSSAPI && logins.kerberos.is_some() {
            *self = Self::Kerberos(None);
            return answer(ErrorCode::None);
        }
        let known = offered.iter().find(|mechanism| mechanism.name() == wanted);
        let Some(mechanism) = known else {
            let refusal = AuthFailure::new("the mechanism is not enabled");
            *self = Self::Failed(refusal.by_mechanism(wanted));
            return answer(ErrorCode::UnsupportedSaslMechanism);
        };
        *self = Self::Chosen(*mechanism);
        answer(ErrorCode::None)
    }

    /// The client sends a token.
    pub(crate) fn authenticate(
        &mut self,
        token: &[u8],
        logins: Logins<'_>,
    ) -> SaslAuthenticateResponse {
        let state = std::mem::replace(self, Self::Start);
        let stepped = match (state, logins.users, logins.kerberos) {
            (Self::Kerberos(mut server), _, Some(kerberos)) => {
                kerberos.step(&mut server, token).map(|(answer, user)| {
                    (
                        user.map_or(Self::Kerberos(server), |user| {
                            Self::Done(Principal::user(&user))
                        }),
                        answer,
                    )
                })
            }
            (Self::Chosen(Mechanism::Plain), Some(users), _) => plain_step(token, users),
            (Self::Chosen(mechanism), Some(users), _) => challenge(mechanism, token, users),
            (
                Self::Challenged {
                    server,
                    username,
                    mechanism,
                },
                Some(users),
                _,
            ) => match server.finish(token) {
                Ok(answer) => Ok((Self::Done(Principal::user(&username)), answer)),
                Err(Fault::Proof) => Err(not_proven(users, &username, mechanism)),
                Err(fault) => Err(refusal(&fault, Some(&username), mechanism)),
            },
            _ => {
                *self = Self::Failed("SaslAuthenticate before SaslHandshake".into());
                return SaslAuthenticateResponse {
                    error_code: ErrorCode::IllegalSaslState.code(),
                    error_message: Some("send SaslHandshake first".into()),
                    ..SaslAuthenticateResponse::default()
                };
            }
        };
        match stepped {
            Ok((next, answer)) => {
                *self = next;
                SaslAuthenticateResponse {
                    error_message: None,
                    auth_bytes: answer.into(),
                    ..SaslAuthenticateResponse::default()
                }
            }
            Err(refusal) => {
                *self = Self::Failed(refusal);
                SaslAuthenticateResponse {
                    error_code: ErrorCode::SaslAuthenticationFailed.code(),
                    error_message: Some(FAILED),
                    auth_bytes: Bytes::new(),
                    ..SaslAuthenticateResponse::default()
                }
            }
        }
    }
}

fn refusal(fault: &Fault, username: Option<&str>, mechanism: Mechanism) -> AuthFailure {
    AuthFailure::new(fault.to_string())
        .of_user(username)
        .by_mechanism(mechanism.name())
}

fn not_proven(users: &Users, username: &str, mechanism: Mechanism) -> AuthFailure {
    let reason = users.obstacle(username, mechanism);
    AuthFailure::new(reason.unwrap_or_else(|| Fault::Proof.to_string()))
        .of_user(Some(username))
        .by_mechanism(mechanism.name())
}

fn plain_step(token: &[u8], users: &Users) -> Result<(SaslSession, Vec<u8>), AuthFailure> {
    let refused = |fault, username| refusal(&fault, username, Mechanism::Plain);
    let (username, password) = plain::decode(token).map_err(|fault| refused(fault, None))?;
    if !users.has_password(username, password) {
        return Err(not_proven(users, username, Mechanism::Plain));
    }
    Ok((SaslSession::Done(Principal::user(username)), Vec::new()))
}

fn challenge(
    mechanism: Mechanism,
    token: &[u8],
    users: &Users,
) -> Result<(SaslSession, Vec<u8>), AuthFailure> {
    let refused = |fault, username| refusal(&fault, username, mechanism);
    let first = ClientFirst::parse(token).map_err(|fault| refused(fault, None))?;
    let username = first.username().to_owned();
    let Some(hash) = mechanism.scram() else {
        return Err(refused(Fault::Malformed("SCRAM mechanism"), None));
    };
    let challenged = Server::challenge(first, users.credential(hash, &username));
    let (server, challenge) = challenged.map_err(|fault| refused(fault, Some(&username)))?;
    let next = SaslSession::Challenged {
        server,
        username,
        mechanism,
    };
    Ok((next, challenge))
}

#[cfg(test)]
mod tests {
    use broker_protocol::sasl::{Secret, scram::Client};

    use super::*;
    use crate::config::security::SaslConfig;

    fn users() -> Users {
        let config = SaslConfig {
            mechanisms: Mechanism::ALL.to_vec(),
            users: [("alice".to_owned(), Secret::new("right"))].into(),
            ..SaslConfig::default()
        };
        Users::open(&config, [7; 32].into()).unwrap()
    }

    fn failed(session: SaslSession) -> AuthFailure {
        let SaslSession::Failed(refusal) = session else {
            panic!("{session:?}")
        };
        refusal
    }

    #[test]
    fn a_refused_user_is_named_with_the_mechanism() {
        let users = users();
        let logins = Logins {
            users: Some(&users),
            kerberos: None,
        };
        let proof = |mechanism: Mechanism| {
            AuthFailure::new("the proof of the password is wrong")
                .of_user(Some("alice"))
                .by_mechanism(mechanism.name())
        };

        let mut session = SaslSession::Start;
        session.handshake("PLAIN", logins);
        let token = plain::encode("alice", &Secret::new("wrong"));
        session.authenticate(&token, logins);
        assert_eq!(failed(session), proof(Mechanism::Plain));

        let mut session = SaslSession::Start;
        session.handshake("SCRAM-SHA-512", logins);
        let (client, token) =
            Client::begin(Mechanism::ScramSha512.scram().unwrap(), "alice").unwrap();
        let challenge = session.authenticate(&token, logins);
        let (_, token) = client
            .prove(&Secret::new("wrong"), &challenge.auth_bytes)
            .unwrap();
        session.authenticate(&token, logins);
        assert_eq!(failed(session), proof(Mechanism::ScramSha512));

        let mut session = SaslSession::Start;
        session.handshake("GSS\nAPI", logins);
        let refusal = AuthFailure::new("the mechanism is not enabled");
        assert_eq!(failed(session), refusal.by_mechanism("GSS\nAPI"));
    }
}
