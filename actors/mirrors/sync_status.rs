//! The results so far of each step of a mirror's periodic sync.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::patterns::PatternSet;
use mirror::problem::{List, Problem};
use mirror::sync_step::SyncStep;
use parking_lot::Mutex;
use protocol::ids::{TimestampMs, TopicId, TopicIdPartition, TopicName};
use raft::ExplicitSettings;

use super::check::settings_cache::SettingsCache;
use super::delayed_settings::DelayedSettings;
use super::error::Error;
use super::offsets::changes::OffsetChanges;
use super::offsets::expiry_state::Expiry;
use super::offsets::own_groups::OwnGroups;
use super::offsets::round_state::Rounds;
use super::offsets::share_groups::Floors;
use super::source::allowance::OffsetReservation;

/// The results of a step so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StepStatus {
    /// When it last succeeded.
    pub last_success: Option<TimestampMs>,
    /// The error of the last run, or what a success left out on purpose.
    pub error: Option<Problem>,
    /// How often it failed.
    pub errors: i64,
    /// Whether the last run failed.
    is_failing: bool,
    /// What the step waited for when it last got far enough to know.
    wait: Option<Problem>,
}

impl StepStatus {
    /// A failure does not end a wait, which still explains why what is here is old.
    fn with_wait(&self, error: Problem) -> Problem {
        match self.wait.clone() {
            Some(wait) => Problem::Remarks { problems: List::complete([wait, error]) },
            None => error,
        }
    }
}

/// What a step left out on purpose, or why it failed.
pub(super) type StepResult = Result<Option<Problem>, Error>;

/// The results for one topic. They remain after its stop.
#[derive(Debug, Clone, Default)]
pub struct TopicStatus {
    /// The wall time at which the last complete copy of its committed offsets began, or
    /// [`mirror::describe::NO_GROUPS`].
    pub offsets_copied_at: Option<TimestampMs>,
    /// The groups that the last copy left out because they have members here.
    pub groups_in_use: BTreeSet<String>,
    /// The copied groups whose commits were refused here shortly before the last copy.
    pub groups_on_trial: BTreeSet<String>,
    /// The groups that the last copy left ahead of the source's, since they have consumed further
    /// here.
    pub groups_ahead: BTreeSet<String>,
    /// The groups that are at the log start here, because their offsets wait for records.
    pub groups_at_log_start: BTreeSet<String>,
    /// The groups that are behind the start of the copy, and how many offsets each lacks.
    pub groups_behind_start: BTreeMap<String, i64>,
    /// The groups whose copied offsets are kept here, although the source no longer reports them.
    pub groups_vanished: BTreeSet<String>,
    /// The source's values of the settings that are not copied, or why they are unknown.
    pub uncopied_settings: Option<Result<ExplicitSettings, Problem>>,
    /// The source's settings that wait for the mirror's deletion delay.
    pub delayed_settings: DelayedSettings,
    /// Whether the last attempt to read the source's settings has failed in a way that may pass.
    pub has_stale_settings: bool,
}

/// The source's offsets that a copy could not commit here, although nothing failed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UncopiedOffsets {
    /// Partitions that are not known to be copies of the source's.
    pub partitions: BTreeSet<TopicIdPartition>,
    /// Groups with members here, for each topic in which their offsets were to change.
    pub groups_in_use: BTreeMap<TopicId, BTreeSet<String>>,
    /// The records that the newest offsets still wait for, or a failure that holds up a drain.
    pub holdup: Option<Problem>,
}

/// The source's deletions to which the operator of a drain has agreed.
#[derive(Debug)]
pub struct AppliedDeletions {
    /// Each is the name of a topic, a space and `key=value`.
    pub settings: BTreeSet<String>,
    pub groups: BTreeSet<String>,
}

/// Why offsets are copied. It decides which records they wait for, and for how long.
#[derive(Debug)]
pub enum OffsetSyncReason {
    /// The interval has passed. Offsets that have to wait are left to a later copy.
    Periodic,
    /// An operator waits for topics that were just started.
    Start,
    /// These topics are about to be stopped, so the records of others do not matter.
    Drain { names: BTreeSet<String>, patterns: PatternSet, applied: AppliedDeletions },
}

