//! The scripts' commands for reassignments.

use protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use protocol::messages::{AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest};

use super::Script;
use super::arguments::{Arguments, numbers, parse};
use super::commands::{finish, outcome};

/// `reassign TOPIC PARTITION:BROKERS|cancel… [same-factor]`.
pub(super) fn alter(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let targets = args.words.iter().filter_map(|word| word.split_once(':'));
    let partitions = targets.map(|(index, target)| ReassignablePartition {
        partition_index: parse(index),
        replicas: (target != "cancel").then(|| numbers(target)),
    });
    let name = args.word(0);
    let request = AlterPartitionReassignmentsRequest {
        allow_replication_factor_change: !args.has("same-factor"),
        topics: vec![ReassignableTopic { name: name.into(), partitions: partitions.collect() }],
        ..AlterPartitionReassignmentsRequest::default()
    };
    let decision = script.image.decide_alter_reassignments(&request);
    finish(script, decision, |response| {
        let results = response.responses[0].partitions.iter().map(|partition| {
            let name = format!("{name}-{}", partition.partition_index);
            outcome(&name, partition.error_code, partition.error_message.as_deref())
        });
        results.collect()
    })
}

/// `reassignments [TOPIC PARTITIONS]`.
pub(super) fn list(script: &Script, args: &Arguments<'_>) -> Vec<String> {
    let topics = args.words.first().map(|name| {
        let name = (*name).to_owned();
        let partition_indexes = numbers(args.word(1));
        vec![ListPartitionReassignmentsTopics { name, partition_indexes }]
    });
    let request = ListPartitionReassignmentsRequest { topics, ..Default::default() };
    let mut lines = Vec::new();
    for topic in script.image.list_reassignments(&request).topics {
        lines.extend(topic.partitions.iter().map(|partition| {
            let adding = &partition.adding_replicas;
            let removing = &partition.removing_replicas;
            let name = format!("{}-{}", topic.name, partition.partition_index);
            format!(
                "{name} replicas={:?} adding={adding:?} removing={removing:?}",
                partition.replicas
            )
        }));
    }
    lines
}
