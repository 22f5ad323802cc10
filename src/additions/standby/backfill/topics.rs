//! Selects the topics of a mirror, and opens them on both clusters.

pub(super) mod frozen;
pub(super) mod log;
pub(crate) mod partition;
pub(super) mod topic_pair;

use std::rc::Rc;

use client::admin::{Admin, TIMEOUT};
use client::topic::Topic;
use mirror::MirroringState;
use operations::rows::PartitionRow;
use operations::selection::{PatternScope, TopicSelection, select};
use operations::source::check_same_topic;
use protocol::error_code::ErrorCode;
use protocol::ids::{TimestampMs, TopicPartition};
use protocol::messages::create_partitions_request::CreatePartitionsTopic;

use self::partition::PartitionPair;
use self::topic_pair::{TopicPair, TopicSide};
use super::checkpoint::{Fillers, Shift};
use super::concurrency::concurrently;
use super::error::{Error, Result};
use super::options::BackfillOptions;
use crate::codes::FailbackFailure;

/// The rows of the selected topics, sorted. By default, all stopped topics are selected.
pub fn selected(
    options: &BackfillOptions,
    mut rows: Vec<PartitionRow>,
) -> Result<Vec<PartitionRow>> {
    if let Some(topics) = &options.topics {
        let TopicSelection { names, failures } = select(topics, PatternScope::All, &rows)?;
        if let Some(failure) = failures.into_iter().next() {
            return Err(Error::Pattern(Box::new(failure)));
        }
        let is_unknown = |name: &&String| !rows.iter().any(|row| row.topic == **name);
        if let Some(topic) = names.iter().find(is_unknown) {
            return Err(FailbackFailure::TopicOutsideMirror { topic: topic.clone() }.into());
        }
        rows.retain(|row| names.binary_search(&row.topic).is_ok());
    } else {
        rows.retain(PartitionRow::has_left_source);
    }
    if rows.is_empty() {
        return Err(FailbackFailure::NoStoppedTopics.into());
    }
    let is_usable = |row: &PartitionRow| {
        row.is(MirroringState::Stopped) || (options.are_frozen && !row.has_left_source())
    };
    if let Some(row) = rows.iter().find(|row| !is_usable(row)) {
        let topic = row.topic.clone();
        let partition = row.partition;
        let state = row.state.to_string();
        return Err(FailbackFailure::PartitionNotStopped { topic, partition, state }.into());
    }
    rows.sort_by(|a, b| a.topic.cmp(&b.topic).then(a.partition.cmp(&b.partition)));
    Ok(rows)
}

/// A source that is still starting lists no topics, and must not seem to have lost them.
pub async fn wait_for_source(source: &Admin) -> Result<()> {
    let is_ready = source.wait_for_brokers().await.map_err(Error::SourceUnreachable)?;
    if is_ready { Ok(()) } else { Err(FailbackFailure::SourceNotReady.into()) }
}

/// Opens the partitions of these sorted rows.
pub async fn open(
    standby: &Admin,
    source: &Admin,
    rows: &[PartitionRow],
    options: &BackfillOptions,
    now: TimestampMs,
) -> Result<Vec<PartitionPair>> {
    let rows_by_topic: Vec<_> = rows.chunk_by(|a, b| a.topic == b.topic).collect();
    let first_rows: Vec<_> = rows_by_topic.iter().map(|rows| &rows[0]).collect();
    let topics = open_pairs(standby, source, &first_rows, now).await?;
    let shift = why_no_fillers(options, &topics).await?;
    let mut partitions = Vec::new();
    for (mut topic, rows) in topics.into_iter().zip(rows_by_topic) {
        let mut rows = rows.to_vec();
        Box::pin(frozen::describe(Rc::make_mut(&mut topic.standby), &mut rows)).await?;
        let is_named = options.shifted_topics.iter().any(|name| name == topic.name());
        if let Some(shift) = is_named.then_some(Shift::Requested).or(shift) {
            topic.fillers = Fillers::Never(shift);
        }
        if options.takes_settings {
            topic.different_settings.clear();
        }
        let topic = Rc::new(topic);
        partitions.extend(rows.iter().map(|row| PartitionPair::new(row, Rc::clone(&topic))));
    }
    Ok(partitions)
}

