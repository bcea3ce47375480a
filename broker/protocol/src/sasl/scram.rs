//! SCRAM (RFC 5802, RFC 7677) without channel binding: the client, the server and stored credentials.
//!
//! ```text
//!  client                                        server
//!  Client::begin    n,,n=NAME,r=A ─────────────► ClientFirst::parse
//!                   ◄──────────── r=AB,s=SALT,i=N Server::challenge
//!  Client::prove    c=biws,r=AB,p=PROOF ───────► Server::finish: the client knows the password
//!  Proven::check    ◄───────────── v=SIGNATURE    the server knows it, too
//! ```

mod client;
mod server;
#[cfg(test)]
mod tests;

use std::{fmt, num::NonZeroU32};

use base64::{Engine, prelude::BASE64_STANDARD};
use ring::{digest, hmac, pbkdf2};

use super::{Fault, random};

pub use client::{Client, Proven};
pub use server::{ClientFirst, Server};

/// The minimum iteration count that a client accepts and a server stores, as in Kafka.
pub const MIN_ITERATIONS: u32 = 4096;
/// The maximum iteration count that a client computes: half a second on a slow processor.
pub const MAX_ITERATIONS: u32 = 1_000_000;
/// The length of a generated salt.
const SALT_BYTES: usize = 16;
/// The maximum accepted salt length.
const MAX_SALT_BYTES: usize = 1024;

/// The hash function of a SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
}

impl Hash {
    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn pbkdf2(self) -> pbkdf2::Algorithm {
        match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        }
    }

    fn digest(self, bytes: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, bytes).as_ref().to_vec()
    }

    /// Bytes of a digest.
    const fn len(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// Computes `SaltedPassword` as the key for further derivation. Takes milliseconds of CPU time.
    fn salted(self, password: &str, salt: &[u8], iterations: NonZeroU32) -> hmac::Key {
        hmac::Key::new(
            self.hmac(),
            &self.salted_password(password, salt, iterations),
        )
    }

    /// Computes RFC 5802's `SaltedPassword`, from which a broker derives a credential (KIP-554).
    pub fn salted_password(
        self,
        password: &str,
        salt: &[u8],
        iterations: NonZeroU32,
    ) -> zeroize::Zeroizing<Vec<u8>> {
        let mut salted = zeroize::Zeroizing::new(vec![0; self.len()]);
        let algorithm = self.pbkdf2();
        pbkdf2::derive(
            algorithm,
            iterations,
            salt,
            password.as_bytes(),
            &mut salted,
        );
        salted
    }

    fn sign(self, key: &[u8], message: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(self.hmac(), key), message)
    }
}

/// A user's stored credential: enough to verify a proof, but not to create one.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    hash: Hash,
    salt: Vec<u8>,
    iterations: u32,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Credential");
        debug.field("hash", &self.hash);
        debug.field("iterations", &self.iterations);
        debug.finish_non_exhaustive()
    }
}

