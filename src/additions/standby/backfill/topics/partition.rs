//! What a run knows about one partition. No I/O.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use mirror::standby::backfill::BackfillPhase;
use operations::rows::{Failover, PartitionRow};
use protocol::batch::BatchHeader;
use protocol::ids::TopicPartition;
use tokio::time::Instant;

use super::log::{SourceLog, StandbyLog};
use super::topic_pair::TopicPair;
use crate::backfill::checkpoint::{Checkpoint, Fillers, ProducerIds};
use crate::backfill::comparison::completed::CompletedPart;
use crate::backfill::comparison::outcomes::Disagreement;
use crate::backfill::comparison::retried::RetrySearch;
use crate::backfill::comparison::stranded::SpanningTransactions;
use crate::backfill::error::Result;
use crate::backfill::groups::translate::Lookups;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::records::meter::Meter;
use crate::backfill::records::{BatchSize, Chunks};
use crate::codes::FailbackFailure;

/// What this run has done in a partition, or would do.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub records: usize,
    /// The size of the records' keys, values and headers.
    pub bytes: usize,
    pub fillers: i64,
    /// The requests that those fillers take. Only a dry run counts them.
    pub filler_requests: u64,
    /// The empty records that have yet to be written and deleted in front of a restored log.
    pub padding: i64,
    /// Whether a dry run has read only the first records, and has extrapolated from them.
    pub is_estimate: bool,
    /// The records of a frozen copy that are not restored, because their transactions are open.
    pub in_open_transactions: u64,
    /// Records that only the source has.
    pub only_at_source: u64,
    /// Whether the timestamp of any such record is later than the failover.
    pub is_source_in_use: bool,
    /// The number of records to backfill that the source has aborted, but the standby has
    /// committed.
    pub stranded: usize,
    /// The number of stranded records that the source has deleted, so that it may have committed
    /// them after all.
    pub of_unknown_outcome: usize,
    /// Backfilled records that the source has lost.
    pub lost_at_source: i64,
}

/// Why lost records cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestorationObstacle {
    /// Somebody else has written to the partition that was to get the whole log.
    OtherRecords,
    /// The lost end of the log would follow newer records.
    NewerRecords,
    /// Like `NewerRecords`, in a compacted topic, where old values would replace newer ones.
    NewerValues,
    /// A failover has committed records that an interrupted restore had skipped.
    SkippedCommits,
    /// The login at the source could not delete the padding.
    DeletionDenied,
}

/// A stopped or frozen partition on both clusters.
pub struct PartitionPair {
    pub id: TopicPartition,
    pub topic: Rc<TopicPair>,
    pub standby: StandbyLog,
    pub source: SourceLog,
    /// Whether it is a copy that was never stopped. The source has stayed in use then.
    pub is_frozen: bool,
    /// Whether the log lacks records that the source deleted before they were mirrored.
    has_gaps: bool,
    /// Why the lost records cannot be restored, according to the last comparison.
    pub obstacle: Option<RestorationObstacle>,
    /// The leader epoch of the last mirrored batch, if there is one.
    pub last_mirrored_epoch: Option<i32>,
    /// The offset after the last mirrored batch.
    pub mirrored_end: StandbyOffset,
    /// The offset after the markers with which the stop has ended all transactions; `None` for a
    /// partition that was added later.
    pub stop_end: Option<StandbyOffset>,
    pub failover: Failover,
    /// The producers whose transactions the stop has aborted.
    pub aborted_producers: Vec<i64>,
    pub spanning: SpanningTransactions,
    /// The offsets below the checkpoint's start that this run has to backfill.
    pub stranded: Rc<BTreeSet<StandbyOffset>>,
    /// The transactions whose commit the failover has completed, by producer id.
    pub completed: BTreeMap<i64, CompletedPart>,
    pub retries: RetrySearch,
    pub disagreements: Vec<Disagreement>,
    pub checkpoint: Checkpoint,
    /// Whether any run has stored a checkpoint for it.
    pub is_stored: bool,
    /// The version of the checkpoint and phase that the controller stores; 0 if it stores none.
    pub version: i32,
    pub phase: BackfillPhase,
    /// When this run last stored the checkpoint.
    pub saved_at: Instant,
    /// The value of [`Checkpoint::announced`] that it stored then.
    pub saved_announced: VecDeque<(StandbyOffset, StandbyOffset)>,
    pub totals: Totals,
    pub lookups: Cell<Lookups>,
}

impl PartitionPair {
    pub fn new(row: &PartitionRow, topic: Rc<TopicPair>) -> PartitionPair {
        // The log may have lost its end since the failover.
        let log_end = row.destination.end_offset.unwrap_or(i64::MAX);
        let is_frozen = !row.has_left_source();
        PartitionPair {
            id: TopicPartition::new(&row.topic, row.partition),
            standby: StandbyLog { topic: Rc::clone(&topic.standby), index: row.partition },
            source: SourceLog { topic: Rc::clone(&topic.source), index: row.partition },
            topic,
            is_frozen,
            has_gaps: row.destination.gaps.is_some(),
            obstacle: None,
            last_mirrored_epoch: row.stop.last_mirror_epoch,
            mirrored_end: StandbyOffset::new(row.stop.mirrored_end()),
            stop_end: row
                .stop
                .failover
                .log_end_offset
                .map(|end| StandbyOffset::new(end.min(log_end))),
            failover: row.stop.failover,
            aborted_producers: row.stop.aborted_producers.clone(),
            spanning: SpanningTransactions::default(),
            stranded: Rc::default(),
            completed: BTreeMap::new(),
            retries: RetrySearch::default(),
            disagreements: Vec::new(),
            checkpoint: Checkpoint::default(),
            is_stored: false,
            version: 0,
            phase: if is_frozen { BackfillPhase::ReadOnly } else { BackfillPhase::Writable },
            saved_at: Instant::now(),
            saved_announced: VecDeque::new(),
            totals: Totals::default(),
            lookups: Cell::default(),
        }
    }

