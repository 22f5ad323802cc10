//! Runs one comparison of a replica's keys with another log's: it reads what the rules in
//! `mirror::deleted_keys` ask for, and removes what they find.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use mirror::deleted_keys::{ComparisonStep, KeyComparison, MissedOffsets, Reference};
use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, NodeId, Offset};
use protocol::messages::fetch_response::PartitionData;
use raft::MetadataImage;
use storage::producers::OpenTransaction;
use storage::{ReadView, RepairPlan};
use tokio::time::Instant;

use crate::host::Host;
use crate::partition::PartitionHandle;
use crate::partition::mirror::own_keys::{read_own, sort_space};
use crate::partition::mirror::services::{LogReader, read_patiently};
use crate::replicas::leader_log;
use crate::runtime::retries::Retries;
use crate::runtime::runtimes::run_blocking;

/// The pauses between two looks at a log that is catching up.
const CATCH_UP_POLLS: Retries = Retries::doubling_ms(10, 500);

/// How long a log that is catching up may stand still.
const STANDSTILL_MAX: Duration = Duration::from_secs(30);

/// What a comparison has found next.
pub(super) enum Difference {
    Removable(Removal),
    /// The offset of a record that the source has lost.
    Lost(Offset),
    None,
}

/// What the other log no longer has, for a good reason.
pub(super) enum Removal {
    /// The offsets of records whose keys it has deleted.
    Records(Vec<Offset>),
    /// Transactions that are open here, although it has ended them.
    Transactions(Vec<OpenTransaction>),
}

/// A comparison that has begun.
pub(super) struct Comparison<'a> {
    partition: &'a PartitionHandle,
    view: Arc<ReadView>,
    /// How often the log had been truncated. Another truncation voids the comparison.
    truncations: u64,
    /// The other log has ended every transaction that has a batch below this offset.
    stable_end: Offset,
    /// Those of them that are open here. They are removed last, once all keys are explained.
    unmarked: Vec<OpenTransaction>,
    /// `None` while a blocking thread has them.
    rules: Option<Box<KeyComparison>>,
}

impl<'a> Comparison<'a> {
    /// Begins with all that the other log has now.
    pub(super) async fn begin(
        partition: &'a PartitionHandle,
        other: &mut dyn LogReader,
        reference: Reference,
        missed: MissedOffsets,
    ) -> Result<Comparison<'a>, Problem> {
        let view = view_of(partition)?;
        let truncations = view.truncations();
        let mut theirs = catch_up(partition, other).await?;

        // Every marker below the last stable offset has arrived once the log has caught up again.
        let mut stable_end = Offset::ZERO;
        let oldest = view.open_transactions().iter().map(|open| open.first_offset).min();
        let oldest = oldest.map(|offset| offset.max(theirs.start));
        if let Some(offset) = oldest.filter(|offset| *offset < theirs.end) {
            stable_end = other.stable_end(offset).await?;
            theirs = catch_up(partition, other).await?;
        }
        let mut unmarked = view.open_transactions();
        unmarked.retain(|open| open.first_offset.max(theirs.start) < stable_end);

