//! The scenarios in which the input has something unusual.

use std::time::Duration;

use anyhow::{Result, ensure};
use client::admin::group::commits::{Commit, Commits, Committer};
use client::admin::offsets::Offsets;
use protocol::ids::TopicPartition;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;

use super::{Miss, commit_delay};
use crate::explanation::EXITS_MAX;
use crate::history::{History, InputKind, Number, now_ms};
use crate::stage::{Order, Stage, Subject, Writer};

/// How many valid records follow an unusual one in its batch, or go to a new partition.
const FOLLOWERS: usize = 3;

/// How long the application gets to notice a new partition before it is restarted.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn abort_transaction(stage: &Stage<'_>) -> Result<()> {
    let writer = Writer::new(stage).await?;
    let mut orders = writer.valid(stage.subject.samples.len().clamp(6, 60));
    for Order { kind, .. } in &mut orders {
        if let InputKind::Valid(sample) = *kind {
            *kind = InputKind::Aborted(sample);
        }
    }
    writer.write_aborted(&orders).await?;
    stage.note_fault("A producer of the input aborted a transaction.");
    Ok(())
}

pub async fn tombstone(stage: &Stage<'_>) -> Result<()> {
    let Subject { options, samples, .. } = stage.subject;
    let has_key = |topic| samples.iter().any(|it| it.topic == topic && it.unused_key(0).is_some());
    let reason = "a tombstone needs a key of its own: put {id} into the key of a sample";
    ensure!(options.input_topics().all(has_key), Miss::NoMoment(reason));
    write_unusual(stage, InputKind::Tombstone, "a record without a value").await
}

pub async fn bad_record(stage: &Stage<'_>) -> Result<()> {
    write_unusual(stage, InputKind::Unparsable, "a record that cannot be parsed").await
}

/// If the application stops at such a record, this skips it, as an operator would.
async fn write_unusual(stage: &Stage<'_>, kind: InputKind, what: &str) -> Result<()> {
    let (mut writer, options) = (Writer::new(stage).await?, stage.subject.options);
    let limit = options.wait.max(2 * commit_delay(stage).unwrap_or_default());
    for topic in options.input_topics() {
        let (follower, began_ms) = (writer.valid_in_topic(topic), now_ms());
        let at = follower.at.clone().expect("it has a partition");
        let number = stage.history(|history| history.inputs.len());
        let mut orders = vec![Order { kind, at: Some(at.clone()) }];
        orders.extend(std::iter::repeat_n(follower, FOLLOWERS));
        writer.write(&orders).await?;
        let place = stage.history(|history| history.inputs[number].to_string());
        stage.note_fault(format!("The input got {what}, {place}."));
        let is_past =
            |history: &History| (number..=number + FOLLOWERS).any(|it| history.is_passed(it));
        let keeps_exiting = || stage.application(|it| it.exits_since(began_ms)) >= EXITS_MAX;
        stage.until(limit, || stage.history(is_past) || keeps_exiting()).await;
        if stage.history(is_past) {
            continue;
        }
        stage.kill(&[]).await?;
        if stage.history(is_past) {
            stage.undo_all().await?;
            continue;
        }
        stage.warn(format!(
            "The application stops at {what}, and reads nothing behind it. To go on, skip such \
             records or send them to a topic for dead letters."
        ));
        if !skip(stage, at, number).await? {
            stage.subject.history.borrow_mut().is_blocked = true;
            break;
        }
    }
    Ok(())
}

/// Commits past a record, and starts the application. Returns whether that has moved it on, which
/// it does not if the application keeps its offsets elsewhere.
async fn skip(stage: &Stage<'_>, at: TopicPartition, number: Number) -> Result<bool> {
    if commit_delay(stage).is_none() {
        return Ok(false);
    }
    let offset = stage.history(|history| history.inputs[number].offset.unwrap_or_default());
    skip_to(stage, Offsets::from([(at, offset + 1)])).await?;
    stage.undo_all().await?;
    let has_moved_on = || stage.history(|history| history.is_passed(number + 1));
    Ok(stage.until(stage.subject.options.stuck_after, has_moved_on).await)
}

/// Raises the offsets of the application's groups, while the application is down.
pub async fn skip_to(stage: &Stage<'_>, offsets: Offsets) -> Result<()> {
    let admin = stage.admin.with_timeout(stage.subject.options.stuck_after);
    for id in stage.history(|history| history.habits.groups.clone()) {
        let group = admin.group(&id);
        let known = Box::pin(group.committed(false)).await?;
        let is_behind = |(at, offset): &(&TopicPartition, &i64)| {
            known.keys().any(|it| it.topic == at.topic)
                && known.get(at).is_none_or(|commit| commit.offset < **offset)
        };
        let commit = |offset: &i64| Commit { offset: *offset, leader_epoch: -1 };
        let raised =
            offsets.iter().filter(is_behind).map(|(at, offset)| (at.clone(), commit(offset)));
        Box::pin(group.commit(&Committer::OUTSIDER, &Commits::from_iter(raised))).await?;
    }
    Ok(())
}

pub async fn add_partition(stage: &Stage<'_>) -> Result<()> {
    let all = Box::pin(stage.admin.all_topics()).await?;
    let has_state = all.iter().any(|topic| topic.name.ends_with("-changelog"));
    ensure!(!has_state, Miss::NoMoment("Kafka Streams ties its state to the partitions"));
    // All inputs grow, because a join needs the same number of partitions in each.
    let inputs =
        all.iter().filter(|it| stage.subject.options.input_topics().any(|name| name == it.name));
    let (mut added, mut topics) = (Vec::new(), Vec::new());
    for topic in inputs {
        let (name, index) = (topic.name.clone(), i32::try_from(topic.partitions.len())?);
        added.push(TopicPartition::new(&*name, index));
        topics.push(CreatePartitionsTopic { name, count: index + 1, assignments: None });
    }
    let mut writer = Writer::new(stage).await?;
    let orders = added.iter().map(|at| Some(vec![writer.valid_in(at.clone())?; FOLLOWERS]));
    let orders: Option<Vec<_>> = orders.collect();
    let orders = orders.ok_or(Miss::NoMoment("the samples' keys have their partitions"))?;
    Box::pin(stage.admin.grow_topics(topics)).await?.into_iter().collect::<Result<(), _>>()?;
    writer.write(&orders.concat()).await?;
    stage.note_fault(format!("The input got the new partition {}, and records in it.", added[0]));
    let has_noticed = || added.iter().all(|at| stage.observation.positioned.borrow().contains(at));
    if !stage.until(NOTICE_TIMEOUT, has_noticed).await {
        stage.warn(
            "The application had not noticed a new partition after 5 s, so it was restarted. Most \
             clients look for partitions every five minutes (metadata.max.age.ms).",
        );
        stage.kill(&[]).await?;
        stage.undo_all().await?;
        stage.until(stage.subject.options.stuck_after, has_noticed).await;
    }
    Ok(())
}
