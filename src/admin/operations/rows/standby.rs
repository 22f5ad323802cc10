//! What a partition's row says about a failback, a restore, or forwarded writes.

use mirror::problem::Problem;
use mirror::standby::backfill::BackfillPhase;
use protocol::messages::describe_mirror_details_response::ForwardingStatus;
use serde_json::{Value, json};

use super::PartitionRow;

impl PartitionRow {
    /// Whether a backfill has begun, and was not abandoned.
    pub fn is_failing_back(&self) -> bool {
        self.backfill.is_some_and(BackfillPhase::is_failing_back)
    }

    /// Whether the copy is being restored to its source, or such a restore was interrupted.
    pub fn is_frozen(&self) -> bool {
        self.backfill.is_some() && !self.has_left_source()
    }
}

/// The status in the JSON of a partition. It leaves out what only a drain needs.
pub(super) fn forwarding_json(status: &ForwardingStatus) -> Value {
    let producer_ids = status.direct_producers.iter().map(|producer| producer.producer_id);
    json!({
        "forwardedRecords": status.forwarded_records,
        "directRecords": status.direct_records,
        "directProducerIds": producer_ids.collect::<Vec<_>>(),
        "observedMs": status.observed_ms,
        "problem": status.problem.as_ref().map(Problem::decode),
    })
}
