//! Finds out how far a failback has come, and what its next step needs.

use std::collections::BTreeSet;
use std::time::Duration;

use mirror::MirroringState;
use mirror::bootstrap::BootstrapTarget;
use mirror::patterns::PatternSet;
use mirror::push_back::PushPhase;
use mirror::removal::START_REFUSED_ADVICE;
use tokio::time::Instant;

use super::new_topics::{NewTopics, is_only_attached};
use super::settings::{EXCLUDE, StoredSettings, exact_pattern};
use crate::Result;
use crate::admin::{Admin, TIMEOUT};
use crate::mirrors::admin::{MirrorAdmin, TopicPreview};
use crate::mirrors::export::is_blocked;
use crate::mirrors::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use crate::mirrors::rows::PartitionRow;
use crate::mirrors::start::needs_consent;

/// How long to wait for partitions that are comparing their logs, and how often to look.
const COMPARISON_PATIENCE: Duration = Duration::from_secs(10);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// The stopped topics of a standby, on their way back to the source.
#[derive(Debug)]
pub struct Failback {
    pub mirror: String,
    /// What the last step starts: the stopped topics and those whose start was interrupted, by
    /// name, and the patterns that the failover has removed.
    pub topics: TopicSelector,
    /// The stopped topics that exist on both clusters.
    pub stopped_topics: Vec<String>,
    /// The topics that exist only on the standby.
    pub new_topics: NewTopics,
    /// The topics that stay on the standby: the mirror excludes them, or the operator does now.
    pub left_behind: Vec<String>,
    /// The running topics that wait for consent to discard records which the source has lost.
    pub blocked_topics: Vec<String>,
    /// Whether a push-back has begun.
    pub has_begun: bool,
    /// Whether the source has all records and the groups' offsets.
    pub is_pushed: bool,
    /// Whether the mirror forwards writes, so that applications stay on the standby.
    pub forwards_writes: bool,
    /// Whether that includes the applications that use transactions.
    pub forwards_transactions: bool,
    /// Whether the last step turns the bootstrap port back to the source.
    pub turns_port: bool,
    /// The stopped topics with partitions that were neither mirrored nor pushed so far.
    grown_topics: BTreeSet<String>,
    /// The topics that the operator leaves behind now, and that the last step excludes.
    newly_excluded: Vec<String>,
}

/// What the operator has decided about single topics.
#[derive(Debug, Default)]
pub struct Choices {
    /// These stay on the standby, and are no longer mirrored.
    pub left_behind: Vec<String>,
    /// These new topics go to the source, although the mirror's patterns do not match them.
    pub taken_along: Vec<String>,
}

impl Failback {
    /// Reads the state of the standby.
    pub async fn find(admin: &MirrorAdmin, mirror: &str, choices: &Choices) -> Result<Failback> {
        let left_behind = &choices.left_behind;
        let settings = StoredSettings::of(admin, mirror).await?;
        let mut rows = Box::pin(compared_rows(admin, mirror)).await?;
        let blocked = rows.iter().filter(|row| is_blocked(row) && !is_restarting(row));
        let blocked_topics = BTreeSet::from_iter(blocked.map(|row| row.topic.clone()));
        let restarting =
            rows.iter().filter(|row| is_restarting(row) && !left_behind.contains(&row.topic));
        let restarting = BTreeSet::from_iter(restarting.map(|row| row.topic.clone()));
        let restarting = &restarting - &blocked_topics;
        let mut ports = rows.iter().flat_map(|row| &row.bootstrap);
        let turns_port = ports.any(|port| port.leads_to == BootstrapTarget::Here);
        rows.retain(PartitionRow::has_left_source);
        let excluded = PatternSet::new(&settings.list(EXCLUDE))?;
        let (staying, mut returning): (Vec<PartitionRow>, Vec<PartitionRow>) = rows
            .into_iter()
            .partition(|row| excluded.matches(&row.topic) || left_behind.contains(&row.topic));
        let finding =
            NewTopics::find(admin, &settings, &returning, left_behind, &choices.taken_along);
        let new_topics = Box::pin(finding).await?;
        returning.retain(|row| !new_topics.returning.contains_key(&row.topic));
        let names =
            |rows: &[PartitionRow]| BTreeSet::from_iter(rows.iter().map(|row| row.topic.clone()));
        let forwards_writes = config::forwards_writes(&settings.readable());
        let unpushed = returning.iter().filter(|row| is_only_attached(row));
        let mut staying = names(&staying);
        staying.extend(left_behind.iter().cloned());
        Ok(Failback {
            mirror: mirror.to_owned(),
            topics: TopicSelector {
                literals: Vec::from_iter(&names(&returning) | &restarting),
                patterns: settings.list(config::STOPPED_PATTERNS),
            },
            stopped_topics: Vec::from_iter(names(&returning)),
            new_topics,
            left_behind: Vec::from_iter(staying),
            has_begun: returning.iter().any(|row| row.push_back.is_some()),
            is_pushed: returning.iter().all(|row| row.push_back == Some(PushPhase::Finished)),
            forwards_writes,
            forwards_transactions: !settings.list(config::TRANSACTIONAL_IDS).is_empty(),
            blocked_topics: Vec::from_iter(blocked_topics),
            turns_port,
            grown_topics: unpushed.map(|row| row.topic.clone()).collect(),
            newly_excluded: left_behind.iter().map(|topic| exact_pattern(topic)).collect(),
        })
    }

