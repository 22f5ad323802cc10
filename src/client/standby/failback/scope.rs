//! Reads from the standby which topics fail back, and how far earlier runs have taken them.

use std::collections::BTreeSet;
use std::time::Duration;

use mirror::MirroringState;
use mirror::backfill::BackfillPhase;
use mirror::bootstrap::BootstrapTarget;
use mirror::patterns::PatternSet;
use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::blocker::Blocker;
use super::new_topics::{NewTopics, is_only_attached};
use super::options::Options;
use super::phase::{Goal, Route};
use crate::Result;
use crate::admin::{Admin, TIMEOUT};
use crate::mirrors::admin::{MirrorAdmin, TopicOutcome, TopicPreview};
use crate::mirrors::backfill;
use crate::mirrors::count::Count;
use crate::mirrors::export::is_blocked;
use crate::mirrors::request::{TopicRequest, TopicSelector};
use crate::mirrors::rows::PartitionRow;
use crate::mirrors::start::{is_incomparable, needs_consent};
use crate::standby::settings::{EXCLUDE, StoredSettings, exact_pattern};

/// How long to wait for partitions that are comparing their logs, and how often to check.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// The topics of a standby that are on their way back to the source.
#[derive(Debug)]
pub struct Scope {
    /// The stopped topics that exist on both clusters, sorted.
    pub stopped_topics: Vec<String>,
    /// The topics that exist only on the standby.
    pub new_topics: NewTopics,
    pub backfill: BackfillState,
    pub route: Route,
    /// The stopped topics that are not selected, and can fail back later.
    pub postponed_topics: Vec<String>,
    /// What Resuming starts: the stopped topics and those whose start was interrupted, by name,
    /// and the patterns that the failover has removed.
    pub(super) topics: TopicSelector,
    /// The topics that stay on the standby: the mirror excludes them, or the operator does now.
    pub(super) left_behind: Vec<String>,
    /// The running topics that wait for consent to discard records which the source has lost.
    pub(super) blocked_topics: Vec<String>,
    /// Whether Resuming turns the bootstrap port back to the source.
    pub(super) turns_port: bool,
    /// What is wrong with the operator's choice of topics.
    pub(super) selection_error: Option<Blocker>,
    mirror: String,
    /// The stopped topics with partitions that were neither mirrored nor backfilled so far.
    grown_topics: BTreeSet<String>,
    /// The patterns that Resuming adds to the mirror's exclusions.
    newly_excluded: Vec<String>,
}

/// How far earlier runs have taken the stopped topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackfillState {
    NotBegun,
    Begun,
    /// The source has all their records, and the groups' offsets.
    Finished,
}

impl BackfillState {
    fn of(rows: &[PartitionRow]) -> BackfillState {
        if rows.iter().all(|row| row.backfill == Some(BackfillPhase::Finished)) {
            BackfillState::Finished
        } else if rows.iter().any(|row| row.backfill.is_some()) {
            BackfillState::Begun
        } else {
            BackfillState::NotBegun
        }
    }
}

