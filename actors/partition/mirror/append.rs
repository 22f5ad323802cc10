//! Where a mirrored batch is appended (KIP-1279). The mirror fetcher passes the source's record
//! batches to the destination's leader, which appends them byte for byte: they keep their offsets,
//! leader epochs, producer ids and compression. Its followers replicate them as usual.

use std::sync::Arc;

use bytes::Bytes;
use protocol::ids::{LeaderEpoch, Offset};
use protocol::transaction::TransactionGuard;
use ractor::RpcReplyPort;
use replica::{Event, LeaderEvent, SourceFetch};
use storage::{CompactionReach, Origin};

use crate::error::Error;
use crate::partition::callers::MirrorFetch;
use crate::partition::{FollowerPosition, PartitionMsg, PartitionState, SourceBounds, send};

impl PartitionState {
    /// Passes the source's batches to the engine, which admits them only while the partition is
    /// MIRRORING (`src/broker/replica/leader/admission.rs`).
    pub(in crate::partition) fn on_mirror_append(
        &mut self,
        fetched_for: LeaderEpoch,
        from: Offset,
        batches: Bytes,
        source: SourceBounds,
        reply: RpcReplyPort<Result<FollowerPosition, Error>>,
    ) {
        let SourceBounds { log_start, high_watermark, leader_epoch } = source;
        self.shared.holes.on_source_epoch(leader_epoch);
        let fetcher = MirrorFetch { from, source, reply };
        let fetch = SourceFetch { fetched_for, batches, log_start, high_watermark, fetcher };
        self.step(Event::SourceFetch(fetch));
    }

    /// Appends mirrored batches to the leader's log, with their offsets and bytes untouched.
    pub(in crate::partition) fn append_fetched(
        &self,
        batches: Bytes,
        leader_epoch: LeaderEpoch,
        fetch: MirrorFetch,
    ) {
        let view = Arc::clone(&self.lease.view);
        let log_dir = match self.host.log_dir() {
            Ok(log_dir) => log_dir,
            Err(error) => return fetch.respond(&view, Err(error)),
        };

        let myself = self.myself.clone();
        let shared = Arc::clone(&self.shared);
        let bytes = batches.len() as u64;
        let command = storage::LogAppend {
            batches,
            leader_epoch,
            origin: Origin::Mirror,
            // If the log was truncated meanwhile, these batches would leave a gap.
            log_end: Some(fetch.from),
            now: self.host.clock.wall_time(),
            compacted: vec![fetch.source.compacted()],
            crc_verified: false,
            reset: None,
            guard: TransactionGuard::None,
        };

        log_dir.append(
            &self.lease,
            command,
            Box::new(move |result| {
                if let Ok(appended) = &result {
                    shared.mirror_totals.add_copied(appended, bytes);
                }
                // This comes first, because producers and consumers wait for the high watermark.
                send(&myself, PartitionMsg::Leader(LeaderEvent::LogEndMoved));
                fetch.respond(&view, result.map(drop).map_err(Error::from));
            }),
        );
    }
}

impl SourceBounds {
    /// How far the source's compaction may have read: not above the high watermark.
    pub(super) fn compacted(&self) -> CompactionReach {
        CompactionReach::at_source(self.high_watermark, self.leader_epoch)
    }
}
