//! Queries where logs start or end, for callers that cannot do without any partition.

use protocol::ids::TopicPartition;
use tokio::time::Instant;

use crate::admin::offsets::{OffsetSpec, Offsets};
use crate::admin::{Admin, RETRY_PAUSE, TIMEOUT};
use crate::mirrors::backfill::error::{Error, Result};

/// Returns an offset for every one of the partitions, once they all have leaders.
pub async fn log_offsets(
    admin: &Admin,
    ids: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<Offsets> {
    let began = Instant::now();
    loop {
        let found = Box::pin(admin.offsets(ids, spec)).await?;
        match ids.iter().find(|id| !found.contains_key(id)) {
            None => return Ok(found),
            Some(id) if began.elapsed() > TIMEOUT => return Err(Error::NoLeader(id.clone())),
            Some(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
