//! Kerberos failures, named by the mistake behind them.

use std::path::PathBuf;

/// A failure as the Kerberos library reports it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Status {
    /// The GSSAPI status.
    pub major: u32,
    /// The Kerberos error code.
    pub minor: u32,
    /// The library's text.
    pub message: String,
}

/// A Kerberos error. The library's own text is in `source()`, and [`Error::remedy`] suggests a fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The system lacks MIT's Kerberos library.
    #[error("the Kerberos library is missing: {reason}")]
    LibraryMissing {
        /// The loader's message.
        reason: String,
    },
    /// The ticket cache is missing, or has no ticket of the principal.
    #[error("there is no Kerberos ticket")]
    NoTicket(#[source] Status),
    /// The ticket in the cache has ended.
    #[error("the Kerberos ticket has expired")]
    Expired,
    /// An exchange used a ticket that has been replaced since. A retry uses the new one.
    #[error("the Kerberos ticket was being renewed")]
    Renewing(#[source] Status),
    /// The keytab is missing, forbidden, or no keytab.
    #[error("cannot read the keytab {}: {reason}", keytab.display())]
    UnreadableKeytab {
        /// The file.
        keytab: PathBuf,
        /// The problem.
        reason: String,
    },
    /// The keytab has no key of the principal.
    #[error("the keytab {} has no key of {principal}, only of {}", keytab.display(), found.join(", "))]
    NotInKeytab {
        /// The file.
        keytab: PathBuf,
        /// The configured principal.
        principal: String,
        /// The principals in the file.
        found: Vec<String>,
    },
    /// The settings fit more than one principal of the keytab.
    #[error("the keytab {} has several principals: {}", keytab.display(), found.join(", "))]
    SeveralPrincipals {
        /// The file.
        keytab: PathBuf,
        /// The principals that fit.
        found: Vec<String>,
    },
    /// The realm is not that of the keytab, or krb5.conf does not know it.
    #[error("wrong Kerberos realm: {reason}")]
    WrongRealm {
        /// The realm and the evidence against it.
        reason: String,
    },
    /// No KDC of the realm responds.
    #[error("the Kerberos KDC is unreachable")]
    KdcUnreachable(#[source] Status),
    /// The KDC does not know the principal, has locked it, or has another key for it.
    #[error("the KDC rejects the principal or its key")]
    Rejected(#[source] Status),
    /// The KDC does not know the server's principal.
    #[error("the KDC does not know the service principal")]
    UnknownService(#[source] Status),
    /// The clocks differ by more than Kerberos allows, five minutes by default.
    #[error("clock skew: this machine's time is too far from that of the KDC or the server")]
    ClockSkew(#[source] Status),
    /// The server or the caller did not follow RFC 4752.
    #[error("the GSSAPI exchange failed: {0}")]
    Exchange(&'static str),
    /// Any other failure of the library.
    #[error("the Kerberos library failed")]
    Other(#[source] Status),
}

/// The first code of MIT's table `krb5`. The protocol's errors (RFC 4120, 7.5.9) come first in it.
const TABLE: u32 = 0x96c7_3a00;
const CLIENT_UNKNOWN: u32 = 6;
const SERVICE_UNKNOWN: u32 = 7;
const NEVER_VALID: u32 = 11;
const CLIENT_REVOKED: u32 = 18;
const KEY_EXPIRED: u32 = 23;
const PREAUTHENTICATION_FAILED: u32 = 24;
const KDC_UNAVAILABLE: u32 = 29;
const BAD_INTEGRITY: u32 = 31;
const TICKET_EXPIRED: u32 = 32;
const NOT_YET_VALID: u32 = 33;
const SKEW: u32 = 37;
const WRONG_REALM: u32 = 68;
const NOT_IN_CACHE: u32 = 141;
const REPLY_SKEW: u32 = 148;
const REALM_UNKNOWN: u32 = 154;
const KDC_UNREACHABLE: u32 = 156;
const NO_CACHE: u32 = 195;
const KDC_UNRESOLVED: u32 = 220;
const NO_DEFAULT_REALM: u32 = 224;

/// Routine errors of GSSAPI.
const NO_CREDENTIAL: u32 = 7;
const CREDENTIAL_EXPIRED: u32 = 11;

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        match (
            status.minor.wrapping_sub(TABLE),
            (status.major >> 16) & 0xff,
        ) {
            (KDC_UNREACHABLE | KDC_UNRESOLVED | KDC_UNAVAILABLE, _) => Self::KdcUnreachable(status),
            (REALM_UNKNOWN | WRONG_REALM | NO_DEFAULT_REALM, _) => Self::WrongRealm {
                reason: status.message,
            },
            (SKEW | REPLY_SKEW | NOT_YET_VALID | NEVER_VALID, _) => Self::ClockSkew(status),
            (SERVICE_UNKNOWN, _) => Self::UnknownService(status),
            (
                CLIENT_UNKNOWN
                | CLIENT_REVOKED
                | KEY_EXPIRED
                | PREAUTHENTICATION_FAILED
                | BAD_INTEGRITY,
                _,
            ) => Self::Rejected(status),
            (TICKET_EXPIRED, _) | (_, CREDENTIAL_EXPIRED) => Self::Expired,
            (NOT_IN_CACHE | NO_CACHE, _) | (_, NO_CREDENTIAL) => Self::NoTicket(status),
            _ => Self::Other(status),
        }
    }
}

impl Error {
    /// Returns true if a later attempt may succeed without an operator.
    #[must_use]
    pub const fn may_pass(&self) -> bool {
        matches!(self, Self::KdcUnreachable(_) | Self::Renewing(_))
    }

    /// Returns true if `principal` or `keytab` must be corrected.
    #[must_use]
    pub const fn is_in_settings(&self) -> bool {
        matches!(
            self,
            Self::UnreadableKeytab { .. }
                | Self::NotInKeytab { .. }
                | Self::SeveralPrincipals { .. }
                | Self::WrongRealm { .. }
        )
    }

    /// Returns one line of advice for the operator.
    #[must_use]
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::LibraryMissing { .. } => "install libgssapi-krb5-2 (Debian) or krb5-libs (RHEL)",
            Self::NoTicket(_) | Self::Expired => {
                "run kinit, or set keytab and principal (in [hadoop] for HDFS, in the sasl table for Kafka) so that \
                 logferry obtains and renews tickets itself"
            }
            Self::Renewing(_) => "run again",
            Self::UnreadableKeytab { .. } => {
                "set keytab to the absolute path of a keytab that this user can read; check it with klist -k"
            }
            Self::NotInKeytab { .. } | Self::SeveralPrincipals { .. } => {
                "set principal to one of those in the keytab, or use another keytab"
            }
            Self::WrongRealm { .. } => {
                "correct the realm of principal, which is case-sensitive, or add the realm to /etc/krb5.conf (KRB5_CONFIG)"
            }
            Self::KdcUnreachable(_) => {
                "check that the KDC is running, the network, and the realm's kdc in /etc/krb5.conf (KRB5_CONFIG)"
            }
            Self::Rejected(_) => {
                "test the keytab with kinit -kt KEYTAB PRINCIPAL; if the key has changed, get a new keytab"
            }
            Self::UnknownService(_) => {
                "address the server by the host name in its principal; check the service name, and domain_realm and \
                 rdns in /etc/krb5.conf"
            }
            Self::ClockSkew(_) => "synchronize the clocks (chronyc tracking, timedatectl)",
            Self::Exchange(_) => {
                "check that the server uses Kerberos on this port, and see its log"
            }
            Self::Other(_) => "run again with KRB5_TRACE=/dev/stderr to see the library's steps",
        }
    }
}
