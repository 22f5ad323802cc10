//! The scenarios in which the input has something unusual.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_api::{Command, Effect, RequestEntry, Rule};
use protocol::api::ApiKey;
use protocol::ids::TopicPartition;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;

use super::needs::Need;
use super::{Miss, group, odd, quirks, starts};
use crate::history::event::{Event, FaultKind, InputKind};
use crate::history::requests::{entries_for, is_api, is_delivery};
use crate::history::{History, now_ms};
use crate::inputs::requests::InputCaller;
use crate::inputs::topic::{InputWriter, Order};
use crate::progress::RoundProgress;
use crate::quirks::Family;
use crate::stage::{RECOVERY_TIMEOUT, Stage};

/// How many valid records follow an unusual one in its batch, or go to a new partition.
const FOLLOWERS: usize = 3;

/// How long a client can take to fetch metadata after it has lost a connection.
const METADATA_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long the application gets to notice a new partition before it is restarted.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(5);

/// The records that cannot be read, each with its name in a story.
const TOMBSTONE: (InputKind, &str) = (InputKind::Tombstone, "a record without a value");
const UNPARSABLE: (InputKind, &str) = (InputKind::Unparsable, "a record that cannot be parsed");
const EMPTY: (InputKind, &str) = (InputKind::Empty, "a record with an empty value");

const NO_EMPTY_VALUE: &str = "bad-record has left out the record with an empty value, which could \
                              delete a key's results. To try it, put {id} into a sample's key.";

pub async fn abort_transaction(stage: &Stage<'_>) -> Result<()> {
    InputWriter::new(stage).await?.write_aborted_samples().await?;
    stage.note_fault(FaultKind::Input, "A producer of the input aborted a transaction.");
    // A share consumer that reads only committed records is never sent the others.
    stage.write_probes().await?;
    await_fetches(stage).await?;
    Box::pin(quirks::try_family(stage, Family::Transactions)).await
}

/// Waits until each partition has delivered some of the round's records.
async fn await_fetches(stage: &Stage<'_>) -> Result<()> {
    let is_fetched = |history: &History| {
        let inputs = &history.inputs[history.round.first..];
        let fetched: Vec<_> =
            inputs.iter().filter(|input| history.deliveries(input).next().is_some()).collect();
        inputs.iter().all(|input| {
            fetched.iter().any(|other| other.topic_partition == input.topic_partition)
        })
    };
    let is_fetched = stage.until_history(stage.plan.stuck_after, is_fetched).await;
    ensure!(is_fetched, Miss::NoMoment("it has not fetched that input"));
    Ok(())
}

pub async fn tombstone(stage: &Stage<'_>) -> Result<()> {
    try_unreadable(stage, &[TOMBSTONE]).await
}

pub async fn bad_record(stage: &Stage<'_>) -> Result<()> {
    if let Some(caller) = InputCaller::of(stage) {
        let reason = "its requests could break --verify";
        ensure!(stage.plan.verify.is_none(), Miss::NoMoment(reason));
        for (kind, what) in [UNPARSABLE, EMPTY] {
            stage.note_fault(FaultKind::Input, format!("The input got {what}."));
            Box::pin(caller.send_unreadable(kind)).await?;
        }
    } else if stage.history(|history| Need::UnusedKey.lack(stage.subject, history).is_none()) {
        try_unreadable(stage, &[UNPARSABLE, EMPTY]).await?;
    } else {
        // Some applications take an empty value for a tombstone.
        stage.warn(NO_EMPTY_VALUE);
        try_unreadable(stage, &[UNPARSABLE]).await?;
    }
    Box::pin(odd::try_odd_records(stage)).await
}

/// Tries each kind while the application runs, and then all of them at a start.
async fn try_unreadable(stage: &Stage<'_>, kinds: &[(InputKind, &str)]) -> Result<()> {
    let mut writer = InputWriter::new(stage).await?;
    for (kind, what) in kinds {
        write_unreadable(stage, &mut writer, *kind, what, FOLLOWERS).await?;
        await_fetches(stage).await?;
        // The input that follows should not share a batch with these records.
        stage.until_history(stage.plan.wait, has_passed_all_or_exited).await;
        // Otherwise a standstill could not be traced to one of the records.
        if stage.history(History::progress) == RoundProgress::Behind {
            return Ok(());
        }
    }
    if starts::kill_if_idle(stage).await? {
        for (kind, what) in kinds {
            write_unreadable(stage, &mut writer, *kind, what, FOLLOWERS).await?;
        }
        // A first load ends at the last record of its partition.
        let (kind, what) = kinds[0];
        write_unreadable(stage, &mut writer, kind, what, 0).await?;
        starts::start_with_input(stage).await?;
    }
    Ok(())
}

/// Writes one such record to each input topic, and so many valid ones behind it.
async fn write_unreadable(
    stage: &Stage<'_>,
    writer: &mut InputWriter<'_>,
    kind: InputKind,
    what: &str,
    followers: usize,
) -> Result<()> {
    for topic in stage.plan.input_topics() {
        let follower = writer.valid_in_topic(topic);
        let number = stage.history(|history| history.inputs.len());
        let mut orders = vec![Order { kind, topic_partition: follower.topic_partition.clone() }];
        orders.extend(std::iter::repeat_n(follower, followers));
        Box::pin(writer.write(&orders)).await?;
        let (time_ms, sentence) = stage.history(|history| {
            let input = &history.inputs[number];
            (input.offered_ms, format!("The input got {what}, {input}."))
        });
        stage
            .subject
            .recorder
            .record_at(time_ms, Event::Fault { kind: FaultKind::Input, sentence });
    }
    Ok(())
}

