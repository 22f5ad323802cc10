//! Tells a trial from a member of the real group. A consumer is a trial from its visible refusal
//! until it restarts, or the operator lets its group run on that cluster. What a trial reads, the
//! group has not read. One that has only been told to wait is a real member.

use std::collections::BTreeMap;

use crate::lifecycle::ledger::Event;
use crate::lifecycle::names::{Cluster, Group, Partition};
use crate::lifecycle::observation::{Observation, Outcome};
use crate::lifecycle::steps::HistoryStep;

/// The name of the error with which a join fails visibly.
const REFUSAL: &str = "GROUP_AUTHORIZATION_FAILED";

#[derive(Default)]
pub struct Trials {
    /// The partition that each cluster's refused consumer wants to read.
    refused: BTreeMap<Cluster, Partition>,
}

impl Trials {
    pub fn update(&mut self, event: &Event<'_>) {
        if let (HistoryStep::Trial(cluster, partition), Outcome::Refused(why)) =
            (event.step, event.outcome)
            && why.contains(REFUSAL)
        {
            self.refused.insert(*cluster, *partition);
        }
        self.refused.retain(|cluster, partition| !ends_trial(event, *cluster, *partition));
    }

    /// Whether a step is that of a consumer which should have got no partition.
    pub fn has_taken(&self, step: &HistoryStep) -> bool {
        matches!(step, HistoryStep::Trial(cluster, _) if self.refused.contains_key(cluster))
    }
}

fn ends_trial(event: &Event<'_>, cluster: Cluster, partition: Partition) -> bool {
    // A failback moves the groups that have run on the standby.
    let is_moved = event.command().is_some_and(|(target, command, result)| {
        let moves_group = command.moves("--stop", Group::Billing)
            || command.moves("--start", Group::Billing)
            || command.does(&["failback"]);
        target == cluster && moves_group && !result.is_refusal()
    });
    let may_run_here =
        event.after.excludes_group(cluster, Group::Billing) || event.after.forwards(cluster);
    let topic_id = |view: &Observation| view.get(cluster, partition).map(|view| view.topic_id);
    let is_other_topic = topic_id(event.before) != topic_id(event.after);

    *event.step == HistoryStep::Leave(cluster) || is_moved || may_run_here || is_other_topic
}