    /// Whether the topic can be compared with the source's only once its push has begun.
    pub fn has_new_partitions(&self, topic: &str) -> bool {
        self.grown_topics.contains(topic) || self.new_topics.returning.contains_key(topic)
    }

    /// The topics that are no longer stopped, and so cannot be pushed, but have records that the
    /// source lacks. An application may have written them just before an earlier run's last step.
    pub fn unpushed_topics(&self, previews: &[TopicPreview]) -> Vec<String> {
        let losing = previews.iter().filter(|preview| preview.records_to_truncate > 0);
        let names = losing.map(|preview| preview.outcome.topic.clone());
        names
            .filter(|name| self.topics.literals.contains(name) && !self.is_stopped(name))
            .collect()
    }

    /// The start that makes the cluster a standby again.
    pub fn start_request(&self) -> TopicRequest<'_> {
        TopicRequest {
            exclude: &self.newly_excluded,
            redirect_clients: self.turns_port,
            ..TopicRequest::new(&self.mirror, &self.topics)
        }
    }

    /// Turns the bootstrap port to the source, and returns whether it leads there. A start does so
    /// only if it succeeds for every topic, including those that are new at the source.
    pub async fn ensure_port_is_turned(&self, admin: &MirrorAdmin) -> Result<bool> {
        let leads_to_source = async || -> Result<bool> {
            let port = admin.describe_all(Some(&self.mirror)).await?.ports.remove(&self.mirror);
            Ok(port.is_none_or(|port| port.leads_to != BootstrapTarget::Here))
        };
        if !self.turns_port || leads_to_source().await? {
            return Ok(true);
        }
        let topics = TopicSelector::names(self.topics.literals.clone());
        let request =
            TopicRequest { redirect_clients: true, ..TopicRequest::new(&self.mirror, &topics) };
        let outcomes = admin.start(&request, LocalRecordsPolicy::Keep).await?;
        Ok(outcomes.iter().all(|outcome| outcome.failure.is_none()))
    }

    /// Whether the standby has records or offsets of groups that the source needs, according to
    /// the previews of [`Failback::start_request`]. What is unknown counts as needed. So does
    /// any removal of records, which is safe only once the push-back has ended all writes.
    pub async fn needs_push(
        &self,
        admin: &MirrorAdmin,
        previews: &[TopicPreview],
    ) -> Result<bool> {
        if !self.new_topics.returning.is_empty() {
            return Ok(true);
        }
        if self.is_pushed {
            return Ok(false);
        }
        let has_own_data = |preview: &TopicPreview| {
            preview.records_to_truncate != 0
                || needs_consent(preview)
                || !preview.rewinds.as_ref().is_ok_and(Vec::is_empty)
        };
        let mut returning =
            previews.iter().filter(|preview| self.is_stopped(&preview.outcome.topic));
        if self.has_begun || returning.any(has_own_data) {
            return Ok(true);
        }
        // With forwarding, the groups stay on the standby.
        Ok(!self.forwards_writes && Box::pin(self.has_uncopied_offsets(admin)).await?)
    }

    /// Whether a group has an offset in a partition for which the mirror has never copied one. The
    /// previews do not show such a group, because a start leaves it as it is.
    async fn has_uncopied_offsets(&self, admin: &MirrorAdmin) -> Result<bool> {
        let here = Admin::new(admin.client().clone(), TIMEOUT);
        for listing in here.groups().await? {
            let origins = here.group(&listing.id).of_type(&listing.group_type).origins().await?;
            let mut uncopied = origins.iter().filter(|(_, origin)| origin.copied_offset < 0);
            if uncopied.any(|(id, _)| self.is_stopped(id.topic.as_str())) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_stopped(&self, topic: &str) -> bool {
        self.stopped_topics.binary_search_by(|name| name.as_str().cmp(topic)).is_ok()
    }
}

/// Describes the mirror, once the partitions that an earlier run has started have compared their
/// logs with the source's. Only then is it known whether they need anything more.
async fn compared_rows(admin: &MirrorAdmin, mirror: &str) -> Result<Vec<PartitionRow>> {
    let is_comparing =
        |row: &PartitionRow| row.is(MirroringState::Preparing) && row.failover.time_ms >= 0;
    let deadline = Instant::now() + COMPARISON_PATIENCE;
    loop {
        let rows = admin.describe(Some(mirror)).await?;
        if !rows.iter().any(is_comparing) || Instant::now() > deadline {
            return Ok(rows);
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// Whether the partition was started, and waits for consent to remove its own records. An
/// interruption of the last step leaves it so.
fn is_restarting(row: &PartitionRow) -> bool {
    is_blocked(row) && row.reason.as_ref().is_some_and(|text| text.contains(START_REFUSED_ADVICE))
}
