//! Fetches the damaged batches of a mirror partition from the source again, while this replica
//! leads it. Only those batches are replaced. The log is never truncated for this, because the
//! source may fail meanwhile, or have deleted records that the copy keeps.

use std::ops::Range;
use std::sync::Arc;

use protocol::batch::RecordBatch;
use protocol::ids::Offset;
use raft::MirrorName;
use storage::{ReadView, RepairPlan};

use super::services::{MirrorServices, SourcePartition};
use crate::error::Error;
use crate::partition::PartitionHandle;
use crate::partition::repair::plan_off_thread;
use crate::runtime::retries::Retries;

/// The backoff while the source is down, or lacks the batches.
const PAUSES: Retries = Retries::doubling_ms(200, 30_000);

/// The task that repairs one partition.
pub(super) struct SourceRepair {
    pub(super) partition: PartitionHandle,
    pub(super) view: Arc<ReadView>,
    pub(super) services: Arc<dyn MirrorServices>,
    pub(super) mirror: MirrorName,
    pub(super) source: SourcePartition,
}

/// The inputs of the last repair plan, and what it could not restore. Each plan reads whole
/// segments, so another is made only if the damage or the source's batches have changed.
#[derive(Default)]
struct LastPlan {
    damaged_segments: Vec<Offset>,
    copies: Vec<RecordBatch>,
    lost: Vec<Range<Offset>>,
}

impl SourceRepair {
    /// Runs until the partition aborts it.
    pub(super) async fn run(self) {
        let mut pauses = PAUSES;
        let mut last = LastPlan::default();
        loop {
            if let Err(error) = self.attempt(&mut last).await {
                let partition = self.view.id();
                tracing::warn!(%partition, %error, "the repair from the source is retried");
                last = LastPlan::default();
            }
            pauses.wait().await;
        }
    }

    async fn attempt(&self, last: &mut LastPlan) -> Result<(), Error> {
        let damaged_segments = self.view.damaged_segments();
        if damaged_segments != last.damaged_segments {
            let lost = self.restore(Vec::new()).await?;
            *last = LastPlan { damaged_segments, copies: Vec::new(), lost };
        }
        if last.lost.is_empty() {
            // Damage at the same place would be new.
            *last = LastPlan::default();
            return Ok(());
        }
        let copies =
            self.services.fetch_again(&self.mirror, self.source.clone(), last.lost.clone());
        match copies.await {
            Ok(copies) if copies != last.copies => {
                if self.restore(copies.clone()).await?.is_empty() {
                    *last = LastPlan::default();
                } else {
                    last.copies = copies;
                }
            }
            Ok(_) => {}
            Err(error) => {
                let partition = self.view.id();
                tracing::debug!(%partition, ?error, "the repair waits for the source");
            }
        }
        Ok(())
    }

    /// Restores what it can with these copies. Returns the offsets that they do not restore.
    async fn restore(&self, copies: Vec<RecordBatch>) -> Result<Vec<Range<Offset>>, Error> {
        let view = Arc::clone(&self.view);
        let plan = plan_off_thread(move || RepairPlan::for_damage(&view, &copies)).await?;
        let lost = plan.lost.clone();
        if let Some(plan) = plan.without_losses() {
            let offsets = &plan.restored;
            tracing::warn!(partition = %self.view.id(), ?offsets, "restoring damaged batches");
            self.partition.repair(plan).await?;
        }
        Ok(lost)
    }
}
