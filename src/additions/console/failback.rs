//! How far a failback or a restore has come. The command runs on the operator's machine, and
//! stores its checkpoints in this cluster's metadata.

use std::ops::Range;

use mirror::standby::backfill::BackfillPhase;
use operations::rows::PartitionRow;
use protocol::ids::PartitionIndex;
use raft::MetadataImage;
use serde::Serialize;
use standby::backfill::backfilled_offsets;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct FailbackProgress {
    /// `writable` at first, and `read-only` once a partition is.
    #[schema(value_type = String)]
    phase: BackfillPhase,
    /// The offsets that have been copied to Kafka. They include the markers of transactions.
    offsets_copied: i64,
    /// The offsets that are still to be copied; null while a partition has no leader.
    offsets_left: Option<i64>,
}

impl FailbackProgress {
    /// Returns `None` unless a failback or a restore of these partitions has begun.
    pub fn of(rows: &[&PartitionRow], image: &MetadataImage) -> Option<FailbackProgress> {
        let phase = overall_phase(rows)?;
        let mut offsets_copied: i64 = 0;
        let mut offsets_left = Some(0_i64);
        for row in rows {
            let Some(copied) = copied_range(row, image) else { continue };
            offsets_copied =
                offsets_copied.saturating_add(copied.end.saturating_sub(copied.start));
            let left =
                row.destination.high_watermark.map(|end| end.saturating_sub(copied.end).max(0));
            offsets_left = offsets_left.zip(left).map(|(sum, left)| sum.saturating_add(left));
        }
        Some(FailbackProgress { phase, offsets_copied, offsets_left })
    }
}

/// Partitions in different phases count as read-only. Topics that are left behind do not count.
fn overall_phase(rows: &[&PartitionRow]) -> Option<BackfillPhase> {
    let phases = rows.iter().filter(|row| row.is_failing_back()).filter_map(|row| row.backfill);
    phases.reduce(|common, phase| if common == phase { common } else { BackfillPhase::ReadOnly })
}

fn copied_range(row: &PartitionRow, image: &MetadataImage) -> Option<Range<i64>> {
    let topic = image.topics.by_name(&row.topic).filter(|_| row.backfill.is_some())?;
    let backfill = topic.partitions.get(&PartitionIndex(row.partition))?.backfill()?;
    backfilled_offsets(&backfill.checkpoint)
}
