//! Reads from the standby which topics fail back, and how far earlier runs have taken them.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Result;
use client::admin::Admin;
use client::wait::Wait;
use mirror::MirroringState;
use mirror::bootstrap::BootstrapTarget;
use mirror::patterns::PatternSet;
use mirror::standby::backfill::BackfillPhase;
use operations::admin::{MirrorAdmin, TopicOutcome, TopicPreview};
use operations::export::is_blocked;
use operations::request::{TopicRequest, TopicSelector};
use operations::rows::PartitionRow;
use operations::start::{is_incomparable, needs_consent};
use protocol::error_code::ErrorCode;

use super::blocker::Blocker;
use super::losses::{LostTopics, has_lost_tail, topics_with_lost_tail};
use super::new_topics::{NewTopics, is_only_attached};
use super::options::{FailbackOptions, Goal};
use crate::backfill;
use crate::backfill::differences::ChangeSubject;
use crate::settings::{EXCLUDE, StoredSettings, exact_pattern};

/// How long to wait for partitions that are comparing their logs, and how often to check.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// The topics of a standby that are on their way back to the source.
#[derive(Debug, Default)]
pub struct FailbackScope {
    /// The selected topics of the mirror, sorted. They are stopped, unless the run is a restore.
    pub selected_topics: Vec<String>,
    /// The topics that exist only on the standby.
    pub new_topics: NewTopics,
    /// Whether an earlier run has begun to copy these topics.
    pub has_begun: bool,
    pub route: ClientRoute,
    /// The stopped topics that are not selected, and can fail back later.
    pub postponed_topics: Vec<String>,
    /// The topics that Resuming excludes from the mirror for good.
    pub abandoned_topics: Vec<String>,
    /// Whether some topics are mirrored, so that applications may use the source.
    pub has_other_topics_at_source: bool,
    /// Whether the bootstrap port leads to the standby until a later run.
    pub postpones_port: bool,
    /// The topics that are mirrored already.
    pub(super) running_topics: Vec<String>,
    /// The stopped topics by name, and the patterns that the failover has removed.
    pub(super) topics: TopicSelector,
    /// The topics that stay on the standby: the mirror excludes them, or the operator does now.
    pub(super) left_behind: Vec<String>,
    /// The running topics that wait for consent to discard records which the source lacks.
    pub(super) blocked_topics: Vec<String>,
    /// Whether Resuming turns the bootstrap port back to the source.
    pub(super) turns_port: bool,
    /// Whether an earlier run has come far enough to seal any topic of the mirror.
    pub(super) may_be_sealed: bool,
    /// What is wrong with the operator's choice of topics.
    pub(super) selection_error: Option<Blocker>,
    /// The partitions of `selected_topics`.
    pub(super) rows: Vec<PartitionRow>,
    /// The read-only copies of topics that the source has deleted, which a failback leaves out.
    pub deleted_topics: Vec<String>,
    /// The stopped topics with partitions that were neither mirrored nor backfilled so far.
    grown_topics: BTreeSet<String>,
    /// The patterns that Resuming adds to the mirror's exclusions.
    newly_excluded: Vec<String>,
}

/// How applications reach the source after the failback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientRoute {
    /// They connect to the source.
    #[default]
    Direct,
    /// The standby's bootstrap port sends them to the source.
    BootstrapPort,
    /// They stay on the standby, which forwards their writes.
    Forwarded { with_transactions: bool },
}

/// What the standby reports, before the operator's selection is applied.
#[derive(Default)]
struct Standby {
    rows: Vec<PartitionRow>,
    exclusions: Vec<String>,
    stopped_patterns: Vec<String>,
    new_topics: NewTopics,
    /// The route, if the mirror forwards writes.
    forwarding: Option<ClientRoute>,
}

impl Standby {
    /// The topics that have failed over, and are left for a later run. New topics do not count,
    /// because they cannot fail back alone.
    fn postponed_topics(&self, options: &FailbackOptions) -> Result<BTreeSet<String>> {
        let is_selected = selection(options)?;
        Ok(self.failed_over_topics()?.into_iter().filter(|topic| !is_selected(topic)).collect())
    }

    fn failed_over_topics(&self) -> Result<BTreeSet<String>> {
        let excluded = PatternSet::new(&self.exclusions)?;
        Ok(topics_where(&self.rows, |row| {
            row.has_left_source() && !is_only_attached(row) && !excluded.matches(&row.topic)
        }))
    }

