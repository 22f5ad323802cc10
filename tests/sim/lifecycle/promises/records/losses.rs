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
    let has_changed = copy.settings != before.settings || copy.offsets != before.offsets;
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
    let held = copy.log.records.range(loss.offset..).count();
    let is_too_high = loss.records > held && !copy.policy_has("compact");
    let is_too_low = loss.records < lost && !loss.is_minimum;
    (is_too_low || is_too_high).then_some("records/loss-miscounted")
}