/// Opens the topic of each row on both clusters.
async fn open_pairs(
    standby: &Admin,
    source: &Admin,
    rows: &[&PartitionRow],
    now: TimestampMs,
) -> Result<Vec<TopicPair>> {
    let names: Vec<_> = rows.iter().map(|row| row.topic.clone()).collect();
    let (our_settings, their_settings, our_topics, their_topics) = tokio::join!(
        Box::pin(standby.topic_settings(&names)),
        Box::pin(source.topic_settings(&names)),
        Box::pin(Topic::open_all(standby.client(), &names)),
        Box::pin(Topic::open_all(source.client(), &names))
    );
    let mut our_settings = our_settings?;
    let mut their_settings = their_settings.map_err(Error::SourceSettings)?;
    let cluster_id = Box::pin(cluster_id(source)).await.map_err(Error::SourceUnreachable)?;
    let mut pairs = Vec::new();
    for ((ours, theirs), row) in our_topics.into_iter().zip(their_topics).zip(rows) {
        let name = &row.topic;
        let ours = ours?;
        let theirs = match theirs {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                Topic::absent(source.client(), name)
            }
            theirs => theirs.map_err(|cause| unusable_at_source(name, cause))?,
        };
        let is_lost = is_lost(&theirs, &ours, row);
        pairs.push(TopicPair::new(
            TopicSide { topic: ours, settings: our_settings.remove(name).unwrap_or_default() },
            TopicSide { topic: theirs, settings: their_settings.remove(name).unwrap_or_default() },
            cluster_id.clone(),
            is_lost,
            now,
        ));
    }
    Ok(pairs)
}

async fn cluster_id(source: &Admin) -> client::Result<String> {
    match source.client().view().cluster_id {
        Some(known) => Ok(known),
        None => Ok(source.client().refresh(TIMEOUT).await?.cluster_id.unwrap_or_default()),
    }
}

/// A topic that was created on the standby after the failover counts as lost too.
fn is_lost(theirs: &Topic, ours: &Topic, row: &PartitionRow) -> bool {
    let was_never_mirrored = row.has_left_source() && row.stop.failover.time_ms.is_none();
    was_never_mirrored
        || theirs.listed_partitions().is_empty()
        || check_same_topic(theirs, ours, row).is_err()
}

/// Fails if the source lacks one of the topics.
pub fn check_none_is_missing(partitions: &[PartitionPair]) -> Result<()> {
    let Some(topic) = of(partitions).find(|topic| topic.is_missing()) else { return Ok(()) };
    let unknown = client::Error::refused(topic.name(), ErrorCode::UnknownTopicOrPartition);
    Err(unusable_at_source(topic.name(), unknown))
}

/// The other topics can be backfilled without this one.
fn unusable_at_source(topic: &str, cause: client::Error) -> Error {
    let cause = Box::new(Error::at_source(cause).problem());
    FailbackFailure::FailedInTopic { topic: topic.to_owned(), cause }.into()
}

/// Returns `None` if the run may write fillers.
async fn why_no_fillers(options: &BackfillOptions, topics: &[TopicPair]) -> Result<Option<Shift>> {
    if options.shifts_offsets {
        return Ok(Some(Shift::Requested));
    }
    // The permission applies to the whole cluster, so any topic can test it.
    let Some(topic) = topics.first() else { return Ok(None) };
    Ok(if topic.source.may_write_markers().await? { None } else { Some(Shift::NoPermission) })
}

/// The topics of sorted partitions, each once.
pub fn of(partitions: &[PartitionPair]) -> impl Iterator<Item = &Rc<TopicPair>> {
    partitions.chunk_by(|a, b| a.id.topic == b.id.topic).map(|partitions| &partitions[0].topic)
}

pub fn ids(partitions: &[PartitionPair]) -> Vec<TopicPartition> {
    partitions.iter().map(|partition| partition.id.clone()).collect()
}

/// The partitions that the source had when this run began.
pub fn ids_at_source(partitions: &[PartitionPair]) -> Vec<TopicPartition> {
    let existing = partitions.iter().filter(|partition| partition.existed_at_source());
    existing.map(|partition| partition.id.clone()).collect()
}

/// Adds the partitions at the source that were added on the standby, and waits for their leaders.
pub async fn grow_source(source: &Admin, partitions: &[PartitionPair]) -> Result<()> {
    let additions = of(partitions).filter(|topic| topic.has_grown()).map(async |topic| {
        let name = topic.name();
        let count = i32::try_from(topic.standby_partitions())?;
        let grown = CreatePartitionsTopic { name: name.to_owned(), count, assignments: None };
        let results = source.grow_topics(vec![grown]).await?;
        if let Some(cause) = results.into_iter().find_map(Result::err) {
            let error = cause.refusal_code();
            let message = cause.to_string();
            return Err(FailbackFailure::CannotAddPartitions { error, message }.into());
        }
        Topic::find(source.client(), name, count).await?;
        topic.source.refresh().await;
        Ok(())
    });
    concurrently(additions).await?;
    Ok(())
}
