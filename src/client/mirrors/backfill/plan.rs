//! Compares the two clusters before anything is backfilled, and changes neither of them.

pub(super) mod exports;
pub(super) mod scan;
pub(super) mod stranded;
pub(crate) mod unmirrored;

use std::rc::Rc;
use std::time::Duration;

use protocol::ids::TopicPartition;
use tokio::time::Instant;

use self::scan::SourceScan;
use self::stranded::SpanningTransactions;
use super::Backfill;
use super::checkpoint::Checkpoint;
use super::concurrency::concurrently;
use super::error::{Error, Result};
use super::event::{Event, Stage};
use super::topics;
use super::topics::log_offsets::log_offsets;
use super::topics::partition::Partition;
use super::{Blocker, Permission};
use crate::admin::offsets::{OffsetSpec, Offsets};
use crate::admin::topics::{ALTER, WRITE};
use crate::topic::Isolation;

/// Polling interval while a transaction is open at the source.
const TRANSACTION_PAUSE: Duration = Duration::from_millis(500);
/// Interval between the events that report this wait.
const NOTICE_PERIOD: Duration = Duration::from_secs(15);

/// What a run has to export, where it then begins to backfill, and what stands in its way.
pub struct Plan {
    /// The offsets up to which the source's logs were read.
    pub source_ends: Offsets,
    pub records_to_export: u64,
    /// A partition of the source in which a transaction is still open.
    pub open_transaction: Option<TopicPartition>,
    missing_permissions: Vec<Blocker>,
    staying_topics: Option<Blocker>,
    /// For each partition in order, its checkpoint once the records are exported.
    checkpoints: Vec<Checkpoint>,
}

impl Plan {
    /// The reasons why the plan may not be executed.
    pub fn refusals(&self) -> Vec<Blocker> {
        let mut refusals = self.missing_permissions.clone();
        refusals.extend(self.staying_topics.clone());
        refusals.extend(self.open_transaction.iter().map(|id| Blocker::OpenTransaction {
            topic: id.topic.to_string(),
            partition: id.partition.0,
        }));
        refusals
    }

    /// Advances the checkpoints in memory. They must not be stored before the export is complete.
    pub fn apply_to(self, partitions: &mut [Partition]) {
        for (partition, checkpoint) in partitions.iter_mut().zip(self.checkpoints) {
            partition.checkpoint = checkpoint;
        }
    }
}

/// Where the source's logs end.
pub struct SourceEnds {
    /// A partition that the source does not have yet ends at 0.
    pub offsets: Offsets,
    /// The last stable offsets of the partitions that the source has.
    stable: Offsets,
    /// A partition in which a transaction is still open.
    pub open_transaction: Option<TopicPartition>,
}

