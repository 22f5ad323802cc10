//! Polls the mirror's description and shows its progress: while the lag falls to zero,
//! under steady load, and until it has stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use client::mirrors::admin::MirrorAdmin;
use client::mirrors::rows::PartitionRow;
use mirror::MirroringState;
use tools::progress::Progress;
use tools::say;
use wording::text::thousands;

/// Time limit for the copy to catch up.
const CATCH_UP_DEADLINE: Duration = Duration::from_secs(60);
/// Polling interval.
const PERIOD: Duration = Duration::from_millis(50);
/// Interval between lines of progress.
const LINE_PERIOD: Duration = Duration::from_millis(500);

/// A mirrored topic, seen from the standby.
pub struct Watch<'a> {
    admin: &'a MirrorAdmin,
    mirror: &'a str,
    topic: &'a str,
    partitions: usize,
}

/// How the copy caught up.
#[derive(Clone, Copy, Debug, Default)]
pub struct CaughtUp {
    /// Records copied by the time every partition had reached zero lag.
    pub records: i64,
    /// How long that took, from the first poll.
    pub took: Duration,
    /// The largest lag seen, in records.
    pub lag_max: i64,
}

/// How the copy kept up with a steady load.
#[derive(Clone, Debug, Default)]
pub struct KeptUp {
    /// The largest lag seen, in records.
    pub lag_max: i64,
    /// The lag at the last poll, in records.
    pub lag: i64,
    /// The end offset of each partition's copy at the last poll.
    pub ends: BTreeMap<i32, i64>,
}

impl<'a> Watch<'a> {
    /// Watches a topic that has this number of partitions.
    pub fn new(
        admin: &'a MirrorAdmin,
        mirror: &'a str,
        topic: &'a str,
        partitions: usize,
    ) -> Watch<'a> {
        Watch { admin, mirror, topic, partitions }
    }

    /// Polls until every partition has reached zero lag.
    ///
    /// # Errors
    /// A partition failed, or it takes longer than a minute.
    pub async fn until_caught_up(&self) -> Result<CaughtUp> {
        let began = Instant::now();
        let mut progress = Progress::new("copied", LINE_PERIOD, say);
        let (mut caught_up, mut lag_max) = (BTreeSet::new(), 0);
        let is_over = |rows: &[PartitionRow]| {
            let lag = lag_of(check_not_failed(rows)?);
            lag_max = lag_max.max(lag.unwrap_or(0));
            show(&mut progress, lag, lag_max, rows);
            let level =
                rows.iter().filter(|row| row.is(MirroringState::Mirroring) && row.lag == 0);
            caught_up.extend(level.map(|row| row.partition));
            Ok(caught_up.len() == self.partitions)
        };
        let rows =
            self.until("the copy did not catch up within", CATCH_UP_DEADLINE, is_over).await?;
        progress.finish();
        let records = rows.iter().map(|row| row.destination_offset.max(0)).sum();
        Ok(CaughtUp { records, took: began.elapsed(), lag_max })
    }

    /// Polls for `span`, under steady load.
    ///
    /// # Errors
    /// A partition leaves MIRRORING.
    pub async fn steady(&self, span: Duration) -> Result<KeptUp> {
        let began = Instant::now();
        let mut kept = KeptUp::default();
        let mut next_line = LINE_PERIOD;
        while began.elapsed() < span {
            let rows = self.rows().await?;
            check_not_failed(&rows)?;
            if let Some(row) = rows.iter().find(|row| !row.is(MirroringState::Mirroring)) {
                bail!("partition {} left MIRRORING: {}", row.partition, summary(&rows));
            }
            kept.lag = lag_of(&rows).unwrap_or(kept.lag);
            kept.lag_max = kept.lag_max.max(kept.lag);
            kept.ends = rows.iter().map(|row| (row.partition, row.destination_offset)).collect();
            if began.elapsed() >= next_line {
                next_line += LINE_PERIOD;
                say(&format!("  lag {} records\n", thousands(kept.lag)));
            }
            tokio::time::sleep(PERIOD).await;
        }
        Ok(kept)
    }

    /// Polls until every partition is MIRRORING, and its copy has grown since this call.
    ///
    /// # Errors
    /// A partition failed, or not within `deadline`.
    pub async fn until_copying(&self, deadline: Duration) -> Result<()> {
        let mut first_ends: BTreeMap<i32, i64> = BTreeMap::new();
        let is_over = |rows: &[PartitionRow]| {
            let growing = check_not_failed(rows)?.iter().filter(|row| {
                let end = row.destination_offset;
                row.is(MirroringState::Mirroring)
                    && end >= 0
                    && end > *first_ends.entry(row.partition).or_insert(end)
            });
            Ok(growing.count() == self.partitions)
        };
        self.until("mirroring did not go on within", deadline, is_over).await.map(drop)
    }

    /// Polls until every partition is STOPPED, and returns the rows.
    ///
    /// # Errors
    /// Not within `deadline`.
    pub async fn until_stopped(&self, deadline: Duration) -> Result<Vec<PartitionRow>> {
        let is_stopped = |row: &PartitionRow| row.is(MirroringState::Stopped);
        let is_over = |rows: &[PartitionRow]| {
            Ok(rows.len() == self.partitions && rows.iter().all(is_stopped))
        };
        self.until("not all partitions are STOPPED after", deadline, is_over).await
    }

    /// `failure` begins the error message, and ends in a preposition for the deadline.
    async fn until(
        &self,
        failure: &str,
        deadline: Duration,
        mut is_over: impl FnMut(&[PartitionRow]) -> Result<bool>,
    ) -> Result<Vec<PartitionRow>> {
        let began = Instant::now();
        loop {
            let rows = self.rows().await?;
            if is_over(&rows)? {
                return Ok(rows);
            }
            ensure!(began.elapsed() <= deadline, "{failure} {deadline:?}: {}", summary(&rows));
            tokio::time::sleep(PERIOD).await;
        }
    }

    async fn rows(&self) -> Result<Vec<PartitionRow>> {
        let mut rows = self.admin.describe(Some(self.mirror)).await?;
        rows.retain(|row| row.topic == self.topic);
        Ok(rows)
    }
}

