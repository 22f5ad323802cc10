//! Checks that the drill's copy has the same records as the standby.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use client::admin::offsets::OffsetMap;
use net::Client;
use operations::admin::MirrorAdmin;
use operations::verify::Verifier;
use protocol::ids::TopicPartition;
use tools::comparison::show_on;
use tools::progress::StepProgress;
use wording::difference;

/// Compares partitions with the source's, each below its end offset, and returns the number of
/// equal offsets in each. A difference is an error.
pub async fn equal_offsets(
    admin: &MirrorAdmin,
    source: &Client,
    ends: &OffsetMap,
    rate_mb: u32,
    bar: &mut StepProgress,
) -> Result<BTreeMap<TopicPartition, i64>> {
    let verifier = Verifier { admin, source, rate_mb, on_progress: &show_on(bar) };
    let mut equal = BTreeMap::new();
    for (id, findings) in verifier.compare_below(ends).await {
        let findings = findings?;
        if let Some(difference) = &findings.difference {
            bail!(difference::line(id.topic.as_str(), id.partition.0, difference));
        }
        equal.insert(id, findings.equal.iter().map(|range| range.end - range.start).sum());
    }
    Ok(equal)
}
