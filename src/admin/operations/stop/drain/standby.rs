//! The drain of a mirror that forwards writes. Forwarded writes are no activity: they are held
//! once nothing else is left to wait for.

use std::time::Duration;

use mirror::problem::Problem;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::SourcePartitionStatus;
use tokio::time::Instant;

use super::{Drain, Query, active_partitions, copy_activity, is_within, sample};
use crate::admin::MirrorAdmin;
use crate::request::TopicRequest;
use crate::rows::PartitionRow;
use crate::stop::activity::{Activity, PartitionActivity};

/// How long forwarded writes are held for the copy to become complete, and how long they then flow
/// again if it does not.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// Pause between two checks while they are held.
const HOLD_PAUSE: Duration = Duration::from_millis(10);
/// They are not held while the copy is further behind than this.
const HOLD_LAG_MAX_MS: i64 = 1_000;

/// Waits, while forwarded writes are held, until both clusters end at the same offsets. Returns
/// what prevents that.
pub(super) async fn settle(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    drain: &mut Drain,
) -> Vec<Activity> {
    let began = Instant::now();
    loop {
        tokio::time::sleep(HOLD_PAUSE).await;
        let sent = Instant::now();
        let sampled = sample(admin, request, Vec::new(), Query::CheckOnly, SourceCheck::default());
        let (status, rows) = match sampled.await {
            Ok(sample) => sample,
            Err(error) => return vec![Activity::StepFailed(Problem::other(error))],
        };
        let active = drain.update(&status, &rows, sent, Instant::now());
        if !active.is_empty() {
            return active;
        }
        let unsettled = active_partitions(&status, &rows, held_activity);
        if unsettled.is_empty() || sent - began >= HOLD_MAX {
            return unsettled;
        }
    }
}

/// The producers that have bypassed a forwarding partition within `period`.
pub(super) fn direct_writers(row: &PartitionRow, period: Duration) -> impl Iterator<Item = i64> {
    let writers = row.forwarding.iter().flat_map(|forwarding| &forwarding.direct_producers);
    writers.filter(move |writer| is_within(writer.age_ms, period)).map(|writer| writer.producer_id)
}

/// Why holding a partition's writes would be in vain. Its offsets keep rising, so the source's can
/// only be compared with ours, which were read before them.
pub(super) fn forwarding_activity(
    at_source: &SourcePartitionStatus,
    at_destination: &PartitionRow,
) -> Option<PartitionActivity> {
    // Forwarded transactions follow each other without a pause until the hold begins.
    let has_transactions =
        at_destination.forwarding.as_ref().is_some_and(|status| status.has_transactions);
    let copied = at_destination.destination.high_watermark;
    if copied.is_some_and(|copied| at_source.last_stable_offset < copied) && !has_transactions {
        return Some(PartitionActivity::OpenTransaction);
    }
    at_destination
        .lag_ms
        .is_none_or(|lag_ms| lag_ms > HOLD_LAG_MAX_MS)
        .then_some(PartitionActivity::Behind)
}

fn held_activity(
    at_source: &SourcePartitionStatus,
    at_destination: &PartitionRow,
) -> Option<PartitionActivity> {
    match &at_destination.forwarding {
        Some(forwarding) if !forwarding.is_held || forwarding.pending_writes > 0 => {
            Some(PartitionActivity::StillForwarding)
        }
        Some(_) | None => copy_activity(at_source, at_destination),
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::check_mirror_source_response::SourceStatus;
    use protocol::messages::describe_mirror_details_response::{DirectProducer, ForwardingStatus};

    use super::*;
    use crate::rows::row;
    use crate::stop::drain::tests::{Change, active_after, partition, quiet};

    /// Lets the source run ahead by a forwarded record.
    fn forward<'a>(
        status: &mut SourceStatus,
        at_destination: &'a mut PartitionRow,
    ) -> &'a mut ForwardingStatus {
        status.partitions[0].high_watermark = 101;
        let forwarded_records = 1;
        let observed_ms = 60_000;
        at_destination.forwarding.insert(ForwardingStatus {
            forwarded_records,
            observed_ms,
            ..Default::default()
        })
    }

    #[test]
    fn forwarded_writes_are_no_activity_but_whatever_may_hide_a_direct_one_is() {
        assert_eq!(
            active_after(
                |status, at_destination| forward(status, at_destination).pending_writes = 1
            )[1],
            []
        );
        let direct: Change = |status, at_destination| {
            let seen = forward(status, at_destination);
            seen.direct_gap_ms = 3_000;
            seen.direct_producers = [(7, 5_999), (8, 6_000)]
                .map(|(producer_id, age_ms)| DirectProducer { producer_id, records: 1, age_ms })
                .into();
        };
        let expected = [
            partition(0, PartitionActivity::WrittenDirectly),
            Activity::DirectProducers([7].into()),
            quiet(6, &[0]),
        ];
        assert_eq!(active_after(direct)[2], expected);
        let cases: [(Change, Activity); 2] = [
            (
                |status, at_destination| forward(status, at_destination).observed_ms = 10,
                partition(0, PartitionActivity::NewLeader),
            ),
            (
                |status, at_destination| {
                    at_destination.lag_ms = Some(forward(status, at_destination).observed_ms)
                },
                partition(0, PartitionActivity::Behind),
            ),
        ];
        for (change, expected) in cases {
            let [.., active] = active_after(change);
            assert!(active.contains(&expected), "{expected:?}: {active:?}");
        }
    }

    #[test]
    fn held_partition_settles_only_without_pending_writes_and_at_the_sources_end() {
        let is_settled = |(is_held, pending_writes, end)| {
            let forwarding =
                Some(ForwardingStatus { is_held, pending_writes, ..Default::default() });
            let source = SourcePartitionStatus {
                high_watermark: end,
                last_stable_offset: end,
                ..Default::default()
            };
            held_activity(&source, &PartitionRow { forwarding, ..row("a", 0, 0) }).is_none()
        };
        let cases = [(true, 0, 100), (false, 0, 100), (true, 1, 100), (true, 0, 101)];
        assert_eq!(cases.map(is_settled), [true, false, false, false]);
    }
}
