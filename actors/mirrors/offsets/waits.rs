//! Decides what the operator is told about offsets that wait. Most waits are short, and ordinary.

use std::time::Duration;

use client::admin::Admin;
use mirror::problem::Problem;
use mirror::watermarks::{Watermark, Watermarks, has_cause};
use protocol::api::ApiKey;
use protocol::ids::{TimestampMs, TopicPartition};

use super::paused::is_paused;
use super::rounds::Release;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::sync_status::OffsetSyncReason;

/// Offsets that have waited this long for records are reported.
const WAIT_REPORTED_MS: i64 = 5_000;

/// The time for all queries about the source's transactions. The next copy waits for them.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The holdup of a copy of offsets that began at `now`, if it is worth a report.
pub(super) async fn reported_holdup(
    context: &MirrorContext,
    release: &Release,
    now: TimestampMs,
    purpose: &OffsetSyncReason,
) -> Option<Problem> {
    // A drain looks at some topics only, and leaves the pending round alone.
    if !matches!(purpose, OffsetSyncReason::Drain { .. }) {
        watch_transactions(context, release, now).await;
    }
    let wait = *context.shared.syncs.rounds.transaction_wait.lock();
    let mut holdup = release.holdup.clone()?;

    if has_cause(&holdup, &Problem::AwaitedBehind) && wait.explains_age(now) {
        return None;
    }
    if let Problem::OffsetsWait { cause, .. } = &mut holdup
        && **cause == Problem::AwaitedInTransaction
        && wait.is_stuck(now)
    {
        **cause = Problem::AwaitedInStuckTransaction;
    }

    // A wait for a paused topic is reported at once, since it does not end by itself.
    let image = context.host.image();
    let mirror = context.mirror();
    let is_for_pause = has_cause(&holdup, &Problem::AwaitedNotMirroring)
        && image.mirror_topics(mirror).any(|topic| is_paused(topic, mirror));
    let since = release.offsets_read_at().or(release.pending_since);
    let is_long = since.is_some_and(|since| now.0 - since.0 >= WAIT_REPORTED_MS);
    (is_long || is_for_pause).then_some(holdup)
}

/// Notes whether only transactions hold the offsets back, and asks the source about long ones.
async fn watch_transactions(context: &MirrorContext, release: &Release, now: TimestampMs) {
    let wait = &context.shared.syncs.rounds.transaction_wait;
    let holdup = release.holdup.as_ref();
    let is_held = holdup.is_some_and(|holdup| has_cause(holdup, &Problem::AwaitedInTransaction));
    wait.lock().observe(release.pending_since.filter(|_| is_held), now);

    let is_due = wait.lock().is_check_due(now);
    if is_due {
        let check = Box::pin(are_running(context, &release.in_transaction));
        let result = tokio::time::timeout(CHECK_TIMEOUT, check).await;
        tracing::debug!(mirror = context.mirror(), ?result, "checked the source's transactions");
        wait.lock().record_check(matches!(result, Ok(Ok(true))), now);
    }
}

/// Whether the source's coordinators know all transactions that are open below these watermarks.
/// A source that does not show them confirms nothing.
async fn are_running(context: &MirrorContext, watermarks: &Watermarks) -> client::Result<bool> {
    let versions = context.client.versions(CHECK_TIMEOUT).await;
    if !versions.is_ok_and(|versions| versions.pick(ApiKey::ListTransactions).is_some()) {
        return Ok(false);
    }

    let admin = Admin::new(context.client.clone(), CHECK_TIMEOUT);
    let ids: Vec<_> = watermarks
        .0
        .keys()
        .map(|(topic, index)| TopicPartition::new(topic.as_str(), index.0))
        .collect();
    let mut open = admin.open_transactions(&ids).await?;
    open.retain(|transaction| {
        let TopicPartition { topic, partition } = &transaction.partition;
        let watermark = watermarks.0.get(&(topic.clone(), *partition));
        matches!(watermark, Some(Watermark::At(end)) if transaction.first_offset < end.0)
    });

    let hanging = admin.hanging_transactions(&open).await?;
    Ok(!open.is_empty() && hanging.found.is_empty() && !hanging.is_incomplete)
}
