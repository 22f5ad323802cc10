//! Collects what the checks need: observations from the run, and the records that both sides hold
//! in the end. Reads the segment files of our own clusters, and fetches from a source that runs
//! elsewhere and wherever a client's view counts. Decides nothing.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use client::topic::{Isolation, Topic};
use client::wait::Wait;
use protocol::batch::RecordBatch;

use super::application::Progress;
use super::checks::{self, Check, Outcome, RecordNumbers};
use super::failover::Failover;
use super::load::{Acknowledged, VALUE_BYTES};
use super::segments::{self, Equal};
use super::stage::{self, Stage};
use super::watch::KeptUp;
use crate::workload;

/// Time limit for a follower to catch up with its leader.
const REPLICAS_TIMEOUT: Duration = Duration::from_secs(10);
/// Polling interval for a follower's files.
const PAUSE: Duration = Duration::from_millis(50);

/// What was observed during the run.
#[derive(Debug)]
pub struct Findings {
    /// What the load wrote and the source acknowledged.
    pub acknowledged: Acknowledged,
    /// `Ok` if writes were refused while the topic was mirrored.
    pub read_only: Result<()>,
    /// What had been reported as mirrored before the source was lost.
    pub kept_up: KeptUp,
    /// The result of the failover.
    pub failover: Failover,
}

/// Records that the source acknowledged and the standby does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// Acknowledged before the source was lost: the lag at that moment.
    pub before_the_loss: u64,
    /// Acknowledged by the source after the standby had lost it.
    pub after_the_loss: u64,
}

impl Findings {
    /// Counts the missing records, given how many had been acknowledged when the source was lost.
    pub fn missing(&self, acknowledged_at_the_loss: u64) -> Missing {
        let last_mirrored = self.failover.last_mirrored();
        let (total, missing) = checks::total_and_missing(&self.acknowledged, &last_mirrored);
        let after_the_loss = total.saturating_sub(acknowledged_at_the_loss).min(missing);
        Missing { before_the_loss: missing - after_the_loss, after_the_loss }
    }

    /// Reads both sides and checks every promise.
    ///
    /// # Errors
    /// A side cannot be read at all. A broken promise is no error, but the outcome of its check.
    pub async fn check(
        &self,
        stage: &Stage,
        source: &Topic,
        standby: &Topic,
    ) -> Result<(Equal, Vec<Check>)> {
        let last_mirrored = self.failover.last_mirrored();
        let compared = compare(stage, source, standby, &last_mirrored).await;
        let equal = match &compared {
            Ok(Ok(equal)) => *equal,
            Ok(Err(_)) | Err(_) => Equal::default(),
        };
        let records = read_back(standby).await?;
        let read_only = match &self.read_only {
            Ok(()) => Outcome::Kept("every partition refused with code 44".to_owned()),
            Err(error) => Outcome::Broken(format!("{error:#}")),
        };
        let identical = match compared {
            Ok(Ok(_)) => Outcome::Kept(format!("{} batches are byte-identical", equal.batches)),
            Ok(Err(difference)) => Outcome::Broken(format!("{difference:#}")),
            Err(unread) => Outcome::NotChecked(format!("{unread:#}")),
        };
        let reported = checks::nothing_reported_is_lost(&self.kept_up.ends, &last_mirrored);
        let tail =
            checks::exactly_the_tail_is_missing(&self.acknowledged, &records, &last_mirrored);
        let kept = checks::new_writes_are_kept(&self.failover.written, &records, &last_mirrored);
        let checks = vec![
            Check { promise: "a mirrored topic refuses client writes", outcome: read_only },
            Check { promise: "every mirrored batch equals Kafka's", outcome: identical },
            Check { promise: "nothing reported as mirrored is lost", outcome: reported.into() },
            Check { promise: "only records not yet mirrored are missing", outcome: tail.into() },
            Check { promise: "the standby keeps what it accepts", outcome: kept.into() },
        ];
        Ok((equal, checks))
    }
}

