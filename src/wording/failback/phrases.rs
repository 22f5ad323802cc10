//! The phrases that several messages of a failback share.

use client::mirrors::backfill::{Activity, BlockedGroups, Obstacle, Shift};
use protocol::ids::TopicPartition;

use crate::text::some_of;

/// Names a partition of Kafka whose last records may never be committed.
pub fn open_transaction(partition: &TopicPartition) -> String {
    format!("A transaction is open in {partition} on Kafka.")
}

pub(super) fn open_transaction_advice(partition: &TopicPartition) -> String {
    format!(
        "{} The transaction has to end or time out first. If it never does, use find-hanging and \
         abort of Kafka's kafka-transactions.sh.",
        open_transaction(partition)
    )
}

/// Completes "waiting for".
pub fn activity_text(activity: &Activity) -> String {
    match activity {
        Activity::RecentWrites { quiet_period } => {
            format!("{} without a new record or commit", humantime::format_duration(*quiet_period))
        }
        Activity::UnsettledPartitions(partitions) => {
            format!("writes or open transactions in {}", short_list(partitions))
        }
        Activity::Groups(groups) => blocked_groups_text(groups),
    }
}

pub(super) fn blocked_groups_text(groups: &BlockedGroups) -> String {
    let description = match groups.obstacle {
        Obstacle::Excluded => "left out by the mirror's group patterns",
        Obstacle::Unsupported => "left out because Kafka serves no share groups",
        Obstacle::MembersAtDestination => "with members on the standby",
        Obstacle::StaysAtSource => "that run on Kafka, and have not committed on the standby",
        Obstacle::MembersAtSource => "with members on Kafka",
    };
    format!("groups {description}: {}", short_list(&groups.ids))
}

/// Completes "offsets shift, because".
pub(super) fn shift_reason(shift: Shift) -> &'static str {
    match shift {
        Shift::Occupied => {
            "Kafka has other records or markers at those offsets, or has refused a write"
        }
        Shift::NoPermission => {
            "filling unused offsets needs the permission ClusterAction on Kafka"
        }
        Shift::LargeGaps => "compaction or retention has left gaps too large to fill",
        Shift::Requested => "you chose to shift the offsets",
        Shift::Stranded => "records that only the standby has committed are written again",
    }
}

/// The first few names, quoted where necessary, and the number of the others.
pub fn short_list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let names = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    some_of(&names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_with_spaces_is_listed_as_one_word() {
        assert_eq!(short_list(["a", "b c"]), r#"a, "b\x20c""#);
    }
}
