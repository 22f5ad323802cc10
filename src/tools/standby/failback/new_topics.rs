//! The part of a failback that concerns the topics which exist only on the standby.

use anyhow::Context;
use client::mirrors::request::{TopicRequest, TopicSelector};
use client::standby::failback::Failback;
use client::standby::new_topics::Creation;
use client::text::plural;
use protocol::error_code::ErrorCode;
use wording::remedy::{self, Command};
use wording::text::some_of;

use crate::progress::with_spinner;
use crate::standby::connection::{Connection, Kafka};
use crate::standby::dialog::{Halt, Step};

/// Creates the topics on Kafka. Fails if the mirror could not copy them back, so that no
/// application is stopped in vain.
pub async fn create(
    connection: &Connection,
    kafka: &Kafka,
    failback: &Failback,
    creation: &Creation,
) -> Step {
    let Connection { admin, mirror, .. } = connection;
    let topics = TopicSelector::names(failback.new_topics.names());
    if topics.literals.is_empty() {
        return Ok(());
    }
    let creating = Box::pin(creation.apply(admin, mirror, &kafka.admin));
    let created = with_spinner("Creating the new topics on Kafka", creating).await;
    created.context("The new topics are not ready on Kafka, so run the command again")?;
    let mut previews = admin.preview_start(&TopicRequest::new(mirror, &topics)).await?;
    previews.retain(|preview| preview.outcome.code == ErrorCode::TopicAuthorizationFailed.code());
    let denied = Vec::from_iter(previews.into_iter().map(|preview| preview.outcome.topic));
    if denied.is_empty() {
        return Ok(());
    }
    Err(Halt::Refused(format!(
        "On Kafka, give the mirror's user the rights Read and DescribeConfigs on the new topics \
         ({}), and run this command again.",
        some_of(&denied)
    )))
}

/// The line of the plan, if there are such topics.
pub fn plan_line(failback: &Failback, creation: &Creation) -> Option<String> {
    let names = failback.new_topics.names();
    (!names.is_empty()).then(|| {
        format!(
            "- These topics exist only on the standby, with up to {}: {}. They will be created on \
             Kafka with their settings and records, and then be mirrored. If many of their \
             records were deleted, the remaining records get lower offsets. Groups that the \
             mirror excludes lose their offsets in these topics. To keep a topic off Kafka, name \
             it in --leave-behind.",
            plural(creation.records_max, "more record"),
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
        lines.push(
            "Correct that problem, or name the topics in --leave-behind to fail back \
             without them."
                .to_owned(),
        );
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
