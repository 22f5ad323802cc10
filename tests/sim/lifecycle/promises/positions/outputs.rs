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
    /// The records that a cluster had when a group first tried to commit an offset there, or a
    /// higher one. A group that goes back has written the output for that offset already.
    earlier: BTreeMap<(Cluster, Group, Partition, i64), BTreeSet<RecordId>>,
}

impl Outputs {
    pub fn check(&mut self, event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
        self.note_commit(event, ledger);
        pairings(event.after).find_map(|pairing| self.check_copy(&pairing, event, ledger))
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
        let records = match self.earlier.range(key(consumption.offset)..=key(i64::MAX)).next() {
            Some((_, records)) => records.clone(),
            None => held.filter(|id| ledger.acknowledged.contains(id)).collect(),
        };
        self.earlier.insert(key(consumption.offset), records);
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
            let is_new = before.offsets.get(group) != Some(offset) && *offset > copy.log.start;
            let earlier = self.earlier.get(&(cluster.source(), *group, partition, *offset))?;
            let id = earlier.iter().find(is_missing).filter(|_| is_new)?;
            let details = format!(
                "{group} is at {offset} in {partition} on {cluster}, which lacks record {id}"
            );
            Some(Violation::new("positions/ahead-of-output", details))
        })
    }
}