/// Whether the application keeps state in a compacted topic that it has created, or reads back.
async fn has_changelog(stage: &Stage<'_>) -> Result<bool> {
    let names = stage.history(|History { habits, positions, .. }| {
        let is_read =
            |name: &&String| positions.keys().any(|partition| partition.topic.as_str() == *name);
        let read_back = habits.written_topics.iter().filter(is_read);
        read_back.chain(&habits.created_topics).cloned().collect::<BTreeSet<_>>()
    });
    if names.is_empty() {
        return Ok(false);
    }
    let admin = stage.admin.with_timeout(RECOVERY_TIMEOUT);
    let topics = Box::pin(admin.topic_settings(&names.into_iter().collect::<Vec<_>>())).await?;
    let mut policies =
        topics.values().filter_map(|settings| settings.get("cleanup.policy")?.value.as_ref());
    Ok(policies.any(|policy| policy.contains("compact")))
}

pub async fn add_partition(stage: &Stage<'_>) -> Result<()> {
    let reason = "a changelog ties its state to the partitions";
    ensure!(!has_changelog(stage).await?, Miss::NoMoment(reason));
    let all = Box::pin(stage.admin.all_topics()).await?;
    // All inputs grow, because a join needs the same number of partitions in each.
    let inputs = all.iter().filter(|topic| stage.plan.is_input(&topic.name));
    let mut added = Vec::new();
    let mut topics = Vec::new();
    for topic in inputs {
        let name = topic.name.clone();
        let index = i32::try_from(topic.partitions.len())?;
        added.push(TopicPartition::new(&*name, index));
        topics.push(CreatePartitionsTopic { name, count: index + 1, assignments: None });
    }
    let mut writer = InputWriter::new(stage).await?;
    let orders =
        added.iter().map(|partition| Some(vec![writer.valid_in(partition.clone())?; FOLLOWERS]));
    let orders: Option<Vec<_>> = orders.collect();
    let orders = orders.ok_or(Miss::NoMoment("the samples' keys have their partitions"))?;
    Box::pin(stage.admin.grow_topics(topics)).await?.into_iter().collect::<Result<(), _>>()?;
    writer.write(&orders.concat()).await?;
    stage.note_fault(
        FaultKind::Input,
        format!("The input got the new partition {}, and records in it.", added[0]),
    );
    let has_noticed = || {
        stage.history(|history| {
            added.iter().all(|partition| history.positions.contains_key(partition))
        })
    };
    // With several groups, the work of one would hide that another has not noticed.
    if stage.history(|history| history.habits.groups.len() <= 1) {
        Box::pin(prompt_a_lookup(stage, has_noticed)).await?;
        // Only its work is proof, because a client also looks up offsets to measure its lag.
        if stage.until_history(NOTICE_TIMEOUT, History::is_caught_up).await {
            return Ok(());
        }
        if !has_noticed() {
            stage.warn(
                "The application had not noticed a new partition after 5 s, so it was restarted. \
                 It may look for partitions only at its start, or every few minutes.",
            );
        }
    }
    let sentence = "The application was restarted, so that it would be sure to notice that.";
    stage.note_fault(FaultKind::Process, sentence);
    stage.kill(&[]).await?;
    let started_ms = now_ms();
    stage.undo_all().await?;
    // A consumer that begins at the end would skip what is written before it has got there.
    let has_position = |history: &History| {
        let is_named = |partition| {
            let mut requests = history.requests_since(started_ms);
            requests.any(|request| {
                (is_api(request, ApiKey::ListOffsets) || is_delivery(request))
                    && entries_for(request, partition).next().is_some()
            })
        };
        added.iter().all(is_named) || history.progress() != RoundProgress::Behind
    };
    stage.until(stage.plan.stuck_after, || has_noticed() && stage.history(has_position)).await;
    Ok(())
}

/// Most clients look for new partitions only every five minutes. A lost connection makes many of
/// them look at once, and a rebalance most others.
async fn prompt_a_lookup(stage: &Stage<'_>, has_noticed: impl Fn() -> bool) -> Result<()> {
    let is_input = |request: &&RequestEntry| {
        is_delivery(request)
            && request.partitions.iter().any(|entry| stage.plan.is_input(&entry.topic))
    };
    if let Some(fetch) = stage.history(|history| history.requests.iter().rfind(is_input).cloned())
    {
        let client_id = Some(fetch.client_id);
        let count = Some(stage.plan.instances.into());
        let rule = Rule { client_id, count, ..Rule::new(fetch.api, Effect::Close) };
        let rules = stage.execute(Command::Inject(rule)).await?.hit;
        if stage.await_hit(&rules, METADATA_TIMEOUT).await {
            let sentence = "A connection was closed, so that the consumer would notice that.";
            stage.note_fault(FaultKind::Remark, sentence);
        }
        stage.undo_all().await?;
    }
    if !stage.until(METADATA_TIMEOUT, has_noticed).await && stage.history(History::has_members) {
        let sentence = "The group was made to rebalance, so that it would notice that.";
        stage.note_fault(FaultKind::Group, sentence);
        let timeout_ms = stage.plan.stuck_after.as_millis().try_into().ok();
        // If it fails, the restart follows.
        stage.execute(Command::Rebalance { group: group(stage)?, timeout_ms }).await.ok();
    }
    Ok(())
}

fn has_passed_all_or_exited(history: &History) -> bool {
    history.round_inputs().all(|record| history.is_passed(record))
        || history.exits_since(history.round.began_ms) > 0
}