    /// Returns the first rule that the operator's choice of topics breaks.
    fn selection_error(&self, options: &FailbackOptions) -> Result<Option<Blocker>> {
        let FailbackOptions { left_behind, taken_along, .. } = options;
        let excluded = PatternSet::new(&self.exclusions)?;
        let is_selected = selection(options)?;
        let may_return = |topic: &String| is_selected(topic) && !left_behind.contains(topic);
        let mut known = topics_where(&self.rows, |_| true);
        known.extend(self.new_topics.names());

        let named = options.topics.iter().flat_map(|topics| &topics.literals);
        let topics: Vec<_> = named.filter(|name| left_behind.contains(name)).cloned().collect();
        if !topics.is_empty() {
            return Ok(Some(Blocker::AlsoLeftBehind { topics }));
        }
        if let Some(blocker) = unknown_topics(options, &known)? {
            return Ok(Some(blocker));
        }
        let topics: Vec<_> = topics_where(&self.rows, |row| {
            left_behind.contains(&row.topic)
                && !row.has_left_source()
                && !row.is(MirroringState::Failed)
        })
        .into_iter()
        .collect();
        if !topics.is_empty() {
            return Ok(Some(Blocker::RunningTopicsLeftBehind { topics }));
        }
        let (topics, selected): (Vec<String>, Vec<String>) = known
            .iter()
            .filter(|topic| may_return(topic))
            .cloned()
            .partition(|topic| excluded.matches(topic));
        if !topics.is_empty() && options.topics.is_some() {
            return Ok(Some(Blocker::ExcludedTopics { topics }));
        }
        if selected.is_empty() && !known.is_empty() {
            return Ok(Some(Blocker::NoTopicSelected));
        }
        let (mut topics, unselected): (Vec<String>, Vec<String>) =
            self.new_topics.names().into_iter().partition(&is_selected);
        topics.extend(taken_along.iter().filter(|name| !known.contains(*name)).cloned());
        if !topics.is_empty() && !self.failed_over_topics()?.iter().any(may_return) {
            return Ok(Some(Blocker::OnlyNewTopics { topics }));
        }
        if options.goal != Goal::Mirroring {
            return Ok(None);
        }
        let topics: Vec<_> = self.postponed_topics(options)?.into_iter().collect();
        if topics.is_empty() && !unselected.is_empty() {
            return Ok(Some(Blocker::NewTopicsUnselected { topics: unselected }));
        }
        let needs_all =
            self.forwarding == Some(ClientRoute::Forwarded { with_transactions: true });
        Ok((needs_all && !topics.is_empty())
            .then_some(Blocker::TransactionsNeedAllTopics { topics }))
    }
}

impl FailbackScope {
    pub(super) async fn find(
        admin: &MirrorAdmin,
        options: &FailbackOptions,
    ) -> Result<FailbackScope> {
        let FailbackOptions { mirror, left_behind, taken_along, .. } = options;
        let settings = StoredSettings::of(admin, mirror).await?;
        let exclusions = settings.list(EXCLUDE);
        let excluded = PatternSet::new(&exclusions)?;
        let mut rows = Box::pin(compared_rows(admin, mirror)).await?;
        let deleted_topics: Vec<_> =
            topics_where(&rows, PartitionRow::is_deleted_copy).into_iter().collect();
        rows.retain(|row| !row.is_deleted_copy() && !row.is_frozen());
        let stopped =
            rows.iter().filter(|row| row.has_left_source() && !excluded.matches(&row.topic));
        let stopped: Vec<_> = stopped.cloned().collect();
        let finding = NewTopics::find(admin, &settings, &stopped, left_behind, taken_along);
        let standby = Standby {
            new_topics: Box::pin(finding).await?,
            stopped_patterns: admin.stopped_patterns(mirror).await?,
            forwarding: forwarding(&settings),
            rows,
            exclusions,
        };
        Ok(FailbackScope { deleted_topics, ..FailbackScope::of(standby, options)? })
    }

