//! Compares topics with their source, and shows the progress.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Result, bail};
use client::admin::offsets::Offsets;
use net::Client;
use operations::admin::MirrorAdmin;
use operations::verify::{self, Verifier};
use protocol::ids::TopicPartition;
use wording::difference;

use crate::progress::Progress;

/// Compares partitions with the source's, each below its end offset, and returns the number of
/// equal offsets in each. A difference is an error.
pub async fn equal_offsets(
    admin: &MirrorAdmin,
    source: &Client,
    ends: &Offsets,
    rate_mb: u32,
    bar: &mut Progress,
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

/// A callback that shows the progress of a comparison on `bar`.
pub(crate) fn show_on(bar: &mut Progress) -> impl Fn(verify::Progress<'_>) {
    let bar = RefCell::new(bar);
    move |progress| {
        let done = i64::try_from(progress.partitions_done).unwrap_or(i64::MAX);
        let total = i64::try_from(progress.partitions_total).unwrap_or(i64::MAX);
        let verify::Progress { topic, partition, remaining: Range { start, end }, .. } = progress;
        let text = format!("{done} of {total} partitions; {topic}-{partition}: {start} of {end}");
        bar.borrow_mut().show(done, total, &text);
    }
}
