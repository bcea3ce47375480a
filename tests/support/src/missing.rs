//! Tells a service that this machine lacks from one that misbehaves.

use std::fmt;

/// The context of an error that arose because a program is not installed or cannot be fetched. It holds the program's
/// name and a remedy. `tests/long` recognises the message, and reports the test as missing.
#[derive(Debug)]
pub struct Missing<T>(pub T);

impl<T: fmt::Display> fmt::Display for Missing<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a service is missing: {}", self.0)
    }
}

pub(crate) const JAVA: Missing<&str> =
    Missing("Java (Debian: apt-get install default-jdk-headless)");
