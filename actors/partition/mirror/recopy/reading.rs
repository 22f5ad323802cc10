//! Writes the successor of a leader's log: the union of the records that stay here, and of the
//! source's whole log. So it takes away no record that the source has deleted or lost. The repair
//! of deleted keys tells those two apart later, as in any copy.
//!
//! The source is read as `mirror::key_fate` demands: from one leader, without skipping anything,
//! and up to the highest end that it has shown. Only then has each live key a record.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use mirror::overlap::{self, LogUnion, UnionError};
use mirror::problem::Problem;
use protocol::batch::{self, BatchHeader, RecordBatch};
use protocol::control::mirror_gap;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};
use raft::{MetadataImage, MirrorName};
use storage::{LogConfig, ReadMode, ReadView, Successor, WholeSuccessor};

use crate::host::Host;
use crate::partition::mirror::holes::{Holes, source_may_compact};
use crate::partition::mirror::services::{MirrorServices, SourcePartition, read_patiently};
use crate::runtime::retries::Retries;
use crate::runtime::runtimes::run_blocking;

/// Bytes that are read from the old log, or written to its successor, at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// The source is asked after this many responses whether it still has the same leader.
const READS_PER_CHECK: u64 = 64;

/// The pauses after a failure of the source.
const RETRIES: Retries = Retries::doubling_ms(200, 30_000);

/// The pauses while the disk has no space. Each attempt reads the source from its start.
const SPACE_RETRIES: Retries = Retries::doubling_ms(1_000, 300_000);

const NO_SPACE: &str = "this compacted partition has to be copied again, and waits until the disk \
                        of its leader has space for a second copy";

const NEEDS_UPGRADE: &str = "this compacted partition has to be copied again; to allow that, \
                             upgrade every node of its cluster, and run 'kafka-features upgrade \
                             --feature heliograph.version=3' there";

/// Why an attempt has ended.
enum Failure {
    NoSpace,
    /// The source no longer has the records that stay, so the logs have to be compared again.
    Diverged(Problem),
    Other(Problem),
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Failure {
        Failure::Other(problem)
    }
}

impl From<storage::Error> for Failure {
    fn from(error: storage::Error) -> Failure {
        if error == storage::Error::DiskFull {
            Failure::NoSpace
        } else {
            Failure::Other(Problem::other(error))
        }
    }
}

impl From<UnionError> for Failure {
    fn from(error: UnionError) -> Failure {
        match error {
            UnionError::Different(_) => Failure::Diverged(Problem::other(error)),
            UnionError::Damaged(_) => Failure::Other(Problem::other(error)),
        }
    }
}

/// The task that writes one successor.
pub(super) struct SourceCopy {
    pub(super) host: Arc<Host>,
    pub(super) services: Arc<dyn MirrorServices>,
    pub(super) holes: Arc<Holes>,
    pub(super) config: LogConfig,
    pub(super) view: Arc<ReadView>,
    pub(super) mirror: MirrorName,
    pub(super) source: SourcePartition,
    /// The log's batches below this offset stay.
    pub(super) kept_end: Offset,
    /// Whether the topic belongs to `mirror.offset.topics`.
    pub(super) holds_positions: bool,
}

impl SourceCopy {
    /// Waits for an upgrade, for space and for the source as long as it takes, and shows why. A
    /// failure of the partition would end the operator's consent.
    ///
    /// # Errors
    /// The source has lost records since the logs were compared.
    pub(super) async fn run(self) -> Result<WholeSuccessor, Problem> {
        // An older release would neither complete an interrupted replacement nor follow one.
        if !self.host.image().has_mirror_ownership_formats() {
            self.holes.set_obstacle(Some(Problem::other(NEEDS_UPGRADE)));
            self.host.until_image(MetadataImage::has_mirror_ownership_formats).await;
            self.holes.set_obstacle(None);
        }

        let mut retries = RETRIES;
        let mut space_retries = SPACE_RETRIES;

        loop {
            let (cause, pauses) = match Box::pin(self.attempt()).await {
                Ok(successor) => return Ok(successor),
                Err(Failure::NoSpace) => (Problem::other(NO_SPACE), &mut space_retries),
                Err(Failure::Other(cause)) => (cause, &mut retries),
                Err(Failure::Diverged(cause)) => return Err(cause),
            };

            tracing::warn!(log = %self.view.id(), %cause, "the second copy of the log is retried");
            self.holes.set_obstacle(Some(cause));
            pauses.wait().await;
        }
    }