impl Backfill<'_> {
    /// Makes the plan, after waiting up to `timeout` for the source's transactions to end.
    pub(crate) async fn plan(&mut self, timeout: Duration) -> Result<Plan> {
        let (ends, missing_permissions) = tokio::join!(
            Box::pin(self.source_ends(timeout)),
            Box::pin(self.missing_permissions())
        );
        let (ends, missing_permissions) = (ends?, missing_permissions?);
        Box::pin(self.create_checkpoints(&ends.offsets)).await?;
        let checkpoints = Box::pin(self.scan_all(&ends)).await?;
        let staying_topics = Box::pin(self.staying_topics()).await?;
        Ok(Plan {
            source_ends: ends.offsets,
            records_to_export: self.partitions.iter().map(Partition::records_to_export).sum(),
            open_transaction: ends.open_transaction,
            missing_permissions,
            staying_topics,
            checkpoints,
        })
    }

    /// Queries the source's ends until no transaction is open there, or `timeout` has passed.
    pub(crate) async fn source_ends(&self, timeout: Duration) -> Result<SourceEnds> {
        let ids = self.ids_at_source();
        let latest = |isolation| log_offsets(&self.source, &ids, OffsetSpec::Latest(isolation));
        let began = Instant::now();
        let mut next_notice = Duration::ZERO;
        loop {
            let mut offsets = latest(Isolation::Uncommitted).await.map_err(Error::at_source)?;
            let stable = latest(Isolation::Committed).await.map_err(Error::at_source)?;
            let open_transaction = ids.iter().find(|id| stable[id] < offsets[id]);
            let Some(awaited) = open_transaction.filter(|_| began.elapsed() < timeout) else {
                for partition in &self.partitions {
                    offsets.entry(partition.id.clone()).or_insert(0);
                }
                return Ok(SourceEnds {
                    offsets,
                    stable,
                    open_transaction: open_transaction.cloned(),
                });
            };
            if began.elapsed() >= next_notice {
                self.events.send(Event::WaitingForTransaction {
                    partition: awaited,
                    waited: next_notice,
                });
                next_notice += NOTICE_PERIOD;
            }
            tokio::time::sleep(TRANSACTION_PAUSE).await;
        }
    }

    /// Gives each partition without a stored checkpoint one that starts where its logs diverge.
    /// Also finds the transactions that span that offset.
    pub(crate) async fn create_checkpoints(&mut self, source_ends: &Offsets) -> Result<()> {
        let forwards_transactions = self.forwards_transactions;
        let searches = self.partitions.iter_mut().map(async |partition| {
            let source_end = source_ends[&partition.id];
            let found =
                Box::pin(find_divergence(partition, source_end, forwards_transactions)).await;
            found.map_err(|error| error.in_partition(&partition.id))
        });
        concurrently(searches).await?;
        Ok(())
    }

    async fn scan_all(&mut self, ends: &SourceEnds) -> Result<Vec<Checkpoint>> {
        let _stage = self.events.begin(Stage::ReadingSource);
        let scans = self.partitions.iter_mut().map(|partition| scan_partition(partition, ends));
        concurrently(scans).await
    }

    /// Checks the permissions whose lack would otherwise show only in the middle of the run.
    async fn missing_permissions(&self) -> Result<Vec<Blocker>> {
        let grown = topics::of(&self.partitions).filter(|topic| topic.has_grown());
        let grown = Vec::from_iter(grown.map(|topic| topic.name().to_owned()));
        let (unwritable, unalterable, denied_groups) = tokio::join!(
            Box::pin(self.source.denied_topics(&self.topic_names, WRITE)),
            Box::pin(self.source.denied_topics(&grown, ALTER)),
            Box::pin(self.denied_groups())
        );
        let mut refusals = Vec::new();
        let mut refuse = |permission, names: Vec<String>| {
            if !names.is_empty() {
                refusals.push(Blocker::MissingPermission { permission, names });
            }
        };
        refuse(Permission::WriteTopics, unwritable?);
        refuse(Permission::AddPartitions, unalterable?);
        refuse(Permission::CommitOffsets, denied_groups?);
        Ok(refusals)
    }
}

async fn find_divergence(
    partition: &mut Partition,
    source_end: i64,
    forwards_transactions: bool,
) -> Result<()> {
    if !partition.is_stored() {
        let start = scan::common_end(partition, source_end).await?;
        partition.checkpoint = Checkpoint::new(start, source_end);
    }
    partition.spanning = SpanningTransactions::find(partition, forwards_transactions).await?;
    if !partition.is_stored() && partition.spanning.has_deleted_records {
        // Their number is unknown.
        partition.checkpoint.expired = 1;
    }
    Ok(())
}

/// Finds a partition's stranded records, counts its records to export, and returns its checkpoint
/// for after the export.
async fn scan_partition(partition: &mut Partition, ends: &SourceEnds) -> Result<Checkpoint> {
    let source_end = ends.offsets[&partition.id];
    let scanned = scan::scan_source(partition, source_end).await;
    let SourceScan { mut checkpoint, foreign_records, newest_foreign_ms } =
        scanned.map_err(|error| error.in_partition(&partition.id))?;
    // An interrupted run has not verified its last batches.
    if partition.checkpoint.records > 0 {
        scan::verify(partition).await.map_err(|error| error.in_partition(&partition.id))?;
    }
    let stable_end = ends.stable.get(&partition.id).copied().unwrap_or(0);
    let stranded = Box::pin(stranded::find(partition, stable_end)).await;
    let stranded = stranded.map_err(|error| error.in_partition(&partition.id))?;
    if let Some(&first) = stranded.first().filter(|_| !partition.is_stored()) {
        checkpoint.begin_with_stranded(first);
    }
    partition.totals.stranded = stranded.range(checkpoint.next..).count();
    partition.stranded = Rc::new(stranded);
    partition.totals.only_at_source = foreign_records;
    partition.totals.is_source_in_use =
        partition.failover.time_ms.is_some_and(|time_ms| newest_foreign_ms > Some(time_ms));
    if foreign_records > 0 {
        checkpoint.exported_end = source_end;
    }
    Ok(checkpoint)
}