impl OffsetSyncReason {
    /// Whether the operator has chosen to apply this setting of a topic without its delay.
    pub(super) fn applies_setting(&self, topic: &str, key: &str, value: &str) -> bool {
        let OffsetSyncReason::Drain { applied, .. } = self else { return false };
        self.covers(topic) && applied.settings.contains(&format!("{topic} {key}={value}"))
    }

    pub(super) fn covers(&self, topic: &str) -> bool {
        match self {
            OffsetSyncReason::Periodic | OffsetSyncReason::Start => true,
            OffsetSyncReason::Drain { names, patterns, .. } => {
                names.contains(topic) || patterns.matches(topic)
            }
        }
    }
}

/// The results of all steps that have run.
#[derive(Debug, Default)]
pub struct SyncStatus {
    steps: Mutex<BTreeMap<SyncStep, StepStatus>>,
    topics: Mutex<BTreeMap<TopicId, TopicStatus>>,
    pub(super) offset_changes: Mutex<OffsetChanges>,
    pub(super) offset_reservation: OffsetReservation,
    pub(super) expiry: Mutex<Expiry>,
    pub(super) rounds: Rounds,
    pub(super) share_floors: Floors,
    /// As of the last copy of offsets that could read all groups.
    pub(super) own_groups: Mutex<OwnGroups>,
    /// The source's share groups that read the topics, as of the last copy of offsets.
    pub(super) share_readers: Mutex<BTreeSet<String>>,
    /// How long the last periodic copy of offsets took.
    last_offset_copy: Mutex<Duration>,
    pub(super) settings_cache: Mutex<SettingsCache>,
    /// Held while the settings of topics are copied.
    pub(super) settings_turn: tokio::sync::Mutex<()>,
    /// Why clients cannot commit offsets that the source owns, as of the last copy of offsets.
    pub(super) commit_problems: Mutex<Vec<Problem>>,
    /// The source's topics to which the mirror may not write, if its listing has shown that.
    pub(super) write_denied: Mutex<BTreeSet<TopicName>>,
}

impl SyncStatus {
    /// The results by step.
    pub fn steps(&self) -> BTreeMap<SyncStep, StepStatus> {
        self.steps.lock().clone()
    }

    /// Whether the last run of a step failed.
    pub(super) fn is_failing(&self, step: SyncStep) -> bool {
        self.steps.lock().get(&step).is_some_and(|status| status.is_failing)
    }

    /// Forgets all results: another broker coordinates the mirror now.
    pub fn clear(&self) {
        self.steps.lock().clear();
        self.topics.lock().clear();
        *self.offset_changes.lock() = OffsetChanges::default();
        self.offset_reservation.release();
        *self.expiry.lock() = Expiry::default();
        self.rounds.forget();
        self.settings_cache.lock().clear();
        self.commit_problems.lock().clear();
        *self.own_groups.lock() = OwnGroups::default();
        self.write_denied.lock().clear();
    }

    /// The results for a topic.
    pub fn topic(&self, id: TopicId) -> TopicStatus {
        self.topics.lock().get(&id).cloned().unwrap_or_default()
    }

    /// Whether the source is known to deny writes to its topic of this name.
    pub fn is_write_denied(&self, topic: &TopicName) -> bool {
        self.write_denied.lock().contains(topic)
    }

    /// When the offsets in each topic were last copied, as far as this node knows.
    pub(super) fn offset_copy_times(&self) -> Vec<(TopicId, TimestampMs)> {
        let topics = self.topics.lock();
        topics.iter().filter_map(|(id, topic)| Some((*id, topic.offsets_copied_at?))).collect()
    }

    pub(super) fn edit_topic(&self, id: TopicId, edit: impl FnOnce(&mut TopicStatus)) {
        edit(self.topics.lock().entry(id).or_default());
    }

