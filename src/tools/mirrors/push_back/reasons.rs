//! Says why a push-back fails, is refused or waits, and which option of `kafka-mirrors` helps.

use client::mirrors::push_back::{
    Activity, BlockedGroups, Error, Obstacle, OffsetConflict, Refusal, Right, SelectionError,
    Shift, StayingTopics,
};
use client::text::plural;
use protocol::ids::TopicPartition;
use wording::text::some_of;

use super::command::Command;
use crate::mirrors::source::other_cluster_text;

/// The error with which the command ends if there is no report.
pub fn explain(error: Error, command: &Command) -> anyhow::Error {
    // This one keeps its type, because `kafka-mirrors` words it alike for all its commands.
    if let Error::Client(cause @ client::Error::NeedsHeliograph(_)) = error {
        return cause.into();
    }
    anyhow::Error::msg(error_text(&error, command))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "most errors have no remedy among the options")]
pub fn error_text(error: &Error, command: &Command) -> String {
    match error {
        Error::InPartition { partition, cause } => {
            format!("{partition}: {}", error_text(cause, command))
        }
        Error::Selection(cause) => selection_text(cause, &command.options.mirror),
        Error::OtherCluster(other) => other_cluster_text(other, &command.config),
        Error::UnusableTopic { topic, cause } => {
            format!("topic {topic} (leave it out with --topics): {cause}")
        }
        Error::Fenced => "another run, or a --stop, has taken over these topics".to_owned(),
        Error::SourceLostRecords | Error::StandbyLostRecords => {
            format!("{error}; see 'heliograph guide push-back'")
        }
        Error::ForeignWriter { .. } => {
            format!("{error}. Stop that writer, and run this again with --export and a new file")
        }
        Error::TopicsStayBehind(topics) => staying_text(topics, command),
        Error::DrainTimedOut(activities) => {
            let activities = Vec::from_iter(activities.iter().map(activity_text));
            format!("--timeout has passed while waiting for {}", activities.join("; "))
        }
        _ => error.to_string(),
    }
}

fn selection_text(error: &SelectionError, mirror: &str) -> String {
    match error {
        SelectionError::Pattern(failure) => {
            wording::outcome::error_lines(failure, mirror).join(" ")
        }
        SelectionError::NotInMirror { topic } => {
            format!("Topic {topic} is not in mirror {mirror}.")
        }
        SelectionError::NoStoppedTopics => format!(
            "Mirror {mirror} has no stopped topics. Use this command only after a failover, \
             which stops the mirroring of topics."
        ),
        SelectionError::NotStopped { partition, state } => {
            format!("{partition} is {state}: select only stopped topics.")
        }
        SelectionError::AlsoLeftBehind { topic } => format!(
            "--leave-behind is for topics that are not pushed back. To leave out {topic}, also \
             select the other topics with --topics."
        ),
    }
}

pub fn refusal_text(refusal: &Refusal, command: &Command) -> String {
    match refusal {
        Refusal::MissingRight { right, names } => {
            let action = match right {
                Right::WriteTopics => "Write to the topics",
                Right::AlterTopics => "Alter the topics",
                Right::ReadGroups => "Read the groups",
            };
            format!("Error: the source does not allow this user to {action} {}.", names.join(", "))
        }
        Refusal::TopicsStayBehind(topics) => format!("Error: {}", staying_text(topics, command)),
        Refusal::OpenTransaction(partition) => open_transaction_advice(partition),
        Refusal::UnsavedRecords(count) => format!(
            "Found {} that only the source has. Add --export FILE to save those records to a \
             file and continue.",
            plural(count, "record")
        ),
        Refusal::OffsetConflicts(conflicts) => conflicts_text(conflicts),
    }
}

fn staying_text(topics: &StayingTopics, command: &Command) -> String {
    let names = short_list(topics.names());
    let option = [command.options.left_behind.as_slice(), topics.names()].concat().join(",");
    match topics {
        StayingTopics::Unmirrored(_) => format!(
            "these topics have changed on the standby since the failover, but cannot be pushed \
             back because they are in no mirror: {names}. A topic also leaves its mirror if it \
             is deleted and created again. Applications would resume at the source without what \
             they wrote to these topics, so no group is moved. Keep the applications on the \
             standby, or copy the topics to the source yourself and add them to the mirror's \
             mirror.topics.exclude. To go on without them, add --leave-behind {option}"
        ),
        StayingTopics::Unselected(_) => format!(
            "these topics of the mirror have been written to since the failover, but --topics \
             leaves them out: {names}. Applications would resume at the source without what they \
             wrote to these topics, so no group is moved. Add them to --topics. To go on without \
             them, add --leave-behind {option}"
        ),
    }
}

fn conflicts_text(conflicts: &[OffsetConflict]) -> String {
    let examples = conflicts.iter().map(|OffsetConflict { group, partition, here, at_source }| {
        format!("{group} ({partition}: {here} on the standby, {at_source} at the source)")
    });
    format!(
        "These groups have committed offsets on both clusters: {}. Their offsets at the source \
         were never mirrored. Add --prefer-offsets standby to make the groups continue from where \
         they stopped on the standby. Or add --prefer-offsets source to keep the source's \
         offsets. If the groups have not run at the source since the failover, choose \
         --prefer-offsets standby.",
        short_list(examples)
    )
}

pub fn open_transaction(partition: &TopicPartition) -> String {
    format!("A transaction is open in {partition} at the source.")
}

pub fn open_transaction_advice(partition: &TopicPartition) -> String {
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

pub fn blocked_groups_text(groups: &BlockedGroups) -> String {
    let description = match groups.obstacle {
        Obstacle::Excluded => "left out by the mirror's group patterns",
        Obstacle::Unsupported => "left out because the source serves no share groups",
        Obstacle::MembersHere => "with members on the standby",
        Obstacle::StaysAtSource => "that run at the source, and have not committed on the standby",
        Obstacle::MembersAtSource => "with members at the source",
    };
    format!("groups {description}: {}", short_list(&groups.ids))
}

/// Completes "offsets shift, because".
pub fn shift_reason(shift: Shift) -> &'static str {
    match shift {
        Shift::Occupied => {
            "the source has other records or markers at those offsets, or has refused a write"
        }
        Shift::NoRight => "filling unused offsets needs the right ClusterAction at the source",
        Shift::LargeGaps => "compaction or retention has left gaps too large to fill",
        Shift::Requested => "you chose to shift the offsets",
        Shift::Stranded => "records that only the standby has committed are written again",
    }
}

/// The first few items, and the number of the others.
pub fn short_list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let names = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    some_of(&names)
}
