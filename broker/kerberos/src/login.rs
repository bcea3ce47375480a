//! The choice of a principal, and its ticket.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::path::PathBuf;
use std::sync::MutexGuard;
use std::time::Duration;

use broker_common::sync::Mutex;
use serde::{Deserialize, Serialize};

use crate::gss::{self, Credential};
use crate::{Error, Status, keytab};

/// The Kerberos identity to use. Without either key: the ticket cache, or `KRB5_CLIENT_KTNAME`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// The principal, such as `etl@EXAMPLE.COM`. Default: the only one of the keytab, or that of the ticket cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The file with the principal's keys, from which tickets are obtained and renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keytab: Option<PathBuf>,
}

/// A valid ticket-granting ticket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ticket {
    /// Its owner, with the realm.
    pub principal: String,
    /// The time until it ends.
    pub lifetime: Duration,
}

/// A [`Login`] in the library's terms, with which another user of the library shares its tickets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// The principal; always set with a keytab.
    pub principal: Option<String>,
    /// The keytab's name, `FILE:…`.
    pub keytab: Option<String>,
    /// The name of the ticket cache, `MEMORY:…`.
    pub cache: Option<String>,
}

/// The number of each principal's current ticket cache.
fn caches() -> MutexGuard<'static, BTreeMap<String, u64>> {
    static CACHES: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());
    CACHES.lock()
}

impl Login {
    /// Returns true if neither key is set.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.principal.is_none() && self.keytab.is_none()
    }

    /// Chooses the principal. This reads the keytab, but does not contact the KDC.
    ///
    /// # Errors
    /// If the keytab is unreadable, or not exactly one of its principals fits.
    pub fn identity(&self) -> Result<Identity, Error> {
        let Some(file) = &self.keytab else {
            return Ok(Identity {
                principal: self.principal.clone(),
                ..Identity::default()
            });
        };
        let principal = keytab::choose(file, self.principal.as_deref())?;
        let number = *caches().entry(principal.clone()).or_default();
        Ok(Identity {
            keytab: Some(format!("FILE:{}", file.display())),
            cache: Some(format!(
                "MEMORY:logferry-{number}-{principal}-{}",
                file.display()
            )),
            principal: Some(principal),
        })
    }

    /// Returns the current ticket. With a keytab, this obtains or renews it first if necessary.
    ///
    /// # Errors
    /// The reason that there is none.
    pub fn ticket(&self) -> Result<Ticket, Error> {
        self.credential().map(|(_, ticket)| ticket)
    }

    /// Names the cause of a failed exchange that used this login. It may contact the KDC.
    #[must_use]
    pub fn explain(&self, status: Status) -> Error {
        match (self.ticket(), Error::from(status.clone())) {
            (Err(error), _) => error,
            (Ok(_), Error::Expired | Error::NoTicket(_)) => Error::Renewing(status),
            (Ok(_), error) => error,
        }
    }

    pub(crate) fn credential(&self) -> Result<(Credential, Ticket), Error> {
        let error = match self.identity()?.credential() {
            Err(error @ (Error::Expired | Error::NoTicket(_))) => error,
            other => return other,
        };
        if self.keytab.is_some() {
            return self.credential_in_new_cache();
        }
        // A keytab in the environment should have provided a ticket, so its failure is the better explanation.
        let failure = self
            .of_environment()
            .and_then(|login| login.credential().err());
        Err(failure.unwrap_or(error))
    }

    /// Starts again without a ticket. While a cache has an old one, the library hides the failure of a renewal
    /// and pauses for 30 s after it.
    fn credential_in_new_cache(&self) -> Result<(Credential, Ticket), Error> {
        if let Some(principal) = self.identity()?.principal {
            *caches().entry(principal).or_default() += 1;
        }
        self.identity()?.credential()
    }

    /// The login that `KRB5_CLIENT_KTNAME` stands for: the library takes the keytab's first principal.
    fn of_environment(&self) -> Option<Self> {
        let name = std::env::var("KRB5_CLIENT_KTNAME").ok()?;
        let file = PathBuf::from(name.strip_prefix("FILE:").unwrap_or(&name));
        let first = || keytab::read(&file).ok()?.into_iter().next();
        Some(Self {
            principal: self.principal.clone().or_else(first),
            keytab: Some(file),
        })
    }
}

impl Identity {
    fn credential(&self) -> Result<(Credential, Ticket), Error> {
        let named = |text: &Option<String>| CString::new(text.as_deref()?).ok();
        let (keytab, cache) = (named(&self.keytab), named(&self.cache));
        let store = [
            (c"client_keytab", keytab.as_deref()),
            (c"ccache", cache.as_deref()),
        ];
        let store: Vec<_> = store
            .into_iter()
            .filter_map(|(key, value)| Some((key, value?)))
            .collect();
        let credential = gss::library()?.credential(self.principal.as_deref(), &store)?;
        let (principal, lifetime) = credential.describe()?;
        if lifetime.is_zero() {
            return Err(Error::Expired);
        }
        Ok((
            credential,
            Ticket {
                principal,
                lifetime,
            },
        ))
    }
}
