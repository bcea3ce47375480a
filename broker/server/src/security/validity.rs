//! The validity period of the broker's certificate.

use tokio_rustls::rustls::pki_types::CertificateDer;
use tracing::warn;
use x509_cert::der::Decode;

/// The remaining validity below which the broker warns.
const SOON_S: i64 = 14 * 24 * 60 * 60;

/// The inclusive period in which every certificate of a chain is valid, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Validity {
    pub(super) from_s: i64,
    pub(super) to_s: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CertificateStatus {
    /// Valid.
    Good,
    /// Not valid yet.
    NotYet,
    /// Expires in less than 14 days.
    Soon,
    Expired,
}

impl Validity {
    /// Returns a chain's validity, or `None` if no certificate can be parsed.
    pub(super) fn of(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let each = chain.iter().filter_map(|certificate| {
            let certificate = x509_cert::Certificate::from_der(certificate).ok()?;
            let validity = certificate.tbs_certificate().validity();
            let seconds = |time: x509_cert::time::Time| {
                i64::try_from(time.to_unix_duration().as_secs()).unwrap_or(i64::MAX)
            };
            Some(Self {
                from_s: seconds(validity.not_before),
                to_s: seconds(validity.not_after),
            })
        });
        each.reduce(|one, other| Self {
            from_s: one.from_s.max(other.from_s),
            to_s: one.to_s.min(other.to_s),
        })
    }

    /// Returns the status at `now_ms`.
    pub(super) fn concern(self, now_ms: i64) -> CertificateStatus {
        let now_s = now_ms.div_euclid(1000);
        if now_s > self.to_s {
            CertificateStatus::Expired
        } else if now_s < self.from_s {
            CertificateStatus::NotYet
        } else if self.to_s - now_s < SOON_S {
            CertificateStatus::Soon
        } else {
            CertificateStatus::Good
        }
    }

    /// Logs a warning if the status needs attention.
    pub(super) fn warn(self, concern: CertificateStatus) {
        let shown = |seconds| {
            jiff::Timestamp::from_second(seconds).map_or_else(
                |_| format!("{seconds} s after 1970"),
                |time| time.to_string(),
            )
        };
        let (from, to) = (shown(self.from_s), shown(self.to_s));
        match concern {
            CertificateStatus::Good => {}
            CertificateStatus::NotYet => warn!(
                from,
                "a certificate in the broker's chain is not valid yet: clients cannot connect"
            ),
            CertificateStatus::Soon => warn!(
                to,
                "a certificate in the broker's chain expires in less than 14 days: renew it"
            ),
            CertificateStatus::Expired => warn!(
                to,
                "a certificate in the broker's chain has expired: clients cannot connect"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_good_until_two_weeks_before_its_end() {
        let validity = Validity {
            from_s: 1_000_000,
            to_s: 1_000_000 + 2 * SOON_S,
        };
        for (now_s, concern) in [
            (999_999, CertificateStatus::NotYet),
            (1_000_000, CertificateStatus::Good),
            (1_000_000 + SOON_S, CertificateStatus::Good),
            (1_000_001 + SOON_S, CertificateStatus::Soon),
            (1_000_000 + 2 * SOON_S, CertificateStatus::Soon),
            (1_000_001 + 2 * SOON_S, CertificateStatus::Expired),
        ] {
            assert_eq!(validity.concern(now_s * 1000), concern, "{now_s}");
        }
    }
}
