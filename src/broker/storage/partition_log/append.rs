//! Appends to a log: everything is checked before anything changes, then the batches are staged
//! for the group's write. Writes immediately only if a segment must roll in between.
//!
//! Copied batches are admitted in *runs*, so that many small ones cost one update of the epochs
//! and of the producers. See [`is_same_run`].

use bytes::{Buf, Bytes};
use protocol::batch::{self, BatchHeader, PREFIX_BYTES, RecordBatch, TimestampType, prefix};
use protocol::control::mirror_pid_reset;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};
use protocol::record::Record;
use smallvec::SmallVec;

use super::PartitionLog;
use crate::active_segment::ActiveSegment;
use crate::config::TimestampKind;
use crate::disk::ReadMode;
use crate::disk_space::{SpaceClaim, WritePriority};
use crate::epochs::Epochs;
use crate::error::Error;
use crate::lease::{Appended, LogAppend, LogReply};
use crate::origin::Origin;
use crate::pending_write::Chunk;
use crate::producers::SequencedBatch;

/// A batch and its place in the log.
pub(super) struct PlacedBatch {
    /// The batch as received.
    pub(super) batch: RecordBatch,
    /// The header as written, with the final offset and epoch.
    pub(super) header: BatchHeader,
}

type Batches = SmallVec<PlacedBatch, 1>;
type Headers = SmallVec<BatchHeader, 1>;

/// An append that waits for the write of its group.
pub(super) struct StagedAppend {
    pub(super) reply: LogReply<Appended>,
    pub(super) appended: Appended,
    _space: SpaceClaim,
}

impl PartitionLog {
    /// Stages an append. The reply is sent with the group's [`PartitionLog::flush`], or
    /// immediately if the append is refused.
    pub(crate) fn stage(&mut self, append: &LogAppend, reply: LogReply<Appended>) {
        let space = match self.check_open().and_then(|()| self.claim_space(append)) {
            Ok(space) => space,
            Err(error) => return reply(Err(error)),
        };
        match self.try_stage(append) {
            Ok(appended) => self.staged.push(StagedAppend { reply, appended, _space: space }),
            Err(error) => reply(Err(error)),
        }
    }

    pub(super) fn claim_space(&self, append: &LogAppend) -> Result<SpaceClaim, Error> {
        let is_control =
            || batch::whole_headers(&append.batches).all(|header| header.is_control());
        if self.config.priority == WritePriority::Staging {
            return self.files.space.claim(WritePriority::Staging, append.batches.len() as u64);
        }

        let priority = match append.origin {
            Origin::Coordinator | Origin::Replica if is_control() => WritePriority::Control,
            Origin::Replica => self.config.priority.max(WritePriority::ReplicatedRecords),
            Origin::Client | Origin::Mirror | Origin::Coordinator => self.config.priority,
        };
        self.files.space.claim(priority, append.batches.len() as u64)
    }

    pub(super) fn try_stage(&mut self, append: &LogAppend) -> Result<Appended, Error> {
        if let Some(expected) = append.log_end.filter(|end| *end != self.next_offset) {
            return Err(Error::OtherEnd { expected, log_end: self.next_offset });
        }

        let headers = verified_headers(append)?;
        if append.origin.assigns_offsets() {
            let mut batches = select_batches(&append.batches, &headers, |_| true);
            let reset = self.due_reset(append)?;
            if append.origin == Origin::Client {
                for placed in &batches {
                    if let Some(earlier) = self.find_duplicate(&placed.batch, reset.is_some())? {
                        return Ok(self.duplicate(earlier));
                    }
                }
            }

            let first_offset =
                reset.as_ref().map_or(self.next_offset, |batch| batch.header.next_offset());
            self.assign(append, &mut batches, first_offset)?;
            if let Some(reset) = reset {
                batches.insert(0, reset);
            }
            self.check_producers(append, &batches)?;
            self.stage_assigned(append, &batches, first_offset)
        } else {
            self.check_kept(append, &headers)?;
            // No rule about producers refuses copied data, but control batches must be readable.
            let control = select_batches(&append.batches, &headers, BatchHeader::is_control);
            self.check_producers(append, &control)?;

            self.begin_below_start(&headers[0])?;
            self.stage_kept(append, &headers)
        }
    }

    fn due_reset(&self, append: &LogAppend) -> Result<Option<PlacedBatch>, Error> {
        let due = append.reset.as_ref().filter(|reset| {
            reset.log_end == self.next_offset
                && self.view.with_producers(|states| states.iter().next().is_some())
        });
        let Some(reset) = due else { return Ok(None) };
        let bytes = mirror_pid_reset(&reset.source_cluster_id, append.now);
        let batch = RecordBatch::parse(bytes).map_err(Error::from_batch_error)?;
        let base_offset = self.next_offset;
        let leader_epoch = append.leader_epoch;
        let header = BatchHeader { base_offset, leader_epoch, ..batch.header };
        Ok(Some(PlacedBatch { batch, header }))
    }

