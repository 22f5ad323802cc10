//! The log as a share partition reads it: where a group begins, and which batches it gets.

use std::sync::Arc;

use bytes::Bytes;
use config::{ShareSettings, StartPosition};
use coordinator::shares::{Demand, LogBatch, Operation, ShareKey, SharePartition, ShareResult};
use protocol::batch::BatchHeader;
use protocol::ids::{Offset, TimestampMs};
use protocol::messages::share_fetch_response::AcquiredRecords;
use raft::{MirrorDesired, MirrorRole, ResourceKind};
use storage::{ReadUpTo, ReadView, Serving, ServingRole};

use crate::coordinators::{Shards, share_states};
use crate::host::Host;
use crate::limits::admission::with_grant;
use crate::partition::reads::read_cached_first;
use crate::partition::{PartitionShared, Partitions};

/// How many of the log's latest epochs the coordinator compares with the stored one.
const EPOCHS_MAX: usize = 1_000;

/// Added to the estimated size of a read, in case it is too low.
const READ_BYTES_MIN: usize = 16 * 1024;

/// The settings in force for a share group.
pub(crate) fn settings_of(host: &Host, group: &str) -> ShareSettings {
    host.config.groups.share.settings_of(host.image().configs.settings(ResourceKind::Group, group))
}

/// How much a fetch takes from one partition.
#[derive(Clone)]
pub(crate) struct ReadLimits {
    pub demand: Demand,
    /// With fewer bytes at the end of the log, nothing is acquired yet.
    pub bytes_min: usize,
    pub bytes_max: usize,
    /// The response is still empty: its first batch may be of any size.
    pub is_first: bool,
    /// Pays for the records until they are sent.
    pub account: net::Account,
}

/// A log that this node leads.
#[derive(Clone)]
pub(super) struct Log {
    pub(super) shared: Arc<PartitionShared>,
    pub(super) view: Arc<ReadView>,
    pub(super) serving: Serving,
    pub(super) up_to: ReadUpTo,
}

impl Log {
    pub(super) fn find(
        partitions: &Partitions,
        key: &ShareKey,
        settings: &ShareSettings,
    ) -> Option<Log> {
        let shared = Arc::clone(partitions.get(&key.id())?.shared());
        let view = shared.view().filter(|_| !shared.is_truncating())?;
        let serving = view.serving();
        let up_to =
            if settings.reads_committed { ReadUpTo::LastStable } else { ReadUpTo::HighWatermark };
        (serving.role == ServingRole::Leader).then_some(Log { shared, view, serving, up_to })
    }

    /// Where the group's reads end.
    pub(super) fn end(&self) -> i64 {
        self.view.bound(self.up_to).0
    }

    /// Loads a share partition's state. The first leader also chooses and stores its start.
    pub(super) async fn load(self, shards: Shards, key: ShareKey) -> ShareResult {
        let (Log { view, serving, .. }, host) = (self, &shards.host);
        let (leader_epoch, latest) = (serving.leader_epoch.0, view.high_watermark());
        let epochs = view.epochs_from(Offset::ZERO);
        let epochs = epochs.iter().skip(epochs.len().saturating_sub(EPOCHS_MAX));
        let epochs = epochs.map(|it| (it.epoch.0, it.start.0));
        // What a mirror's log lacks comes back from the source, unless it is being stopped.
        let (image, id) = (host.image(), key.id());
        let is_copy = matches!(
            image.mirror_of(id.topic_id, id.partition),
            Some(MirrorRole::Mirroring { desired, .. }) if desired != MirrorDesired::Stopped
        );
        let own = (!is_copy).then(|| (leader_epoch, view.log_end().0));
        let epoch_starts = epochs.chain(own).collect();
        if view.serving() != serving {
            return Err(protocol::error_code::ErrorCode::NotLeaderOrFollower);
        }
        let read = Operation::Read { leader_epoch, epoch_starts };
        let mut state = share_states::call(&shards, &key, read).await?;
        state.leader_epoch = leader_epoch;
        if state.start_offset < 0 {
            let position = settings_of(host, &key.group).offset_reset;
            state.start_offset = match position.timestamp_ms(host.clock.wall_time().0) {
                None if position == StartPosition::Earliest => view.log_start().0,
                None => latest.0,
                Some(time) => {
                    let found = read_cached_first(&view, move |view, mode| {
                        view.offset_for_timestamp(TimestampMs(time), ReadUpTo::HighWatermark, mode)
                    });
                    found
                        .await
                        .map_err(|error| error.error_code())?
                        .map_or(latest, |it| it.offset)
                        .0
                }
            };
            share_states::call(&shards, &key, Operation::Write(state.clone())).await?;
        }
        Ok(state)
    }

    /// Reads batches, and acquires records of them. `record_bytes` is the average size in the last
    /// read, so that this one reads little more than it acquires.
    pub(super) async fn acquire(
        &self,
        machine: &mut SharePartition,
        member: &Arc<str>,
        limits: ReadLimits,
        record_bytes: &mut usize,
    ) -> Result<(Bytes, Vec<AcquiredRecords>), storage::Error> {
        let ReadLimits { demand, bytes_min, bytes_max, is_first, account } = limits;
        let (end, up_to) = (self.end(), self.up_to);
        let Some(from) = machine.next_offset().filter(|next| *next < end) else {
            return Ok(Default::default());
        };
        let wanted = record_bytes.saturating_mul(usize::try_from(demand.records).unwrap_or(0));
        let mut loan = account.take_some(wanted.saturating_add(READ_BYTES_MIN).min(bytes_max));
        let bytes = loan.amount();
        let read =
            move |view: &ReadView, mode| view.read(Offset(from), bytes, up_to, is_first, mode);
        let read = read_cached_first(&self.view, read).await?;
        let is_little = read.bytes.len() < bytes_min
            && read.next_offset.0 >= end
            && end - from < demand.records;
        if is_little || self.view.serving() != self.serving {
            return Ok(Default::default());
        }
        let headers = Vec::from_iter(
            protocol::batch::split(read.bytes.clone()).map_while(|it| Some(it.ok()?.header)),
        );
        let is_aborted = |batch: &BatchHeader| {
            let mut aborted = read.aborted.iter().filter(|it| it.producer_id == batch.producer_id);
            batch.is_transactional()
                && aborted.any(|it| (it.first_offset..it.last_offset).contains(&batch.base_offset))
        };
        let batches = Vec::from_iter(headers.iter().map(|it| LogBatch {
            offsets: it.base_offset.0..it.next_offset().0,
            is_deliverable: it.record_count > 0 && !it.is_control() && !is_aborted(it),
        }));
        let acquired = machine.acquire(member, demand, &batches);
        let Some((first, last)) = acquired.first().zip(acquired.last()) else {
            return Ok(Default::default());
        };
        let (mut sent, mut records) = (0..0, 0);
        for it in &headers {
            records += usize::try_from(it.record_count).unwrap_or(0);
            sent.start +=
                if it.last_offset().0 < first.first_offset { it.size_in_bytes() } else { 0 };
            sent.end += if it.base_offset.0 <= last.last_offset { it.size_in_bytes() } else { 0 };
        }
        *record_bytes = read.bytes.len().div_ceil(records.max(1));
        loan.set(read.bytes.len());
        Ok((with_grant(read.bytes.slice(sent), loan), acquired))
    }
}
