//! Encryption and authentication: listeners, TLS and SASL.
//!
//! ```text
//!  listener ─► TLS handshake ─► SASL exchange ─► requests, in the name of a Principal
//!               tls               session, users
//! ```
//!
//! Both steps run in the connection's task and share one deadline, `authentication_timeout`. Tokens,
//! passwords and keys never reach a log or a response, and a client cannot see which credential was wrong.
//! Certificates, keys and users are reloaded when their files change ([`Security::refresh`]).

mod client_verifier;
mod data_dir;
mod failures;
mod kerberos;
pub(crate) mod reload;
pub(crate) mod session;
pub(crate) mod stored_user;
mod tls;
pub(crate) mod user_line;
pub(crate) mod users;
mod validity;
mod warnings;

use std::{
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use broker_common::sync::Mutex;

use self::{
    failures::AuthFailureLog,
    reload::{ReloadOutcome, ReloadTrigger},
    tls::Tls,
    users::Users,
    validity::CertificateStatus,
    warnings::SecurityWarning,
};
use crate::{
    config::BrokerConfig,
    error::{Error, FileFault},
};

pub(crate) use failures::{AuthFailure, printable};
pub(crate) use session::SaslSession;

/// The characters of a principal that a message repeats. A subject with an e-mail address may have a few hundred.
const MAX_SHOWN_CHARS: usize = 400;

/// A connection's identity: Kafka's `User:NAME`. It holds at least one spelling of the name, and Kafka's comes first.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Principal(Arc<[String]>);

impl Principal {
    pub(crate) const ANONYMOUS: &str = "ANONYMOUS";

    /// Creates a principal from a name with one spelling, such as that of SASL.
    pub(crate) fn user(name: &str) -> Self {
        Self(Arc::from([name.to_owned()]))
    }

    /// Names the holder of a certificate by its subject. Returns `None` if that cannot be read.
    pub(crate) fn of_certificate(certificate: &[u8]) -> Option<Self> {
        let spellings = broker_credentials::subject_spellings(certificate);
        (!spellings.is_empty()).then(|| Self(spellings.into()))
    }

    /// Returns the principal of unauthenticated clients.
    pub(crate) fn anonymous() -> Self {
        Self::user(Self::ANONYMOUS)
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        self.name() == Self::ANONYMOUS
    }

    /// The name, without `User:`.
    pub(crate) fn name(&self) -> &str {
        self.0.first().map_or("", String::as_str)
    }

    /// Returns the name for a message, from which it can be copied into an ACL. Only control characters are escaped.
    pub(crate) fn shown(&self) -> String {
        let mut shown = String::new();
        for character in self.name().chars().take(MAX_SHOWN_CHARS) {
            if character.is_control() {
                shown.extend(character.escape_debug());
            } else {
                shown.push(character);
            }
        }
        shown
    }

    /// Returns every name under which an ACL, a quota or a setting may mean this user.
    pub(crate) fn spellings(&self) -> &[String] {
        &self.0
    }

    /// Returns true if a name means this user.
    pub(crate) fn is_called(&self, name: &str) -> bool {
        self.0.iter().any(|spelling| spelling == name)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User:{}", self.name())
    }
}

impl fmt::Debug for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The loaded certificates and users, and recent authentication failures.
#[derive(Debug)]
pub(crate) struct Security {
    tls: Option<Tls>,
    users: Option<Users>,
    kerberos: Option<kerberos::Kerberos>,
    failures: AuthFailureLog,
    /// The certificate's status at the last check.
    concern: Mutex<CertificateStatus>,
}

impl Security {
    /// Reads every file that the configuration names. Blocks.
    ///
    /// # Errors
    /// [`Error::Security`] naming the first that cannot be used.
    pub(crate) fn open(config: &BrokerConfig) -> Result<Self, Error> {
        let users = |sasl| Users::open(sasl, data_dir::seed(&config.data_dir)?);
        Ok(Self {
            tls: config.tls.as_ref().map(Tls::open).transpose()?,
            users: config.sasl.as_ref().map(users).transpose()?,
            kerberos: config
                .kerberos
                .as_ref()
                .map(kerberos::Kerberos::open)
                .transpose()?,
            failures: AuthFailureLog::default(),
            concern: Mutex::new(CertificateStatus::Good),
        })
    }

    /// Protects the locked data directory, which `is_new` if this start created it. Returns warnings.
    pub(crate) fn protect(&self, config: &BrokerConfig, is_new: bool) -> Vec<String> {
        let (path, mut warnings) = (&config.data_dir, Vec::new());
        let by_certificate = config
            .tls
            .as_ref()
            .is_some_and(|tls| tls.client_ca_file.is_some());
        let has_logins = self.users.is_some() || self.kerberos.is_some() || by_certificate;
        if is_new {
            warnings.extend(data_dir::close_to_others(path));
        } else if has_logins {
            warnings.extend(data_dir::open_to_others(path));
        }
        if has_logins {
            warnings.extend(
                config
                    .extra_data_dirs
                    .iter()
                    .filter_map(|path| data_dir::open_to_others(path)),
            );
        }
        if let Some(users) = &self.users {
            warnings.extend(data_dir::keep_seed(path, &users.seed));
        }
        warnings
    }

    /// Logs the security warnings at startup.
    pub(crate) fn warn_at_start(&self, config: &BrokerConfig, now_ms: i64) {
        for warning in warnings::of_config(config) {
            warning.warn();
        }
        self.warn_of_files();
        self.look_at_certificate(now_ms, true);
    }

    /// Logs warnings about the files as last loaded.
    fn warn_of_files(&self) {
        let users = self.users.as_ref().and_then(Users::file);
        let key = self.tls.as_ref().map(Tls::key_file);
        for path in users.into_iter().chain(key) {
            if warnings::is_open_to_others(path) {
                let path = path.to_owned();
                SecurityWarning::OpenFile { path }.warn();
            }
        }
        if let Some(users) = self
            .users
            .as_ref()
            .filter(|users| users.has_no_usable_user())
        {
            let path = users.file().map(Path::to_owned);
            SecurityWarning::NoUsableUser { path }.warn();
        }
    }

    /// Warns about an invalid or expiring certificate: only when its status changes, unless `always` is set.
    fn look_at_certificate(&self, now_ms: i64, always: bool) {
        let Some(validity) = self.tls.as_ref().and_then(Tls::validity) else {
            return;
        };
        let found = validity.concern(now_ms);
        let mut known = self.concern.lock();
        let before = std::mem::replace(&mut *known, found);
        drop(known);
        if always || found != before {
            validity.warn(found);
        }
    }

    /// Returns the certificate's expiry in seconds since 1970, or `None` without TLS.
    pub(crate) fn certificate_end_s(&self) -> Option<i64> {
        Some(self.tls.as_ref()?.validity()?.to_s)
    }

    /// Returns true if any files were loaded.
    pub(crate) const fn has_files(&self) -> bool {
        self.tls.is_some() || self.users.is_some()
    }

    pub(crate) fn logins(&self) -> session::Logins<'_> {
        session::Logins {
            users: self.users.as_ref(),
            kerberos: self.kerberos.as_ref(),
        }
    }

    /// Returns the TLS state, or `None` if no listener uses TLS.
    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Returns the users, or `None` without `[broker.sasl]`.
    pub(crate) fn users(&self) -> Option<&Users> {
        self.users.as_ref()
    }

    /// Reloads the changed files, or all files on request. If a file is unusable, warns and keeps its
    /// previous content until it changes again. Blocks.
    pub(crate) fn refresh(&self, why: ReloadTrigger, now_ms: i64) {
        let certificates = ReloadOutcome::of(self.tls.as_ref().map(|tls| tls.refresh(why)));
        let users = ReloadOutcome::of(self.users.as_ref().map(|users| users.refresh(why)));
        reload::log_outcomes(why, &certificates, &users);
        let read =
            matches!(certificates, ReloadOutcome::Read) || matches!(users, ReloadOutcome::Read);
        if read {
            self.warn_of_files();
        }
        self.look_at_certificate(now_ms, read || why == ReloadTrigger::Asked);
    }

    /// Logs an authentication failure, at most once every ten seconds.
    pub(crate) fn note_failure(&self, peer: SocketAddr, listener: &str, refusal: &AuthFailure) {
        self.failures.note(peer, listener, refusal);
    }
}

/// File metadata used to detect changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileStamp(Option<(SystemTime, u64, u64)>);

impl FileStamp {
    fn of(path: &Path) -> Self {
        use std::os::unix::fs::MetadataExt;
        let seen = std::fs::metadata(path)
            .and_then(|found| Ok((found.modified()?, found.len(), found.ino())));
        Self(seen.ok())
    }

    pub(crate) fn all<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Vec<Self> {
        paths.into_iter().map(|path| Self::of(path)).collect()
    }
}

fn unusable(path: &Path, source: FileFault) -> Error {
    Error::Security {
        path: path.to_owned(),
        source,
    }
}
