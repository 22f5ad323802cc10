//! Says what a drain is waiting for, and what the operator can do about it.

use std::collections::BTreeSet;

use client::mirrors::stop::activity::{Activity, GroupActivity, PartitionActivity, QuietPeriod};

use crate::text::{partition_list, some_of, some_phrases};

const HOW_TO_EXCLUDE: &str =
    "add them to the mirror's mirror.groups.exclude until the drain is over";

/// Completes "Waiting for".
pub fn activity(activity: &Activity) -> String {
    match activity {
        Activity::FirstResponse => "the source's first response".to_owned(),
        Activity::SourceError(error) => format!("the source: {error}"),
        Activity::StepFailed(error) => error.to_string(),
        Activity::Partitions(why, partitions) => {
            format!("partitions {}: {}", partition_clause(why), partition_list(partitions))
        }
        Activity::DirectProducers(ids) => {
            format!("producers that write to the source: {}", producers(ids))
        }
        Activity::Groups(why, names) => groups(*why, &some_of(names)),
        Activity::NewTopics(names) => {
            format!("new topics that the next sync will start: {}", some_of(names))
        }
        Activity::QuietPeriod(period) => quiet_period(period),
        Activity::LastOffsetCopy => "the last copy of the groups' offsets".to_owned(),
        Activity::LastForwardedWrites => "the last forwarded writes".to_owned(),
    }
}

/// Names the period, and the reason for its length.
pub(crate) fn quiet_period(period: &QuietPeriod) -> String {
    let text = format!("a quiet period of {}", humantime::format_duration(period.length));
    if period.slowest.is_empty() {
        return text;
    }
    let slowest = partition_list(&period.slowest);
    format!("{text}, because of the gaps between the latest writes to {slowest}")
}

fn partition_clause(activity: &PartitionActivity) -> String {
    let clause = match activity {
        PartitionActivity::NotMirroring { state, reason } => {
            let reason = reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
            return format!("that are {state} instead of MIRRORING{reason}");
        }
        PartitionActivity::Written => "that are written to",
        PartitionActivity::WrittenDirectly => "that are written to directly",
        PartitionActivity::Behind => "that have not caught up",
        PartitionActivity::StillForwarding => "that still forward writes",
        PartitionActivity::OnlyAtSource => "that the next sync will add",
        PartitionActivity::SourceEndUnknown => "whose end the source did not report",
        PartitionActivity::SourceFollowersBehind => "whose followers at the source are behind",
        PartitionActivity::NewLeader => "with a new leader on the standby",
        PartitionActivity::OpenTransaction => "with open transactions",
    };
    clause.to_owned()
}

fn producers(ids: &BTreeSet<i64>) -> String {
    let names = ids.iter().map(|id| match *id {
        ..0 => "some without an id".to_owned(),
        id => format!("id {id}"),
    });
    some_phrases(&Vec::from_iter(BTreeSet::from_iter(names)))
}

fn groups(activity: GroupActivity, names: &str) -> String {
    match activity {
        GroupActivity::Members => format!("groups with members: {names}"),
        GroupActivity::RecentlyUsed => format!("groups that have just committed or left: {names}"),
        GroupActivity::PendingOffsets => {
            format!("groups whose offsets wait for the end of a transaction: {names}")
        }
        GroupActivity::ConnectWorkers => format!(
            "workers of Kafka Connect, in the groups: {names}. Shut the workers down. The source \
             does not reveal which topics they use. If these groups use none of the topics that \
             you are moving, {HOW_TO_EXCLUDE}."
        ),
        GroupActivity::MembersWithoutOffsets => format!(
            "groups with members, but without offsets in these topics: {names}. If they read \
             other topics, {HOW_TO_EXCLUDE}."
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mirror::problem::Problem;
    use protocol::ids::TopicPartition;

    use super::*;

    fn partition(index: i32, why: PartitionActivity) -> Activity {
        Activity::Partitions(why, vec![TopicPartition::new("a", index)])
    }

    fn not_mirroring(state: &str, reason: Option<&str>) -> Activity {
        let reason = reason.map(Problem::other);
        partition(0, PartitionActivity::NotMirroring { state: state.to_owned(), reason })
    }

    fn group(why: GroupActivity) -> Activity {
        Activity::Groups(why, vec!["g".to_owned()])
    }

    fn quiet(seconds: u64, slowest: &[i32]) -> Activity {
        let slowest = slowest.iter().map(|index| TopicPartition::new("a", *index)).collect();
        Activity::QuietPeriod(QuietPeriod { length: Duration::from_secs(seconds), slowest })
    }

    #[test]
    fn each_activity_names_its_reason_and_its_subjects() {
        let cases = [
            (group(GroupActivity::PendingOffsets), "end of a transaction: g"),
            (group(GroupActivity::ConnectWorkers), "workers of Kafka Connect"),
            (
                partition(0, PartitionActivity::SourceFollowersBehind),
                "at the source are behind: a 0",
            ),
            (quiet(6, &[0]), "a quiet period of 6s, because"),
            (group(GroupActivity::MembersWithoutOffsets), "without offsets in these topics: g."),
            (
                not_mirroring("FAILED", Some("deleted")),
                "FAILED instead of MIRRORING (deleted): a 0",
            ),
            (Activity::SourceError(Problem::other("down")), "the source: down"),
            (partition(0, PartitionActivity::SourceEndUnknown), "did not report: a 0"),
            (partition(0, PartitionActivity::OpenTransaction), "open transactions: a 0"),
            (partition(1, PartitionActivity::OnlyAtSource), "next sync will add: a 1"),
            (group(GroupActivity::Members), "groups with members: g"),
            (partition(0, PartitionActivity::Behind), "not caught up: a 0"),
            (not_mirroring("PAUSED", None), "PAUSED instead of MIRRORING: a 0"),
            (Activity::NewTopics(vec!["b".into()]), "next sync will start: b"),
            (partition(0, PartitionActivity::NewLeader), "with a new leader on the standby: a 0"),
            (partition(0, PartitionActivity::Written), "partitions that are written to: a 0"),
            (partition(0, PartitionActivity::WrittenDirectly), "directly: a 0"),
            (Activity::DirectProducers([7].into()), "producers that write to the source: id 7"),
            (group(GroupActivity::RecentlyUsed), "groups that have just committed or left: g"),
            (quiet(60, &[0]), "a quiet period of 1m, because"),
        ];
        for (case, expected) in cases {
            let text = activity(&case);
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert_eq!(activity(&quiet(2, &[])), "a quiet period of 2s");
    }
}