    /// The earlier append of a client's batch. Producer ids are unique only within a cluster, so
    /// across a reset the records must match too.
    fn find_duplicate(
        &mut self,
        sent: &RecordBatch,
        is_reset_due: bool,
    ) -> Result<Option<SequencedBatch>, Error> {
        let (current, retired) = self.view.with_producers(|states| {
            (states.duplicate(&sent.header), states.retired_duplicate(&sent.header))
        });
        if current.is_some() && !is_reset_due {
            return Ok(current);
        }
        let copied =
            current.or(retired).filter(|duplicate| duplicate.last_offset >= self.view.log_start());
        let Some(copied) = copied else { return Ok(None) };
        let view = &self.view;
        let offset = copied.last_offset;
        let is_same = self.comparisons.is_retry(view.truncations(), offset, sent, || {
            let read = view.read_batch(offset, ReadMode::MayBlock)?;
            let Some(Ok(stored)) = batch::split(read.bytes).next() else { return Ok(false) };
            Ok(stored.header.base_offset == copied.first_offset()
                && (stored.header.crc == sent.header.crc || has_records_of(&stored, sent)))
        })?;
        Ok(is_same.then_some(copied))
    }

    /// The result for a client's batch that the log already has.
    fn duplicate(&self, earlier: SequencedBatch) -> Appended {
        Appended {
            first_offset: earlier.first_offset(),
            last_offset: earlier.last_offset,
            log_append_time: match self.config.timestamp_type {
                TimestampKind::CreateTime => TimestampMs::NONE,
                TimestampKind::LogAppendTime => earlier.timestamp,
            },
            log_start: self.view.log_start(),
            log_end: self.next_offset,
            duplicate: true,
        }
    }

    /// Checks batches from a client or coordinator, and assigns their offsets and epoch.
    fn assign(
        &self,
        append: &LogAppend,
        batches: &mut Batches,
        first_offset: Offset,
    ) -> Result<(), Error> {
        let mut next = first_offset;
        let epoch = append.leader_epoch;
        let latest = self.view.with_epochs(Epochs::latest);
        if epoch < latest {
            return Err(Error::EpochDecreased { base_offset: next, epoch, latest });
        }
        for placed in batches {
            self.check_size(append.origin, placed.batch.bytes.len())?;
            if append.origin == Origin::Client {
                if placed.header.is_control() {
                    let producer_id = placed.header.producer_id;
                    return Err(Error::ControlFromClient { producer_id });
                }
                self.stamp(placed, append.now);
            }
            placed.header.base_offset = next;
            placed.header.leader_epoch = append.leader_epoch;
            placed.header.check_offsets().map_err(Error::from_batch_error)?;
            next = placed.header.next_offset();
        }
        Ok(())
    }

    fn check_size(&self, origin: Origin, bytes: usize) -> Result<(), Error> {
        let segment = usize::try_from(self.config.segment_bytes).unwrap_or(usize::MAX);
        let message = usize::try_from(self.config.max_message_bytes).unwrap_or(usize::MAX);
        let max = match origin {
            Origin::Client => segment.min(message),
            Origin::Coordinator => segment,
            Origin::Replica | Origin::Mirror => usize::MAX,
        };
        if bytes > max {
            return Err(Error::BatchTooLarge { bytes, max });
        }
        Ok(())
    }

    /// Sets the broker's time in the batch if the topic requires it and the connection has not
    /// done so.
    fn stamp(&self, placed: &mut PlacedBatch, now: TimestampMs) {
        let wanted = match self.config.timestamp_type {
            TimestampKind::CreateTime => return,
            TimestampKind::LogAppendTime => TimestampType::LogAppendTime,
        };
        if placed.header.timestamp_type() != wanted {
            placed.batch = placed.batch.with_timestamps(wanted, now);
            placed.header = placed.batch.header;
        }
    }

