//! Computes what starting or stopping a mirror removes from a partition's log. The dry runs and
//! the commands all get their figures here. Only reads, and may block.

use std::collections::BTreeMap;
use std::sync::Arc;

use mirror::problem::Problem;
use mirror::removal::{CommitMarker, RecordCount, StartPlan, StartRemoval};
use protocol::batch::BatchHeader;
use protocol::ids::{Offset, ProducerEpoch, ProducerId, TimestampMs};
use storage::{ReadMode, ReadUpTo, ReadView, RetentionConfig};
use tokio::time::Instant;

use super::own_log::{self, Aborted};
use crate::host::Host;
use crate::limits::sizes::ordinary_decoder_bytes;
use crate::runtime::clock::millis;

/// A log, with the retention that applies to it while it is not being mirrored.
#[derive(Debug)]
pub struct MirrorLog {
    view: Arc<ReadView>,
    retention: Option<RetentionConfig>,
    now: TimestampMs,
    /// The latest time of the next retention check.
    next_check: TimestampMs,
    decoder_bytes_max: usize,
}

/// The records that a stop makes unavailable to the consumers of a partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StopRemoval {
    /// The transactions that it aborts, by producer: their epochs and records.
    pub aborted: BTreeMap<ProducerId, (ProducerEpoch, RecordCount)>,
    /// How many offsets retention deletes once it applies.
    pub expired: i64,
}

/// Counts the records that a start removes. Counting ends soon after `until`, but never with a
/// count of 0 where there are records.
///
/// # Errors
/// The log cannot be read.
pub async fn of_start(
    host: &Host,
    view: Arc<ReadView>,
    plan: StartPlan,
    until: Instant,
) -> Result<StartRemoval, Problem> {
    let log = MirrorLog::new(host, view);
    let threads = &host.mirror_permits.record_counts;
    let counted =
        threads.run(net::BudgetOwner::Process, move || log.start_removal(plan, until)).await;
    counted.ok_or(Problem::CountInterrupted)?.map_err(Problem::other)
}

/// Counts the records that a start removes from an outdated copy, which is all of them. Counts
/// like [`of_start`].
///
/// # Errors
/// The log cannot be read.
pub async fn of_copying_again(
    host: &Host,
    view: Arc<ReadView>,
    until: Instant,
) -> Result<StartRemoval, Problem> {
    let threads = &host.mirror_permits.record_counts;
    let counted = threads
        .run(net::BudgetOwner::Process, move || {
            own_log::records_in(&view, &(view.log_start()..view.log_end()), until)
        })
        .await;
    let counted = counted.ok_or(Problem::CountInterrupted)?;
    let copied_again = counted.map_err(Problem::other)?;
    Ok(StartRemoval { copied_again, ..StartRemoval::default() })
}

impl MirrorLog {
    /// With the topic's settings as they are now.
    pub fn new(host: &Host, view: Arc<ReadView>) -> MirrorLog {
        let retention = host.settings().log_config(&view.id().topic).retention;
        let now = host.clock.wall_time();
        let interval = host.config.cleaner.retention_check_interval;
        let next_check = TimestampMs(now.0.saturating_add(millis(interval)));
        let decoder_bytes_max = ordinary_decoder_bytes(host.memory);
        MirrorLog { view, retention, now, next_check, decoder_bytes_max }
    }

    fn start_for(&self, time: TimestampMs) -> Result<Option<Offset>, storage::Error> {
        self.view.start_for_timestamp(
            time,
            ReadUpTo::LogEnd,
            ReadMode::MayBlock,
            self.decoder_bytes_max,
        )
    }

    fn start_removal(
        &self,
        StartPlan { to, local_from, source_start, discards, follows_deletions }: StartPlan,
        until: Instant,
    ) -> Result<StartRemoval, storage::Error> {
        let view = &self.view;
        let mut removal = StartRemoval::default();
        let end = source_start.min(local_from);
        if discards {
            removal.local = own_log::local_records(view, local_from, until)?;
        }
        let starts_over =
            view.starts_over_at(to) || own_log::reopens_compacted_transaction(view, to, until)?;
        if end > view.log_start() && (starts_over || !follows_deletions) {
            let deleted = self.first_to_keep()?..end;
            removal.deleted_at_source = own_log::records_in(view, &deleted, until)?;
            removal.deleted_offsets = (removal.deleted_at_source.count > 0).then_some(deleted);
        }
        if starts_over {
            removal.copied_again = own_log::records_in(view, &(source_start..to), until)?;
        }
        Ok(removal)
    }

