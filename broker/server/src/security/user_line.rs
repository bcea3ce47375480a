//! Generates a users file line that holds a credential instead of a password.

use broker_protocol::sasl::{
    Fault, Mechanism, Secret, random,
    scram::{Credential, MAX_ITERATIONS, MIN_ITERATIONS},
};

const SALT_BYTES: usize = 16;

/// The reason that no line can be generated. Never includes the password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UserLineFault {
    /// The name cannot be represented in the users file.
    #[error(
        "a user name must not be empty, begin with #, contain = or control characters, or have leading or \
         trailing whitespace"
    )]
    Name,
    /// There is no password.
    #[error("the password is empty")]
    NoPassword,
    /// Only SCRAM has credentials.
    #[error(
        "{0} has no credentials to store: write the plain password to the users file as `name = password`"
    )]
    Mechanism(Mechanism),
    /// Clients or the broker would refuse the iteration count.
    #[error("{0} iterations are outside {MIN_ITERATIONS}..={MAX_ITERATIONS}")]
    Iterations(u32),
    /// No random salt is available.
    #[error("cannot get random bytes from the operating system")]
    NoRandom,
}

/// The line `name = SCRAM-SHA-512=[salt=…,stored_key=…,server_key=…,iterations=…]` for `users_file`, by which the user
/// logs in with this password and this mechanism. Computes for milliseconds, up to a second with very many iterations.
///
/// # Errors
/// The input is invalid, or no random salt is available.
pub fn user_line(
    name: &str,
    mechanism: Mechanism,
    iterations: u32,
    password: &Secret,
) -> Result<String, UserLineFault> {
    let is_name = !name.is_empty()
        && name.trim() == name
        && !name.starts_with('#')
        && !name.contains(|character: char| character == '=' || character.is_control());
    if !is_name {
        return Err(UserLineFault::Name);
    }
    if password.expose().is_empty() {
        return Err(UserLineFault::NoPassword);
    }
    let Some(hash) = mechanism.scram() else {
        return Err(UserLineFault::Mechanism(mechanism));
    };
    if !(MIN_ITERATIONS..=MAX_ITERATIONS).contains(&iterations) {
        return Err(UserLineFault::Iterations(iterations));
    }
    let salt: [u8; SALT_BYTES] = random().map_err(|_: Fault| UserLineFault::NoRandom)?;
    let credential = Credential::derive(hash, password.expose(), &salt, iterations);
    Ok(format!("{name} = {mechanism}={}", credential.stored_text()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_could_not_be_read_back_is_refused() {
        let secret = Secret::new("x");
        let line = |name, mechanism, iterations| user_line(name, mechanism, iterations, &secret);
        let scram = Mechanism::ScramSha512;
        for name in ["", " alice", "alice ", "#alice", "a=b", "a\nb", "\u{7f}"] {
            assert_eq!(
                line(name, scram, 4096),
                Err(UserLineFault::Name),
                "{name:?}"
            );
        }
        for iterations in [0, 4095, 1_000_001] {
            let fault = UserLineFault::Iterations(iterations);
            assert_eq!(line("alice", scram, iterations), Err(fault));
        }
        let plain = UserLineFault::Mechanism(Mechanism::Plain);
        assert_eq!(line("alice", Mechanism::Plain, 4096), Err(plain));
        let empty = user_line("alice", scram, 4096, &Secret::new(""));
        assert_eq!(empty, Err(UserLineFault::NoPassword));
        let made = line("zoë o'hara", scram, 5000).unwrap();
        assert!(
            made.starts_with("zoë o'hara = SCRAM-SHA-512=[salt="),
            "{made}"
        );
        assert!(made.ends_with(",iterations=5000]"), "{made}");
    }
}
