//! Finds out how far a failback has come, and what its next step needs.

use std::collections::BTreeSet;

use mirror::bootstrap::BootstrapTarget;
use mirror::patterns::PatternSet;
use mirror::push_back::PushPhase;

use super::settings::{EXCLUDE, StoredSettings};
use crate::Result;
use crate::mirrors::admin::{MirrorAdmin, TopicPreview};
use crate::mirrors::export::is_blocked;
use crate::mirrors::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use crate::mirrors::rows::PartitionRow;
use crate::mirrors::start::needs_consent;

/// The stopped topics of a standby, on their way back to the source.
#[derive(Debug)]
pub struct Failback {
    pub mirror: String,
    /// The stopped topics by name, and the patterns that the failover has removed.
    pub topics: TopicSelector,
    /// The topics that stay on the standby: the mirror excludes them, or the operator does now.
    pub left_behind: Vec<String>,
    /// The topics that are started, but wait for consent to discard records. An interrupted last
    /// step leaves them so.
    pub blocked_topics: Vec<String>,
    /// Whether a push-back has begun.
    pub has_begun: bool,
    /// Whether the source has all records and the groups' offsets.
    pub is_pushed: bool,
    /// Whether the mirror forwards writes, so that applications stay on the standby.
    pub forwards_writes: bool,
    /// Whether the last step turns the bootstrap port back to the source.
    pub turns_port: bool,
    /// The topics that the operator leaves behind now, and that the last step excludes.
    newly_excluded: Vec<String>,
}

impl Failback {
    /// Reads the state of the standby. `left_behind` are the topics that the operator gives up.
    pub async fn find(
        admin: &MirrorAdmin,
        mirror: &str,
        left_behind: &[String],
    ) -> Result<Failback> {
        let settings = StoredSettings::of(admin, mirror).await?;
        let mut rows = admin.describe(Some(mirror)).await?;
        let blocked = rows.iter().filter(|row| is_blocked(row));
        let blocked_topics = BTreeSet::from_iter(blocked.map(|row| row.topic.clone()));
        rows.retain(PartitionRow::has_left_source);
        let excluded = PatternSet::new(&settings.list(EXCLUDE))?;
        let (staying, returning): (Vec<PartitionRow>, Vec<PartitionRow>) = rows
            .into_iter()
            .partition(|row| excluded.matches(&row.topic) || left_behind.contains(&row.topic));
        let names =
            |rows: &[PartitionRow]| BTreeSet::from_iter(rows.iter().map(|row| row.topic.clone()));
        let forwards_writes = config::forwards_writes(&settings.readable());
        let mut ports = returning.iter().flat_map(|row| &row.bootstrap);
        let mut staying = names(&staying);
        staying.extend(left_behind.iter().cloned());
        Ok(Failback {
            mirror: mirror.to_owned(),
            topics: TopicSelector {
                literals: Vec::from_iter(names(&returning)),
                patterns: settings.list(config::STOPPED_PATTERNS),
            },
            left_behind: Vec::from_iter(staying),
            has_begun: returning.iter().any(|row| row.push_back.is_some()),
            is_pushed: returning.iter().all(|row| row.push_back == Some(PushPhase::Finished)),
            forwards_writes,
            blocked_topics: Vec::from_iter(blocked_topics),
            turns_port: ports.any(|port| port.leads_to == BootstrapTarget::Here),
            newly_excluded: left_behind.to_vec(),
        })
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
    pub fn needs_push(&self, previews: &[TopicPreview]) -> bool {
        let has_own_data = |preview: &TopicPreview| {
            preview.records_to_truncate != 0
                || needs_consent(preview)
                || !preview.rewinds.as_ref().is_ok_and(Vec::is_empty)
        };
        let mut returning = previews
            .iter()
            .filter(|preview| self.topics.literals.contains(&preview.outcome.topic));
        !self.is_pushed && (self.has_begun || returning.any(has_own_data))
    }
}
