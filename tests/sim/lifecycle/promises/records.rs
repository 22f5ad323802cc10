//! No acknowledged record vanishes from both clusters. A running copy has its source's records at
//! their offsets, and its end never goes back without consent.

mod losses;

use std::collections::{BTreeMap, BTreeSet};

use mirror::MirroringState::{Mirroring, Paused};

use super::{Pairing, Promise, Rest, Violation, pairings};
use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::names::{Cluster, Partition};
use crate::lifecycle::observation::{Outcome, RecordId};
use crate::lifecycle::steps::HistoryStep;

#[derive(Default)]
pub struct Records {
    /// The copies that the operator has allowed to be truncated. Consent ends once a check has
    /// found the copy equal to its source.
    may_shrink: BTreeSet<(Cluster, Partition)>,
    /// The records of transactions that no application has tried to commit, by their cluster.
    uncommitted: BTreeMap<RecordId, Cluster>,
    aborted: BTreeSet<RecordId>,
    /// When a cluster was last seen to have a record, by B's clock.
    last_seen: BTreeMap<(Cluster, RecordId), i64>,
}

impl Promise for Records {
    fn after_step(&mut self, event: &Event<'_>, ledger: &Ledger) -> Vec<Violation> {
        if let Some((cluster, command, result)) = event.command()
            && !result.is_refusal()
            && (command.discards() || command.does(&["failback", "restore"]))
        {
            let selected = Partition::ALL.iter().filter(|one| command.selects(one.topic()));
            self.may_shrink.extend(selected.map(|partition| (cluster, *partition)));
        }

        let mut violations = self.check_ends(event, ledger);
        violations.extend(self.check_delay(event, ledger));
        violations.extend(self.check_transactions(event));
        violations.extend(check_presence(event, ledger));
        violations.extend(check_duplicates(event, ledger));
        violations.extend(check_contents(event, ledger));
        violations.extend(losses::check(event, ledger));

        if matches!(event.outcome, Outcome::Checked(_)) {
            for Pairing { cluster, partition, copy, original } in pairings(event.after) {
                let is_equal = copy.log.end == original.log.end
                    && copy.log.first_conflict(&original.log).is_none();
                if is_equal && copy.is(Mirroring) && ledger.faults.can_copy(cluster) {
                    self.may_shrink.remove(&(cluster, partition));
                }
            }
        }
        violations
    }

    fn at_rest(&self, rest: &Rest<'_>, ledger: &Ledger) -> Vec<Violation> {
        let is_running = |pairing: &Pairing<'_>| {
            pairing.copy.is(Mirroring) && ledger.faults.can_copy(pairing.cluster)
        };
        let running = pairings(rest.view).filter(is_running);
        running.filter_map(|pairing| compare(&pairing, ledger)).collect()
    }
}

impl Records {
    /// A copy with a deletion delay keeps what its source has deleted.
    fn check_delay(&mut self, event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
        let now = event.after.clusters[&Cluster::B].now;
        for (cluster, _, view) in event.after.all() {
            self.last_seen.extend(view.log.held().map(|id| ((cluster, id), now)));
        }
        event.before.all().find_map(|(cluster, partition, before)| {
            let delay: i64 =
                event.before.setting(cluster, "mirror.deletion.delay.ms").parse().ok()?;
            let after = event.after.get(cluster, partition)?;
            let is_protected = event.after.setting(cluster, "mirror.deletion.delay.ms")
                == delay.to_string()
                && before.is(Mirroring)
                && after.is_copy()
                && !self.has_consent(event, cluster, partition)
                && event.step.damaged_cluster() != Some(cluster);
            let kept = after.log.held().collect::<BTreeSet<_>>();
            let mut readable = before.log.readable().filter(|_| is_protected);
            let (offset, _) = readable.find(|(offset, record)| {
                let at_source = self.last_seen.get(&(cluster.source(), record.id));
                let is_recent = at_source.is_some_and(|time| now - time < delay);
                // A failback can put an older record of a key behind a newer one.
                let logs = [&before.log, &after.log].into_iter();
                let mut later = logs.flat_map(|log| log.records.range(offset + 1..));
                let is_replaced = later.any(|(_, other)| other.key == record.key);
                is_recent
                    && !is_replaced
                    && !kept.contains(&record.id)
                    && !ledger.is_compactable(record.id)
            })?;
            let details = format!("{partition} on {cluster} has lost offset {offset}");
            Some(Violation::new("records/deleted-within-delay", details))
        })
    }

