//! The log as a share partition reads it: where a group begins, and which batches it gets.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::{ShareSettings, StartPosition};
use coordinator::shares::{
    Demand, EpochStart, LogBatch, ShareKey, ShareOperation, SharePartition, ShareResult,
};
use protocol::batch::BatchHeader;
use protocol::error_code::ErrorCode;
use protocol::ids::{Offset, TimestampMs};
use protocol::messages::share_fetch_response::AcquiredRecords;
use raft::{MirrorDesired, MirrorRole, ResourceKind};
use storage::{ReadBatches, ReadUpTo, ReadView, Serving, ServingRole};

use crate::coordinators::{Shards, share_states};
use crate::host::Host;
use crate::limits::sizes::ordinary_decoder_bytes;
use crate::partition::reads::{FetchRead, read_cached_first};
use crate::partition::{PartitionShared, RunningPartitions};

/// How many of the log's latest epochs the coordinator compares with the stored one.
const EPOCHS_MAX: usize = 1_000;

/// Added to the estimated size of a read, in case it is too low.
const READ_BYTES_MIN: usize = 16 * 1024;

/// How long a read waits for memory. The share partition handles nothing else meanwhile.
const ROOM_WAIT_MAX: Duration = Duration::from_millis(100);

/// The settings in force for a share group.
pub(crate) fn settings_of(host: &Host, group: &str) -> ShareSettings {
    host.config.groups.share.settings_of(host.image().configs.settings(ResourceKind::Group, group))
}

/// How much a fetch takes from one partition.
#[derive(Clone)]
pub(crate) struct ReadLimits {
    pub demand: Demand,
    /// A read that reaches the end of the log with fewer bytes than this waits for more, unless it
    /// already has as many records as were requested.
    pub bytes_min: usize,
    pub bytes_max: usize,
    /// Whether the response is still empty. Its first batch may exceed `bytes_max`.
    pub is_first: bool,
    /// The account that is charged for the memory of the records until they are sent.
    pub account: net::Account,
}

impl ReadLimits {
    /// Deducts what one partition has added to the response.
    pub(crate) fn deduct(&mut self, acquired: &[AcquiredRecords], bytes: usize) {
        for range in acquired {
            self.demand.records -= range.last_offset - range.first_offset + 1;
        }
        if !acquired.is_empty() {
            self.is_first = false;
            self.bytes_min = 0;
        }
        self.bytes_max = self.bytes_max.saturating_sub(bytes);
    }
}

/// The records that a fetch has locked for its member.
#[derive(Default)]
pub(super) struct Acquisition {
    /// Whole batches, which may also contain records outside `ranges`.
    pub batches: Bytes,
    pub ranges: Vec<AcquiredRecords>,
}

/// A log that this node leads.
#[derive(Clone)]
pub(super) struct LeaderLog {
    pub(super) shared: Arc<PartitionShared>,
    pub(super) view: Arc<ReadView>,
    pub(super) serving: Serving,
    pub(super) up_to: ReadUpTo,
}

impl LeaderLog {
    /// Returns `None` unless this node leads the partition and can serve reads.
    pub(super) fn find(
        partitions: &RunningPartitions,
        key: &ShareKey,
        settings: &ShareSettings,
    ) -> Option<LeaderLog> {
        let shared = Arc::clone(partitions.get(&key.id())?.shared());
        let view = shared.view().filter(|_| !shared.is_truncating())?;
        let serving = view.serving();
        let up_to =
            if settings.reads_committed { ReadUpTo::LastStable } else { ReadUpTo::HighWatermark };
        (serving.role == ServingRole::Leader).then_some(LeaderLog { shared, view, serving, up_to })
    }

    /// The first offset that the group may not read yet.
    pub(super) fn end(&self) -> i64 {
        self.view.bound(self.up_to).0
    }

