//! Polls the mirror's description: under steady load, after a kill, and after the failover.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use client::wait::Wait;
use mirror::MirroringState;
use operations::admin::MirrorAdmin;
use operations::count::Count;
use operations::rows::PartitionRow;

/// Time limit for each wait.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between descriptions of the mirror.
const PERIOD: Duration = Duration::from_millis(50);
/// The interval of other polls, which is short enough to time the restart of an actor.
pub const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A mirrored topic, seen from the standby.
pub struct Watch<'a> {
    pub admin: MirrorAdmin,
    pub topic: &'a str,
    /// How many partitions the topic has.
    pub partitions: usize,
}

/// How the copy kept up with a steady load.
#[derive(Clone, Debug, Default)]
pub struct KeptUp {
    /// The largest lag seen, in records.
    pub lag_max: i64,
    /// The end offset of each partition's copy at the last poll.
    pub ends: BTreeMap<i32, i64>,
}

impl Watch<'_> {
    /// Polls for `span`, under steady load.
    ///
    /// # Errors
    /// A partition leaves MIRRORING.
    pub async fn steady(&self, span: Duration) -> Result<KeptUp> {
        let began = Instant::now();
        let mut kept = KeptUp::default();
        while began.elapsed() < span {
            let rows = self.rows().await?;
            check_not_failed(&rows)?;
            if let Some(row) = rows.iter().find(|row| !row.is(MirroringState::Mirroring)) {
                bail!("partition {} left MIRRORING: {}", row.partition, summary(&rows));
            }
            kept.lag_max = kept.lag_max.max(lag_of(&rows).unwrap_or(0));
            let end =
                |row: &PartitionRow| (row.partition, row.destination.end_offset.unwrap_or(0));
            kept.ends = rows.iter().map(end).collect();
            tokio::time::sleep(PERIOD).await;
        }
        Ok(kept)
    }

    /// Polls until every partition is MIRRORING, and its copy has grown since this call.
    ///
    /// # Errors
    /// A partition failed, or it takes too long.
    pub async fn until_copying(&self) -> Result<()> {
        let mut first_ends: BTreeMap<i32, i64> = BTreeMap::new();
        let is_over = |rows: &[PartitionRow]| {
            let growing = check_not_failed(rows)?.iter().filter(|row| {
                let Some(end) = row.destination.end_offset else { return false };
                row.is(MirroringState::Mirroring)
                    && end > *first_ends.entry(row.partition).or_insert(end)
            });
            Ok(growing.count() == self.partitions)
        };
        self.until("mirroring did not go on within", is_over).await.map(drop)
    }

    /// Polls until every partition is STOPPED, and returns the rows.
    ///
    /// # Errors
    /// It takes too long.
    pub async fn until_stopped(&self) -> Result<Vec<PartitionRow>> {
        let is_stopped = |row: &PartitionRow| row.is(MirroringState::Stopped);
        let is_over = |rows: &[PartitionRow]| {
            Ok(rows.len() == self.partitions && rows.iter().all(is_stopped))
        };
        self.until("not all partitions are STOPPED after", is_over).await
    }

    /// `failure` begins the error message, and ends in a preposition for the timeout.
    async fn until(
        &self,
        failure: &str,
        mut is_over: impl FnMut(&[PartitionRow]) -> Result<bool>,
    ) -> Result<Vec<PartitionRow>> {
        let wait = Wait::new(TIMEOUT, PERIOD);
        loop {
            let rows = self.rows().await?;
            if is_over(&rows)? {
                return Ok(rows);
            }
            ensure!(wait.pause().await, "{failure} {TIMEOUT:?}: {}", summary(&rows));
        }
    }

    async fn rows(&self) -> Result<Vec<PartitionRow>> {
        let mut rows = self.admin.describe(Some(super::MIRROR)).await?;
        rows.retain(|row| row.topic == self.topic);
        Ok(rows)
    }
}

fn check_not_failed(rows: &[PartitionRow]) -> Result<&[PartitionRow]> {
    let Some(row) = rows.iter().find(|row| row.is(MirroringState::Failed)) else {
        return Ok(rows);
    };
    let reason = row.reason.as_ref().map_or("no reason is given".into(), ToString::to_string);
    bail!("partition {} FAILED: {reason}", row.partition)
}

/// The total lag, once it is known for every partition.
fn lag_of(rows: &[PartitionRow]) -> Option<i64> {
    if rows.is_empty() { None } else { rows.iter().map(|row| row.lag).sum() }
}

fn summary(rows: &[PartitionRow]) -> String {
    let row = |row: &PartitionRow| {
        let reason = row.reason.as_ref().map(|reason| format!(" ({reason})"));
        let lag = Count::of(row.lag, true);
        format!("{} {} lag {lag}{}", row.partition, row.state, reason.unwrap_or_default())
    };
    if rows.is_empty() {
        return "the mirror has no partition of the topic".to_owned();
    }
    rows.iter().map(row).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(partition: i32, lag: i64) -> PartitionRow {
        operations::rows::row("t", partition, lag)
    }

    #[test]
    fn total_lag_is_known_only_if_every_partitions_lag_is() {
        assert_eq!(lag_of(&[]), None);
        assert_eq!(lag_of(&[row(0, 3), row(1, 4)]), Some(7));
        assert_eq!(lag_of(&[row(0, 3), row(1, -1)]), None);
        assert_eq!(summary(&[row(0, 3)]), "0 MIRRORING lag 3");
    }
}
