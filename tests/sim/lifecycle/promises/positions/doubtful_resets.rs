//! Soon after a failback, B cannot tell a reset on A from a commit that A has lost in a crash, if
//! its connections to A have broken at about that time. It then keeps the group's higher offset.

use std::collections::BTreeSet;

use super::is_disturbance;
use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::names::{Cluster, Group, Partition};
use crate::lifecycle::observation::Outcome;

/// How long after a failback a crash can lose its commits.
const FLUSH_MS: i64 = 300_000;

type Commit = (Group, Partition, i64);

#[derive(Default)]
pub struct DoubtfulResets {
    /// The time of the last failback on B, until a calm check finds its commits flushed.
    failed_back_at: Option<i64>,
    /// Whether the connections may have broken since the last calm check.
    is_disturbed: bool,
    /// The commits on A since that check.
    recent: Vec<Commit>,
    doubtful: BTreeSet<Commit>,
}

impl DoubtfulResets {
    pub fn update(&mut self, event: &Event<'_>, ledger: &Ledger) {
        let Some(now) = event.after.clusters.get(&Cluster::B).map(|view| view.now) else { return };
        if let Some((Cluster::B, command, result)) = event.command()
            && command.does(&["failback", "restore"])
            && !result.is_refusal()
        {
            self.failed_back_at = Some(now);
        }
        let Some(failed_back_at) = self.failed_back_at else { return };

        if let Some((Cluster::A, commit)) = event.consumption() {
            self.recent.push((commit.group, commit.partition, commit.offset));
        }
        let is_calm = ledger.faults.is_healthy(Cluster::B) && ledger.faults.quirks.is_empty();
        self.is_disturbed |= !is_calm || is_disturbance(event.step);
        if self.is_disturbed {
            self.doubtful.extend(self.recent.drain(..));
        }
        if is_calm && matches!(event.outcome, Outcome::Checked(_)) {
            self.is_disturbed = false;
            self.recent.clear();
            if now - failed_back_at > FLUSH_MS {
                self.failed_back_at = None;
            }
        }
    }

    pub fn contains(&self, group: Group, partition: Partition, offset: i64) -> bool {
        self.doubtful.contains(&(group, partition, offset))
    }
}
