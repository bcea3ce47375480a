//! The client's side.

use std::num::NonZeroU32;

use base64::{Engine, prelude::BASE64_STANDARD};
use ring::hmac;

use super::{Hash, MAX_ITERATIONS, MAX_SALT_BYTES, MIN_ITERATIONS, attribute, nonce, text, xor};
use crate::sasl::{Fault, Secret};

/// No channel binding, no authorization as another user; and the same in base64.
const GS2_HEADER: &str = "n,,";
const GS2_HEADER_BASE64: &str = "biws";
const FIRST: &str = "server-first message";
const FINAL: &str = "server-final message";

/// A client that has sent its first message.
#[derive(Debug)]
pub struct Client {
    hash: Hash,
    nonce: String,
    first_bare: String,
}

/// A client that has sent its proof and awaits the server's.
#[derive(Debug)]
pub struct Proven {
    expected: hmac::Tag,
}

impl Client {
    /// Begins an exchange: the client and its first message.
    ///
    /// # Errors
    /// [`Fault::NoRandom`].
    pub fn begin(hash: Hash, username: &str) -> Result<(Self, Vec<u8>), Fault> {
        Ok(Self::begin_with(hash, username, nonce()?))
    }

    pub(super) fn begin_with(hash: Hash, username: &str, nonce: String) -> (Self, Vec<u8>) {
        let name = username.replace('=', "=3D").replace(',', "=2C");
        let first_bare = format!("n={name},r={nonce}");
        let message = format!("{GS2_HEADER}{first_bare}").into_bytes();
        let client = Self {
            hash,
            nonce,
            first_bare,
        };
        (client, message)
    }

    /// Responds to the server's challenge. Takes milliseconds of CPU time, or up to half a second at
    /// [`MAX_ITERATIONS`], so do not call it on an async runtime thread.
    ///
    /// # Errors
    /// The challenge is malformed, belongs to another exchange, or asks for too few or too many iterations.
    pub fn prove(self, password: &Secret, challenge: &[u8]) -> Result<(Proven, Vec<u8>), Fault> {
        let challenge = text(challenge, FIRST)?;
        let mut parts = challenge.split(',');
        let nonce = attribute(parts.next(), "r", FIRST)?;
        let salt = attribute(parts.next(), "s", FIRST)?;
        let iterations = attribute(parts.next(), "i", FIRST)?;
        if nonce.len() <= self.nonce.len() || !nonce.starts_with(&self.nonce) {
            return Err(Fault::Nonce);
        }
        let salt = BASE64_STANDARD
            .decode(salt)
            .ok()
            .filter(|salt| !salt.is_empty() && salt.len() <= MAX_SALT_BYTES)
            .ok_or(Fault::Malformed(FIRST))?;
        let found = iterations.parse().map_err(|_| Fault::Malformed(FIRST))?;
        let rounds = NonZeroU32::new(found)
            .filter(|_| (MIN_ITERATIONS..=MAX_ITERATIONS).contains(&found))
            .ok_or(Fault::Iterations { found })?;

        let hash = self.hash;
        let without_proof = format!("c={GS2_HEADER_BASE64},r={nonce}");
        let signed = [&self.first_bare, challenge, &without_proof].join(",");
        let salted = hash.salted(password.expose(), &salt, rounds);
        let client_key = hmac::sign(&salted, b"Client Key");
        let signature = hash.sign(&hash.digest(client_key.as_ref()), signed.as_bytes());
        let proof = BASE64_STANDARD.encode(xor(client_key.as_ref(), signature.as_ref()));
        let server_key = hmac::sign(&salted, b"Server Key");
        let proven = Proven {
            expected: hash.sign(server_key.as_ref(), signed.as_bytes()),
        };
        Ok((proven, format!("{without_proof},p={proof}").into_bytes()))
    }
}

impl Proven {
    /// Verifies the server's final message, which proves that it knows the password.
    ///
    /// # Errors
    /// Fails if the signature is wrong or the server reports an error.
    pub fn check(self, message: &[u8]) -> Result<(), Fault> {
        let message = text(message, FINAL)?;
        let first = message.split(',').next();
        if let Ok(error) = attribute(first, "e", FINAL) {
            return Err(Fault::Server(error.to_owned()));
        }
        let signature = attribute(first, "v", FINAL)?;
        let signature = BASE64_STANDARD.decode(signature);
        let signature = signature.map_err(|_| Fault::Malformed(FINAL))?;
        // Timing reveals nothing useful to the server here, but compare in constant time anyway.
        let same = signature.len() == self.expected.as_ref().len()
            && xor(&signature, self.expected.as_ref())
                .iter()
                .fold(0, |any, byte| any | byte)
                == 0;
        if same {
            Ok(())
        } else {
            Err(Fault::ServerProof)
        }
    }
}
