//! Pushes the records of one partition. No write is ever repeated blindly: after a failure, or an
//! unexpected offset, the source's log is read to see what has arrived.

use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use client::admin::TIMEOUT;
use client::mirrors::rows::PartitionRow;
use client::text::plural;
use client::topic::{Isolation, ReadSlot};
use mirror::push_back::PushPhase;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::messages::describe_mirrors_response::FailoverPoint;

use super::checkpoint::{Checkpoint, Fillers};
use super::meter::Meter;
use super::records::{self, Chunks, LocalRecord};
use super::store::{LEASE, Store};
use super::survey;
use super::topics::TopicPair;

/// Leaves time for a quota's delay, and for other partitions' batches on a slow link.
const WRITE_DEADLINE: Duration = Duration::from_secs(45);
/// Lets a request whose response was lost arrive before the log is read.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Fillers in one request.
const FILLERS_MAX: i64 = 1_000;
/// With more offsets than this, a partition will probably need a read slot.
const FEW_OFFSETS: i64 = 2_000;

/// What this run has done in a partition, or would do.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub records: usize,
    /// Of keys, values and headers.
    pub bytes: usize,
    pub fillers: i64,
    /// Records that only the source has.
    pub only_at_source: u64,
    /// Committed records whose transaction the source has lost the end of.
    pub stranded: u64,
    /// Offsets that were deleted here before they could be pushed.
    pub expired: i64,
}

/// A stopped partition on both clusters.
pub struct Partition {
    pub id: TopicPartition,
    pub topic: Rc<TopicPair>,
    /// The leader epoch of the last mirrored batch, and the offset after it.
    pub stop: (i32, i64),
    pub failover: FailoverPoint,
    pub checkpoint: Checkpoint,
    /// That of the stored checkpoint; 0 if there is none.
    pub version: i32,
    pub phase: PushPhase,
    pub saved_at: Instant,
    pub totals: Totals,
}

impl Partition {
    pub fn new(row: &PartitionRow, topic: Rc<TopicPair>) -> Partition {
        Partition {
            id: TopicPartition::new(&row.topic, row.partition),
            topic,
            stop: (row.last_mirror_epoch, row.last_mirrored_offset + 1),
            failover: row.failover.clone(),
            checkpoint: Checkpoint::default(),
            version: 0,
            phase: PushPhase::Writable,
            saved_at: Instant::now(),
            totals: Totals::default(),
        }
    }

    pub fn index(&self) -> i32 {
        self.id.partition.0
    }

    /// Pushes the committed records below `end`. Without a store, only counts them.
    pub async fn push(&mut self, end: i64, store: Option<Store<'_>>, meter: &Meter) -> Result<()> {
        // Kept across retries. The source has its own slots, whose holders never wait for these.
        let slot = self.topic.here.read_slot();
        let mut stuck: Option<((i64, bool), Instant)> = None;
        while let Err(error) = Box::pin(self.try_push(end, &slot, store, meter)).await {
            // Getting the slot is progress too, so the wait for it does not count.
            let position = (self.checkpoint.source_end, slot.try_acquire());
            stuck.take_if(|(at, _)| *at != position);
            let (_, since) = *stuck.get_or_insert((position, Instant::now()));
            let may_retry = is_temporary(&error) && since.elapsed() < TIMEOUT;
            let Some(store) = store.filter(|_| may_retry) else { return Err(error) };
            meter.show_retry(&format!("{}: {error:#}", self.id));
            tokio::time::sleep(RETRY_PAUSE).await;
            self.save(store).await?;
            self.topic.source.refresh().await;
            self.reconcile().await?;
        }
        Ok(())
    }

    /// Advances the checkpoint to the source's end, and fails if another writer is there.
    pub async fn reconcile(&mut self) -> Result<()> {
        let end = self.topic.source.end(self.index(), Isolation::Uncommitted).await?;
        let (checkpoint, foreign) = Box::pin(survey::read_source(self, end)).await?;
        if foreign > 0 {
            bail!(
                "another writer has added {} at the source. Stop it, and run this again with \
                 --export and a new file",
                plural(foreign, "record")
            );
        }
        self.totals.records += usize::try_from(checkpoint.records - self.checkpoint.records)?;
        self.checkpoint = checkpoint;
        Ok(())
    }

    async fn try_push(
        &mut self,
        end: i64,
        slot: &ReadSlot,
        store: Option<Store<'_>>,
        meter: &Meter,
    ) -> Result<()> {
        if end - self.checkpoint.next > FEW_OFFSETS {
            // The log's start may move during this wait.
            slot.acquire().await;
        }
        let log_start = self.topic.here.start(self.index()).await?;
        self.totals.expired += (log_start - self.checkpoint.next).max(0);
        self.checkpoint.next = self.checkpoint.next.max(log_start);
        let mut chunks =
            Chunks::new(&self.topic.here, self.index(), self.checkpoint.next..end).with_slot(slot);
        while let Some(chunk) = chunks.next().await? {
            chunk.iter().try_for_each(|it| self.topic.check_acceptable(&it.record))?;
            self.checkpoint.plan(chunk.iter().map(LocalRecord::offset));
            if let Some(store) = store {
                self.save(store).await?;
            }
            self.push_chunk(&chunk, store, meter).await?;
        }
        meter.add(end - self.checkpoint.next, 0);
        self.checkpoint.next = self.checkpoint.next.max(end);
        self.checkpoint.planned.clear();
        self.fill_end(store).await
    }