/// An invalid stored credential. The error does not include the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid SCRAM credential: {0}")]
pub struct BadCredential(&'static str);

impl Credential {
    /// Derives a credential with a fresh salt and [`MIN_ITERATIONS`]. Takes milliseconds of CPU time.
    ///
    /// # Errors
    /// [`Fault::NoRandom`].
    pub fn new(hash: Hash, password: &str) -> Result<Self, Fault> {
        let salt: [u8; SALT_BYTES] = random()?;
        Ok(Self::derive(hash, password, &salt, MIN_ITERATIONS))
    }

    /// Derives a credential with the given salt and iteration count; 0 counts as 1.
    pub fn derive(hash: Hash, password: &str, salt: &[u8], iterations: u32) -> Self {
        let rounds = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        Self::of_key(
            hash,
            &hash.salted(password, salt, rounds),
            salt,
            rounds.get(),
        )
    }

    /// Derives a credential from RFC 5802's `SaltedPassword`, which a client has computed (KIP-554).
    ///
    /// # Errors
    /// A part has a length or a value that [`Self::parse`] refuses.
    pub fn of_salted_password(
        hash: Hash,
        salted_password: &[u8],
        salt: &[u8],
        iterations: u32,
    ) -> Result<Self, BadCredential> {
        if salted_password.len() != hash.len() {
            return Err(BadCredential(
                "the salted password is not as long as the hash",
            ));
        }
        let key = hmac::Key::new(hash.hmac(), salted_password);
        Self::parse(
            hash,
            &Self::of_key(hash, &key, salt, iterations).stored_text(),
        )
    }

    fn of_key(hash: Hash, salted: &hmac::Key, salt: &[u8], iterations: u32) -> Self {
        Self {
            hash,
            salt: salt.to_vec(),
            iterations,
            stored_key: hash.digest(hmac::sign(salted, b"Client Key").as_ref()),
            server_key: hmac::sign(salted, b"Server Key").as_ref().to_vec(),
        }
    }

    /// Returns the iteration count.
    pub const fn iterations(&self) -> u32 {
        self.iterations
    }

    /// Derives a credential with the salt and iteration count that [`Self::impossible`] uses for this name.
    pub fn seeded(hash: Hash, seed: &[u8; 32], username: &str, password: &str) -> Self {
        Self::derive(
            hash,
            password,
            &seeded_salt(hash, seed, username),
            MIN_ITERATIONS,
        )
    }

    /// Creates a credential that matches no password, for an unknown user. The same `seed` gives the same
    /// salt, so the exchange looks like a real user's.
    pub fn impossible(hash: Hash, seed: &[u8; 32], username: &str) -> Self {
        let of = |what: &str| Hash::Sha256.sign(seed, [what, username].concat().as_bytes());
        let salt = seeded_salt(hash, seed, username);
        // A proof requires a preimage of the stored key, and no client can know one for this key.
        let key = |what| {
            let mut bytes = of(what).as_ref().repeat(2);
            bytes.truncate(hash.len());
            bytes
        };
        Self {
            hash,
            salt,
            iterations: MIN_ITERATIONS,
            stored_key: key("stored"),
            server_key: key("server"),
        }
    }

    /// Formats the credential in Kafka's format, as [`Self::parse`] reads it. The text allows offline
    /// password guessing, so use it only for the users file.
    pub fn stored_text(&self) -> String {
        let base64 = |bytes| BASE64_STANDARD.encode(bytes);
        format!(
            "[salt={},stored_key={},server_key={},iterations={}]",
            base64(&self.salt),
            base64(&self.stored_key),
            base64(&self.server_key),
            self.iterations
        )
    }

    /// Parses Kafka's credential format, without the mechanism:
    /// `[salt=…,stored_key=…,server_key=…,iterations=4096]`, with binary values in base64.
    ///
    /// # Errors
    /// A part is missing, unknown, of the wrong length, or there are fewer than [`MIN_ITERATIONS`].
    pub fn parse(hash: Hash, text: &str) -> Result<Self, BadCredential> {
        let inner = text
            .trim()
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
            .ok_or(BadCredential("it must be enclosed in brackets"))?;
        let (mut salt, mut stored, mut server, mut iterations) = (None, None, None, None);
        for part in inner.split(',') {
            let (key, value) = part
                .trim()
                .split_once('=')
                .ok_or(BadCredential("a field is not `key=value`"))?;
            let place = match key {
                "salt" => &mut salt,
                "stored_key" => &mut stored,
                "server_key" => &mut server,
                "iterations" => {
                    iterations = value.parse().ok();
                    continue;
                }
                _ => {
                    return Err(BadCredential(
                        "unknown field: expected salt, stored_key, server_key or iterations",
                    ));
                }
            };
            let bytes = BASE64_STANDARD.decode(value);
            *place = Some(bytes.map_err(|_| BadCredential("a field is not base64"))?);
        }
        let key = |bytes: Option<Vec<u8>>| {
            bytes
                .filter(|bytes| bytes.len() == hash.len())
                .ok_or(BadCredential(
                    "stored_key or server_key is missing or not as long as the hash",
                ))
        };
        Ok(Self {
            hash,
            salt: salt
                .filter(|salt| !salt.is_empty() && salt.len() <= MAX_SALT_BYTES)
                .ok_or(BadCredential(
                    "salt is missing, empty or longer than 1024 bytes",
                ))?,
            iterations: iterations
                .filter(|found| (MIN_ITERATIONS..=MAX_ITERATIONS).contains(found))
                .ok_or(BadCredential(
                    "iterations is missing or outside 4096..=1000000",
                ))?,
            stored_key: key(stored)?,
            server_key: key(server)?,
        })
    }
}

/// Derives a salt from only the seed, username and mechanism.
fn seeded_salt(hash: Hash, seed: &[u8; 32], username: &str) -> Vec<u8> {
    let signed = hash.sign(seed, ["salt", username].concat().as_bytes());
    signed.as_ref().iter().copied().take(SALT_BYTES).collect()
}

/// A nonce: printable, without commas.
fn nonce() -> Result<String, Fault> {
    Ok(BASE64_STANDARD.encode(random::<24>()?))
}

/// The value of an attribute `key=value`.
fn attribute<'a>(part: Option<&'a str>, key: &str, what: &'static str) -> Result<&'a str, Fault> {
    part.and_then(|part| part.strip_prefix(key))
        .and_then(|rest| rest.strip_prefix('='))
        .ok_or(Fault::Malformed(what))
}

fn text<'a>(message: &'a [u8], what: &'static str) -> Result<&'a str, Fault> {
    std::str::from_utf8(message).map_err(|_| Fault::Malformed(what))
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(a, b)| a ^ b).collect()
}
