//! Says how to exclude the clients that will never leave Kafka, such as its monitoring tools.

use std::collections::BTreeSet;

use mirror::patterns::is_literal;
use operations::stop::activity::{Activity, PartitionActivity};

use super::remedy::{RemedyCommand, exclude, exclude_running_topics, is_usable};
use crate::settings::{GROUPS_EXCLUDE, StoredSettings};

/// Follows the names of topics that are written to on Kafka after a failover.
pub const LEAVE_BEHIND: &str = "If a topic belongs to one of Kafka's own tools, name it in \
    --leave-behind when you fail back.";

/// Is shown while a switchover waits.
pub const CANCEL_TO_EXCLUDE: &str =
    "If only Kafka's own tools are left, cancel to see how to exclude them.";

/// Introduces the [`exclusions`].
pub const EXCLUDE_TOOLS: &str = "If only Kafka's own tools are left, and your applications do not \
    need those topics or groups, exclude them.";

/// The commands that exclude the topics and groups whose clients a switchover is waiting for.
pub fn exclusions(
    mirror: &str,
    settings: &StoredSettings,
    active: &[Activity],
) -> Vec<RemedyCommand> {
    use PartitionActivity::{Written, WrittenDirectly};
    let mut topics = BTreeSet::new();
    let mut groups = BTreeSet::new();
    for activity in active {
        if let Activity::Partitions(Written | WrittenDirectly, partitions) = activity {
            topics.extend(partitions.iter().map(|partition| partition.topic.as_str()));
        } else if let Activity::Groups(_, names) = activity {
            groups.extend(names.iter().map(String::as_str));
        }
    }
    let topics: Vec<_> = topics.into_iter().filter(|name| is_literal(name)).collect();
    let groups: Vec<_> = groups.into_iter().filter(|name| is_usable(name)).collect();
    let mut commands = exclude_running_topics(Some(&settings.exclusions().join(",")), &topics);
    let excluded_groups = settings.list(GROUPS_EXCLUDE).join(",");
    commands.extend(exclude(mirror, GROUPS_EXCLUDE, Some(&excluded_groups), &groups));
    commands
}
