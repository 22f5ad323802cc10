//! A copy that has records which its source has lost says how many. Until the operator decides,
//! it takes no setting and no offset from that source.

use mirror::problem::Problem;

use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::observation::{Observation, PartitionView};
use crate::lifecycle::promises::{Pairing, Violation, pairings};
use crate::lifecycle::steps::HistoryStep;

/// What a partition's reason says about the loss.
struct Loss {
    offset: i64,
    records: usize,
    is_minimum: bool,
}

impl Loss {
    fn of(view: &PartitionView) -> Option<Loss> {
        let Some(Problem::Diverged { offset, records, minimum }) = view.reason else {
            return None;
        };
        Some(Loss { offset, records: records.try_into().unwrap(), is_minimum: minimum })
    }
}

pub fn check(event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
    pairings(event.after).find_map(|pairing| {
        let loss = Loss::of(pairing.copy)?;
        let before = event.before.get(pairing.cluster, pairing.partition)?;
        let rule = match Loss::of(before) {
            Some(_) => check_frozen(&pairing, before, event),
            None => check_report(&pairing, &loss, event, ledger),
        }?;
        let Pairing { cluster, partition, copy, .. } = pairing;
        Some(Violation::new(rule, format!("{partition} on {cluster} says {:?}", copy.reason)))
    })
}

fn check_frozen(
    pairing: &Pairing<'_>,
    before: &PartitionView,
    event: &Event<'_>,
) -> Option<&'static str> {
    // Offsets expire by the copy's own clock.
    let is_local =
        event.step.cluster() == Some(pairing.cluster) || matches!(event.step, HistoryStep::Age(_));
    let copy = pairing.copy;
    // A new group gets the log start, so that a stop does not leave it without an offset.
    let mut offsets = copy.offsets.clone();
    offsets.retain(|group, at| before.offsets.contains_key(group) || *at != copy.log.start);
    let has_changed = copy.settings != before.settings || offsets != before.offsets;
    (has_changed && !is_local).then_some("records/follows-source-after-loss")
}

/// Checks a report that is new, because the logs can change afterwards.
fn check_report(
    pairing: &Pairing<'_>,
    loss: &Loss,
    event: &Event<'_>,
    ledger: &Ledger,
) -> Option<&'static str> {
    let Pairing { cluster, copy, original, .. } = *pairing;
    let follows = |view: &Observation| view.setting(cluster, "mirror.follow.truncation") == "true";
    if follows(event.before) && follows(event.after) {
        return Some("records/truncation-not-followed");
    }

    let at_source = original.log.readable_ids();
    let is_lost =
        |id| !at_source.contains(&id) && !ledger.is_released(id) && !ledger.is_compactable(id);
    let lost = copy.log.readable().filter(|(at, record)| *at >= loss.offset && is_lost(record.id));
    let lost = lost.count();
    // Compaction may have removed some records since they were counted.
    // A transaction that is open at the divergence counts from its beginning.
    let from = loss.offset.min(original.log.stable_end).min(copy.log.stable_end);
    let held = copy.log.records.range(from..).count();
    let is_too_high = loss.records > held && !copy.policy_has("compact");
    let is_too_low = loss.records < lost && !loss.is_minimum;
    (is_too_low || is_too_high).then_some("records/loss-miscounted")
}

#[cfg(test)]
mod tests {
    use mirror::MirroringState;
    use protocol::ids::TopicId;

    use super::*;
    use crate::lifecycle::names::{Cluster, Group, Partition};
    use crate::lifecycle::observation::{ClusterView, Log, Outcome, SentRecord, StoredRecord};

    const PARTITION: Partition = Partition::Orders0;

    fn view(end: u32, state: Option<MirroringState>) -> PartitionView {
        let record = |id| StoredRecord {
            id,
            key: id,
            is_tombstone: false,
            is_aborted: false,
            has_own_value: true,
            timestamp: 0,
            leader_epoch: 0,
        };
        let records = (0..end).map(|offset| (offset.into(), record(offset.into()))).collect();
        PartitionView {
            topic_id: TopicId::ZERO,
            settings: [("cleanup.policy".to_owned(), "delete".to_owned())].into(),
            readers: [].into(),
            offsets: [].into(),
            state,
            reason: None,
            has_loss: false,
            lag: None,
            listed_end: None,
            log: Log { start: 0, stable_end: end.into(), end: end.into(), records },
            followers: Vec::new(),
        }
    }

    /// A copy of five records that reports this many as lost.
    fn failed(records: i64) -> PartitionView {
        let reason = Some(Problem::Diverged { offset: 3, records, minimum: false });
        PartitionView { reason, ..view(5, Some(MirroringState::Failed)) }
    }

    /// Judges a change of a copy whose source has three records.
    fn judge(before: PartitionView, after: PartitionView, follows: bool) -> Option<String> {
        let cluster = |view| ClusterView {
            now: 0,
            partitions: [(PARTITION, view)].into(),
            mirror: Some([("mirror.follow.truncation".to_owned(), follows.to_string())].into()),
        };
        let [before, after] = [before, after].map(|copy| Observation {
            clusters: [(Cluster::A, cluster(view(3, None))), (Cluster::B, cluster(copy))].into(),
            ..Observation::default()
        });

        let mut ledger = Ledger::default();
        for id in 0..5 {
            let record = SentRecord {
                id,
                partition: PARTITION,
                key: id,
                is_tombstone: false,
                timestamp: 0,
            };
            ledger.records.insert(id, record);
        }
        let event = Event {
            step: &HistoryStep::Check,
            is_advised: false,
            outcome: &Outcome::Done,
            before: &before,
            after: &after,
        };
        check(&event, &ledger).map(|violation| violation.kind)
    }

    #[test]
    fn wrong_count_and_ignored_consent_are_violations() {
        let report = |records, follows| {
            judge(view(5, Some(MirroringState::Mirroring)), failed(records), follows)
        };
        assert_eq!(report(2, false), None);
        assert_eq!(report(1, false).unwrap(), "records/loss-miscounted");
        assert_eq!(report(3, false).unwrap(), "records/loss-miscounted");
        assert_eq!(report(2, true).unwrap(), "records/truncation-not-followed");
    }

    #[test]
    fn offset_that_is_copied_after_a_loss_is_a_violation() {
        let copied = PartitionView { offsets: [(Group::Billing, 1)].into(), ..failed(2) };
        assert_eq!(judge(failed(2), failed(2), false), None);
        assert_eq!(judge(failed(2), copied, false).unwrap(), "records/follows-source-after-loss");
    }
}
