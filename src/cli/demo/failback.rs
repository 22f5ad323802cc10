//! Reads both clusters and the saved file after the failback, for the checks of its promises.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result};
use client::topic::{Isolation, Topic};
use client::wait::Wait;
use serde::Deserialize;

use super::application::Progress;
use super::checks::{self, Check};
use super::findings::{self, Findings};
use super::segments::{self, Equal};
use super::story::{PARTITIONS, Story};
use super::watch::{POLL_INTERVAL, TIMEOUT};
use super::{failover, stage};

/// Begins the name of the file with the records that the standby never got.
const EXPORT_PREFIX: &str = "only-on-kafka";

/// What was observed up to the end of the failback.
pub struct Failback<'a> {
    pub story: &'a Story<'a>,
    pub findings: &'a Findings,
    /// The application has sent this record, and all later ones, after the failover.
    pub first_new_record: u64,
    pub before_restart: Progress,
    pub after_restart: Progress,
}

/// A line of the saved file.
#[derive(Deserialize)]
struct SavedRecord {
    topic: String,
    partition: i32,
    offset: i64,
}

impl Failback<'_> {
    /// Checks every promise, and counts the standby's orders that have other offsets on the
    /// source. All producers must have stopped.
    ///
    /// # Errors
    /// The source or the file cannot be read at all.
    pub async fn check(&self) -> Result<(usize, Vec<Check>)> {
        let Findings { acknowledged, failover, .. } = self.findings;
        let sources = self.topics(&self.story.stage.source_bootstrap).await?;
        let copies = self.topics(&self.story.stage.standby.bootstrap()).await?;
        let [load, application] = &sources;

        let records = findings::read_back(load).await?;
        let complete = checks::source_has_everything(acknowledged, &failover.written, &records);
        let directory = self.story.operator.directory();
        let orders = saved_offsets(directory, load.name())?;
        let payments = saved_offsets(directory, application.name())?.len();
        let saved =
            checks::tail_is_saved(acknowledged, &failover.last_mirrored(), &orders, payments);
        let mut stored = findings::application_records(application).await?;
        stored.retain(|number| *number >= self.first_new_record);
        let resumed = checks::clients_resumed(
            &stored,
            self.first_new_record,
            &self.before_restart,
            &self.after_restart,
        );
        let copied = compare(&sources, &copies).await;
        let checks = vec![
            Check { promise: "the failback saves the missing records", outcome: saved.into() },
            Check { promise: "Kafka ends with every record", outcome: complete.into() },
            Check { promise: "restarted clients resume on Kafka", outcome: resumed.into() },
            Check { promise: "the standby is a read-only copy again", outcome: copied.into() },
        ];
        Ok((checks::count_moved(&failover.written, &records), checks))
    }

    /// The topics of the load and of the application on one cluster.
    async fn topics(&self, bootstrap: &str) -> Result<[Topic; 2]> {
        let client = stage::client(bootstrap);
        Ok([
            Topic::find(&client, self.story.load_topic, PARTITIONS).await?,
            Topic::find(&client, self.story.application_topic, 1).await?,
        ])
    }
}

/// The partition and offset of each saved record of a topic. There is no file if none was missing.
fn saved_offsets(directory: &Path, topic: &str) -> Result<BTreeSet<(i32, i64)>> {
    let mut offsets = BTreeSet::new();
    for file in std::fs::read_dir(directory)? {
        let file = file?;
        if !file.file_name().to_string_lossy().starts_with(EXPORT_PREFIX) {
            continue;
        }
        for line in std::fs::read_to_string(file.path())?.lines() {
            let record: SavedRecord = serde_json::from_str(line)?;
            if record.topic == topic {
                offsets.insert((record.partition, record.offset));
            }
        }
    }
    Ok(offsets)
}

/// Checks that the copies refuse writes, and come to have exactly the batches of their sources.
async fn compare(sources: &[Topic], copies: &[Topic]) -> Result<String> {
    let mut equal = Equal::default();
    for (source, copy) in sources.iter().zip(copies) {
        for partition in source.partitions() {
            let compared = compare_partition(source, copy, partition).await;
            equal.add(compared.with_context(|| format!("{}-{partition}", source.name()))?);
        }
        failover::read_only(copy).await?;
    }
    Ok(format!("{} batches are byte-identical", equal.batches))
}

async fn compare_partition(source: &Topic, copy: &Topic, partition: i32) -> Result<Equal> {
    let common_end = async || {
        let end = source.end(partition, Isolation::Uncommitted).await.ok()?;
        (copy.end(partition, Isolation::Uncommitted).await.ok()? == end).then_some(end)
    };
    let end = Wait::new(TIMEOUT, POLL_INTERVAL).until(common_end, Option::is_some).await;
    let late = || format!("the clusters end at different offsets: timed out after {TIMEOUT:?}");
    let end = end.with_context(late)?;
    let original = source.read(partition, end).await?;
    segments::compare(&original, &copy.read(partition, end).await?, end - 1)
}
