//! Finds the topics that were created on the standby after a failover, and attaches them to the
//! mirror. From then on, they are treated like topics that the source has lost. Also finds
//! the topics that are new at the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::admin::offsets::topic_names;
use client::admin::topics::{TopicDescription, find};
use client::admin::{Admin, TIMEOUT};
use client::wait::Wait;
use client::{Error, Result};
use mirror::MirroringState;
use mirror::patterns::PatternSet;
use operations::admin::MirrorAdmin;
use operations::rows::PartitionRow;
use operations::stop::INCLUDE;

use crate::backfill::staying_topics::changed_since;
use crate::requests::checkpoints;
use crate::settings::{EXCLUDE, StoredSettings};

/// Polling interval until the brokers describe the attached topics.
const PAUSE: Duration = Duration::from_millis(100);

/// The topics that were never mirrored, and were created or written since the failover.
#[derive(Debug, Default)]
pub struct NewTopics {
    /// The topics that go to the source, each with whether an earlier run has attached it.
    pub returning: BTreeMap<String, bool>,
    /// Topics that the mirror's patterns or the operator's selection do not match. They may belong
    /// to other applications.
    pub unmatched: Vec<String>,
}

impl NewTopics {
    /// Finds the topics. `stopped` has the mirror's stopped partitions that it does not exclude.
    /// Topics that are left behind count too, because they tell when the failover was.
    pub(crate) async fn find(
        admin: &MirrorAdmin,
        settings: &StoredSettings,
        stopped: &[PartitionRow],
        left_behind: &[String],
        taken_along: &[String],
    ) -> Result<NewTopics> {
        let mut found = NewTopics::default();
        if stopped.is_empty() {
            return Ok(found);
        }
        for rows in stopped.chunk_by(|a, b| a.topic == b.topic) {
            if rows.iter().all(is_only_attached) && !left_behind.contains(&rows[0].topic) {
                found.returning.insert(rows[0].topic.clone(), true);
            }
        }
        let standby = admin.patient();
        let mut topics = standby.all_topics().await?;
        if let Some(unknown) = taken_along.iter().find(|name| find(&topics, name).is_none()) {
            return Err(Error::Failed(format!("the standby has no topic {unknown}")));
        }
        let mirrored: BTreeSet<_> =
            admin.describe(None).await?.into_iter().map(|row| row.topic).collect();
        topics.retain(|topic| {
            !topic.is_internal
                && !mirrored.contains(&topic.name)
                && !left_behind.contains(&topic.name)
        });
        let stop_times = stopped.iter().filter_map(|row| row.stop.failover.time_ms);
        let changed = topic_names(&Box::pin(changed_since(&standby, &topics, stop_times)).await?);
        let mut patterns = settings.list(INCLUDE);
        patterns.extend_from_slice(&stopped[0].mirror_status.stopped_patterns);
        let included = PatternSet::new(&patterns)?;
        let excluded = PatternSet::new(&settings.exclusions())?;
        for TopicDescription { name, .. } in topics {
            let is_named = taken_along.contains(&name);
            if excluded.matches(&name) && is_named {
                return Err(Error::Failed(format!("{EXCLUDE} excludes the topic {name}")));
            }
            if excluded.matches(&name) || !(is_named || changed.contains(&name)) {
                continue;
            }
            if is_named || included.matches(&name) {
                found.returning.insert(name, false);
            } else {
                found.unmatched.push(name);
            }
        }
        Ok(found)
    }

    /// Leaves out the topics that the operator has not selected.
    pub(super) fn restrict(&mut self, is_selected: impl Fn(&String) -> bool) {
        self.unmatched.extend(self.names().into_iter().filter(|name| !is_selected(name)));
        self.returning.retain(|name, _| is_selected(name));
    }

    /// The names of the returning topics.
    pub fn names(&self) -> Vec<String> {
        self.returning.keys().cloned().collect()
    }

    /// Makes the returning topics stopped topics of the mirror.
    pub(super) async fn attach(&self, admin: &MirrorAdmin, mirror: &str) -> Result<()> {
        for (name, _) in self.returning.iter().filter(|(_, is_attached)| !**is_attached) {
            checkpoints::attach(admin, mirror, name).await?;
        }
        let mut awaited = self.names();
        let wait = Wait::new(TIMEOUT, PAUSE);
        while let Some(name) = awaited.first() {
            if !wait.pause().await {
                return Err(Error::Failed(format!("topic {name} has not joined the mirror")));
            }
            let rows = admin.describe(Some(mirror)).await?;
            awaited.retain(|name| !rows.iter().any(|row| row.topic == *name));
        }
        Ok(())
    }
}

/// The topics that the mirror selects at the source, and has never copied. They were created
/// there just before the failover, or after it.
pub(super) async fn only_at_source(
    admin: &MirrorAdmin,
    source: &Admin,
    mirror: &str,
    stopped: &[PartitionRow],
) -> Result<Vec<String>> {
    let Some(status) = stopped.first().map(|row| &row.mirror_status) else {
        return Ok(Vec::new());
    };
    let settings = StoredSettings::of(admin, mirror).await?;
    let mut patterns = settings.list(INCLUDE);
    patterns.extend_from_slice(&status.stopped_patterns);
    let included = PatternSet::new(&patterns)?;
    let excluded = PatternSet::new(&settings.exclusions())?;
    let on_standby = admin.patient().all_topics().await?;

    let mut topics = source.all_topics().await?;
    topics.retain(|TopicDescription { name, is_internal, .. }| {
        !*is_internal
            && included.matches(name)
            && !excluded.matches(name)
            && find(&on_standby, name).is_none()
            && !status.deleted_copies.contains(name)
    });
    Ok(topics.into_iter().map(|topic| topic.name).collect())
}

/// Whether the partition is stopped without ever having been mirrored or backfilled.
pub(super) fn is_only_attached(row: &PartitionRow) -> bool {
    row.is(MirroringState::Stopped)
        && row.stop.failover.time_ms.is_none()
        && row.backfill.is_none()
}
