//! The words of the golden scripts that concern consumer groups.
//!
//! A topic has a name of one letter, which is also its id. `t0+t1+u0` is a list of partitions.

use protocol::messages::consumer_group_describe_response as described;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ConsumerProtocolAssignment,
    ConsumerProtocolSubscription, consumer_protocol_assignment, consumer_protocol_subscription,
};

use super::*;
use crate::record_form;

fn topic_id(name: &str) -> Uuid {
    // M is the topic that `FakeMirror` mirrors.
    Uuid::from_u128(if name == "M" { 1 } else { name.as_bytes()[0].into() })
}

fn partitions(list: &str) -> impl Iterator<Item = (String, Vec<i32>)> {
    let items = list.split('+').filter(|item| !item.is_empty());
    items.map(|item| (item[..1].to_owned(), vec![item[1..].parse().expect("a partition")]))
}

fn show_partitions<'a>(topics: impl Iterator<Item = (Uuid, &'a Vec<i32>)>) -> String {
    let items = topics.flat_map(|(id, indexes)| {
        indexes.iter().map(move |index| format!("{}{index}", char::from(id.as_bytes()[15])))
    });
    format!("[{}]", items.collect::<Vec<_>>().join("+"))
}

impl Script {
    pub(super) fn change_cluster(&mut self, words: &Words<'_>) {
        let name = words.at(0);
        let number = words.at(1).parse::<i32>().expect("a number");
        let limits = &mut self.machine.config.consumer;
        match (words.name, name.as_str()) {
            ("topic", _) => self.cluster.set_topic(&name, topic_id(&name), number),
            (_, "show-sessions") => self.shows_sessions = number != 0,
            (_, "assignment-interval") => self.cluster.assignment_interval_ms = number,
            (_, "max-size") => limits.group_size_max = number.try_into().expect("a size"),
            (_, "upgrade") => limits.allows_upgrade = number != 0,
            (_, "downgrade") => limits.allows_downgrade = number != 0,
            _ => panic!("unknown setting {name}"),
        }
    }
}

/// `beat GROUP MEMBER EPOCH`; with epoch 0 it has the fields that a join needs.
pub(super) fn heartbeat(words: &Words<'_>, version: i64) -> GroupCommand {
    let member_epoch = words.at(2).parse().expect("an epoch");
    let owned = words.text("owns").or((member_epoch == 0).then(String::new));
    let topic = |(name, partitions): (String, _)| TopicPartitions {
        topic_id: topic_id(&name),
        partitions,
    };
    let request = ConsumerGroupHeartbeatRequest {
        group_id: words.at(0),
        member_id: words.id(1),
        member_epoch,
        instance_id: words.text("instance"),
        rack_id: None,
        rebalance_timeout_ms: words
            .number("rebalance", if member_epoch == 0 { 60_000 } else { -1 }),
        subscribed_topic_names: words.text("reads").map(|_| words.list("reads")),
        subscribed_topic_regex: words.text("regex"),
        server_assignor: words.text("assignor"),
        topic_partitions: owned.map(|list| partitions(&list).map(topic).collect()),
    };
    let more = (0..words.number("more-matches", 0)).map(|number| format!("topic-{number}"));
    let topics = words.list("matches").into_iter().chain(more).collect();
    GroupCommand::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
        request,
        client: ClientIdentity { id: "client".into(), host: "/127.0.0.1".into() },
        fresh_id: None,
        matches: words.text("resolved").map(|regex| RegexMatches { regex, version, topics }),
    }))
}

/// The metadata of a classic consumer.
pub(super) fn subscription(words: &Words<'_>) -> Bytes {
    let owned = words.text("owns");
    let topic =
        |(topic, partitions)| consumer_protocol_subscription::TopicPartition { topic, partitions };
    let subscription = ConsumerProtocolSubscription {
        topics: words.list("reads"),
        owned_partitions: owned.iter().flat_map(|list| partitions(list)).map(topic).collect(),
        ..ConsumerProtocolSubscription::default()
    };
    record_form::value(owned.is_some().into(), &subscription)
}

/// The assignment of a classic consumer if the text begins with `+`, or else that text.
pub(super) fn assignment(text: &str) -> Bytes {
    if !text.starts_with('+') {
        return Bytes::copy_from_slice(text.as_bytes());
    }
    let topic =
        |(topic, partitions)| consumer_protocol_assignment::TopicPartition { topic, partitions };
    let assigned_partitions = partitions(text).map(topic).collect();
    record_form::value(0, &ConsumerProtocolAssignment { assigned_partitions, user_data: None })
}

pub(super) fn show_assignment(bytes: &Bytes) -> String {
    match record_form::read_value::<ConsumerProtocolAssignment>(0, bytes) {
        Ok(assignment) => {
            let topics = assignment.assigned_partitions.iter();
            show_partitions(topics.map(|topic| (topic_id(&topic.topic), &topic.partitions)))
        }
        Err(_) => text(bytes),
    }
}

pub(super) fn show_heartbeat(response: &ConsumerGroupHeartbeatResponse) -> String {
    if let Some(message) = &response.error_message {
        return format!("beat {}: {message}", code(response.error_code));
    }
    let assignment = response.assignment.as_ref().map(|assignment| {
        show_partitions(
            assignment
                .topic_partitions
                .iter()
                .map(|partition| (partition.topic_id, &partition.partitions)),
        )
    });
    format!(
        "beat epoch={} {}",
        response.member_epoch,
        assignment.as_deref().unwrap_or("unchanged")
    )
}

pub(super) fn show_group(group: &described::DescribedGroup) -> String {
    if let Some(message) = &group.error_message {
        return format!("members {}: {message}", code(group.error_code));
    }
    let show = |assignment: &described::Assignment| {
        show_partitions(
            assignment
                .topic_partitions
                .iter()
                .map(|partition| (partition.topic_id, &partition.partitions)),
        )
    };
    let members = group.members.iter().map(|member| {
        let has = show(&member.assignment);
        let target = show(&member.target_assignment);
        let kind = if member.member_type == 0 { " classic" } else { "" };
        format!("\n  {}{kind} epoch={} {has} of {target}", member.member_id, member.member_epoch)
    });
    format!(
        "members {} epoch={} assigned={} {}{}",
        group.group_state,
        group.group_epoch,
        group.assignment_epoch,
        group.assignor_name,
        members.collect::<String>()
    )
}
