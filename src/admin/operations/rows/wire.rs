//! Reads a partition from DescribeMirrorDetails, where a negative number means "unknown".

use mirror::loss::TopicLoss;
use mirror::problem::Problem;
use mirror::standby::backfill::BackfillPhase;
use protocol::ids::TopicId;
use protocol::messages::describe_mirror_details_response::DescribedMirrorPartition;

use super::{DestinationLog, Failover, Gaps, LastStop, PartitionRow, Retries, SourceLog};

/// A number from a broker, unless it stands for an unknown one.
pub fn known(number: i64) -> Option<i64> {
    (number >= 0).then_some(number)
}

/// The caller adds the mirror and the topic.
impl From<DescribedMirrorPartition> for PartitionRow {
    fn from(partition: DescribedMirrorPartition) -> PartitionRow {
        PartitionRow {
            partition: partition.partition_index,
            source: source_log(&partition),
            destination: destination_log(&partition),
            stop: last_stop(&partition),
            state: partition.state.as_str().into(),
            reason: partition.reason.map(Problem::decode),
            retries: u16::try_from(partition.attempt)
                .map_or(Retries::Never, |attempts| Retries::Automatic { attempts }),
            lag: known(partition.lag),
            lag_ms: known(partition.lag_ms),
            is_offset_topic: partition.is_offset_topic,
            backfill: BackfillPhase::from_code(partition.backfill_phase),
            loss: TopicLoss::decode(partition.source_loss),
            forwarding: Some(partition.forwarding).filter(|status| status.is_enabled),
            ..PartitionRow::default()
        }
    }
}

fn source_log(partition: &DescribedMirrorPartition) -> SourceLog {
    SourceLog {
        end_offset: known(partition.source_offset),
        age_ms: known(partition.source_offset_age_ms),
        heard_ms: known(partition.source_heard_ms),
        outage: partition.outage.cause.as_ref().map(Problem::decode),
        round_trip_ms: partition.round_trip_ms.try_into().ok(),
        topic_id: partition.has_own_topic_id.then_some(TopicId(partition.source_topic_id)),
        ..SourceLog::default()
    }
}

fn destination_log(partition: &DescribedMirrorPartition) -> DestinationLog {
    let DescribedMirrorPartition { delayed_deletion, gaps, .. } = partition;
    DestinationLog {
        start_offset: known(partition.log_start_offset),
        high_watermark: known(partition.high_watermark),
        end_offset: known(partition.destination_offset),
        copy_incomplete: partition.copy_incomplete,
        write_gap_ms: known(partition.write_gap_ms),
        records_truncated: partition.records_truncated,
        truncation_offset: known(partition.truncation_offset),
        delayed_deletion: (delayed_deletion.records > 0).then(|| delayed_deletion.clone()),
        gaps: (gaps.offsets > 0).then(|| Gaps {
            offsets: gaps.offsets,
            first_offset: gaps.first_offset,
            last_offset: gaps.end_offset.saturating_sub(1),
            groups: None,
        }),
    }
}

fn last_stop(partition: &DescribedMirrorPartition) -> LastStop {
    LastStop {
        last_mirrored_offset: known(partition.last_mirrored_offset),
        last_mirror_epoch: Some(partition.last_mirror_epoch).filter(|epoch| *epoch >= 0),
        aborted_producers: partition.aborted_producers.clone(),
        is_complete: partition.is_stop_complete,
        failover: Failover {
            time_ms: known(partition.failover.time_ms),
            log_start_offset: known(partition.failover.log_start_offset),
            log_end_offset: known(partition.failover.log_end_offset),
        },
    }
}
