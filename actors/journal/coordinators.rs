//! Words for what coordinators report: rebalances, and the outcomes of transactions.

use chaos_api::{Event, EventKind};
use coordinator::events::{self, MemberAssignment};
use protocol::control::TransactionEnd;
use protocol::ids::NodeId;

use super::{Frequency, NO_MEMBERS, now_ms};

/// The journal's entry for an event of a coordinator on `node`.
pub(super) fn describe(node: NodeId, event: events::CoordinatorEvent) -> (Event, Frequency) {
    let new = |kind, text| Event { node: Some(node.0), ..Event::new(now_ms(), kind, text) };
    match event {
        events::CoordinatorEvent::RebalanceCause { group_id, cause } => {
            let event = new(EventKind::Rebalance, format!("group {group_id}: {cause}"));
            (Event { group: Some(group_id), ..event }, Frequency::Ordinary)
        }
        events::CoordinatorEvent::RebalanceResult { group_id, generation, members } => {
            let result = if members.is_empty() {
                NO_MEMBERS.to_owned()
            } else {
                members.iter().map(assignment).collect::<Vec<_>>().join("; ")
            };
            let text = format!("group {group_id}, generation {generation}: {result}");
            let event = new(EventKind::RebalanceEnd, text);
            (Event { group: Some(group_id), ..event }, Frequency::Ordinary)
        }
        events::CoordinatorEvent::TransactionOutcome {
            transactional_id,
            end,
            is_requested,
            partitions,
        } => {
            let (kind, outcome) = match (end, is_requested) {
                (TransactionEnd::Commit, _) => (EventKind::Commit, "committed"),
                (TransactionEnd::Abort, true) => (EventKind::Abort, "aborted by its producer"),
                (TransactionEnd::Abort, false) => (EventKind::Abort, "aborted by the coordinator"),
            };
            let written =
                partitions.iter().filter(|partition| !raft::is_internal(&partition.topic));
            let written: Vec<_> = written
                .map(|partition| (partition.topic.to_string(), partition.partition.0))
                .collect();
            let text = format!("transaction {transactional_id} {outcome}: {}", by_topic(&written));
            let transactional_id = Some(transactional_id);
            (Event { transactional_id, ..new(kind, text) }, Frequency::Frequent)
        }
    }
}

fn assignment(member: &MemberAssignment) -> String {
    format!("{} has {}", member.client_id, by_topic(&member.items))
}

/// Such as `orders-0,1 refunds-2`.
fn by_topic(sorted: &[(String, i32)]) -> String {
    let topics = sorted.chunk_by(|left, right| left.0 == right.0).map(|run| {
        let indexes: Vec<_> = run.iter().map(|(_, index)| index.to_string()).collect();
        format!("{}-{}", run[0].0, indexes.join(","))
    });
    if sorted.is_empty() {
        "no partitions".to_owned()
    } else {
        topics.collect::<Vec<_>>().join(" ")
    }
}