    /// The scope of a restore: the selected topics of which the source has lost all records or the
    /// newest ones, and those that an earlier run has frozen.
    pub(super) async fn find_losses(
        admin: &MirrorAdmin,
        source: &Admin,
        options: &FailbackOptions,
    ) -> Result<FailbackScope> {
        let settings = StoredSettings::of(admin, &options.mirror).await?;
        let excluded = PatternSet::new(&settings.list(EXCLUDE))?;
        let is_selected = selection(options)?;
        let mut rows = Box::pin(compared_rows(admin, &options.mirror)).await?;
        let running_topics: Vec<_> =
            topics_where(&rows, |row| row.is(MirroringState::Mirroring)).into_iter().collect();
        let has_failed_over = rows.iter().any(|row| {
            let matters = is_selected(&row.topic) || running_topics.is_empty();
            row.has_left_source() && !excluded.matches(&row.topic) && matters
        });
        let selection_error = unknown_topics(options, &topics_where(&rows, |_| true))?
            .or(has_failed_over.then_some(Blocker::RestoreAfterFailover));
        let may_be_sealed = rows.iter().any(PartitionRow::is_frozen);
        rows.retain(|row| !row.has_left_source() && is_selected(&row.topic));
        let mut topics = Box::pin(LostTopics::find(admin, source, &rows)).await?.names;
        topics.extend(topics_where(&rows, |row| row.is_frozen() || has_lost_tail(row)));
        let others: Vec<_> = rows.iter().filter(|row| !topics.contains(&row.topic)).collect();
        topics.extend(Box::pin(topics_with_lost_tail(source, &others)).await?);
        rows.retain(|row| topics.contains(&row.topic));
        let topics: Vec<_> = topics.into_iter().collect();
        let has_begun = rows.iter().any(PartitionRow::is_frozen);
        Ok(FailbackScope {
            topics: TopicSelector::names(topics.clone()),
            selected_topics: topics,
            has_begun,
            route: forwarding(&settings).unwrap_or(ClientRoute::Direct),
            has_other_topics_at_source: true,
            running_topics,
            may_be_sealed,
            selection_error,
            rows,
            ..FailbackScope::default()
        })
    }

    /// Applies the operator's choice of topics. No I/O.
    fn of(standby: Standby, options: &FailbackOptions) -> Result<FailbackScope> {
        let left_behind = &options.left_behind;
        let selection_error = standby.selection_error(options)?;
        let postponed = standby.postponed_topics(options)?;
        let Standby { rows, exclusions, mut stopped_patterns, mut new_topics, forwarding } =
            standby;
        let excluded = PatternSet::new(&exclusions)?;
        let is_selected = selection(options)?;
        let blocked = topics_where(&rows, |row| {
            is_blocked(row) && is_selected(&row.topic) && !left_behind.contains(&row.topic)
        });
        let mut staying =
            topics_where(&rows, |row| row.has_left_source() && excluded.matches(&row.topic));
        staying.extend(left_behind.iter().cloned());
        new_topics.restrict(&is_selected);
        let returning = rows.iter().filter(|row| {
            row.has_left_source()
                && is_selected(&row.topic)
                && !staying.contains(&row.topic)
                && !new_topics.returning.contains_key(&row.topic)
        });
        let returning: Vec<_> = returning.cloned().collect();
        let selected_topics = topics_where(&returning, |_| true);
        let stopped = topics_where(&rows, PartitionRow::has_left_source);

        // The patterns and the port concern all topics, so they wait for the last of them.
        let is_last = postponed.is_empty();
        // The start of an excluded pattern would lift its exclusion.
        stopped_patterns.retain(|pattern| is_last && !exclusions.contains(pattern));
        let abandoned = left_behind.iter().filter(|topic| is_last && !excluded.matches(topic));
        let abandoned_topics: Vec<_> = abandoned.cloned().collect();
        let turns_port = is_last && port_leads_to_standby(&rows);
        Ok(FailbackScope {
            topics: TopicSelector {
                literals: selected_topics.iter().cloned().collect(),
                patterns: stopped_patterns,
            },
            has_other_topics_at_source: rows.iter().any(|row| !stopped.contains(&row.topic)),
            selected_topics: selected_topics.into_iter().collect(),
            running_topics: topics_where(&rows, |row| row.is(MirroringState::Mirroring))
                .into_iter()
                .collect(),
            new_topics,
            has_begun: returning.iter().any(|row| row.backfill.is_some()),
            route: forwarding
                .or(turns_port.then_some(ClientRoute::BootstrapPort))
                .unwrap_or_default(),
            postponed_topics: postponed.into_iter().collect(),
            left_behind: staying.into_iter().collect(),
            blocked_topics: blocked.into_iter().collect(),
            turns_port,
            postpones_port: !is_last && port_leads_to_standby(&rows),
            may_be_sealed: rows
                .iter()
                .filter_map(|row| row.backfill)
                .any(BackfillPhase::is_read_only),
            selection_error,
            grown_topics: topics_where(&returning, is_only_attached),
            newly_excluded: abandoned_topics.iter().map(|topic| exact_pattern(topic)).collect(),
            abandoned_topics,
            rows: returning,
            deleted_topics: Vec::new(),
        })
    }

    /// Whether all topics are back or given up, but the port, the patterns or the exclusions still
    /// have to be changed.
    pub(super) fn has_only_settings_left(&self) -> bool {
        let has_changes = self.route == ClientRoute::BootstrapPort
            || !self.topics.patterns.is_empty()
            || !self.newly_excluded.is_empty();
        has_changes && self.topics.literals.is_empty()
    }