    /// Gives the source the same end as this log, so that an application that has stored this end
    /// as its position gets the source's next record. A partition that only the stop has written
    /// to stays as it was at the source.
    async fn fill_end(&mut self, store: Option<Store<'_>>) -> Result<()> {
        let next = self.checkpoint.next;
        let end = if next > self.failover.log_end_offset { next } else { next.min(self.stop.1) };
        if end > self.checkpoint.source_end && self.fillers_before(end) > 0 {
            self.checkpoint.is_filling_end = true;
            if let Some(store) = store {
                self.save(store).await?;
            }
            while self.fill_towards(end, store).await? {}
        }
        self.checkpoint.is_filling_end = false;
        Ok(())
    }

    fn fillers_before(&mut self, offset: i64) -> i64 {
        let fillers = match self.topic.fillers {
            Fillers::Always if self.totals.expired > 0 => Fillers::Limited,
            fillers @ (Fillers::Always | Fillers::Limited | Fillers::Never(_)) => fillers,
        };
        self.checkpoint.fillers_before(offset, fillers)
    }

    /// Writes the next of the fillers that are due below `offset`. Returns whether any were.
    async fn fill_towards(&mut self, offset: i64, store: Option<Store<'_>>) -> Result<bool> {
        let count = self.fillers_before(offset).min(FILLERS_MAX);
        match store {
            _ if count == 0 => return Ok(false),
            Some(store) => self.fill(count, store).await?,
            None => self.checkpoint.source_end += count,
        }
        self.totals.fillers += count;
        Ok(true)
    }

    async fn push_chunk(
        &mut self,
        chunk: &[LocalRecord],
        store: Option<Store<'_>>,
        meter: &Meter,
    ) -> Result<()> {
        loop {
            let next = self.checkpoint.next;
            let rest = &chunk[chunk.partition_point(|it| it.offset() < next)..];
            let Some(first) = rest.first() else { return Ok(()) };
            if self.fill_towards(first.offset(), store).await? {
                continue;
            }
            let batch = records::next_batch(rest, &self.checkpoint, self.topic.batch_bytes_max);
            let expected = self.checkpoint.source_end;
            if let Some(store) = store
                && self.write(batch, store, meter).await? != expected
            {
                self.reconcile().await?;
                if self.checkpoint.next == next {
                    bail!("the source has acknowledged a batch that is not in its log");
                }
                continue;
            }
            let count = i64::try_from(batch.len())?;
            self.checkpoint.advance(count, expected, expected + count);
            let bytes = batch.iter().map(LocalRecord::content_bytes).sum();
            meter.add(self.checkpoint.next - next, bytes);
            self.totals.records += batch.len();
            self.totals.bytes += bytes;
        }
    }

    /// Returns the offset of the first record at the source.
    async fn write(
        &mut self,
        records: &[LocalRecord],
        store: Store<'_>,
        meter: &Meter,
    ) -> Result<i64> {
        let batch = records::encode(records, self.producer_ids()?.0, &self.checkpoint).bytes;
        meter.throttle(batch.len()).await;
        self.renew_lease(store).await?;
        let written = self.topic.source.write_within(self.index(), batch, WRITE_DEADLINE).await;
        written.context("cannot write to the source")
    }

    /// The version serves as the coordinator epoch, so the source refuses older runs' markers.
    async fn fill(&mut self, count: i64, store: Store<'_>) -> Result<()> {
        self.renew_lease(store).await?;
        let (source, producer_id) = (&self.topic.source, self.producer_ids()?.1);
        let write =
            source.write_aborts(self.index(), producer_id, self.version, count.try_into()?);
        write.await.context("cannot write a marker to the source")?;
        if count > 1 {
            return self.reconcile().await;
        }
        self.checkpoint.source_end += 1;
        Ok(())
    }

    fn producer_ids(&self) -> Result<(i64, i64)> {
        self.checkpoint.producer_ids.context("the checkpoint has no producer ids")
    }

    pub async fn renew_lease(&mut self, store: Store<'_>) -> Result<()> {
        if self.saved_at.elapsed() < LEASE { Ok(()) } else { self.save(store).await }
    }

    pub async fn save(&mut self, store: Store<'_>) -> Result<()> {
        Box::pin(store.save_one(self)).await
    }
}

/// Whether reading both logs again may help. Wrong sequences and fenced markers come from another
/// run: the next checkpoint shows which of the two goes on.
fn is_temporary(error: &anyhow::Error) -> bool {
    let codes = [
        ErrorCode::OutOfOrderSequenceNumber,
        ErrorCode::DuplicateSequenceNumber,
        ErrorCode::TransactionCoordinatorFenced,
        ErrorCode::OffsetOutOfRange,
    ];
    let error = error.downcast_ref::<client::Error>();
    error.is_some_and(|it| it.is_retriable() || it.code().is_some_and(|it| codes.contains(&it)))
}
