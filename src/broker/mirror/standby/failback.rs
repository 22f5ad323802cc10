//! How a failback or a restore changes the state machine of a mirror partition.

use protocol::ids::Offset;

use super::backfill::BackfilledRange;
use crate::removal::StartPlan;

/// The failback state of one partition in the controller's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailbackRecord {
    /// The range that was backfilled to the present source after the latest stop.
    pub backfilled: Option<BackfilledRange>,
    /// How the partition came to be mirrored.
    pub origin: CopyOrigin,
}

/// How a partition came to be mirrored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyOrigin {
    /// Its topic was started. The log may have records of its own, so PREPARING comes first.
    #[default]
    Start,
    /// It belongs to a staging topic. The live topic still has every record, so this log follows
    /// the source's truncations without consent.
    Staging,
    /// A swap gave it the log of a staging topic, which has only records of the source.
    Swap,
}

impl FailbackRecord {
    /// Whether the log is known to have only records of the source, so that it needs no PREPARING.
    pub(crate) fn is_known_copy(&self) -> bool {
        match self.origin {
            CopyOrigin::Start => false,
            CopyOrigin::Staging | CopyOrigin::Swap => true,
        }
    }

    /// Whether the log may lose records without an operator's consent.
    pub(crate) fn is_expendable(&self) -> bool {
        self.origin == CopyOrigin::Staging
    }

    /// Corrects a start's plan for the records that were backfilled, which the source has at other
    /// offsets. `source_end` is where the source ends the leader epoch of the last of them.
    pub(crate) fn correct_plan(&self, plan: &mut StartPlan, source_end: Offset) {
        if let Some(range) = self.backfilled {
            plan.local_from = range.first_unsaved(plan.to, source_end);
            plan.source_start = range.translate_start(plan.source_start);
        }
    }
}
