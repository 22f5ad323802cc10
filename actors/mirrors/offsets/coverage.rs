//! Decides whether the source's lists of groups can have left out a group that a mirror copies.

use std::time::Duration;

use config::MirrorConfig;
use mirror::patterns::{PatternSet, is_literal};
use net::{Client, CoordinatorKind, CoordinatorListing, Coverage};

use crate::mirrors::error::Error;

/// Whether `listing` has all of the mirror's groups. If the mirror's user may not find out, the
/// result is [`Coverage::Unknown`], unless the operator has waived the check.
pub async fn check(
    client: &Client,
    config: &MirrorConfig,
    listing: &CoordinatorListing,
    timeout: Duration,
) -> Result<Coverage, Error> {
    let mut coverage = client.coverage(listing, timeout).await?;

    let names = &config.groups_include;
    if coverage == Coverage::Unknown && names.iter().all(|name| is_literal(name)) {
        coverage = client.coverage_of(listing, names, timeout).await?;
    }

    let is_waived = coverage == Coverage::Unknown
        && PatternSet::new(&config.check_exclude)?.matches(CoordinatorKind::Group.topic());
    Ok(if is_waived { Coverage::Complete } else { coverage })
}

#[cfg(test)]
mod tests;
