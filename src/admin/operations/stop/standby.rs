//! What only the standby's failover and switchover need to know about a stop.

use std::collections::BTreeSet;

use client::Result;
use mirror::MirroringState;

use super::groups::GroupCommits;
use super::removals::Removals;
use super::report::StopSummary;
use super::{Stopped, source};
use crate::admin::MirrorAdmin;
use crate::description::Description;
use crate::outcome::OperationError;

impl Stopped {
    /// Whether a drain was cancelled or gave up, so that nothing was stopped.
    pub fn is_drain_abandoned(&self) -> bool {
        matches!(
            self.outcome.failures[..],
            [OperationError::DrainAbandoned { .. } | OperationError::BelowMinIsr(_)]
        )
    }

    /// Whether a drain has stopped nothing, because its operator must choose first.
    pub fn needs_choice(&self) -> bool {
        matches!(self.outcome.failures[..], [OperationError::DeletionsWait(_)])
    }
}

/// The report on a mirror's stopped partitions, from what the cluster has recorded. It ignores the
/// source and the syncs, whose present state says nothing about the stop.
pub async fn review(admin: &MirrorAdmin, mirror: &str) -> Result<StopSummary> {
    let mut rows = admin.describe(Some(mirror)).await?;
    rows.retain(|row| row.is(MirroringState::Stopped));
    let topics = rows.iter().map(|row| row.topic.as_str()).collect();
    let removals = Removals::count(admin, mirror, &topics, &BTreeSet::new()).await;
    let commits = Box::pin(GroupCommits::read(admin)).await;
    let description = Description { rows, ..Description::default() };
    Ok(StopSummary::new(description, source::StopObservation::default(), removals)
        .with_groups(commits))
}