    /// Checks batches copied from a leader, here or at a mirror's source. They are kept unchanged
    /// or refused.
    fn check_kept(&self, append: &LogAppend, headers: &[BatchHeader]) -> Result<(), Error> {
        let mut next = self.next_offset;
        let mut latest = self.view.with_epochs(|epochs| epochs.last_written(next));
        for (at, header) in headers.iter().enumerate() {
            let BatchHeader { base_offset, leader_epoch: epoch, .. } = *header;
            header.check_offsets().map_err(Error::from_batch_error)?;
            if base_offset < next && (at > 0 || !self.may_begin_below(header)) {
                return Err(Error::NotContiguous { base_offset, log_end: next });
            }
            if epoch != LeaderEpoch::NONE && epoch < latest {
                return Err(Error::EpochDecreased { base_offset, epoch, latest });
            }
            if epoch > append.leader_epoch {
                let leader_epoch = append.leader_epoch;
                return Err(Error::EpochAboveLeader { base_offset, epoch, leader_epoch });
            }
            latest = latest.max(epoch);
            next = header.next_offset();
            if append.origin == Origin::Mirror {
                check_source_offset(next)?;
            }
        }
        Ok(())
    }

    /// A log without records that starts inside a batch keeps the whole batch.
    fn may_begin_below(&self, header: &BatchHeader) -> bool {
        let has_no_records = self.is_empty() || self.view.log_start() == self.next_offset;
        has_no_records && header.next_offset() > self.next_offset
    }

    /// Whether the log holds no batch, not even a staged one.
    fn is_empty(&self) -> bool {
        self.view.segments().len() == 1 && self.active.bytes() == 0
    }

    /// Moves an empty log's segment to the start of a first batch that begins below it.
    fn begin_below_start(&mut self, first: &BatchHeader) -> Result<(), Error> {
        if first.base_offset < self.next_offset && !self.is_empty() {
            self.remove_deleted_batches()?;
        }
        if first.base_offset >= self.active.segment.base {
            return Ok(());
        }

        let begun = self.restart_segment_at(first.base_offset);
        self.or_close(begun)
    }

    fn restart_segment_at(&mut self, base: Offset) -> Result<(), Error> {
        let old = self.active.segment.clone();
        self.remove_segment_files(&old)?;
        self.active = ActiveSegment::create(&self.files, &self.dir, base)?;
        self.view.replace_segments(vec![self.active.segment.clone()]);
        Ok(())
    }

    fn stage_assigned(
        &mut self,
        append: &LogAppend,
        batches: &Batches,
        first_offset: Offset,
    ) -> Result<Appended, Error> {
        let follows_stop =
            append.reset.as_ref().is_some_and(|reset| reset.log_end == self.next_offset);
        for placed in batches {
            if follows_stop && placed.header.base_offset == first_offset {
                debug_assert!(
                    self.view.with_producers(|states| states.iter().next().is_none()),
                    "{}: the source's producers are reset before the first write",
                    self.id
                );
            }

            self.admit(&[placed.header], &placed.batch.bytes, append.now)?;
            let BatchHeader { base_offset, batch_length, leader_epoch, .. } = placed.header;
            self.active.stage(Chunk::Prefix(prefix(base_offset, batch_length, leader_epoch)));
            self.active.stage(Chunk::Shared(placed.batch.bytes.slice(PREFIX_BYTES..)));
        }

        let last = batches.last().expect("split gives at least one batch");
        let log_append_time = match last.header.timestamp_type() {
            TimestampType::CreateTime => TimestampMs::NONE,
            TimestampType::LogAppendTime => last.header.max_timestamp,
        };
        Ok(self.appended(first_offset, log_append_time))
    }

    fn stage_kept(
        &mut self,
        append: &LogAppend,
        headers: &[BatchHeader],
    ) -> Result<Appended, Error> {
        // Batches are contiguous in the received buffer: one slice covers all of a segment's.
        let mut unstaged = append.batches.clone();
        let mut rest = unstaged.clone();
        for mut run in headers.chunk_by(is_same_run) {
            while let Some(first) = run.first() {
                if self.active.is_full_for(first, &self.config, append.now) {
                    self.stage_until(&mut unstaged, &rest);
                }
                let noted = self.note_copied(first, append);
                self.or_close(noted)?;

                let admitted = self.admit(run, &rest, append.now)?;
                rest.advance(admitted.iter().map(BatchHeader::size_in_bytes).sum());
                run = &run[admitted.len()..];
            }
        }

        self.stage_until(&mut unstaged, &rest);
        Ok(self.appended(headers[0].base_offset, TimestampMs::NONE))
    }

    /// Stages the bytes of `unstaged` that precede `rest`, which is its end.
    fn stage_until(&mut self, unstaged: &mut Bytes, rest: &[u8]) {
        let bytes = unstaged.split_to(unstaged.len() - rest.len());
        if !bytes.is_empty() {
            self.active.stage(Chunk::Shared(bytes));
        }
    }

