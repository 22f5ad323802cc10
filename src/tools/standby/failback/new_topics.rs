//! What a failback says about the topics that exist only on the standby.

use client::standby::failback::Failback;
use client::standby::new_topics::Creation;
use wording::remedy::{self, Command};
use wording::text::some_of;

/// The line of the plan, if there are such topics.
pub fn plan_line(failback: &Failback) -> Option<String> {
    let names = failback.new_topics.names();
    (!names.is_empty()).then(|| {
        format!(
            "- These topics exist only on the standby: {}. They will be created on Kafka too, \
             with their settings and records. The standby then replaces them with copies of \
             Kafka's.",
            some_of(&names)
        )
    })
}

/// Why the topics cannot be created on Kafka, apart from missing rights.
pub fn refusal_lines(failback: &Failback, creation: &Creation) -> Vec<String> {
    let mut lines = Vec::new();
    if !creation.conflicts.is_empty() {
        lines.push(format!(
            "These topics were created on the standby, but Kafka has other topics with the same \
             names: {}. A failback never deletes or merges topics, so you have to choose:\n\
             - To use the standby's topics, save what you need of Kafka's, delete them on Kafka, \
             and run this command again.\n\
             - To use Kafka's topics, which the standby will then not protect, add {}",
            some_of(&creation.conflicts),
            leave_behind(failback, &creation.conflicts)
        ));
    }
    lines.extend(creation.errors.iter().map(|error| format!("Kafka cannot create {error}")));
    if !creation.errors.is_empty() {
        lines.push("Correct that, or name the topics in --leave-behind.".to_owned());
    }
    lines
}

/// The command that allows all that a failback does with these topics.
pub fn grant(principal: Option<&str>, topics: &[String]) -> Option<Command> {
    let command = remedy::grant(principal, &["Create", "Write", "Read", "DescribeConfigs"]);
    let command = topics.iter().fold(command, |command, topic| command.with("--topic", topic));
    (!topics.is_empty()).then_some(command)
}

/// The choices for topics that have new records, and that this run does not take to Kafka.
pub fn staying_text(failback: &Failback, topics: &[String]) -> String {
    let mut taken_along = failback.new_topics.names();
    taken_along.extend_from_slice(topics);
    format!(
        "These topics have new records on the standby, but are not among those that it mirrors: \
         {}.\n- To take them to Kafka, add --take-along {}\n\
         - If your applications can resume without them, add {}",
        some_of(topics),
        taken_along.join(","),
        leave_behind(failback, topics)
    )
}

/// Names the new topics that remain after the push, if there are any.
pub fn remaining_line(failback: &Failback) -> Option<String> {
    let mut names = failback.new_topics.names();
    names.extend_from_slice(&failback.new_topics.unmatched);
    (!names.is_empty()).then(|| {
        format!("These topics are not mirrored, and stay on the standby: {}.", some_of(&names))
    })
}

fn leave_behind(failback: &Failback, topics: &[String]) -> String {
    format!("--leave-behind {}", [failback.left_behind.as_slice(), topics].concat().join(","))
}