        let space = sort_space(&view);
        let rules = KeyComparison::new(reference, view.log_start(), theirs, missed, space);
        let rules = Some(Box::new(rules));
        Ok(Comparison { partition, view, truncations, stable_end, unmarked, rules })
    }

    pub(super) async fn next_difference(
        &mut self,
        host: &Host,
        other: &mut dyn LogReader,
    ) -> Result<Difference, Problem> {
        let stable_end = self.stable_end;
        let mut step = self.advance(|_, _| Ok(())).await?;

        loop {
            step = match step {
                ComparisonStep::ReadOwn(from) => {
                    self.advance(move |rules, view| read_own(rules, view, from, stable_end))
                        .await?
                }
                ComparisonStep::ReadOther(from) => {
                    let (batches, end) = read_patiently(other, from).await?;
                    self.advance(move |rules, _| {
                        rules.on_other(batches, end).map_err(|error| error.to_string())
                    })
                    .await?
                }
                ComparisonStep::CatchUp => {
                    let theirs = catch_up(self.partition, other).await?;
                    let now = host.clock.wall_time();
                    self.advance(move |rules, _| {
                        rules.on_caught_up(theirs, now).map_err(|error| error.to_string())
                    })
                    .await?
                }
                ComparisonStep::Continue => self.advance(|_, _| Ok(())).await?,
                ComparisonStep::Remove(offsets) => {
                    catch_up(self.partition, other).await?;
                    return Ok(Difference::Removable(Removal::Records(offsets)));
                }
                ComparisonStep::Lost(offset) => return Ok(Difference::Lost(offset)),
                ComparisonStep::Done if self.unmarked.is_empty() => return Ok(Difference::None),
                ComparisonStep::Done => {
                    let unmarked = std::mem::take(&mut self.unmarked);
                    return Ok(Difference::Removable(Removal::Transactions(unmarked)));
                }
            };
        }
    }

    /// Sets the records aside, and removes them from the log.
    pub(super) async fn remove(&mut self, removal: Removal) -> Result<(), Problem> {
        let (plan, records, transactions) = match removal {
            Removal::Records(offsets) => {
                (RepairPlan::for_removal(&self.view, &offsets), offsets.len(), 0)
            }
            Removal::Transactions(open) => {
                (RepairPlan::for_transactions(&self.view, &open, self.stable_end), 0, open.len())
            }
        };
        self.check_unchanged()?;

        self.partition.repair(plan).await.map_err(Problem::other)?;
        self.truncations = self.view.truncations();
        tracing::warn!(
            log = %self.view.id(), records, transactions,
            "removed what the mirror's source has deleted, although no tombstone or marker for it \
             was copied. It is kept in the log's directory, in files named *.truncated.log"
        );
        Ok(())
    }

    /// Passes something to the rules on a blocking thread, and returns their next step.
    async fn advance(
        &mut self,
        feed: impl FnOnce(&mut KeyComparison, &ReadView) -> Result<(), String> + Send + 'static,
    ) -> Result<ComparisonStep, Problem> {
        let mut rules = self.rules.take().expect("a comparison that has failed is dropped");
        let view = Arc::clone(&self.view);

        let advanced = run_blocking(move || {
            feed(&mut rules, &view)?;
            let step = rules.next_step().map_err(|error| error.to_string())?;
            Ok::<_, String>((step, rules))
        });
        let (step, rules) = advanced.await.map_err(Problem::other)?.map_err(Problem::other)?;
        self.rules = Some(rules);

        tokio::task::yield_now().await;
        self.check_unchanged()?;
        Ok(step)
    }

    fn check_unchanged(&self) -> Result<(), Problem> {
        if self.view.truncations() == self.truncations {
            Ok(())
        } else {
            Err(Problem::other("the log was truncated during the comparison"))
        }
    }
}

/// Waits until the replica has committed all that the other log has now, and returns that log's
/// offsets.
pub(super) async fn catch_up(
    partition: &PartitionHandle,
    other: &mut dyn LogReader,
) -> Result<Range<Offset>, Problem> {
    let view = view_of(partition)?;
    let mut reached = view.high_watermark();
    let theirs = other.offsets().await?;
    if theirs.end < reached {
        return Err(Problem::other(format!("the other log ends below offset {reached}")));
    }

    let mut polls = CATCH_UP_POLLS;
    let mut deadline = Instant::now() + STANDSTILL_MAX;
    while view.high_watermark() < theirs.end {
        if view.high_watermark() > reached {
            reached = view.high_watermark();
            deadline = Instant::now() + STANDSTILL_MAX;
        }
        if !polls.wait_before(deadline).await {
            return Err(Problem::other(format!("the copy has stalled at offset {reached}")));
        }
    }
    Ok(theirs)
}

fn view_of(partition: &PartitionHandle) -> Result<Arc<ReadView>, Problem> {
    partition.shared().view().ok_or_else(|| Problem::other("the log is not open yet"))
}

/// The log of a follower's leader.
pub(super) struct LeaderReader<'a> {
    pub(super) host: &'a Host,
    pub(super) partition: &'a PartitionHandle,
    pub(super) leader: (NodeId, LeaderEpoch),
}

impl LeaderReader<'_> {
    async fn fetch(&self, offset: Offset) -> Result<PartitionData, Problem> {
        let replica = self.partition.shared();
        let (leader, _) = self.leader;
        let leads = |image: &MetadataImage| {
            image.logs().partition(replica.id()).is_some_and(|found| found.leader == Some(leader))
        };

        let fetched = leader_log::fetch(self.host, replica, self.leader, offset, leads).await;
        let data = fetched.map_err(Problem::other)?;
        if data.error_code == 0 {
            Ok(data)
        } else {
            Err(Problem::other(ErrorCode::from_code(data.error_code).message()))
        }
    }
}

