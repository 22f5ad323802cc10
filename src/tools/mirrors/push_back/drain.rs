//! `--push-back --drain`: follows new records until the clients here have left, and then makes the
//! topics read-only. A producer that was only idle gets an error, and so loses nothing unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use client::mirrors::problems::some_of;
use mirror::push_back::PushPhase;

use super::groups;
use super::{Drain, PushBack, report, say};

/// Between two rounds, each of which reads the offsets of all groups.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Minimum interval between two lists of what the drain waits for.
const NOTICE_PERIOD: Duration = Duration::from_secs(5);

impl PushBack<'_> {
    /// Returns once the topics are read-only and the source has all their records.
    pub(super) async fn drain(&mut self, drain: Drain) -> Result<()> {
        say("Draining. Stop this cluster's producers and consumers, or cancel with Ctrl-C.");
        let began = Instant::now();
        let (mut last_write, mut shown) = (began, (began, Vec::new()));
        let mut commits = None;
        loop {
            tokio::time::sleep((drain.quiet_period / 5).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            let has_pushed = self.push_all().await?;
            let mut groups = self.find_groups(false).await?;
            groups.retain(|it| !it.is_left_out());
            let earlier = commits.replace(groups::commits(&groups));
            if has_pushed || (earlier.is_some() && earlier != commits) {
                last_write = Instant::now();
            }
            // Notices a takeover even while there is nothing to push.
            self.partitions[0].renew_lease(self.store).await?;
            let is_read_only = self.partitions.iter().all(|it| it.phase.is_read_only());
            let mut active = Vec::new();
            if last_write.elapsed() < drain.quiet_period {
                let period = humantime::format_duration(drain.quiet_period);
                active.push(format!("{period} without a new record or commit"));
            } else {
                active.extend(self.unsettled().await?);
            }
            active.extend(report::blocked_groups(&groups));
            if active.is_empty() && is_read_only {
                return Ok(());
            } else if active.is_empty() {
                say("Making the topics read-only. If this run fails, --stop undoes that.");
                self.enter(PushPhase::ReadOnly).await?;
            } else if began.elapsed() > drain.timeout {
                bail!("--timeout has passed while waiting for {}", active.join("; "));
            } else if active != shown.1 && shown.0.elapsed() >= NOTICE_PERIOD {
                say(&format!("Waiting for:\n- {}", active.join("\n- ")));
                shown = (Instant::now(), active);
            }
        }
    }

    /// Names the partitions whose leader has more than was pushed, or is not in our phase yet.
    pub(super) async fn unsettled(&self) -> Result<Option<String>> {
        let rows = self.here.retry(|| self.store.admin.describe(Some(self.store.mirror))).await?;
        let known = self.partitions.iter().map(|it| ((it.id.topic.as_str(), it.index()), it));
        let known = BTreeMap::from_iter(known);
        let topics: BTreeSet<&str> = known.keys().map(|(topic, _)| *topic).collect();
        let mut names = Vec::new();
        for row in rows.iter().filter(|row| topics.contains(row.topic.as_str())) {
            let name = format!("{}-{}", row.topic, row.partition);
            let Some(it) = known.get(&(row.topic.as_str(), row.partition)) else {
                bail!("{name} was added during this run");
            };
            if (row.destination_offset, row.push_back) != (it.checkpoint.next, Some(it.phase)) {
                names.push(name);
            }
        }
        let names = Vec::from_iter(names.iter().map(String::as_str));
        Ok((!names.is_empty())
            .then(|| format!("writes or open transactions in {}", some_of(&names))))
    }

    pub(super) async fn enter(&mut self, phase: PushPhase) -> Result<()> {
        self.partitions.iter_mut().for_each(|it| it.phase = phase);
        self.store.save(&mut self.partitions).await
    }
}