impl Scope {
    pub(super) async fn find(admin: &MirrorAdmin, options: &Options) -> Result<Scope> {
        let Options { mirror, left_behind, taken_along, .. } = options;
        let settings = StoredSettings::of(admin, mirror).await?;
        let excluded = PatternSet::new(&settings.list(EXCLUDE))?;
        let is_selected = selection(options)?;
        let rows = Box::pin(compared_rows(admin, mirror)).await?;
        let blocked = topics_where(&rows, |row| {
            is_blocked(row) && !is_restarting(row) && is_selected(&row.topic)
        });
        let may_return = |topic: &String| is_selected(topic) && !left_behind.contains(topic);
        let restarting = topics_where(&rows, |row| is_restarting(row) && may_return(&row.topic));
        let stopped = topics_where(&rows, PartitionRow::has_left_source);
        let (mut staying, mut postponed): (Vec<String>, Vec<String>) =
            stopped.into_iter().partition(|topic| excluded.matches(topic));
        staying.extend_from_slice(left_behind);
        postponed.retain(|topic| !is_selected(topic));

        let returning = rows.iter().filter(|row| {
            row.has_left_source() && may_return(&row.topic) && !excluded.matches(&row.topic)
        });
        let mut returning = Vec::from_iter(returning.cloned());
        let finding = NewTopics::find(admin, &settings, &returning, left_behind, taken_along);
        let mut new_topics = Box::pin(finding).await?;
        new_topics.restrict(&is_selected);
        returning.retain(|row| !new_topics.returning.contains_key(&row.topic));
        let stopped_topics = topics_where(&returning, |_| true);

        // The patterns and the port concern all topics, so they wait for the last of them.
        let is_last = postponed.is_empty();
        let patterns = if is_last { admin.stopped_patterns(mirror).await? } else { Vec::new() };
        let newly_excluded = left_behind.iter().filter(|_| is_last);
        let turns_port = is_last && port_leads_to_standby(&rows);
        let mut known_topics = topics_where(&rows, |_| true);
        let returns_nothing = !known_topics.is_empty() && !known_topics.iter().any(may_return);
        known_topics.extend(new_topics.names());
        Ok(Scope {
            mirror: mirror.clone(),
            topics: TopicSelector {
                literals: Vec::from_iter(&stopped_topics | &(&restarting - &blocked)),
                patterns,
            },
            stopped_topics: Vec::from_iter(stopped_topics),
            new_topics,
            backfill: BackfillState::of(&returning),
            route: route(&settings, turns_port),
            postponed_topics: postponed,
            left_behind: staying,
            blocked_topics: Vec::from_iter(blocked),
            turns_port,
            selection_error: unknown_topics(options, &known_topics)?
                .or(returns_nothing.then_some(Blocker::NoTopicSelected)),
            grown_topics: topics_where(&returning, is_only_attached),
            newly_excluded: newly_excluded.map(|topic| exact_pattern(topic)).collect(),
        })
    }

    /// The options of the backfill, once Binding has created the new topics.
    pub(super) fn backfill_options(&self, options: &Options) -> backfill::Options {
        let topics = [self.stopped_topics.clone(), self.new_topics.names()].concat();
        backfill::Options {
            mirror: self.mirror.clone(),
            topics: Some(TopicSelector::names(topics)),
            shifts_offsets: options.shifts_offsets,
            preferred_offsets: Some(options.preferred_offsets),
            left_behind: self.left_behind.clone(),
            rate_mb: options.rate_mb,
            drain: (options.goal != Goal::Copied).then_some(options.drain),
        }
    }

