//! What applications do.

use super::choices::Choices;
use super::operator;
use crate::lifecycle::names::{Cluster, Partition, Topic, User};
use crate::lifecycle::steps::HistoryStep::{
    self, Abort, Commit, Compact, Consume, DeleteRecords, Erase, Grant, Join, Leave, Transact,
    Trial, Write,
};

/// Gives A records, keys, groups with a backlog, and permissions.
pub fn begin(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let mut steps = Vec::new();
    if !choices.one_in(10) {
        steps.push(Write(Cluster::A, Partition::Table, 8));
        for _ in 0..2 {
            let partition = choices.partition();
            steps.push(Write(Cluster::A, partition, 4));
            steps.push(Consume(Cluster::A, choices.group(), partition, 1));
        }
    }
    if choices.setup.has_authorizer(Cluster::A) {
        steps.push(Grant(Cluster::A, User::Bob, choices.pick(Topic::ALL)));
        steps.extend(operator::change_acls(choices));
    }
    steps
}

/// Deletes old records, as Kafka Streams does.
pub fn purge(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let partition = choices.partition();
    let cluster = if choices.one_in(8) { choices.cluster() } else { choices.home(partition) };
    let mut steps = if choices.one_in(2) { write(choices) } else { Vec::new() };
    steps.push(DeleteRecords(cluster, partition, choices.pick(&[0, 1, 2])));
    steps
}

pub fn write(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let partition = choices.partition();
    vec![Write(choices.home(partition), partition, 1 + choices.below(5))]
}

pub fn consume(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let partition = choices.partition();
    work(choices, choices.home(partition), partition)
}

/// An application has moved early, or has stayed behind.
pub fn use_other_cluster(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let partition = choices.partition();
    work(choices, choices.home(partition).source(), partition)
}

fn work(choices: &Choices<'_>, cluster: Cluster, partition: Partition) -> Vec<HistoryStep> {
    let mut steps = Vec::new();
    steps.extend(choices.one_in(3).then(|| Write(cluster, partition, 1 + choices.below(5))));
    steps.push(Consume(cluster, choices.group(), partition, choices.pick(&[1, 2, 100])));
    steps
}

/// A burst of updates or deletions, which compaction often follows.
pub fn change_table(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let cluster = choices.home(Partition::Table);
    let mut steps = Vec::new();
    steps.extend(
        choices.one_in(2).then(|| Write(cluster, Partition::Table, choices.pick(&[2, 8]))),
    );
    steps.extend(choices.one_in(2).then(|| Erase(cluster, choices.pick(&[1, 3]))));
    steps.extend(vec![Compact(cluster); choices.pick(&[0, 1, 1, 2])]);
    steps
}

/// A transaction stays open until a later phrase ends it.
pub fn transact(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let partition = choices.partition();
    let cluster = choices.home(partition);
    let mut steps = vec![Transact(cluster, partition)];
    steps.extend(choices.pick(&[None, None, Some(Commit(cluster)), Some(Abort(cluster))]));
    steps.extend(choices.one_in(4).then(|| Commit(choices.cluster())));
    steps
}

pub fn stay_in_group(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let cluster = choices.cluster();
    vec![if choices.one_in(3) { Leave(cluster) } else { Join(cluster, choices.topic()) }]
}

pub fn run_trial(choices: &Choices<'_>) -> Vec<HistoryStep> {
    vec![Trial(Cluster::B, choices.partition())]
}