    async fn attempt(&self) -> Result<WholeSuccessor, Failure> {
        // Only a few logs at a time need the source's bandwidth, memory and a second copy's space.
        let _permit = self.host.mirror_permits.source_key_comparisons.acquire().await;
        let source = self.services.source_reader(&self.mirror, self.source.clone());
        let mut source = source.ok_or(Problem::Restarting)?;
        let theirs = source.offsets().await?;
        let intact_end = self.intact_end();
        let mut writer = self.begin(theirs.start, intact_end).await?;
        self.holes.set_obstacle(None);

        // Positions must not arrive before the records that they cover, so the fetcher brings the
        // newer ones. Those of the old log cover records that are discarded. An application would
        // skip input with either, so a key that has no other position is better absent.
        let limit = if self.holds_positions { self.kept_end } else { Offset(i64::MAX) };
        let mut highest_end = theirs.end;
        let mut next = theirs.start;
        let mut first_hole = None;
        let mut reads: u64 = 0;

        while next < highest_end.min(limit) {
            let (chunk, end) = read_patiently(&mut *source, next).await?;
            highest_end = highest_end.max(end);
            let mut batches = batches_in(chunk, &(next..end))?;
            for RecordBatch { header, .. } in &batches {
                if !header.is_complete_from(next.min(header.base_offset)) {
                    first_hole.get_or_insert(next);
                }
                next = header.next_offset();
            }

            batches.retain(|batch| batch.header.next_offset() <= limit);
            let now = self.host.clock.wall_time();
            writer = off_thread(move || writer.add(batches, now).map(|()| writer)).await?;

            reads += 1;
            if reads.is_multiple_of(READS_PER_CHECK) {
                source.offsets().await?;
            }
        }

        let now = self.host.clock.wall_time();
        let (successor, last_kept) = off_thread(move || writer.finish(now)).await?;
        if let Some(last) = last_kept.filter(|last| last.next_offset() > theirs.start) {
            self.check_source_has(last).await?;
        }
        // This fails if the source's leader has changed.
        source.offsets().await?;
        // Only a log that is still damaged sets aside what its successor has left out.
        if self.intact_end() > intact_end {
            return Err(Problem::other("the damaged log has been repaired meanwhile").into());
        }

        if let Some(first) = first_hole {
            self.suspect(first..next).await?;
        }
        Ok(successor)
    }

    /// The end of the batches that stay and can be trusted.
    fn intact_end(&self) -> Offset {
        self.view.repair_start().map_or(self.kept_end, |damaged| damaged.min(self.kept_end))
    }

    async fn begin(
        &self,
        source_start: Offset,
        kept_end: Offset,
    ) -> Result<SuccessorWriter, Failure> {
        let log_dir = self.host.log_dir().map_err(Problem::other)?;
        let config = self.config.clone();
        let view = Arc::clone(&self.view);

        off_thread(move || {
            let own_start = view.log_start();
            let start = own_start.min(source_start).min(kept_end);
            Ok(SuccessorWriter {
                successor: log_dir.begin_successor(&view, config, start)?,
                union: LogUnion::new(start),
                own_gaps: view.gaps(),
                own_unread: own_start..kept_end,
                last_kept: None,
                gap_end: Some(source_start).filter(|start| *start > kept_end),
                view,
            })
        })
        .await
    }

    /// The union shows a loss at the source only where both logs still have a record.
    async fn check_source_has(&self, last: BatchHeader) -> Result<(), Failure> {
        let common = self.services.compare_logs(
            &self.mirror,
            self.source.clone(),
            last.leader_epoch,
            LeaderEpoch::NONE,
            Arc::clone(&self.view),
        );
        let common = common.await.map_err(|error| error.problem())?;

        if common.end < last.next_offset() {
            let reason = format!("the source has lost the records from offset {} on", common.end);
            return Err(Failure::Diverged(Problem::other(reason)));
        }
        Ok(())
    }

    /// Any of the source's holes may have been the tombstone of a key that stays.
    async fn suspect(&self, offsets: Range<Offset>) -> Result<(), Problem> {
        let is_compacted = source_may_compact(self.host.settings().topic(&self.source.topic));
        if !is_compacted {
            return Ok(());
        }

        let recorded = self.holes.suspect(&self.host, self.source.id(), Some(offsets));
        recorded.await.map_err(Problem::other)
    }
}

async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    run_blocking(work).await.map_err(Problem::other)?
}

