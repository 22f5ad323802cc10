//! Finds the topics to which applications write through the standby, and the groups that commit
//! through it. A command that ends the forwarding of those topics would break these applications.

use std::collections::BTreeMap;
use std::time::Duration;

use client::Result;
use operations::admin::MirrorAdmin;

use super::consumers::committing_groups;
use crate::codes::StandbyNotice;

/// A topic is in use for this long after its last write.
const IN_USE_FOR_MS: i64 = 60_000;

/// A new leader knows nothing of earlier writes, so it gets this long to see one.
const OBSERVATION_MIN: Duration = Duration::from_secs(3);

/// The applications whose records or commits the standby forwards.
#[derive(Debug)]
pub struct Writers {
    /// For each topic that its leaders have forwarded a write to, the age of the last one in ms.
    ages: BTreeMap<String, i64>,
    groups: Vec<String>,
}

impl Writers {
    /// Queries the leaders of those topics of a mirror that a change affects.
    pub async fn find(
        admin: &MirrorAdmin,
        mirror: &str,
        is_affected: impl Fn(&str) -> bool,
    ) -> Result<Writers> {
        let describe = async || -> Result<Vec<_>> {
            let rows = admin.describe(Some(mirror)).await?.into_iter();
            let affected = rows.filter(|row| is_affected(&row.topic));
            Ok(affected.filter_map(|row| Some((row.topic, row.forwarding?))).collect())
        };
        let mut partitions = describe().await?;
        let observed =
            partitions.iter().map(|(_, writes)| writes.observed_ms.unsigned_abs()).min();
        let observed = observed.map(Duration::from_millis);
        if let Some(remaining) = observed.and_then(|time| OBSERVATION_MIN.checked_sub(time)) {
            tokio::time::sleep(remaining).await;
            partitions.extend(describe().await?);
        }
        let topics = partitions.iter().map(|(topic, _)| topic.clone()).collect();
        let groups = Box::pin(committing_groups(admin, mirror, &topics)).await?;
        let mut ages = BTreeMap::new();
        for (topic, status) in
            partitions.into_iter().filter(|(_, writes)| writes.last_write_age_ms >= 0)
        {
            let age_ms = ages.entry(topic).or_insert(i64::MAX);
            *age_ms = status.last_write_age_ms.min(*age_ms);
        }
        Ok(Writers { ages, groups })
    }

    /// The reasons to refuse the change, if some topics are in use.
    pub fn refusals(&self) -> Vec<StandbyNotice> {
        let mut refusals = Vec::new();
        if let Some((topics, age_ms)) = self.select(|age_ms| age_ms < IN_USE_FOR_MS) {
            refusals
                .push(StandbyNotice::ApplicationsStillWrite { topics, seconds: age_ms / 1_000 });
        }
        if !self.groups.is_empty() {
            refusals.push(StandbyNotice::GroupsStillCommit { groups: self.groups.clone() });
        }
        refusals
    }

    /// A warning about the other topics, whose producers may merely be idle.
    pub fn warning(&self) -> Option<StandbyNotice> {
        let (topics, age_ms) = self.select(|age_ms| age_ms >= IN_USE_FOR_MS)?;
        Some(StandbyNotice::ApplicationsWroteEarlier { topics, minutes: age_ms / 60_000 })
    }

    /// Some of the topics, with the age of the latest write to them.
    fn select(&self, has_age: fn(i64) -> bool) -> Option<(Vec<String>, i64)> {
        let selected = || self.ages.iter().filter(|(_, age_ms)| has_age(**age_ms));
        let latest = selected().map(|(_, age_ms)| *age_ms).min()?;
        Some((selected().map(|(topic, _)| topic.clone()).collect(), latest))
    }
}