    pub fn index(&self) -> i32 {
        self.id.partition.0
    }

    /// Whether the stored checkpoint announces the record at `offset`, so that a later run would
    /// recognize it at the source.
    pub fn has_announced(&self, offset: StandbyOffset) -> bool {
        self.saved_announced.iter().any(|&(start, end)| (start..end).contains(&offset))
    }

    /// Whether a batch of the standby was mirrored, and then committed by the failover.
    pub fn is_completed(&self, batch: &BatchHeader) -> bool {
        self.spanning.has_committed(batch)
            && !self.spanning.has_ended_below(batch, self.mirrored_end)
    }

    /// Whether a batch of the standby is saved to a file instead of being backfilled.
    pub fn is_left_out(&self, batch: &BatchHeader) -> bool {
        self.checkpoint.left_out_producers.contains(&batch.producer_id.0)
            && self.is_completed(batch)
    }

    /// Where the standby's log began at the failover; `None` for a partition that was added later.
    pub fn start_at_failover(&self) -> Option<StandbyOffset> {
        self.failover.log_start_offset.map(StandbyOffset::new)
    }

    /// Whether the source had this partition when the run began.
    pub fn existed_at_source(&self) -> bool {
        self.topic.source.listed_partitions().contains(&self.index())
    }

    pub fn source_lost_mirrored_records(&self) -> bool {
        self.checkpoint.start < self.mirrored_end
    }

    /// Whether the source gets the whole log, or records that it has had before.
    pub fn follows_loss(&self) -> bool {
        self.checkpoint.restored_from.is_some() || self.source_lost_mirrored_records()
    }

    /// In a restore, the lowest offset that a record which only the source has can have; otherwise
    /// `None`. Without a failover, those are ordinary records that were not mirrored yet, so
    /// groups have to read them.
    pub fn newer_records_start(&self) -> Option<SourceOffset> {
        let Checkpoint { start, after_last, .. } = self.checkpoint;
        // A lost topic is refused unless the source's own records follow all restored ones.
        let first = if self.topic.is_lost { after_last } else { start.same_at_source() };
        (self.is_frozen && self.checkpoint.has_exported()).then_some(first)
    }

    /// Reads those records at `offsets` that belong to the backfill.
    pub fn chunks(&self, offsets: Range<StandbyOffset>) -> Chunks {
        Chunks::new(&self.standby, offsets, &self.checkpoint, &self.stranded)
    }

    /// The offset up to which a pass copies. The open transactions of a frozen copy never end.
    pub fn copy_end(&self, stable_end: StandbyOffset) -> StandbyOffset {
        if self.is_frozen { self.mirrored_end } else { stable_end }
    }

    /// The number of offsets below `end` that have not been backfilled.
    pub fn backlog(&self, end: StandbyOffset) -> i64 {
        (end - self.checkpoint.next).max(0)
    }

    /// Whether anything below `end` has yet to be backfilled, or to be verified at the source.
    pub fn is_due(&self, end: StandbyOffset) -> bool {
        let Checkpoint { verified, next, .. } = self.checkpoint;
        self.backlog(end) > 0 || verified.is_none_or(|verified| verified.end < next)
    }

    /// The number of fillers that the source needs below `offset`. If they cannot be written,
    /// the result is 0, and the checkpoint notes that offsets shift.
    pub fn fillers_before(&mut self, offset: StandbyOffset) -> i64 {
        self.checkpoint.fillers_before(offset, self.fillers())
    }

    pub fn fillers(&self) -> Fillers {
        let Checkpoint { expired, restored_from, origin, .. } = self.checkpoint;
        let may_have_large_gaps = expired > 0
            || restored_from.is_some_and(|first| self.has_gaps || origin < first.same_at_source());
        match self.topic.fillers {
            Fillers::Always if may_have_large_gaps => Fillers::Limited,
            fillers @ (Fillers::Always | Fillers::Limited | Fillers::Never(_)) => fillers,
        }
    }

    pub fn producer_ids(&self) -> Result<ProducerIds> {
        self.checkpoint.producer_ids.ok_or(FailbackFailure::NoProducerIds.into())
    }

    /// Advances past a batch that was appended where the checkpoint expected it.
    pub fn advance_past(&mut self, batch: BatchSize, meter: &Meter<'_>) -> Result<()> {
        let Checkpoint { next: previous_next, source_end, .. } = self.checkpoint;
        self.checkpoint.advance(batch.records, source_end, source_end + batch.records);
        meter.add(self.checkpoint.next - previous_next, batch.content_bytes);
        self.totals.records += usize::try_from(batch.records)?;
        self.totals.bytes += batch.content_bytes;
        Ok(())
    }

    /// Advances to `end`, below which no committed record is left.
    pub fn skip_to(&mut self, end: StandbyOffset, meter: &Meter<'_>) {
        meter.add(self.backlog(end), 0);
        self.checkpoint.next = self.checkpoint.next.max(end);
        self.checkpoint.announced.clear();
    }
}