    /// Why a run that has only settings left cannot change them. That takes the start of a running
    /// topic, and only Resuming makes one.
    pub(super) fn settings_blocker(&self, goal: Goal) -> Option<Blocker> {
        // A run that was killed after its swap has gone beyond an earlier goal already.
        let is_swapped = self.abandoned_topics.is_empty() && self.has_other_topics_at_source;
        if goal == Goal::Copied && !is_swapped {
            return Some(Blocker::NoTopicSelected);
        }
        self.running_topics.is_empty().then_some(Blocker::NoRunningTopic)
    }

    /// Refuses a start that would include a topic that stays behind, and so truncate it.
    pub(super) fn staying_topics_in(&self, previews: &[TopicPreview]) -> Option<Blocker> {
        let starting = previews.iter().filter(|preview| preview.outcome.failure.is_none());
        let names = starting.map(|preview| preview.outcome.topic.clone());
        let topics: Vec<_> = names.filter(|name| self.left_behind.contains(name)).collect();
        (!topics.is_empty()).then_some(Blocker::StayingTopicsWouldStart { topics })
    }

    /// The options of the backfill, once Binding has created the new topics.
    pub(super) fn backfill_options(&self, options: &FailbackOptions) -> backfill::BackfillOptions {
        backfill::BackfillOptions {
            takes_settings: options.goal == Goal::Mirroring
                && !options.is_restore
                && options.differences.takes(ChangeSubject::Settings),
            mirror: options.mirror.clone(),
            topics: Some(TopicSelector::names(self.returning_topics())),
            are_frozen: false,
            accepts_new_cluster: false,
            shifts_offsets: options.shifts_offsets,
            shifted_topics: options.shifted_topics.clone(),
            preferred_offsets: options.preferred_offsets,
            moves_running_groups: options.goal == Goal::Mirroring,
            is_forced: options.is_forced,
            left_behind: self.left_behind.clone(),
            rate_mb: options.rate_mb,
            timeout: match options.goal {
                Goal::Copied => Duration::ZERO,
                Goal::Mirroring => options.drain.timeout,
            },
        }
    }

    /// The start that makes the cluster a standby again.
    pub(super) fn start_request<'a>(&'a self, mirror: &'a str) -> TopicRequest<'a> {
        TopicRequest {
            exclude: &self.newly_excluded,
            redirect_clients: self.turns_port,
            ..TopicRequest::new(mirror, &self.topics)
        }
    }

