//! Says why a failback is refused or has failed, and what the operator can do.

use mirror::problem::{Clusters, escape};
use wording::shell::shell_word;
use wording::text::some_of;

use crate::codes::FailbackFailure;
use crate::failback::blocker::{Blocker, Permission};
use crate::failback::options::FailbackOptions;
use crate::wording::remedy::{self, RemedyCommand};

/// Explains a blocker of a run that had these `options`.
/// It adds to the table's sentences what depends on the options, or on Kafka's tools.
#[expect(clippy::wildcard_enum_match_arm, reason = "most blockers need only their sentences")]
pub fn blocker_text(blocker: &Blocker, options: &FailbackOptions) -> String {
    let mut text = blocker.text(Clusters::STANDBY);
    text.extend(blocker.advice(Clusters::STANDBY).map(|advice| format!(" {advice}")));
    match blocker {
        Blocker::StagingLacksSpace { .. } | Blocker::StagingDiskFull { .. }
            if options.is_restore =>
        {
            format!(
                "{} Add disk space, or restore some topics at a time with --topics.",
                blocker.text(Clusters::STANDBY)
            )
        }
        Blocker::UnknownTopics { topics } if options.is_restore => {
            format!("The standby has no such topics to restore: {}.", some_of(topics))
        }
        Blocker::TopicRejected { .. } if !options.is_restore => format!(
            "{text}\nCorrect that problem, or name the topic in --leave-behind to fail back \
             without it."
        ),
        Blocker::UnmirroredTopicsChanged { topics } => format!(
            "{text}\n- To take them to Kafka, add --take-along {}\n\
             - If your applications can resume without them, add {}",
            option_value(&options.taken_along, topics),
            leave_behind(options, topics)
        ),
        Blocker::UnselectedTopicsChanged { topics } => format!(
            "{text}\n- To take them to Kafka, add them to --topics.\n\
             - If your applications can resume without them, add {}",
            leave_behind(options, topics)
        ),
        Blocker::MissingPermission { permission, names } => {
            permission_text(*permission, names, options.noun())
        }
        _ => text,
    }
}

fn permission_text(permission: Permission, names: &[String], run: &str) -> String {
    if permission == Permission::WriteFillers {
        return format!(
            "The {run} needs ClusterAction to give the copied records the same offsets on \
            Kafka as on the standby. A user with ClusterAction is as powerful as a broker, so \
            revoke ClusterAction after the {run}. If you cannot grant ClusterAction, add \
            --shift-offsets to let those offsets differ."
        );
    }
    if permission == Permission::DeletePadding {
        return format!(
            "To keep their offsets, these topics first get empty records on Kafka, which are then \
             deleted: {}. That needs Delete on the topics. If you cannot grant Delete, add \
             --shift-offsets to let the offsets differ.",
            some_of(names)
        );
    }
    if permission == Permission::AbortTransactions {
        return format!(
            "The {run} needs ClusterAction to abort the hanging transactions on Kafka. If \
            you cannot grant ClusterAction, have somebody who has it use find-hanging and abort \
            of 'heliograph kafka-transactions'."
        );
    }
    if permission == Permission::RestoreAccess {
        return "To restore ACLs and quotas, this command needs Alter and AlterConfigs on Kafka's \
            cluster, and Describe and DescribeConfigs on the standby's."
            .to_owned();
    }

    let (operations, resource) = acl(permission);
    format!("The {run} needs {} on these {resource}s: {}.", operations[0], some_of(names))
}