    /// Updates the log's state for as many batches of a run as fit into one segment, and at least
    /// for one: segment, epochs, producers, end. `bytes` begins with the run. Returns the admitted
    /// batches, whose bytes the caller stages.
    fn admit<'a>(
        &mut self,
        run: &'a [BatchHeader],
        bytes: &Bytes,
        now: TimestampMs,
    ) -> Result<&'a [BatchHeader], Error> {
        let header = &run[0];
        assert!(self.closed.is_none(), "{}: a log accepts nothing after a failed write", self.id);
        assert!(header.next_offset() > self.next_offset, "{}: offsets only rise", self.id);

        // Before a roll, which writes the epochs file: it must not contain an epoch that this
        // batch replaces.
        self.assign_epoch(header.leader_epoch, header.base_offset);
        debug_assert!(
            self.view.with_epochs(|epochs| !run.iter().any(|header| epochs.contradicts(header))),
            "{}: epochs never fall, and each is recorded before its first batch",
            self.id
        );
        if self.active.is_full_for(header, &self.config, now) {
            self.roll(header.base_offset)?;
        }

        self.changed = true;
        let admitted = self.active.note_run(run, &self.config, now);
        self.next_offset = admitted.last().unwrap_or(header).next_offset();
        let committed = self.commit_producers(admitted, bytes);
        let aborted = self.or_close(committed)?;
        self.staged_aborts.extend(aborted);
        Ok(admitted)
    }

    fn appended(&self, first_offset: Offset, log_append_time: TimestampMs) -> Appended {
        Appended {
            first_offset,
            last_offset: Offset(self.next_offset.0 - 1),
            log_append_time,
            log_start: self.view.log_start(),
            log_end: self.next_offset,
            duplicate: false,
        }
    }
}

/// A mirror's source may use half of all offsets. If it used them up, a failover could neither
/// abort its transactions nor accept writes.
pub(super) fn check_source_offset(offset: Offset) -> Result<(), Error> {
    let end = Offset(i64::MAX / 2);
    if offset > end {
        return Err(Error::OffsetOutOfRange { offset, start: Offset::ZERO, end });
    }
    Ok(())
}

/// Whether a stored batch can have come from this one, if a broker has recompressed it, set its
/// time or compacted it.
#[must_use]
pub fn has_records_of(stored: &RecordBatch, sent: &RecordBatch) -> bool {
    let keeps_times = [stored, sent]
        .iter()
        .all(|batch| batch.header.timestamp_type() == TimestampType::CreateTime);
    let content = |batch: &RecordBatch, record: Record| {
        let index = record.offset.0.wrapping_sub(batch.header.base_offset.0);
        (index, keeps_times.then_some(record.timestamp), record.key, record.value, record.headers)
    };
    let (Ok(mut kept), Ok(all)) = (stored.records(), sent.records()) else { return false };
    let mut all = all.map_while(Result::ok).map(|record| content(sent, record));
    kept.all(|record| {
        record
            .map(|record| content(stored, record))
            .is_ok_and(|kept| all.any(|candidate| candidate == kept))
    })
}

/// Whether `next` can be admitted together with the batch before it: it begins no epoch, shows no
/// trace of compaction, and neither batch ends a transaction or resets the producers.
fn is_same_run(previous: &BatchHeader, next: &BatchHeader) -> bool {
    next.leader_epoch == previous.leader_epoch
        && next.is_complete_from(previous.next_offset())
        && !previous.is_control()
        && !next.is_control()
}

/// The headers of an append's batches, at least one, after verifying their CRCs.
fn verified_headers(append: &LogAppend) -> Result<Headers, Error> {
    let mut headers = Headers::new();
    let mut rest = &append.batches[..];
    while !rest.is_empty() {
        let header = match BatchHeader::parse_whole(rest) {
            Ok(header) => header,
            // A fetch response is truncated at its size limit, not at a batch.
            Err(batch::Error::Torn { .. }) if !append.origin.assigns_offsets() => break,
            Err(error) => return Err(Error::from_batch_error(error)),
        };

        let (batch, after) = rest.split_at(header.size_in_bytes());
        if !append.crc_verified {
            header.verify_crc(batch).map_err(Error::from_batch_error)?;
        }
        headers.push(header);
        rest = after;
    }

    if headers.is_empty() {
        return Err(Error::NoWholeBatch { bytes: append.batches.len() });
    }
    Ok(headers)
}

/// The wanted ones among the batches at the start of `bytes`, which have these headers.
fn select_batches(
    bytes: &Bytes,
    headers: &[BatchHeader],
    is_wanted: impl Fn(&BatchHeader) -> bool,
) -> Batches {
    let mut batches = Batches::new();
    let mut position = 0;
    for &header in headers {
        let end = position + header.size_in_bytes();
        if is_wanted(&header) {
            let batch = RecordBatch { header, bytes: bytes.slice(position..end) };
            batches.push(PlacedBatch { batch, header });
        }
        position = end;
    }
    batches
}