    /// No replica shows a record of a transaction that was not committed.
    fn check_transactions(&mut self, event: &Event<'_>) -> Option<Violation> {
        match (event.step, event.outcome) {
            (HistoryStep::Transact(cluster, _), Outcome::Wrote { sent, .. }) => {
                self.uncommitted.extend(sent.iter().map(|record| (record.id, *cluster)));
            }
            (HistoryStep::Commit(cluster), _) => {
                self.uncommitted.retain(|_, other| other != cluster)
            }
            (HistoryStep::Abort(cluster), _) => {
                let ended = self.uncommitted.extract_if(.., |_, other| other == cluster);
                self.aborted.extend(ended.map(|(id, _)| id));
            }
            _ => {}
        }
        event.after.all().find_map(|(cluster, partition, view)| {
            let mut readable =
                view.followers.iter().chain([&view.log]).flat_map(|log| log.readable());
            let (offset, _) = readable.find(|(_, record)| {
                self.aborted.contains(&record.id) || self.uncommitted.contains_key(&record.id)
            })?;
            let details = format!("{partition} on {cluster} shows offset {offset}");
            Some(Violation::new("records/uncommitted-is-readable", details))
        })
    }

    fn has_consent(&self, event: &Event<'_>, cluster: Cluster, partition: Partition) -> bool {
        self.may_shrink.contains(&(cluster, partition))
            || event.before.setting(cluster, "mirror.follow.truncation") == "true"
    }

    fn check_ends(&self, event: &Event<'_>, ledger: &Ledger) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (cluster, partition, before) in event.before.all() {
            let Some(after) = event.after.get(cluster, partition) else { continue };
            let Some((old_end, new_end)) = before.listed_end.zip(after.listed_end) else {
                continue;
            };
            if !(before.is_copy() && after.is_copy())
                || before.topic_id != after.topic_id
                || new_end >= old_end
                || event.step.damaged_cluster() == Some(cluster)
                || self.has_consent(event, cluster, partition)
            {
                continue;
            }

            // Markers that the source lacks may be dropped without asking.
            let mut dropped = before.log.records.range(new_end..);
            let has_dropped_records = dropped.any(|(_, record)| !record.is_aborted);
            let was_equal =
                (before.is(Mirroring) || before.is(Paused)) && !ledger.has_lossy_source(cluster);
            if has_dropped_records || was_equal {
                let details =
                    format!("{partition} on {cluster} ends at {new_end} after {old_end}");
                violations.push(Violation::new("records/end-went-back", details));
            }
        }
        violations
    }
}

fn check_presence(event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
    let held = &event.after.held(Cluster::A) | &event.after.held(Cluster::B);
    let is_excused = |id: &RecordId| {
        ledger.is_released(*id)
            || ledger.destroyed.contains(id)
            || ledger.given_up.contains(id)
            || ledger.is_compactable(*id)
    };
    let vanished = ledger.acknowledged.difference(&held).find(|id| !is_excused(id))?;
    let partition = ledger.records[vanished].partition;
    let details = format!("neither A nor B has record {vanished} of {partition}");
    Some(Violation::new("records/vanished", details))
}

fn check_contents(event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
    event.after.all().find_map(|(cluster, partition, view)| {
        let (offset, _) = view.log.records.iter().find(|(_, stored)| {
            let sent = ledger.records[&stored.id];
            let expected = (sent.partition, sent.key, sent.is_tombstone, sent.timestamp);
            !stored.has_own_value
                || (partition, stored.key, stored.is_tombstone, stored.timestamp) != expected
        })?;
        Some(Violation::new(
            "records/altered",
            format!("{partition} on {cluster}, at offset {offset}"),
        ))
    })
}

/// The applications send each record once.
fn check_duplicates(event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
    event.after.all().find_map(|(cluster, partition, view)| {
        let mut seen = BTreeSet::new();
        let mut ids = view.log.readable().map(|(_, record)| record.id);
        let id = ids.find(|id| !seen.insert(*id) && !ledger.is_compactable(*id))?;
        Some(Violation::new("records/doubled", format!("{partition} on {cluster} has {id} twice")))
    })
}

fn compare(pairing: &Pairing<'_>, ledger: &Ledger) -> Option<Violation> {
    let Pairing { cluster, partition, copy, original } = pairing;
    let violation = |kind: &str, offset: i64| {
        Some(Violation::new(kind, format!("{partition} on {cluster}, at offset {offset}")))
    };
    for log in copy.followers.iter().chain([&copy.log]) {
        let beyond_source =
            log.records.range(original.log.end..).next().map(|(offset, _)| *offset);
        if let Some(offset) = log.first_conflict(&original.log).or(beyond_source) {
            return violation("records/other-than-source", offset);
        }

        let mut copied = original.log.records.iter().filter(|(offset, _)| **offset < log.end);
        let hole = copied.find(|(offset, record)| {
            let may_lack = record.is_aborted
                || ledger.is_compactable(record.id)
                || ledger.is_released(record.id)
                || ledger.left_out.contains(&record.id);
            !log.records.contains_key(offset) && !may_lack
        });
        if let Some((offset, _)) = hole {
            return violation("records/missing-in-copy", *offset);
        }
    }
    None
}
