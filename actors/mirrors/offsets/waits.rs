//! Decides what the operator is told about offsets that wait. Most waits are short, and ordinary.

use std::collections::BTreeSet;
use std::time::Duration;

use client::admin::Admin;
use client::admin::configs::SettingsResource;
use mirror::MirroringState;
use mirror::problem::Problem;
use mirror::watermarks::transaction_wait::may_be_running;
use mirror::watermarks::{Watermark, Watermarks, awaits_only_transactions, has_cause};
use protocol::api::ApiKey;
use protocol::ids::{TimestampMs, TopicPartition};
use protocol::messages::DescribeMirrorDetailsRequest;

use super::paused::is_paused;
use super::rounds::Release;
use crate::mirrors::context::MirrorContext;

/// Offsets that have waited this long for records are reported.
const WAIT_REPORTED_MS: i64 = 5_000;

/// The time for all queries about the source's transactions. The next copy waits for them.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

const TIMEOUT_MAX_KEY: &str = "transaction.max.timeout.ms";

/// The holdup of a copy of offsets that began at `now`, if it is worth a report.
pub(super) async fn reported_holdup(
    context: &MirrorContext,
    release: &Release,
    now: TimestampMs,
) -> Option<Problem> {
    let mut holdup = release.holdup.clone()?;
    let since = release.offsets_read_at().or(release.pending_since);
    let is_long = since.is_some_and(|since| now.0 - since.0 >= WAIT_REPORTED_MS);

    // A drain looks at some topics only, and names no transactions to check.
    if is_long
        && has_cause(&holdup, &Problem::AwaitedInTransaction)
        && !release.in_transaction.0.is_empty()
    {
        check_transactions(context, release, now).await;
    }
    let is_confirmed = context.shared.syncs.rounds.transaction_wait.lock().is_confirmed(now);
    if is_confirmed && let Problem::OffsetsWait { cause, .. } = &mut holdup {
        if **cause == Problem::AwaitedBehind {
            return None;
        }
        if **cause == Problem::AwaitedInTransaction {
            **cause = Problem::AwaitedInRunningTransaction;
        }
    }

    // A wait for a paused topic is reported at once, since it does not end by itself.
    let image = context.host.image();
    let mirror = context.mirror();
    let is_for_pause = has_cause(&holdup, &Problem::AwaitedNotMirroring)
        && image.mirror_topics(mirror).any(|topic| is_paused(topic, mirror));
    (is_long || is_for_pause).then_some(holdup)
}

/// Asks the source about the transactions that hold a round back, unless it was asked recently.
async fn check_transactions(context: &MirrorContext, release: &Release, now: TimestampMs) {
    let wait = &context.shared.syncs.rounds.transaction_wait;
    let is_due = wait.lock().is_check_due(now);
    if is_due {
        let waited_ms = release.pending_since.map_or(0, |since| now.0 - since.0);
        let check = Box::pin(are_running(context, &release.in_transaction, waited_ms));
        let result = tokio::time::timeout(CHECK_TIMEOUT, check).await;
        tracing::debug!(mirror = context.mirror(), ?result, "checked the source's transactions");
        wait.lock().record_check(matches!(result, Ok(Ok(true))), now);
    }
}

/// Whether the source's coordinators know all transactions that are open below these watermarks,
/// which were read `waited_ms` ago. Those that the source does not show are judged by that time.
async fn are_running(
    context: &MirrorContext,
    watermarks: &Watermarks,
    waited_ms: i64,
) -> client::Result<bool> {
    let Ok(versions) = context.client.versions(CHECK_TIMEOUT).await else { return Ok(false) };
    let admin = Admin::new(context.client.clone(), CHECK_TIMEOUT);
    if versions.pick(ApiKey::ListTransactions).is_none() {
        return Ok(may_be_running(waited_ms, timeout_max_ms(&admin).await));
    }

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

    if open.is_empty() {
        return Ok(false);
    }

    let hanging = admin.hanging_transactions(&open).await?;
    if hanging.is_incomplete
        && hanging.found.is_empty()
        && may_be_running(waited_ms, timeout_max_ms(&admin).await)
    {
        return Ok(true);
    }

    let unknown = if hanging.is_incomplete { open } else { hanging.found };
    if unknown.is_empty() {
        return Ok(true);
    }
    let copied = topics_confirmed_upstream(context).await;
    Ok(unknown.iter().all(|transaction| copied.contains(transaction.partition.topic.as_str())))
}

/// The longest timeout that the source allows a transaction, if the mirror's user may see it.
async fn timeout_max_ms(admin: &Admin) -> Option<i64> {
    let broker = admin.client().view().brokers.into_keys().next()?;
    let resource = SettingsResource::broker(broker);
    let admin = admin.with_timeout(CHECK_TIMEOUT / 2);
    let settings = Box::pin(admin.settings(&resource, &[TIMEOUT_MAX_KEY])).await.ok()?;
    settings.get(TIMEOUT_MAX_KEY)?.parse().ok()
}

/// In a chain, the coordinators are on the cluster that the source itself copies. Returns the
/// topics of those of its mirrors that wait only for running transactions.
async fn topics_confirmed_upstream(context: &MirrorContext) -> BTreeSet<String> {
    let request = DescribeMirrorDetailsRequest::default();
    let Ok(response) = context.client.ask_any(request, CHECK_TIMEOUT).await else {
        return BTreeSet::new();
    };

    let confirmed = response.mirrors.into_iter().filter(|mirror| {
        let mut results = mirror.syncs.iter().filter_map(|sync| sync.last_error.as_ref());
        results.any(|result| awaits_only_transactions(&Problem::decode(result)))
    });
    let mirroring = MirroringState::Mirroring.name();
    confirmed
        .flat_map(|mirror| mirror.topics)
        .filter(|topic| topic.partitions.iter().any(|row| row.state == mirroring))
        .map(|topic| topic.topic_name)
        .collect()
}