    /// The start that makes the cluster a standby again.
    pub(super) fn start_request(&self) -> TopicRequest<'_> {
        TopicRequest {
            exclude: &self.newly_excluded,
            redirect_clients: self.turns_port,
            ..TopicRequest::new(&self.mirror, &self.topics)
        }
    }

    /// The topics that have changed since the failover, and have not joined the mirror.
    pub(super) fn unmirrored_topics(&self) -> Vec<String> {
        [self.new_topics.names(), self.new_topics.unmatched.clone()].concat()
    }

    /// The failures that would remain after the backfill, which adds the topics and the partitions
    /// that the source lacks.
    pub(super) fn unstartable_topics(&self, previews: &[TopicPreview]) -> Vec<TopicOutcome> {
        let failing = previews.iter().filter(|preview| {
            let TopicOutcome { topic, code, failure, .. } = &preview.outcome;
            let will_be_added = self.grown_topics.contains(topic)
                || self.new_topics.returning.contains_key(topic)
                || *code == ErrorCode::InvalidPartitions.code();
            failure.is_some()
                && !will_be_added
                && (is_incomparable(preview) || self.topics.literals.contains(topic))
        });
        failing.map(|preview| preview.outcome.clone()).collect()
    }

    /// The topics that are no longer stopped, and so cannot be backfilled, but have records that
    /// the source lacks. An application may have written them just before an earlier run resumed.
    pub(super) fn uncopied_topics(&self, previews: &[TopicPreview]) -> Vec<String> {
        let losing = previews.iter().filter(|preview| preview.records_to_truncate.minimum() > 0);
        let names = losing.map(|preview| preview.outcome.topic.clone());
        names
            .filter(|name| self.topics.literals.contains(name) && !self.is_stopped(name))
            .collect()
    }

    /// Whether the standby has records or offsets of groups that the source needs, according to
    /// the previews of [`Scope::start_request`]. What is unknown counts as needed. So does any
    /// removal of records, which is safe only once the drain has ended all writes.
    pub(super) async fn needs_backfill(
        &self,
        admin: &MirrorAdmin,
        previews: &[TopicPreview],
    ) -> Result<bool> {
        if !self.new_topics.returning.is_empty() {
            return Ok(true);
        }
        let has_own_data = |preview: &TopicPreview| {
            preview.records_to_truncate != Count::Exact(0)
                || needs_consent(preview)
                || !preview.rewinds.as_ref().is_ok_and(Vec::is_empty)
        };
        let mut returning =
            previews.iter().filter(|preview| self.is_stopped(&preview.outcome.topic));
        match self.backfill {
            BackfillState::Finished => Ok(false),
            BackfillState::Begun => Ok(true),
            BackfillState::NotBegun if returning.any(has_own_data) => Ok(true),
            // With forwarding, the groups stay on the standby.
            BackfillState::NotBegun if matches!(self.route, Route::Forwarded { .. }) => Ok(false),
            BackfillState::NotBegun => Box::pin(self.has_uncopied_offsets(admin)).await,
        }
    }

    /// Whether a group has an offset in a partition for which the mirror has never copied one. The
    /// previews do not show such a group, because a start leaves it as it is.
    async fn has_uncopied_offsets(&self, admin: &MirrorAdmin) -> Result<bool> {
        let standby = Admin::new(admin.client().clone(), TIMEOUT);
        for listing in standby.groups().await? {
            let group = standby.group(&listing.id).of_type(&listing.group_type);
            let origins = group.origins().await?;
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

/// Returns the test of whether the operator has selected a topic.
fn selection(options: &Options) -> Result<impl Fn(&String) -> bool> {
    let selector = options.topics.clone().unwrap_or_default();
    let patterns = PatternSet::new(&selector.patterns)?;
    Ok(move |topic: &String| {
        options.topics.is_none()
            || selector.literals.contains(topic)
            || patterns.matches(topic)
            || options.taken_along.contains(topic)
    })
}

/// Finds the selected names and patterns that match none of the `known` topics.
fn unknown_topics(options: &Options, known: &BTreeSet<String>) -> Result<Option<Blocker>> {
    let TopicSelector { literals: mut topics, patterns } =
        options.topics.clone().unwrap_or_default();
    topics.retain(|name| !known.contains(name));
    for pattern in patterns {
        let set = PatternSet::new(&[&pattern])?;
        if !known.iter().any(|topic| set.matches(topic)) {
            topics.push(pattern);
        }
    }
    Ok((!topics.is_empty()).then_some(Blocker::UnknownTopics { topics }))
}

fn topics_where(rows: &[PartitionRow], test: impl Fn(&PartitionRow) -> bool) -> BTreeSet<String> {
    rows.iter().filter(|row| test(row)).map(|row| row.topic.clone()).collect()
}

fn route(settings: &StoredSettings, turns_port: bool) -> Route {
    if config::forwards_writes(&settings.readable()) {
        let with_transactions = !settings.list(config::TRANSACTIONAL_IDS).is_empty();
        Route::Forwarded { with_transactions }
    } else if turns_port {
        Route::BootstrapPort
    } else {
        Route::Direct
    }
}

/// Whether the mirror of these rows has a bootstrap port that sends clients to the standby.
pub(super) fn port_leads_to_standby(rows: &[PartitionRow]) -> bool {
    let mut ports = rows.iter().flat_map(|row| &row.mirror_status.bootstrap);
    ports.any(|port| port.leads_to == BootstrapTarget::Destination)
}

/// Describes the mirror, once the partitions that an earlier run has started have compared their
/// logs with the source's. Only then is it known whether they need anything more.
async fn compared_rows(admin: &MirrorAdmin, mirror: &str) -> Result<Vec<PartitionRow>> {
    let is_comparing = |row: &PartitionRow| {
        row.is(MirroringState::Preparing) && row.stop.failover.time_ms.is_some()
    };
    let deadline = Instant::now() + COMPARISON_TIMEOUT;
    loop {
        let rows = admin.describe(Some(mirror)).await?;
        if !rows.iter().any(is_comparing) || Instant::now() > deadline {
            return Ok(rows);
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// Whether the partition was started, and waits for consent to remove its own records. An
/// interruption of Resuming leaves it so.
fn is_restarting(row: &PartitionRow) -> bool {
    is_blocked(row) && matches!(row.reason, Some(Problem::StartWouldRemoveRecords { .. }))
}