fn check_not_failed(rows: &[PartitionRow]) -> Result<&[PartitionRow]> {
    let Some(row) = rows.iter().find(|row| row.is(MirroringState::Failed)) else {
        return Ok(rows);
    };
    let reason = row.reason.as_deref().unwrap_or("no reason is given");
    bail!("partition {} FAILED: {reason}", row.partition)
}

/// The total lag, once it is known for every partition.
fn lag_of(rows: &[PartitionRow]) -> Option<i64> {
    let known = !rows.is_empty() && rows.iter().all(|row| row.lag >= 0);
    known.then(|| rows.iter().map(|row| row.lag).sum())
}

fn summary(rows: &[PartitionRow]) -> String {
    let row = |row: &PartitionRow| {
        let reason = row.reason.as_deref().map(|reason| format!(" ({reason})"));
        format!("{} {} lag {}{}", row.partition, row.state, row.lag, reason.unwrap_or_default())
    };
    if rows.is_empty() {
        return "the mirror has no partition of the topic".to_owned();
    }
    rows.iter().map(row).collect::<Vec<_>>().join(", ")
}

fn show(progress: &mut Progress, lag: Option<i64>, lag_max: i64, rows: &[PartitionRow]) {
    let copied = thousands(rows.iter().map(|row| row.destination_offset.max(0)).sum::<i64>());
    let text = match lag {
        Some(lag) => format!("lag {} records, {copied} copied", thousands(lag)),
        None => format!("lag unknown yet, {copied} copied"),
    };
    progress.show(lag_max.saturating_sub(lag.unwrap_or(lag_max)), lag_max, &text);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(partition: i32, lag: i64) -> PartitionRow {
        PartitionRow {
            mirror: "m".to_owned(),
            topic: "t".to_owned(),
            partition,
            source_offset: 10,
            destination_offset: 10 - lag,
            lag,
            state: "MIRRORING".to_owned(),
            last_mirror_epoch: 0,
            attempt: 0,
            reason: None,
            last_mirrored_offset: -1,
            records_truncated: 0,
            aborted_producers: Vec::new(),
            lag_ms: -1,
            source_offset_age_ms: -1,
            truncation_offset: -1,
            copy_incomplete: false,
            ..PartitionRow::default()
        }
    }

    #[test]
    fn total_lag_is_known_only_if_every_partitions_lag_is() {
        assert_eq!(lag_of(&[]), None);
        assert_eq!(lag_of(&[row(0, 3), row(1, 4)]), Some(7));
        assert_eq!(lag_of(&[row(0, 3), row(1, -1)]), None);
        assert_eq!(summary(&[row(0, 3)]), "0 MIRRORING lag 3");
    }
}
