//! Names the partitions that are below their minimum ISR at the source.

use operations::notice::Notice;
use operations::partitions::PartitionsByTopic;
use protocol::messages::check_mirror_source_response::SourcePartitionStatus;

/// Why these partitions cannot be drained. A missing permission is named first.
pub fn refusal(all: &[SourcePartitionStatus]) -> Notice {
    if let Some(partitions) = select(all, |status| status.is_min_isr_denied).non_empty() {
        return Notice::SourceMinIsrDenied { partitions };
    }
    let partitions = select(all, |status| status.is_below_min_isr);
    Notice::SourceBelowMinIsr { partitions, cause: Notice::SourceLacksReplicas.into() }
}

/// A warning that names the affected partitions, if there are any.
pub fn warning(all: &[SourcePartitionStatus]) -> Option<Notice> {
    let partitions = select(all, |status| status.is_below_min_isr).non_empty()?;
    Some(Notice::SourcePartitionProblem { partitions, cause: Notice::SourceLacksReplicas.into() })
}

fn select(
    all: &[SourcePartitionStatus],
    is_selected: fn(&SourcePartitionStatus) -> bool,
) -> PartitionsByTopic {
    let selected = all.iter().filter(|status| is_selected(status));
    selected.map(|status| (status.topic_name.as_str(), status.partition_index)).collect()
}
