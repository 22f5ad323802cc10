//! Observes the failover: a client for each partition keeps trying to write to the standby, and
//! measures how long a user would have waited.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use client::topic::Topic;
use client::wait::Wait;
use futures_util::future::try_join_all;
use operations::rows::PartitionRow;
use protocol::batch::BatchBuilder;
use protocol::error_code::ErrorCode;
use tools::now;

use super::load::VALUE_BYTES;
use super::watch::Watch;
use crate::workload::{Entry, Writer};

/// How long writes may be refused after the command has begun.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between attempts to write.
const PAUSE: Duration = Duration::from_millis(10);
/// The number of the first record after the failover, above all that the load has used.
const FIRST_NUMBER: u64 = 1 << 62;

/// The result of the failover.
#[derive(Debug)]
pub struct Failover {
    /// From the start of the command until every partition had accepted a write.
    pub all_writable: Duration,
    /// The accepted writes, by partition.
    pub written: BTreeMap<i32, Entry>,
    /// The mirror's rows once every partition was STOPPED.
    pub rows: Vec<PartitionRow>,
}

impl Failover {
    /// The last mirrored offset of each partition, as the standby reports it.
    pub fn last_mirrored(&self) -> BTreeMap<i32, i64> {
        self.rows.iter().map(|row| (row.partition, row.stop.mirrored_end() - 1)).collect()
    }
}

/// Runs the `command` that fails over, and writes to `standby` as soon as it may.
///
/// # Errors
/// The command fails, or a partition does not become writable in time.
pub async fn observe(
    command: impl Future<Output = Result<()>>,
    standby: &Topic,
    watch: &Watch<'_>,
) -> Result<Failover> {
    let started = Instant::now();
    let write = |partition| first_write(Writer::new(standby, partition, VALUE_BYTES), started);
    let writers = try_join_all(standby.partitions().into_iter().map(write));
    let ((), writes) = tokio::try_join!(command, writers)?;
    let mut all_writable = Duration::ZERO;
    let mut written = BTreeMap::new();
    for (partition, entry, after) in writes {
        all_writable = all_writable.max(after);
        written.insert(partition, entry);
    }
    let rows = watch.until_stopped().await?;
    Ok(Failover { all_writable, written, rows })
}

/// Checks that the standby refuses writes as it must for a mirror topic.
///
/// # Errors
/// A write is accepted, or refused for another reason.
pub async fn read_only(standby: &Topic) -> Result<()> {
    for partition in standby.partitions() {
        let batch = BatchBuilder::new().record(now(), None, Some(b"not allowed")).build();
        match standby.write(partition, batch).await {
            Err(error) if error.code() == Some(ErrorCode::PolicyViolation) => {}
            Err(refusal) => bail!("partition {partition} refused with {refusal}"),
            Ok(offset) => bail!("partition {partition} accepted a write at offset {offset}"),
        }
    }
    Ok(())
}

/// Returns the partition, the accepted record, and how long after `started` that was.
async fn first_write(mut writer: Writer, started: Instant) -> Result<(i32, Entry, Duration)> {
    writer.history.sent = FIRST_NUMBER;
    let (partition, batch) = (writer.partition, writer.next_batch(BatchBuilder::new(), 1));
    let wait = Wait::new(WRITE_TIMEOUT, PAUSE);
    while let Err(error) = writer.send(&batch).await {
        if error.code().is_some_and(ErrorCode::is_retriable) {
            writer.topic.refresh().await;
        }
        ensure!(wait.pause().await, "partition {partition} still refuses writes: {error}");
    }
    Ok((partition, writer.history.acknowledged[0], started.elapsed()))
}
