//! Queries where logs start or end, for callers that cannot do without any partition.

use std::collections::BTreeMap;

use client::admin::offsets::OffsetSpec;
use client::admin::{Admin, RETRY_PAUSE, TIMEOUT};
use client::wait::Wait;
use protocol::ids::TopicPartition;

use crate::backfill::error::Result;
use crate::backfill::offsets::LogOffset;
use crate::codes::FailbackFailure;

/// Returns an offset for every one of the partitions, once they all have leaders.
pub async fn log_offsets<const ON_STANDBY: bool>(
    admin: &Admin,
    ids: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, LogOffset<ON_STANDBY>>> {
    let mut wait = Wait::new(TIMEOUT, RETRY_PAUSE);
    loop {
        let found = Box::pin(admin.offsets(ids, spec)).await?;
        let Some(missing) = ids.iter().find(|id| !found.contains_key(id)) else {
            return Ok(found.into_iter().map(|(id, at)| (id, LogOffset::new(at))).collect());
        };
        wait.note_left(ids.len().saturating_sub(found.len()));
        if !wait.pause().await {
            let (topic, partition) = (missing.topic.to_string(), missing.partition.0);
            return Err(FailbackFailure::NoLeader { topic, partition }.into());
        }
    }
}