    /// Loads a share partition's state. If it has no start offset yet, chooses and stores one.
    pub(super) async fn load(self, shards: Shards, key: ShareKey) -> ShareResult {
        let leader_epoch = self.serving.leader_epoch.0;
        let latest = self.view.high_watermark();
        let epoch_starts = self.epoch_starts(&shards.host, &key);
        if self.view.serving() != self.serving {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let read = ShareOperation::Read { leader_epoch, epoch_starts };
        let mut state = share_states::call(&shards, &key, read).await?;
        state.leader_epoch = leader_epoch;
        if state.start_offset < 0 {
            state.start_offset = self.first_offset(&shards.host, &key.group, latest).await?.0;
            share_states::call(&shards, &key, ShareOperation::Write(state.clone())).await?;
        }
        Ok(state)
    }

    /// The log's latest leader epochs, by which the coordinator detects a truncation.
    fn epoch_starts(&self, host: &Host, key: &ShareKey) -> Vec<EpochStart> {
        let epochs = self.view.epochs_from(Offset::ZERO);
        let mut starts: Vec<_> = epochs
            .iter()
            .skip(epochs.len().saturating_sub(EPOCHS_MAX))
            .map(|entry| EpochStart { epoch: entry.epoch.0, start_offset: entry.start.0 })
            .collect();
        let id = key.id();
        let is_mirroring = matches!(
            host.image().mirror_of(id.topic_id, id.partition),
            Some(MirrorRole::Mirroring { desired, .. }) if desired != MirrorDesired::Stopped
        );
        // New records will take the offsets past the log's end, so any delivery state for these
        // offsets is invalid. A mirror is the exception: it copies the same records from its
        // source again, so their state stays valid.
        if !is_mirroring {
            starts.push(EpochStart {
                epoch: self.serving.leader_epoch.0,
                start_offset: self.view.log_end().0,
            });
        }
        starts
    }

    /// The offset at which a group begins, according to its `share.auto.offset.reset`.
    async fn first_offset(
        &self,
        host: &Host,
        group: &str,
        latest: Offset,
    ) -> Result<Offset, ErrorCode> {
        let position = settings_of(host, group).offset_reset;
        if position == StartPosition::Earliest {
            return Ok(self.view.log_start());
        }
        let Some(time) = position.timestamp_ms(host.clock.wall_time().0) else {
            return Ok(latest);
        };
        let bytes_max = ordinary_decoder_bytes(host.memory);
        let lookup = read_cached_first(&self.view, move |view, mode| {
            view.start_for_timestamp(TimestampMs(time), ReadUpTo::HighWatermark, mode, bytes_max)
        });
        let found = lookup.await.map_err(|error| error.error_code())?;
        Ok(found.unwrap_or(latest))
    }

    /// Reads batches, and acquires records from them. `record_bytes` keeps the average size of a
    /// record between calls, so that a call reads little more than it acquires.
    pub(super) async fn acquire(
        &self,
        machine: &mut SharePartition,
        member: &Arc<str>,
        limits: ReadLimits,
        record_bytes: &mut usize,
    ) -> Result<Acquisition, storage::Error> {
        let ReadLimits { demand, bytes_min, bytes_max, is_first, account } = limits;
        let end = self.end();
        let up_to = self.up_to;
        let Some(from) = machine.next_offset().filter(|next| *next < end) else {
            return Ok(Acquisition::default());
        };
        let estimated_bytes =
            record_bytes.saturating_mul(usize::try_from(demand.records).unwrap_or(0));
        let bytes_max = estimated_bytes.saturating_add(READ_BYTES_MIN).min(bytes_max);
        let read = FetchRead { from: Offset(from), up_to, bytes_max, is_first };
        let Some(read) = read.run_charged(&self.view, account, ROOM_WAIT_MAX).await? else {
            return Ok(Acquisition::default());
        };
        let should_wait_for_more = read.bytes.len() < bytes_min
            && read.next_offset.0 >= end
            && end - from < demand.records;
        if should_wait_for_more || self.view.serving() != self.serving {
            return Ok(Acquisition::default());
        }
        let headers: Vec<_> = protocol::batch::split(read.bytes.clone())
            .map_while(|batch| Some(batch.ok()?.header))
            .collect();
        let batches: Vec<_> = headers.iter().map(|header| log_batch(header, &read)).collect();
        let ranges = machine.acquire(member, demand, &batches);
        let Some(sent_bytes) = byte_range(&headers, &ranges) else {
            return Ok(Acquisition::default());
        };
        let records: usize =
            headers.iter().map(|header| usize::try_from(header.record_count).unwrap_or(0)).sum();
        *record_bytes = read.bytes.len().div_ceil(records.max(1));
        Ok(Acquisition { batches: read.bytes.slice(sent_bytes), ranges })
    }
}

fn log_batch(header: &BatchHeader, read: &ReadBatches) -> LogBatch {
    LogBatch {
        offsets: header.base_offset.0..header.next_offset().0,
        is_deliverable: header.record_count > 0
            && !header.is_control()
            && !is_aborted(header, read),
    }
}

fn is_aborted(header: &BatchHeader, read: &ReadBatches) -> bool {
    header.is_transactional()
        && read.aborted.iter().any(|transaction| {
            transaction.producer_id == header.producer_id
                && (transaction.first_offset..transaction.last_offset)
                    .contains(&header.base_offset)
        })
}

/// The bytes from the first to the last batch with acquired records; `None` if there are none.
fn byte_range(headers: &[BatchHeader], acquired: &[AcquiredRecords]) -> Option<Range<usize>> {
    let first_offset = acquired.first()?.first_offset;
    let last_offset = acquired.last()?.last_offset;
    let mut bytes = 0..0;
    for header in headers {
        if header.last_offset().0 < first_offset {
            bytes.start += header.size_in_bytes();
        }
        if header.base_offset.0 <= last_offset {
            bytes.end += header.size_in_bytes();
        }
    }
    Some(bytes)
}