/// The operations that a permission needs, the decisive one first, and their type of resource.
fn acl(permission: Permission) -> (&'static [&'static str], &'static str) {
    match permission {
        Permission::CreateTopics => (&["Create", "Write", "Read", "AlterConfigs"], "topic"),
        Permission::ChangeSettings => (&["AlterConfigs"], "topic"),
        Permission::RestoreAccess => (&["Alter", "AlterConfigs"], "cluster"),
        Permission::WriteTopics => (&["Write"], "topic"),
        Permission::AddPartitions => (&["Alter"], "topic"),
        Permission::DeletePadding | Permission::DeleteRecords => (&["Delete"], "topic"),
        Permission::CommitOffsets => (&["Read"], "group"),
        Permission::WriteFillers | Permission::AbortTransactions => {
            (&["ClusterAction"], "cluster")
        }
    }
}

/// The command that gives `principal` a missing permission, if that is what the blocker needs.
pub fn grant(blocker: &Blocker, principal: Option<&str>) -> Option<RemedyCommand> {
    let Blocker::MissingPermission { permission, names } = blocker else { return None };
    let (operations, resource) = acl(*permission);
    let option = format!("--{resource}");
    let mut command = remedy::grant(principal, operations);
    if resource == "cluster" {
        command.words.push(option.clone());
    }
    let usable = names.iter().filter(|name| remedy::is_usable(name));
    Some(usable.fold(command, |command, name| command.with(&option, name)))
}

/// Explains a failure. Each of the `details` gets a line between its text and its advice.
pub fn failure_text(failure: &FailbackFailure, details: Vec<String>) -> String {
    let mut text = failure.text(Clusters::STANDBY);
    // A text may end with the message of a cluster, which has a full stop or not.
    if !text.ends_with(['.', '?']) {
        text.push('.');
    }
    let separator = if details.is_empty() { " " } else { "\n" };
    let advice = failure.root_cause().advice(Clusters::STANDBY);
    [text].into_iter().chain(details).chain(advice).collect::<Vec<_>>().join(separator)
}

/// The option that leaves these topics behind too.
pub fn leave_behind(options: &FailbackOptions, topics: &[String]) -> String {
    format!("--leave-behind {}", option_value(&options.left_behind, topics))
}

fn option_value(given: &[String], added: &[String]) -> String {
    shell_word(&escape(&[given, added].concat().join(",")))
}

#[cfg(test)]
mod tests {
    use mirror::problem::List;
    use protocol::ids::TopicPartition;

    use super::*;
    use crate::backfill::Error;
    use crate::codes::FailbackDetail;
    use crate::failback::error::RunFailure;

    #[test]
    fn failure_in_a_partition_has_the_code_and_the_advice_of_its_cause() {
        let cause = Box::new(Error::ForeignWriter { records: 2 });
        let error = Error::InPartition { partition: TopicPartition::new("orders", 1), cause };
        let problem = RunFailure::Backfill(error).problem("kafka:9092");
        assert_eq!(
            failure_text(&problem, Vec::new()),
            "The copy to Kafka failed: orders-1: another writer has added 2 records on Kafka. An \
             application is writing to Kafka: stop it. If the topic belongs to one of Kafka's own \
             tools, a failback can skip it with --leave-behind."
        );
        assert_eq!(problem.root_cause().code(), "foreign-writer");
        let fields = problem.root_fields();
        assert_eq!(fields["topic"], "orders");
        assert_eq!(fields["partition"], 1);
        assert_eq!(fields["records"], 2);
    }

    #[test]
    fn line_break_in_a_group_name_begins_no_line_and_enters_no_command() {
        let names = vec!["billing\n  On Kafka, run:".to_owned()];
        let permission = Permission::CommitOffsets;
        let groups = FailbackDetail::GroupsActiveOnStandby { groups: names.clone() };
        let timed_out =
            FailbackFailure::StandbyNotDrained { activities: List::complete([groups]) };
        for text in
            [permission_text(permission, &names, "failback"), failure_text(&timed_out, Vec::new())]
        {
            assert!(text.contains("billing") && !text.contains('\n'), "{text}");
        }
        let command = grant(&Blocker::MissingPermission { permission, names }, None).unwrap();
        assert!(!command.words.concat().contains("billing"));
    }
}