    /// The topics that fail back in this run.
    pub fn returning_topics(&self) -> Vec<String> {
        [self.selected_topics.clone(), self.new_topics.names()].concat()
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

    /// The topics that the mirror's patterns would start at the cost of records, and that cannot
    /// be backfilled because they are not stopped.
    pub(super) fn uncopied_topics(&self, previews: &[TopicPreview]) -> Vec<String> {
        let returning: BTreeSet<_> = self.returning_topics().into_iter().collect();
        let losing = previews.iter().filter(|preview| needs_consent(preview));
        let names = losing.map(|preview| preview.outcome.topic.clone());
        names.filter(|name| !returning.contains(name)).collect()
    }
}

/// Returns the test of whether the operator has selected a topic.
fn selection(options: &FailbackOptions) -> Result<impl Fn(&String) -> bool> {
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
fn unknown_topics(options: &FailbackOptions, known: &BTreeSet<String>) -> Result<Option<Blocker>> {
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

fn forwarding(settings: &StoredSettings) -> Option<ClientRoute> {
    let with_transactions = !settings.list(config::standby::TRANSACTIONAL_IDS).is_empty();
    config::standby::forwards_writes(&settings.readable())
        .then_some(ClientRoute::Forwarded { with_transactions })
}

/// Whether the mirror of these rows has a bootstrap port that sends clients to the standby.
pub(super) fn port_leads_to_standby(rows: &[PartitionRow]) -> bool {
    let mut ports = rows.iter().flat_map(|row| &row.mirror_status.bootstrap);
    ports.any(|port| port.leads_to == BootstrapTarget::Destination)
}

/// Describes the mirror, once the partitions that an earlier run has swapped have opened and
/// compared their logs. Only then is it known whether they need anything more.
async fn compared_rows(admin: &MirrorAdmin, mirror: &str) -> Result<Vec<PartitionRow>> {
    let mut wait = Wait::new(COMPARISON_TIMEOUT, POLL_PAUSE);
    loop {
        let rows = admin.describe(Some(mirror)).await?;
        let comparing = rows.iter().filter(|row| is_comparing(row)).count();
        wait.note_left(comparing);
        if comparing == 0 || !wait.pause().await {
            return Ok(rows);
        }
    }
}

fn is_comparing(row: &PartitionRow) -> bool {
    row.is(MirroringState::Unknown)
        || (row.is(MirroringState::Preparing) && row.stop.failover.time_ms.is_some())
}

#[cfg(test)]
mod tests {
    use config::schema::split_list;

    use super::*;
    use crate::failback::options::Drain;
    use operations::rows::PartitionState;

    /// `a` and `b` have failed over, `moved` is excluded too, and `running` is mirrored.
    fn standby() -> Standby {
        let rows = ["a", "b", "moved", "running"].map(|topic| {
            let state = if topic == "running" {
                MirroringState::Mirroring
            } else {
                MirroringState::Stopped
            };
            let mut row = PartitionRow {
                topic: topic.to_owned(),
                state: PartitionState::Known(state),
                ..PartitionRow::default()
            };
            row.stop.failover.time_ms = Some(1);
            row
        });
        Standby {
            rows: rows.to_vec(),
            exclusions: split_list("mov.*"),
            stopped_patterns: split_list(".*,mov.*"),
            ..Standby::default()
        }
    }

    fn scope(standby: Standby, topics: &str, left_behind: &str) -> FailbackScope {
        let options = FailbackOptions {
            mirror: "main".to_owned(),
            goal: Goal::Mirroring,
            is_dry_run: false,
            topics: (!topics.is_empty()).then(|| TopicSelector::parse(topics)),
            left_behind: split_list(left_behind),
            taken_along: Vec::new(),
            is_restore: false,
            cluster_id: None,
            acls: None,
            shifts_offsets: false,
            shifted_topics: Vec::new(),
            preferred_offsets: None,
            differences: crate::failback::choices::Choices::default(),
            is_forced: false,
            rate_mb: None,
            drain: Drain { quiet_period: Duration::ZERO, timeout: Duration::MAX },
        };
        FailbackScope::of(standby, &options).unwrap()
    }

    #[test]
    fn unsafe_selections_are_refused() {
        for (topics, left_behind, with_transactions, code) in [
            ("", "", true, None),
            ("a", "b", false, None),
            ("a,b,new", "", true, None),
            ("typo", "", false, Some("unknown-topics")),
            ("a,b", "b", false, Some("also-left-behind")),
            ("a", "running", false, Some("running-topics-left-behind")),
            ("moved", "", false, Some("excluded-topics")),
            ("a.*", "a", false, Some("no-topic-selected")),
            ("new", "", false, Some("only-new-topics")),
            ("", "a,b", false, Some("only-new-topics")),
            ("a,b", "", false, Some("new-topics-unselected")),
            ("a", "b", true, Some("transactions-need-all-topics")),
        ] {
            let mut standby = standby();
            standby.new_topics.returning.insert("new".to_owned(), false);
            standby.forwarding = Some(ClientRoute::Forwarded { with_transactions });
            let error = serde_json::json!(scope(standby, topics, left_behind).selection_error);
            assert_eq!(error["code"].as_str(), code, "{topics} without {left_behind}");
        }
    }

    #[test]
    fn only_the_last_stage_excludes_topics_and_restores_the_patterns_that_are_not_excluded() {
        let early = scope(standby(), "a", "b");
        assert_eq!(early.postponed_topics, ["b"]);
        assert!(early.abandoned_topics.is_empty() && early.topics.patterns.is_empty());
        let last = scope(standby(), "", "b");
        assert_eq!(last.abandoned_topics, ["b"]);
        assert_eq!(last.topics, TopicSelector::parse("a,.*"));
        assert!(!last.has_only_settings_left());
        assert!(scope(standby(), "", "a,b").has_only_settings_left());
    }

    #[test]
    fn run_with_only_settings_left_must_go_on_to_mirroring() {
        let scope = scope(standby(), "", "a,b");
        assert_eq!(scope.settings_blocker(Goal::Mirroring), None);
        assert_eq!(scope.settings_blocker(Goal::Copied), Some(Blocker::NoTopicSelected));
    }

    #[test]
    fn run_with_only_settings_left_needs_a_running_topic() {
        let mut standby = standby();
        standby.rows[3].state = PartitionState::Known(MirroringState::Paused);
        let scope = scope(standby, "", "a,b");
        assert!(scope.has_only_settings_left());
        assert_eq!(scope.settings_blocker(Goal::Mirroring), Some(Blocker::NoRunningTopic));
    }
}
