//! Queries where logs start or end, for callers that cannot do without any partition.

use std::collections::BTreeMap;

use client::admin::offsets::OffsetSpec;
use client::admin::{Admin, RETRY_PAUSE, TIMEOUT};
use client::stall::StallTimer;
use protocol::ids::TopicPartition;

use crate::backfill::error::{Error, Result};
use crate::backfill::offsets::LogOffset;

/// Returns an offset for every one of the partitions, once they all have leaders.
pub async fn log_offsets<const ON_STANDBY: bool>(
    admin: &Admin,
    ids: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, LogOffset<ON_STANDBY>>> {
    let mut timer = StallTimer::new(TIMEOUT);
    loop {
        let found = Box::pin(admin.offsets(ids, spec)).await?;
        match ids.iter().find(|id| !found.contains_key(id)) {
            None => {
                return Ok(found.into_iter().map(|(id, at)| (id, LogOffset::new(at))).collect());
            }
            Some(id) if timer.is_over(ids.len().saturating_sub(found.len())) => {
                return Err(Error::NoLeader(id.clone()));
            }
            Some(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