/// Compares what the application has done with its topic on the standby.
pub async fn check_application(stage: &Stage, topic: &str, progress: &Progress) -> Result<Check> {
    let topic = Topic::find(&stage::client(&stage.standby.bootstrap()), topic, 1).await?;
    let stored = application_records(&topic).await?;
    let outcome = checks::clients_followed(&stored, &progress.read, progress.committed).into();
    Ok(Check { promise: "running clients follow the failover", outcome })
}

/// The numbers of the records in the application's topic, in their order.
pub async fn application_records(topic: &Topic) -> Result<Vec<u64>> {
    let batches = topic.read(0, topic.end(0, Isolation::Uncommitted).await?).await?;
    let written = batches.iter().filter(|batch| !batch.header.is_control());
    let entries = written.flat_map(|batch| workload::entries(0, 0, batch));
    Ok(entries.map(|(_, number)| number).collect())
}

/// Reads every partition of the load's topic, as a client does.
pub async fn read_back(topic: &Topic) -> Result<BTreeMap<i32, RecordNumbers>> {
    let mut records = BTreeMap::new();
    for partition in topic.partitions() {
        let log = workload::read_back(topic, partition, VALUE_BYTES, 0).await;
        records.insert(partition, log.context("reading the records back")?.into_iter().collect());
    }
    Ok(records)
}

/// Compares every partition up to its last mirrored offset: the files of all replicas with those
/// of the source or, if that runs elsewhere, what both sides return for Fetch. The inner error is
/// the first difference, the outer one the reason why nothing could be compared.
async fn compare(
    stage: &Stage,
    source: &Topic,
    standby: &Topic,
    last_mirrored: &BTreeMap<i32, i64>,
) -> Result<Result<Equal>> {
    let mut equal = Equal::default();
    for (partition, last) in last_mirrored {
        let (partition, last) = (*partition, *last);
        let context = || format!("partition {partition}");
        match stage.primary_directory() {
            Some(primary) => {
                let theirs = longest(&primary, source.name(), partition)?;
                let replicas =
                    segments::replicas(&stage.standby_directory(), standby.name(), partition)?;
                if replicas.is_empty() {
                    let missing = "has no replica on the standby's disks";
                    return Ok(Err(anyhow!("partition {partition} {missing}")));
                }
                for replica in replicas {
                    let ours = read_up_to(&replica, last).await;
                    let found = ours.and_then(|ours| segments::compare(&theirs, &ours, last));
                    match found.with_context(|| replica.display().to_string()) {
                        Ok(found) => equal.add(found),
                        Err(difference) => return Ok(Err(difference)),
                    }
                }
            }
            None => {
                let theirs = source.read(partition, last + 1).await.with_context(context)?;
                let ours = standby.read(partition, last + 1).await.with_context(context)?;
                match segments::compare(&theirs, &ours, last).with_context(context) {
                    Ok(found) => equal.add(found),
                    Err(difference) => return Ok(Err(difference)),
                }
            }
        }
    }
    Ok(Ok(equal))
}

/// The batches of the longest replica: when all nodes crash at once, a follower may lack the last
/// records of its leader.
fn longest(cluster: &Path, topic: &str, partition: i32) -> Result<Vec<RecordBatch>> {
    let mut longest = Vec::new();
    for replica in segments::replicas(cluster, topic, partition)? {
        let batches = segments::read(&replica)?;
        if segments::last_offset(&batches) > segments::last_offset(&longest) {
            longest = batches;
        }
    }
    Ok(longest)
}

/// Reads a replica once it has the offset `last`.
async fn read_up_to(replica: &Path, last: i64) -> Result<Vec<RecordBatch>> {
    let wait = Wait::new(REPLICAS_TIMEOUT, PAUSE);
    let read = async || segments::read(replica);
    wait.try_until(read, |batches| segments::last_offset(batches) >= last).await
}