    /// The first offset that retention has to keep. Older ones may still be here, but only because
    /// they share a segment with it, and the source's segments end elsewhere.
    pub(crate) fn first_to_keep(&self) -> Result<Offset, storage::Error> {
        let view = &self.view;
        let Some(retention) = self.retention else { return Ok(view.log_start()) };
        let start = view.start_after_retention(retention, self.now, view.log_end());
        if retention.ms < 0 {
            return Ok(start);
        }
        let oldest = TimestampMs(self.now.0.saturating_sub(retention.ms).max(0));
        Ok(self.start_for(oldest)?.map_or(start, |found| found.max(start)))
    }

    /// Counts the records that a stop removes when the log spans `start` to `end`. Once the stop
    /// is over, this gives the same figures for the offsets of that time. Without `start`, it
    /// misses what retention has deleted already.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn stop_removal(
        &self,
        start: Option<Offset>,
        end: Offset,
        until: Instant,
    ) -> Result<StopRemoval, storage::Error> {
        let view = &self.view;
        let open = view
            .open_transactions()
            .into_iter()
            .map(|transaction| (transaction.producer_id, transaction.first_offset));
        let ended = view.aborted_transactions(end, end).into_iter();
        let open_at_end = open
            .chain(ended.map(|transaction| (transaction.producer_id, transaction.first_offset)));
        let firsts: BTreeMap<ProducerId, Offset> =
            open_at_end.filter(|(_, first)| *first < end).collect();
        let mut aborted = BTreeMap::new();
        let counted = firsts.values().min().map_or(end, |first| view.log_start().max(*first))..end;
        let is_complete = own_log::each_header(view, &counted, |header| {
            if firsts.get(&header.producer_id).is_some_and(|first| header.base_offset >= *first) {
                let new = (header.producer_epoch, RecordCount::default());
                aborted.entry(header.producer_id).or_insert(new).1.add(header, &counted);
            }
            Ok(Instant::now() < until)
        })?;
        for (producer, first) in firsts {
            let new = (ProducerEpoch::NONE, RecordCount::default());
            let is_deleted = first.max(start.unwrap_or(first)) < view.log_start();
            aborted.entry(producer).or_insert(new).1.is_minimum = is_deleted || !is_complete;
        }
        let start = start.unwrap_or_else(|| view.log_start());
        let kept = self
            .retention
            .map(|retention| view.start_after_retention(retention, self.next_check, end));
        Ok(StopRemoval { aborted, expired: kept.map_or(0, |kept| (kept.0 - start.0).max(0)) })
    }

    /// Calls `visit` for each commit below `end` that was written at `since` or later, of the
    /// producers that `is_wanted` accepts. Returns whether it got to the end before `until`.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn each_commit(
        &self,
        (since, end): (TimestampMs, Offset),
        until: Instant,
        is_wanted: impl Fn(ProducerId) -> bool,
        mut visit: impl FnMut(ProducerId, CommitMarker),
    ) -> Result<bool, storage::Error> {
        let view = &self.view;
        let Some(first) = self.start_for(since)? else { return Ok(true) };
        let aborted = Aborted::of(view, first);
        let mut last_batches: BTreeMap<ProducerId, BatchHeader> = BTreeMap::new();
        own_log::each_header(view, &(first..end), |header| {
            let producer = header.producer_id;
            let is_wanted = header.is_transactional() && is_wanted(producer);
            if is_wanted && !header.is_control() {
                last_batches.insert(producer, *header);
            } else if is_wanted {
                let batch = last_batches.remove(&producer);
                if !aborted.has(header) && (batch.is_some() || own_log::is_commit(view, header)?) {
                    let last_batch =
                        batch.map(|header| (header.producer_epoch, header.max_timestamp));
                    let epoch = header.producer_epoch;
                    let time = header.max_timestamp;
                    visit(producer, CommitMarker { epoch, time, last_batch });
                }
            }
            Ok(Instant::now() < until)
        })
    }
}
