//! SASL as Kafka uses it: mechanism names and the tokens of
//! [`SaslAuthenticate`](crate::messages::sasl_authenticate).
//!
//! Both sides are here, without I/O, so that client and broker cannot disagree. Names and passwords are UTF-8
//! as they come: Kafka applies no `SASLprep`, and neither do we.

pub mod plain;
pub mod scram;
mod secret;

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

pub use secret::Secret;

/// A mechanism that client and broker know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mechanism {
    /// Cleartext username and password (RFC 4616).
    #[serde(rename = "PLAIN")]
    Plain,
    /// Salted challenge and response (RFC 5802) with SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// Salted challenge and response with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
}

impl Mechanism {
    /// All mechanisms, the strongest last.
    pub const ALL: [Self; 3] = [Self::Plain, Self::ScramSha256, Self::ScramSha512];

    /// The name on the wire.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }

    /// The hash of a SCRAM mechanism.
    pub const fn scram(self) -> Option<scram::Hash> {
        match self {
            Self::Plain => None,
            Self::ScramSha256 => Some(scram::Hash::Sha256),
            Self::ScramSha512 => Some(scram::Hash::Sha512),
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An unsupported mechanism name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")]
pub struct UnknownMechanism;

impl FromStr for Mechanism {
    type Err = UnknownMechanism;

    fn from_str(name: &str) -> Result<Self, UnknownMechanism> {
        let known = Self::ALL.into_iter().find(|known| known.name() == name);
        known.ok_or(UnknownMechanism)
    }
}

/// The reason that a token was rejected. It contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// The token is not valid for this step.
    #[error("malformed {0}")]
    Malformed(&'static str),
    /// The client requested authorization as another user.
    #[error("authorization as another user is not supported")]
    OtherIdentity,
    /// The client requested TLS channel binding.
    #[error("channel binding is not supported")]
    ChannelBinding,
    /// The nonce belongs to another exchange.
    #[error("the nonce does not match this exchange")]
    Nonce,
    /// The iteration count is too low to protect the password, or too expensive to compute.
    #[error(
        "{found} iterations are outside {}..={}",
        scram::MIN_ITERATIONS,
        scram::MAX_ITERATIONS
    )]
    Iterations {
        /// The count that the server requested.
        found: u32,
    },
    /// The client does not know the password.
    #[error("the proof of the password is wrong")]
    Proof,
    /// The server failed to prove that it knows the password, so it may be an impostor.
    #[error("the server signature is invalid")]
    ServerProof,
    /// The server ends the exchange.
    #[error("the server returned an error: {0}")]
    Server(String),
    /// The system's random number generator failed.
    #[error("the system's random number generator failed")]
    NoRandom,
}

/// Fresh random bytes.
///
/// # Errors
/// [`Fault::NoRandom`].
pub fn random<const N: usize>() -> Result<[u8; N], Fault> {
    let mut bytes = [0; N];
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut bytes)
        .map_err(|_| Fault::NoRandom)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mechanisms_have_kafkas_names() {
        for mechanism in Mechanism::ALL {
            assert_eq!(mechanism.name().parse(), Ok(mechanism));
        }
        assert_eq!("GSSAPI".parse::<Mechanism>(), Err(UnknownMechanism));
        assert_eq!("plain".parse::<Mechanism>(), Err(UnknownMechanism));
    }
}
