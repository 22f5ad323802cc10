//! Selects the stopped topics of a mirror, and opens them on both clusters.

use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context, Result, bail};
use client::admin::Admin;
use client::admin::configs::Setting;
use client::mirrors::rows::PartitionRow;
use client::mirrors::selection::{Scope, select};
use client::topic::Topic;
use mirror::MirroringState;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use protocol::record::Record;

use super::checkpoint::{Fillers, Shift};
use super::partition::Partition;
use super::{Options, concurrently};
use crate::mirrors::source::check_same_topic;

/// Kafka's default for `max.message.bytes`, roughly. Larger batches would gain little.
const BATCH_BYTES_MAX: usize = 1 << 20;
const AGE_KEY: &str = "message.timestamp.before.max.ms";
const COMPARED_KEYS: [&str; 4] =
    ["cleanup.policy", "max.message.bytes", "retention.bytes", "retention.ms"];

type Settings = BTreeMap<String, BTreeMap<String, Setting>>;

/// A topic on both clusters.
pub struct TopicPair {
    pub here: Topic,
    pub source: Topic,
    /// Whether this cluster compacts it.
    pub is_compacted: bool,
    /// Whether the source replaces the records' timestamps.
    pub has_append_time: bool,
    /// The limit for a batch's records before compression.
    pub batch_bytes_max: usize,
    pub fillers: Fillers,
    /// Those of the settings that decide which records stay, and that differ at the source.
    pub different_settings: Vec<&'static str>,
    /// The oldest timestamp that the source accepts.
    timestamp_min: i64,
    requires_keys: bool,
}

impl TopicPair {
    /// Finds a record that the source would refuse, in the dry run and before its fillers.
    pub fn check_acceptable(&self, record: &Record) -> Result<()> {
        let offset = record.offset.0;
        if !self.has_append_time && (0..self.timestamp_min).contains(&record.timestamp.0) {
            bail!("the record at offset {offset} is too old for the source: raise its {AGE_KEY}");
        }
        if self.requires_keys && record.key.is_none() {
            bail!("the record at offset {offset} has no key: change the source's cleanup.policy");
        }
        Ok(())
    }

    /// Whether partitions were added here.
    pub fn has_grown(&self) -> bool {
        let (ours, theirs) = self.partition_counts();
        ours > theirs
    }

    /// The numbers of partitions here and at the source, when the topic was opened.
    pub fn partition_counts(&self) -> (usize, usize) {
        (self.here.listed_partitions().len(), self.source.listed_partitions().len())
    }
}

/// The rows of the selected topics, sorted. By default, those of all stopped topics.
pub fn selected(options: &Options, mut rows: Vec<PartitionRow>) -> Result<Vec<PartitionRow>> {
    let mirror = &options.mirror;
    if let Some(topics) = &options.topics {
        let selection = select(topics, Scope::All, &rows)?;
        if let Some(failure) = selection.failures.first() {
            bail!("{}", failure.lines(mirror).join(" "));
        }
        let is_unknown = |name: &&String| !rows.iter().any(|row| row.topic == **name);
        if let Some(name) = selection.names.iter().find(is_unknown) {
            bail!("Topic {name} is not in mirror {mirror}.");
        }
        rows.retain(|row| selection.names.binary_search(&row.topic).is_ok());
    } else {
        rows.retain(PartitionRow::has_left_source);
    }
    if rows.is_empty() {
        bail!("Mirror {mirror} has no stopped topics, and this command is for after a failover.");
    }
    if let Some(row) = rows.iter().find(|row| !row.is(MirroringState::Stopped)) {
        bail!("{}-{} is {}: select only stopped topics.", row.topic, row.partition, row.state);
    }
    rows.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(rows)
}

/// Opens the partitions of these rows. `no_fillers` says why none will be written.
pub async fn open(
    (here, source): (&Admin, &Admin),
    rows: &[PartitionRow],
    no_fillers: Option<Shift>,
) -> Result<Vec<Partition>> {
    let topics = Vec::from_iter(rows.chunk_by(|a, b| a.topic == b.topic));
    let names = Vec::from_iter(topics.iter().map(|rows| rows[0].topic.clone()));
    let ours = here.topic_settings(&names).await?;
    let theirs =
        source.topic_settings(&names).await.context("cannot read the source's settings")?;
    let (here, source) = tokio::join!(
        Box::pin(Topic::open_all(here.client(), &names)),
        Box::pin(Topic::open_all(source.client(), &names))
    );
    let mut opened = Vec::new();
    for ((here, source), rows) in here.into_iter().zip(source).zip(&topics) {
        let remedy = || format!("topic {} (leave it out with --topics)", rows[0].topic);
        let (here, source) = (here?, source.context("at the source").with_context(remedy)?);
        check_same_topic(&source, &here, &rows[0]).with_context(remedy)?;
        opened.push((here, source));
    }
    let no_fillers = match (no_fillers, opened.first()) {
        (None, Some((_, source))) if !source.may_write_markers().await? => Some(Shift::NoRight),
        _ => no_fillers,
    };
    let now = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
    let mut partitions = Vec::new();
    for ((here, source), rows) in opened.into_iter().zip(topics) {
        let value = |settings: &Settings, key: &str| {
            let setting = settings.get(&rows[0].topic).and_then(|topic| topic.get(key));
            setting.and_then(|it| it.value.clone()).unwrap_or_default()
        };
        let limits = ["max.message.bytes", "segment.bytes"].map(|key| value(&theirs, key).parse());
        let limit = limits.into_iter().flatten().fold(BATCH_BYTES_MAX, usize::min);
        let is_compacted = value(&ours, "cleanup.policy").contains("compact");
        let fillers = if is_compacted { Fillers::Limited } else { Fillers::Always };
        let differs = |key: &&str| value(&ours, key) != value(&theirs, key);
        let age_max: i64 = value(&theirs, AGE_KEY).parse().unwrap_or(i64::MAX);
        let topic = Rc::new(TopicPair {
            different_settings: COMPARED_KEYS.into_iter().filter(differs).collect(),
            timestamp_min: now.saturating_sub(age_max),
            requires_keys: value(&theirs, "cleanup.policy").contains("compact"),
            here,
            source,
            is_compacted,
            has_append_time: value(&theirs, "message.timestamp.type") == "LogAppendTime",
            // Compression can make random bytes longer.
            batch_bytes_max: (limit / 5 * 4).saturating_sub(protocol::batch::HEADER_BYTES),
            fillers: no_fillers.map_or(fillers, Fillers::Never),
        });
        partitions.extend(rows.iter().map(|row| Partition::new(row, Rc::clone(&topic))));
    }
    Ok(partitions)
}

/// The topics of sorted partitions, each once.
pub fn of(partitions: &[Partition]) -> impl Iterator<Item = &TopicPair> {
    partitions.chunk_by(|a, b| a.id.topic == b.id.topic).map(|same| &*same[0].topic)
}

/// Adds the partitions at the source that were added here.
pub async fn grow_source(source: &Admin, partitions: &[Partition]) -> Result<()> {
    let growing = of(partitions).filter(|it| it.has_grown()).map(async |topic| {
        let (name, count) = (topic.here.name(), i32::try_from(topic.partition_counts().0)?);
        let grown = CreatePartitionsTopic { name: name.to_owned(), count, assignments: None };
        for result in source.grow_topics(vec![grown]).await? {
            result.context("cannot add partitions at the source")?;
        }
        Topic::find(source.client(), name, count).await?;
        topic.source.refresh().await;
        Ok(())
    });
    concurrently(growing).await.map(|_| ())
}
