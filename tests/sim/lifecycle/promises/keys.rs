//! The mirror removes no live key. At READY, every replica has the source's keys as of its
//! position.

use super::{Pairing, Promise, Violation, is_ready, pairings};
use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::names::{Cluster, Partition};
use crate::lifecycle::observation::{Outcome, RecordId};

#[derive(Default)]
pub struct Keys;

impl Promise for Keys {
    fn after_step(&mut self, event: &Event<'_>, ledger: &Ledger) -> Vec<Violation> {
        let clusters = ledger.setup.clusters().iter();
        let mut violations: Vec<_> =
            clusters.filter_map(|cluster| check_removals(*cluster, event, ledger)).collect();

        if let Outcome::Checked(reports) = event.outcome {
            let tables = pairings(event.after).filter(|one| one.partition == Partition::Table);
            let ready = tables.filter(|pairing| is_ready(reports, pairing.cluster));
            violations.extend(ready.filter_map(|pairing| compare(&pairing, event, ledger)));
        }
        violations
    }
}

/// A copy that had a key's value must not be without one while the key lives at the source.
fn check_removals(cluster: Cluster, event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
    let before = event.before.get(cluster, Partition::Table)?;
    let after = event.after.get(cluster, Partition::Table)?;
    let original = event.after.get(cluster.source(), Partition::Table)?;
    let is_same_topic = before.topic_id == after.topic_id;
    if !after.is_copy() || !is_same_topic || event.step.damaged_cluster() == Some(cluster) {
        return None;
    }

    let live = original.log.table();
    let shared = ledger.ever_held.get(&cluster.source())?;
    let is_removed = |(key, id): &(u64, RecordId)| {
        let has_record = after.log.records.values().any(|record| record.key == *key);
        let was_erased = ledger.successors(*id).any(|record| record.is_tombstone);
        let is_excused = was_erased || ledger.is_released(*id) || ledger.given_up.contains(id);
        !has_record && live.contains_key(key) && shared.contains(id) && !is_excused
    };
    let (key, _) = before.log.table().into_iter().find(is_removed)?;
    let kind = if after.log.end < before.log.end { "keys/emptied" } else { "keys/removed" };
    Some(Violation::new(kind, format!("{cluster} no longer has the live key {key}")))
}

fn compare(pairing: &Pairing<'_>, event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
    let Pairing { cluster, partition, copy, original } = *pairing;
    // The verdict was given between the two observations, and a loss takes a moment to notice.
    let end_before = event.before.get(cluster, partition)?.log.end;
    let is_complete = end_before == original.log.end && copy.log.end == original.log.end;
    if !is_complete
        || !ledger.faults.can_copy(cluster)
        || copy.log.first_conflict(&original.log).is_some()
    {
        return None;
    }

    let replicas = [&copy.log].into_iter().chain(&copy.followers).enumerate();
    let mut current = replicas.filter(|(_, log)| log.stable_end == original.log.stable_end);
    current.find_map(|(index, log)| {
        let key = *ledger.differing_keys(log, &original.log).first()?;
        let kind = match index {
            0 if original.log.table().contains_key(&key) => "keys/differ-at-ready",
            0 => "keys/deleted-key-at-ready",
            _ => "keys/follower-differs-at-ready",
        };
        Some(Violation::new(kind, format!("key {key} on {cluster} differs from its source's")))
    })
}