    /// Forgets the topics that have left the mirror.
    pub(super) fn retain_topics(&self, is_member: impl Fn(TopicId) -> bool) {
        self.topics.lock().retain(|id, _| is_member(*id));
        self.offset_changes.lock().retain_topics(is_member);
    }

    /// The pause after a copy of offsets, chosen so that copying takes at most a tenth of the
    /// time. A single slow copy, as during an election, is ignored: a long pause would let the
    /// offsets go stale.
    pub(super) fn pause_after_offset_copy(&self, took: Duration) -> Duration {
        let took = self.rounds.full_copy_duration(took);
        std::mem::replace(&mut *self.last_offset_copy.lock(), took).min(took) * 9
    }

    /// The step has nothing to do, so it neither fails nor succeeds. What it last left out
    /// remains, for the summary of a stop.
    pub(super) fn skip(&self, step: SyncStep) {
        let mut steps = self.steps.lock();
        let status = steps.entry(step).or_default();
        if std::mem::take(&mut status.is_failing) {
            status.error.clone_from(&status.wait);
        }
    }

    /// Remembers what a step waits for, so that its failures can name that too.
    pub(super) fn set_wait(&self, step: SyncStep, wait: Option<Problem>) {
        self.steps.lock().entry(step).or_default().wait = wait;
    }

    /// The step has not failed, but what it copies is no newer than at its last success.
    pub(super) fn record_wait(&self, step: SyncStep, left_out: Option<Problem>) {
        let mut steps = self.steps.lock();
        let status = steps.entry(step).or_default();
        status.error = left_out;
        status.is_failing = false;
    }

    /// Forgets the results of a step that is turned off.
    pub(super) fn remove(&self, step: SyncStep) {
        self.steps.lock().remove(&step);
    }

    /// Records that no step could run.
    pub(super) fn fail_all(&self, error: &Error) {
        let mut steps = self.steps.lock();
        for step in SyncStep::MANDATORY {
            let status = steps.entry(step).or_default();
            status.errors += 1;
            status.error = Some(status.with_wait(error.problem()));
            status.is_failing = true;
        }
    }

    pub(super) fn record(
        &self,
        mirror: &str,
        step: SyncStep,
        now: TimestampMs,
        result: StepResult,
    ) {
        let mut steps = self.steps.lock();
        let status = steps.entry(step).or_default();
        status.is_failing = result.is_err();
        match result {
            Ok(left_out) => {
                if status.error != left_out
                    && let Some(problem) = &left_out
                {
                    let left_out = problem.to_string();
                    tracing::info!(mirror, step = step.name(), left_out, "synced in part");
                }
                status.last_success = Some(now);
                status.error = left_out;
            }
            Err(error) => {
                let error = status.with_wait(error.problem());
                status.errors += 1;
                if status.error.as_ref() != Some(&error) {
                    tracing::warn!(
                        mirror,
                        step = step.name(),
                        error = error.to_string(),
                        "the sync failed"
                    );
                }
                status.error = Some(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_offset_copies_lengthen_the_pause_but_a_single_one_does_not() {
        let status = SyncStatus::default();
        let pause = |ms| status.pause_after_offset_copy(Duration::from_millis(ms)).as_millis();
        assert_eq!([10, 20_000, 10, 500, 500, 10].map(pause), [0, 90, 90, 90, 4_500, 90]);
    }

    #[test]
    fn a_step_keeps_its_last_success_and_counts_its_errors() {
        let status = SyncStatus::default();
        let record = |at, result: StepResult| {
            status.record("m", SyncStep::Groups, TimestampMs(at), result);
            status.steps()[&SyncStep::Groups].clone()
        };
        record(1, Err(Problem::SourceUnreachable.into()));
        assert_eq!(record(2, Ok(None)).error, None);
        let failed = record(3, Err(Problem::SourceUnreachable.into()));
        let expected = (Some(TimestampMs(2)), Some(Problem::SourceUnreachable), 2);
        assert_eq!((failed.last_success, failed.error, failed.errors), expected);
    }
}
