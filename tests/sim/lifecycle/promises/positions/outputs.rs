//! An application commits an offset after it has written the output for it. So a copy that shows
//! a group's offset has every record that its source had acknowledged before that commit.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;

use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::names::{Cluster, Group, Partition};
use crate::lifecycle::observation::RecordId;
use crate::lifecycle::promises::{Pairing, Violation, pairings};

#[derive(Default)]
pub struct Outputs {
    commits: BTreeMap<(Cluster, Group, Partition, i64), Commit>,
}

struct Commit {
    /// The records that a cluster had when a group first tried to commit an offset there, or a
    /// higher one. A group that goes back has written the output for that offset already.
    earlier: BTreeSet<RecordId>,
    /// Whether the cluster has lost some of them. Later commits belong to another history.
    is_outdated: bool,
}

impl Outputs {
    pub fn check(&mut self, event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
        self.note_losses(event);
        self.note_commit(event, ledger);
        pairings(event.after).find_map(|pairing| self.check_copy(&pairing, event, ledger))
    }

    fn note_losses(&mut self, event: &Event<'_>) {
        for (cluster, partition, before) in event.before.all() {
            let after = event.after.get(cluster, partition);
            let is_same_topic = after.is_some_and(|after| after.topic_id == before.topic_id);
            if is_same_topic && event.step.damaged_cluster() != Some(cluster) {
                continue;
            }

            let kept: BTreeSet<_> = after.iter().flat_map(|after| after.log.held()).collect();
            let lost: BTreeSet<_> = before.log.held().filter(|id| !kept.contains(id)).collect();
            for (_, commit) in self.commits.iter_mut().filter(|(key, _)| key.0 == cluster) {
                commit.is_outdated |= !commit.earlier.is_disjoint(&lost);
            }
        }
    }

    fn note_commit(&mut self, event: &Event<'_>, ledger: &Ledger) {
        let Some((cluster, consumption)) = event.consumption() else { return };
        if consumption.answer != ErrorCode::None && !consumption.answer.is_retriable() {
            return;
        }
        let keeper = event.keeper_of(cluster, consumption);
        // A forwarded commit is that of the copy's own client, also if it lands late.
        if keeper != cluster {
            return;
        }
        let writable = event.before.on(keeper).filter(|(_, view)| view.is_writable());
        let held = writable.flat_map(|(_, view)| view.log.held());
        let key = |offset| (keeper, consumption.group, consumption.partition, offset);
        // An offset that has survived a loss may be copied for its first commit.
        let view = event.before.get(keeper, consumption.partition);
        let stored = view.and_then(|view| view.offsets.get(&consumption.group));
        let own = key(consumption.offset);
        if stored == Some(&consumption.offset) && self.commits.contains_key(&own) {
            return;
        }

        let mut higher = self.commits.range(own..=key(i64::MAX));
        let earlier = match higher.find(|(_, commit)| !commit.is_outdated) {
            Some((_, commit)) => commit.earlier.clone(),
            None => held.filter(|id| ledger.acknowledged.contains(id)).collect(),
        };
        self.commits.insert(own, Commit { earlier, is_outdated: false });
    }

    fn check_copy(
        &self,
        pairing: &Pairing<'_>,
        event: &Event<'_>,
        ledger: &Ledger,
    ) -> Option<Violation> {
        let Pairing { cluster, partition, copy, .. } = *pairing;
        let before = event.before.get(cluster, partition).filter(|view| view.is_copy())?;
        // A client of this cluster may have made the commit, or a truncation have lowered it.
        if event.step.cluster() == Some(cluster) || ledger.has_lossy_source(cluster) {
            return None;
        }

        let is_missing = |id: &&RecordId| {
            let output = event.after.get(cluster, ledger.records[*id].partition);
            output.is_some_and(|output| output.is_copy())
                && !ledger.ever_held[&cluster].contains(*id)
                && !ledger.is_released(**id)
                && !ledger.is_compactable(**id)
                && !ledger.left_out.contains(*id)
                && !ledger.destroyed.contains(*id)
        };
        copy.offsets.iter().find_map(|(group, offset)| {
            // A reset does not wait, also if the offset that it lowers is from before a loss.
            let is_new = before.offsets.get(group) < Some(offset) && *offset > copy.log.start;
            let commit = self.commits.get(&(cluster.source(), *group, partition, *offset))?;
            let id = commit.earlier.iter().find(is_missing).filter(|_| is_new)?;
            let details = format!(
                "{group} is at {offset} in {partition} on {cluster}, which lacks record {id}"
            );
            Some(Violation::new("positions/ahead-of-output", details))
        })
    }
}
