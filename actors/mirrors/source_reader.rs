//! Reads a partition's log at a mirror's source, for the comparison of its keys. It follows the
//! source's leader, and is as slow as the copy if that is throttled.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use mirror::problem::Problem;
use protocol::ids::{LeaderEpoch, Offset};

use super::MirrorHandle;
use super::source::CallError;
use super::source::partition_log::SourcePartitionLog;
use super::throttled::is_throttled;
use crate::host::Host;
use crate::partition::mirror::services::{LogReader, SourcePartition};

/// Timeout for finding the source's leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// A partition's log at whichever broker leads it.
pub(super) struct SourceReader {
    pub(super) host: Arc<Host>,
    pub(super) mirror: MirrorHandle,
    pub(super) partition: SourcePartition,
    /// The leader that has served the last request.
    pub(super) log: Option<SourcePartitionLog>,
    /// The broker that has last reported the log's end, and its leader epoch.
    pub(super) leader: Option<(i32, LeaderEpoch)>,
}

impl SourceReader {
    /// The caller puts the log back if its request succeeds.
    async fn take_log(&mut self) -> Result<SourcePartitionLog, Problem> {
        if let Some(log) = self.log.take() {
            return Ok(log);
        }

        let found = self.mirror.source_log(self.partition.clone(), LEADER_TIMEOUT).await;
        found.map_err(|error| error.problem())
    }

    /// How long this many bytes take at the throttled rate.
    fn throttle_time(&self, bytes: usize) -> Duration {
        if !is_throttled(&self.host, &self.mirror.shared().name, &self.partition) {
            return Duration::ZERO;
        }

        let rate = self.host.settings().broker().mirror_throttled_rate.max(1);
        Duration::from_millis(bytes as u64 * 1_000 / rate)
    }
}

impl LogReader for SourceReader {
    fn offsets(&mut self) -> BoxFuture<'_, Result<Range<Offset>, Problem>> {
        Box::pin(async move {
            let log = self.take_log().await?;
            let start = log.start().await.map_err(problem_of)?;
            let (end, epoch) = log.end_with_epoch().await.map_err(problem_of)?;
            let leader = (log.leader, epoch);
            self.log = Some(log);

            // A new leader's end may lie below the records for which the old one has compacted.
            if self.leader.replace(leader).is_some_and(|previous| previous != leader) {
                return Err(Problem::other("the source's leader has changed"));
            }
            Ok(start..end)
        })
    }

    fn stable_end(&mut self, offset: Offset) -> BoxFuture<'_, Result<Offset, Problem>> {
        Box::pin(async move {
            let log = self.take_log().await?;
            let end = log.stable_end(offset).await.map_err(problem_of)?;

            self.log = Some(log);
            end.ok_or_else(|| Problem::other("the source's log start has moved"))
        })
    }

    fn read(&mut self, offset: Offset) -> BoxFuture<'_, Result<(Bytes, Offset), Problem>> {
        Box::pin(async move {
            let log = self.take_log().await?;
            let data = log.read_chunk(offset).await.map_err(problem_of)?.unwrap_or_default();
            self.log = Some(log);
            if data.may_keep_deleted_keys {
                return Err(Problem::other("the source is a copy, and is not repaired yet"));
            }

            let batches = data.records.unwrap_or_default();
            let pause = self.throttle_time(batches.len());
            tokio::time::sleep(pause).await;
            Ok((batches, Offset(data.high_watermark)))
        })
    }
}

fn problem_of(failure: CallError) -> Problem {
    match failure {
        CallError::Source(error) => error.problem(),
        CallError::Link(reason) => Problem::other(reason),
    }
}
