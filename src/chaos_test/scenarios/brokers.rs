//! The scenarios in which brokers crash.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos::{Command, Effect, Endpoint, NodeRef, Rule};
use client::wait::Wait;

use super::{Miss, catch_in_batch, group, hit_output, request_timeout};
use crate::history::now_ms;
use crate::stage::Stage;

const NODES: [i32; 3] = [1, 2, 3];
const OUTAGE: Duration = Duration::from_secs(5);

/// A follower's fetch that is already waiting at the leader ends within this time.
const FOLLOWER_WAIT: Duration = Duration::from_millis(600);

/// How long a leader gets to acknowledge a write that it cannot replicate.
const ACKNOWLEDGEMENT_WAIT: Duration = Duration::from_millis(500);

const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

async fn resolve(stage: &Stage<'_>, role: &NodeRef) -> Option<i32> {
    Some(stage.cluster.nodes.chaos().resolve(role).await.ok()?.first()?.0)
}

/// Crashes the node with a role, and waits until another has taken it over.
async fn crash(stage: &Stage<'_>, role: NodeRef, holds: &[String], what: &str) -> Result<()> {
    let node = resolve(stage, &role).await.with_context(|| format!("there is no {role}"))?;
    stage.execute(Command::Crash { node: NodeRef::Id(node) }).await?;
    stage.note_fault(format!("Node {node} crashed, {what}."));
    stage.release(holds).await?;
    let has_moved = |successor: &Option<i32>| successor.is_some_and(|it| it != node);
    let wait = Wait::new(ELECTION_TIMEOUT, POLL_INTERVAL);
    let successor = wait.until(|| resolve(stage, &role), has_moved).await;
    ensure!(has_moved(&successor), "no node has taken over as {role}");
    Ok(())
}

pub async fn crash_leader(stage: &Stage<'_>) -> Result<()> {
    let outputs = &stage.subject.options.output;
    let topic = outputs.first().ok_or(Miss::NoMoment("it has no --output topic"))?;
    let victim = gather_output(stage).await?;
    let holds = hit_output(stage, outputs, Effect::Hold).await?;
    for follower in NODES.into_iter().filter(|node| *node != victim) {
        let [from, to] = [follower, victim].map(|id| Endpoint::Node(NodeRef::Id(id)));
        stage.execute(Command::Cut { from, to, one_way: false, reset: false, dial: true }).await?;
    }
    tokio::time::sleep(FOLLOWER_WAIT).await;
    let released_ms = now_ms();
    stage.release(&holds).await?;
    let is_acknowledged = || {
        stage.history(|history| {
            let mut writes = history.requests_since(released_ms).filter(|it| it.api == "Produce");
            writes.any(|it| it.node == victim && it.error.is_none())
        })
    };
    stage.until(ACKNOWLEDGEMENT_WAIT, is_acknowledged).await;
    let role = NodeRef::Leader { topic: topic.clone(), partition: 0 };
    crash(stage, role, &[], "with results that its followers did not have yet").await?;
    // A write that was refused, for example by a former leader, has not been put at risk.
    ensure!(is_acknowledged(), Miss::WrongMoment("no write had reached the leader"));
    Ok(())
}

/// Makes one node the leader of all the output, and if possible of nothing else that the
/// application needs. Returns that node.
async fn gather_output(stage: &Stage<'_>) -> Result<i32> {
    let id = stage.history(|history| history.habits.transactional_id.clone());
    let roles = [group(stage).ok().map(NodeRef::Coordinator), id.map(NodeRef::Transaction)];
    let mut spared = Vec::new();
    for role in roles.into_iter().flatten().chain([NodeRef::Controller]) {
        spared.extend(resolve(stage, &role).await);
    }
    let need = |node: &i32| spared.iter().position(|it| it == node).unwrap_or(usize::MAX);
    let victim = NODES.into_iter().max_by_key(need).expect("there are nodes");
    let options = stage.subject.options;
    let names = options.output.iter().cloned().chain(options.input_topics().map(str::to_owned));
    let mut moved_ms = 0.0;
    for topic in Box::pin(stage.admin.topics(&Vec::from_iter(names))).await? {
        let is_output = options.output.contains(&topic.name);
        for partition in
            topic.partitions.iter().filter(|it| is_output != (it.leader == Some(victim)))
        {
            let node = NodeRef::Id(if is_output { victim } else { victim % 3 + 1 });
            let (topic, partition) = (topic.name.clone(), partition.index);
            stage.execute(Command::MoveLeader { topic, partition, node }).await?;
            moved_ms = now_ms();
        }
    }
    let has_followed = || {
        stage.history(|history| {
            let mut writes = history.requests_since(moved_ms).filter(|it| it.api == "Produce");
            writes.any(|it| it.node == victim && it.error.is_none() && it.time_ms >= moved_ms)
        })
    };
    let has_followed = stage.until(stage.subject.options.stuck_after, has_followed).await;
    ensure!(has_followed, Miss::NoMoment("it has not followed a change of leaders"));
    Ok(victim)
}

pub async fn crash_coordinator(stage: &Stage<'_>) -> Result<()> {
    let role = NodeRef::Coordinator(group(stage)?);
    let holds = catch_in_batch(stage).await?;
    crash(stage, role, &holds, "the group's coordinator, in the middle of a batch").await
}

pub async fn crash_transaction_coordinator(stage: &Stage<'_>) -> Result<()> {
    let id = stage.history(|history| history.habits.transactional_id.clone());
    let id = id.ok_or(Miss::NoMoment("it uses no transactions"))?;
    let rule = Rule { transactional_id: Some(id.clone()), ..Rule::new("EndTxn", Effect::Hold) };
    let holds = stage.execute(Command::Inject(rule)).await?.hit;
    let is_hit = stage.await_hit(&holds, request_timeout(stage)).await;
    ensure!(is_hit, Miss::WrongMoment("it has not used its transactional id again"));
    let role = NodeRef::Transaction(id);
    crash(stage, role, &holds, "the coordinator of a transaction that was about to end").await
}

pub async fn outage(stage: &Stage<'_>) -> Result<()> {
    let holds = catch_in_batch(stage).await?;
    stage.execute(Command::Crash { node: NodeRef::All }).await?;
    stage.note_fault("All nodes crashed in the middle of a batch, and stayed down for 5 s.");
    stage.release(&holds).await?;
    tokio::time::sleep(OUTAGE).await;
    Ok(())
}
