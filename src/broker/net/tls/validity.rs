//! Until when keystores and truststores are valid, so that operators can be warned in time.

use config::TlsStore;
use rustls::pki_types::CertificateDer;

use super::{stores, trust};

/// A certificate needs renewal at most this long before it expires.
const WARNING_SECONDS_MAX: i64 = 14 * 24 * 3_600;

/// The dates of the certificate that decides how long a store works, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// `keystore` or `truststore`.
    pub store: &'static str,
    /// The first second in which the certificate is valid.
    pub not_before: i64,
    /// The last one.
    pub not_after: i64,
}

impl Validity {
    /// Whether it expires soon, or has expired. Tools renew a short-lived certificate after two
    /// thirds of its lifetime, so only the last quarter counts.
    pub fn needs_renewal(&self, now_seconds: i64) -> bool {
        let quarter = (self.not_after - self.not_before) / 4;
        self.not_after - now_seconds <= quarter.min(WARNING_SECONDS_MAX)
    }

    /// A keystore's `chain` fails with its first expired certificate. A truststore often keeps
    /// retired issuers, so only its last certificate counts. This function blocks.
    pub(super) fn of_stores(
        chain: &[CertificateDer<'_>],
        trust: Option<&TlsStore>,
    ) -> Vec<Validity> {
        let trusted = trust.and_then(|store| stores::trusted(store).ok()).unwrap_or_default();
        let own = chain.iter().filter_map(|der| Validity::parse("keystore", der));
        let issuers = trusted.iter().filter_map(|der| Validity::parse("truststore", der));
        let end = |validity: &Validity| validity.not_after;
        own.min_by_key(end).into_iter().chain(issuers.max_by_key(end)).collect()
    }

    pub(super) fn parse(store: &'static str, der: &[u8]) -> Option<Validity> {
        let certificate = trust::parse(der)?;
        let dates = certificate.validity();
        let not_before = dates.not_before.timestamp();
        let not_after = dates.not_after.timestamp();
        Some(Validity { store, not_before, not_after })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 3_600;

    #[test]
    fn renewal_is_due_in_the_last_two_weeks_or_the_last_quarter() {
        for (lifetime, due) in [(365 * DAY, 351 * DAY), (4 * DAY, 3 * DAY)] {
            let validity = Validity { store: "keystore", not_before: 0, not_after: lifetime };
            let found = [due - 1, due, lifetime + 1].map(|now| validity.needs_renewal(now));
            assert_eq!(found, [false, true, true]);
        }
    }
}