impl LogReader for LeaderReader<'_> {
    fn offsets(&mut self) -> BoxFuture<'_, Result<Range<Offset>, Problem>> {
        Box::pin(async move {
            let end = view_of(self.partition)?.log_end();
            let data = self.fetch(end).await?;
            Ok(Offset(data.log_start_offset)..Offset(data.high_watermark))
        })
    }

    fn stable_end(&mut self, offset: Offset) -> BoxFuture<'_, Result<Offset, Problem>> {
        Box::pin(async move { Ok(Offset(self.fetch(offset).await?.last_stable_offset)) })
    }

    fn read(&mut self, offset: Offset) -> BoxFuture<'_, Result<(Bytes, Offset), Problem>> {
        Box::pin(async move {
            let data = self.fetch(offset).await?;
            Ok((data.records.unwrap_or_default(), Offset(data.high_watermark)))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use mirror::key_fate::Uncommitted;
    use mirror::key_table::{KeyTable, LogSide};
    use protocol::ids::{PartitionIndex, TimestampMs, TopicId, TopicName};
    use protocol::record::Record;
    use storage::{Disk, Driver, LogConfig, LogDir, LogDirOptions, LogId, MemoryDisk};

    use super::*;

    const KEYS: i64 = 1_000;

    /// A table beside an empty log, with memory for a small part of the test's records.
    fn small_table(disk: &MemoryDisk) -> (LogDir, KeyTable) {
        let options = LogDirOptions { driver: Driver::Inline, ..LogDirOptions::default() };
        let dir = LogDir::open(Disk::Memory(disk.clone()), Path::new("/logs"), options).unwrap();
        let id = LogId {
            topic: TopicName::from("t"),
            topic_id: TopicId::ZERO,
            partition: PartitionIndex(0),
            incarnation: None,
        };
        let (sender, receiver) = std::sync::mpsc::channel();
        dir.lease(id, LogConfig::default(), Box::new(move |lease| sender.send(lease).unwrap()));
        dir.run_pending();

        let space = sort_space(&receiver.recv().unwrap().unwrap().view).divided_by(2_048);
        (dir, KeyTable::new(space))
    }

    /// Each key has a record in the holding log, and two newer ones in the other.
    fn fill(table: &mut KeyTable) -> io::Result<()> {
        for offset in 0..3 * KEYS {
            let record = Record {
                offset: Offset(offset),
                timestamp: TimestampMs(0),
                key: Some(Bytes::from((offset % KEYS).to_string())),
                value: Some(Bytes::new()),
                headers: Vec::new(),
            };
            let side = if offset < KEYS { LogSide::Holding } else { LogSide::Deciding };
            table.add_committed(side, &record)?;
        }
        Ok(())
    }

    #[test]
    fn keys_beyond_the_memory_are_grouped_in_a_file_without_a_name() {
        let disk = MemoryDisk::new();
        let (dir, mut table) = small_table(&disk);
        let names = || dir.disk().list(Path::new("/logs/t-0")).unwrap();
        let before = (names(), disk.writes());

        fill(&mut table).unwrap();
        assert_eq!(names(), before.0);
        assert!(disk.writes() > before.1 + 2, "several sorted runs were written");

        let mut keys = table.take_keys(Uncommitted::default()).unwrap();
        let mut found = Vec::new();
        while let Some(state) = keys.next_key().unwrap() {
            let held = keys.next_held().unwrap().unwrap();
            found.push((held.offset.0, state.newest.unwrap().offset.0));
        }
        found.sort_unstable();
        let expected: Vec<_> = (0..KEYS).map(|key| (key, key + 2 * KEYS)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn sort_of_keys_fails_while_the_disk_still_has_space_for_clients() {
        let disk = MemoryDisk::new();
        let (dir, mut table) = small_table(&disk);
        disk.set_free_bytes(storage::WritePriority::Staging.refused_below() - 1);
        dir.measure_space();
        dir.run_pending();

        assert_eq!(fill(&mut table).unwrap_err().kind(), io::ErrorKind::StorageFull);
    }
}