/// The whole batches of a response that have some of these offsets; at least one.
fn batches_in(chunk: Bytes, offsets: &Range<Offset>) -> Result<Vec<RecordBatch>, Problem> {
    let batches: Vec<RecordBatch> = batch::split(chunk)
        .map_while(Result::ok)
        .skip_while(|batch| batch.header.next_offset() <= offsets.start)
        .take_while(|batch| batch.header.base_offset < offsets.end)
        .collect();

    let has_wrong_offsets = batches.iter().any(|batch| batch.header.check_offsets().is_err())
        || !batches.is_sorted_by(|a, b| a.header.next_offset() <= b.header.base_offset);
    if batches.is_empty() || has_wrong_offsets {
        let offset = offsets.start;
        return Err(Problem::other(format!("the source sent no usable batch at offset {offset}")));
    }
    Ok(batches)
}

/// Reads the old log and writes the union. Its methods block on the disk.
struct SuccessorWriter {
    successor: Successor,
    union: LogUnion,
    view: Arc<ReadView>,
    own_gaps: Vec<Range<Offset>>,
    /// The offsets that stay, and are not in the union yet.
    own_unread: Range<Offset>,
    last_kept: Option<BatchHeader>,
    /// The source's start, if that is above the offsets that stay, until its first batch comes.
    gap_end: Option<Offset>,
}

impl SuccessorWriter {
    fn add(&mut self, batches: Vec<RecordBatch>, now: TimestampMs) -> Result<(), Failure> {
        if let Some(first) = batches.first()
            && let Some(end) = self.gap_end.take()
        {
            self.end_gap(end.min(first.header.base_offset), first.header.leader_epoch, now)?;
        }

        for batch in batches {
            // A gap must have no records, so among those that stay, only ours count.
            let offset = batch.header.last_offset();
            let touches_gap =
                overlap::ends_gap(&batch) || self.own_gaps.iter().any(|gap| gap.contains(&offset));
            if offset >= self.own_unread.end || !touches_gap {
                self.union.theirs.push(batch);
            }
        }

        self.write_while(|union| !union.theirs.is_empty(), now)
    }

    /// Writes the batches that stay, and the record that explains the gap behind them. It aborts
    /// their open transactions, whose markers the source has deleted.
    fn end_gap(
        &mut self,
        end: Offset,
        epoch: LeaderEpoch,
        now: TimestampMs,
    ) -> Result<(), Failure> {
        self.write_while(|_| true, now)?;
        let from = self.successor.log_end();
        if self.last_kept.is_none() || from >= end {
            return Ok(());
        }

        tracing::warn!(
            log = %self.view.id(), %from, to = %end,
            "the source's log start has passed the copy, which continues there after a gap"
        );
        Ok(self.successor.append(mirror_gap(&(from..end), epoch), Vec::new(), now)?)
    }

    /// Returns the successor, and the last batch of the old log that it has.
    fn finish(
        mut self,
        now: TimestampMs,
    ) -> Result<(WholeSuccessor, Option<BatchHeader>), Failure> {
        self.write_while(|_| true, now)?;

        // A leader that takes over before the start has ended truncates the log once more.
        self.successor.forbid_truncation();
        Ok((self.successor.finish()?, self.last_kept))
    }

    fn write_while(
        &mut self,
        goes_on: impl Fn(&LogUnion) -> bool,
        now: TimestampMs,
    ) -> Result<(), Failure> {
        loop {
            let mut chunk = Vec::new();
            while chunk.len() < CHUNK_BYTES && goes_on(&self.union) {
                self.read_own()?;
                let Some(batch) = self.union.next_batch()? else { break };
                chunk.extend_from_slice(&batch.bytes);
            }

            if chunk.is_empty() {
                return Ok(());
            }
            self.successor.append(chunk.into(), Vec::new(), now)?;
        }
    }

    /// Gives the union the next batches that stay, if it has none.
    fn read_own(&mut self) -> Result<(), storage::Error> {
        let from = self.own_unread.start.max(self.view.log_start());
        let end = self.own_unread.end;
        if !self.union.ours.is_empty() || from >= end {
            return Ok(());
        }

        let read = self.view.read_chunk(from, CHUNK_BYTES, ReadMode::MayBlock)?;
        self.own_unread.start = if read.bytes.is_empty() { end } else { read.next_offset };
        for batch in batch::split(read.bytes) {
            let batch = batch.map_err(storage::Error::corrupt_batch)?;
            if batch.header.next_offset() <= end {
                self.last_kept = Some(batch.header);
                self.union.ours.push(batch);
            }
        }
        Ok(())
    }
}
