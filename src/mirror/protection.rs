//! The one state of a whole mirror: protected, not protected since some time, or failed over.
//! Brokers compute it here; the tool, the metrics and the console only show it.
//!
//! All times are wall times in milliseconds.

use std::collections::BTreeSet;

use protocol::messages::describe_mirror_details_response::DescribedMirrorPartition;
use serde::{Deserialize, Serialize};

use crate::push_back::PushPhase;
use crate::readiness::abbreviated;
use crate::recovery_point::Forwarding;
use crate::states::{DesiredState, MirroringState};

/// How often a [`Timeline`] is renewed while nothing changes.
const RENEWAL_MS: i64 = 60_000;

/// How long a source counts as in use after a write to it was seen.
const IN_USE_FOR_MS: i64 = 600_000;

/// The lag is also unknown for a moment whenever fetching begins.
const SILENCE_MIN_MS: i64 = crate::describe::LAG_KNOWN_FOR_MS;

/// Whether this cluster has a current copy of a mirror's topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProtectionState {
    /// Every partition has caught up once, and is being copied from a source that responds.
    Protected,
    /// At least one is not.
    NotProtected,
    /// All topics are stopped, and so writable here until a push-back ends that.
    FailedOver,
}

impl ProtectionState {
    /// Its name in metrics and in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            ProtectionState::Protected => "protected",
            ProtectionState::NotProtected => "not-protected",
            ProtectionState::FailedOver => "failed-over",
        }
    }
}

/// What is wrong with a mirror. Of several causes, the first is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    NoTopics,
    Stopping,
    SourceDown,
    Failed,
    Offline,
    SourceSilent,
    Paused,
    PartlyStopped,
    CatchingUp,
    /// This cause and the next go with a failover.
    SourceInUse,
    PushedBack,
}

impl Cause {
    const fn phrase(self) -> &'static str {
        match self {
            Cause::NoTopics => "it has no topics",
            Cause::Stopping => "a failover is in progress",
            Cause::SourceDown => "its source cannot be used",
            Cause::Failed => "partitions have failed",
            Cause::Offline => "partitions have no working leader here",
            Cause::SourceSilent => "the source does not respond to fetches",
            Cause::Paused => "topics are paused",
            Cause::PartlyStopped => "some topics are stopped, and no longer copied",
            Cause::CatchingUp => "the copy has not caught up yet",
            Cause::SourceInUse => "its source has been written to since, and nothing is copied",
            Cause::PushedBack => {
                "it has been pushed back since; --start makes this cluster the standby again"
            }
        }
    }
}

/// The state of a mirror, with its reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Protection {
    pub state: ProtectionState,
    pub cause: Option<Cause>,
    /// The cause as a phrase, with the topics that it concerns.
    pub reason: Option<String>,
    /// When protection ended, or the failover did.
    pub since_ms: Option<i64>,
    /// No missing record has been at the source for longer than this. `None` if the copy has never
    /// been complete.
    pub behind_ms: Option<i64>,
    /// How many offsets the source is ahead of a protected mirror.
    pub lag: Option<i64>,
    /// Includes paused and stopped topics.
    pub topics: usize,
    /// Only with `mirror.writes=forward`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<Forwarding>,
}

impl Protection {
    /// Adds the recovery point of a mirror that forwards writes.
    #[must_use]
    pub fn with_forwarding(self, partitions: &[PartitionFacts<'_>]) -> Protection {
        let rows =
            Vec::from_iter(partitions.iter().filter(|it| !it.is_writable()).map(|it| it.row));
        let forwarding = Forwarding::of(&rows, self.state == ProtectionState::Protected);
        Protection { forwarding: Some(forwarding), ..self }
    }
}

/// What the controller remembers of a mirror's state, so that its times survive restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// The copy has all that the source had at this time. It advances only while protected.
    pub protected_ms: Option<i64>,
    /// Since when it has not been.
    pub lapsed_ms: Option<i64>,
    /// When the source was last seen to grow after a failover.
    pub source_written_ms: Option<i64>,
}

impl Timeline {
    /// The timeline after an observation. It changes rarely, because each change is a record.
    #[must_use]
    pub fn after(self, seen: &Protection, has_source_grown: bool, now_ms: i64) -> Timeline {
        let renewed = |at: Option<i64>, to: i64| at.filter(|at| to - at < RENEWAL_MS).or(Some(to));
        match seen.state {
            ProtectionState::Protected => {
                let complete_ms = now_ms - seen.behind_ms.unwrap_or(0);
                Timeline {
                    protected_ms: renewed(self.protected_ms, complete_ms),
                    ..Timeline::default()
                }
            }
            ProtectionState::NotProtected => Timeline { lapsed_ms: seen.since_ms, ..self },
            ProtectionState::FailedOver => {
                let before = self.source_written_ms;
                let source_written_ms =
                    if has_source_grown { renewed(before, now_ms) } else { before };
                Timeline { lapsed_ms: self.lapsed_ms.or(seen.since_ms), source_written_ms, ..self }
            }
        }
    }
}

/// What is known of one partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionFacts<'a> {
    pub topic: &'a str,
    pub desired: DesiredState,
    /// Whether the mirror's settings exclude the topic, so that it may stay stopped.
    pub is_excluded: bool,
    /// When it last became writable.
    pub stopped_ms: Option<i64>,
    pub row: &'a DescribedMirrorPartition,
}

impl PartitionFacts<'_> {
    fn is(&self, state: MirroringState) -> bool {
        self.row.state == state.name()
    }

    fn is_writable(&self) -> bool {
        self.desired == DesiredState::Stopped && self.is(MirroringState::Stopped)
    }

    fn is_pushed_back(&self) -> bool {
        self.row.push_back_phase == PushPhase::Finished.code()
    }

    fn cause(&self, is_source_down: bool) -> Option<Cause> {
        let row = self.row;
        let is_current = self.is(MirroringState::Mirroring) && row.lag >= 0;
        Some(match self.desired {
            DesiredState::Stopped if !self.is_writable() => Cause::Stopping,
            DesiredState::Stopped if self.is_excluded => return None,
            DesiredState::Stopped => Cause::PartlyStopped,
            DesiredState::Paused => Cause::Paused,
            DesiredState::Active if is_source_down => Cause::SourceDown,
            DesiredState::Active if self.is(MirroringState::Failed) => Cause::Failed,
            DesiredState::Active if row.destination_offset < 0 => Cause::Offline,
            DesiredState::Active if is_current && !row.copy_incomplete => return None,
            DesiredState::Active if row.source_offset_age_ms >= SILENCE_MIN_MS => {
                Cause::SourceSilent
            }
            DesiredState::Active => Cause::CatchingUp,
        })
    }

    /// When copying ended, if that is known to be earlier than now.
    fn ended_ms(&self, timeline: Timeline) -> Option<i64> {
        match self.desired {
            DesiredState::Stopped => self.stopped_ms.filter(|_| self.is_writable()),
            DesiredState::Paused => None,
            // A leader that has restarted does not know when it last heard from the source.
            DesiredState::Active => {
                Some(self.row.source_heard_ms).filter(|at| *at >= 0).or(timeline.protected_ms)
            }
        }
    }
}

/// The state of a mirror. `source_problem` says why its source cannot be used, if it cannot.
#[must_use]
pub fn assess(
    partitions: &[PartitionFacts<'_>],
    source_problem: Option<&str>,
    timeline: Timeline,
    now_ms: i64,
) -> Protection {
    let topics = BTreeSet::from_iter(partitions.iter().map(|it| it.topic)).len();
    let of = |state, cause: Option<Cause>, since_ms| {
        let reason = cause.map(|cause| cause.phrase().to_owned());
        Protection {
            state,
            cause,
            reason,
            since_ms,
            behind_ms: None,
            lag: None,
            topics,
            forwarding: None,
        }
    };
    if partitions.is_empty() {
        return of(ProtectionState::NotProtected, Some(Cause::NoTopics), None);
    }
    if partitions.iter().all(PartitionFacts::is_writable) {
        let stopped_ms = partitions.iter().filter_map(|it| it.stopped_ms).max();
        let written_ms = timeline.source_written_ms.filter(|at| now_ms - at < IN_USE_FOR_MS);
        let cause = (written_ms > stopped_ms).then_some(Cause::SourceInUse);
        let is_back = partitions.iter().all(PartitionFacts::is_pushed_back);
        let cause = is_back.then_some(Cause::PushedBack).or(cause);
        return of(ProtectionState::FailedOver, cause, stopped_ms);
    }
    let faults =
        partitions.iter().filter_map(|it| Some((it.cause(source_problem.is_some())?, it)));
    let faults = Vec::from_iter(faults);
    let Some(cause) = faults.iter().map(|(cause, _)| *cause).min() else {
        let rows = || partitions.iter().filter(|it| !it.is_writable()).map(|it| it.row);
        return Protection {
            behind_ms: rows().map(|row| row.lag_ms).max(),
            lag: Some(rows().map(|row| row.lag).fold(0, i64::saturating_add)),
            ..of(ProtectionState::Protected, None, None)
        };
    };
    let ended_ms = faults.iter().filter_map(|(_, it)| it.ended_ms(timeline)).min();
    let since_ms = timeline.lapsed_ms.or(ended_ms).unwrap_or(now_ms);
    let names = faults.iter().filter(|(its, _)| *its == cause).map(|(_, it)| it.topic);
    let names = Vec::from_iter(BTreeSet::from_iter(names));
    let reason = match source_problem.filter(|_| cause == Cause::SourceDown) {
        Some(problem) => problem.to_owned(),
        None => format!("{} ({})", cause.phrase(), abbreviated(&names, names.len())),
    };
    let was_complete = |it: &PartitionFacts<'_>| {
        !it.row.copy_incomplete && (it.row.source_offset >= 0 || timeline.protected_ms.is_some())
    };
    let has_copy = faults.iter().all(|(_, it)| was_complete(it));
    // A copy that was lagging also lacks records from before the trouble.
    let mut rows = partitions.iter().filter(|it| !it.is_writable()).map(|it| it.row);
    let may_lag = rows.any(|row| !(0..=row.destination_offset).contains(&row.source_offset));
    let complete_ms = timeline.protected_ms.filter(|_| may_lag).unwrap_or(since_ms).min(since_ms);
    Protection {
        reason: Some(reason),
        behind_ms: has_copy.then_some((now_ms - complete_ms).max(0)),
        ..of(ProtectionState::NotProtected, Some(cause), Some(since_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::DesiredState::{Active, Paused, Stopped};
    use super::*;

    type Row = DescribedMirrorPartition;

    const NOW: i64 = 100_000;

    fn row(state: &str) -> Row {
        Row {
            state: state.to_owned(),
            source_offset: 9,
            destination_offset: 7,
            lag: 2,
            lag_ms: 300,
            source_heard_ms: 90_000,
            ..Row::default()
        }
    }

    fn facts(desired: DesiredState, row: &Row) -> PartitionFacts<'_> {
        PartitionFacts { topic: "t", desired, is_excluded: false, stopped_ms: Some(50_000), row }
    }

    #[test]
    fn one_partition_that_is_not_copied_ends_the_protection() {
        let good = row("MIRRORING");
        let silent = Row { lag: -1, source_offset_age_ms: 10_000, ..good.clone() };
        for (desired, other, cause, since_ms) in [
            (Paused, row("PAUSED"), Cause::Paused, NOW),
            (Stopped, row("STOPPED"), Cause::PartlyStopped, 50_000),
            (Stopped, row("STOPPING"), Cause::Stopping, NOW),
            (Active, row("FAILED"), Cause::Failed, 90_000),
            (Active, row("STOPPED"), Cause::CatchingUp, 90_000),
            (Active, silent, Cause::SourceSilent, 90_000),
            (Active, Row { copy_incomplete: true, ..good.clone() }, Cause::CatchingUp, 90_000),
            (Active, Row { destination_offset: -1, ..good.clone() }, Cause::Offline, 90_000),
        ] {
            let partitions = [facts(Active, &good), facts(desired, &other)];
            let found = assess(&partitions, None, Timeline::default(), NOW);
            assert_eq!(found.state, ProtectionState::NotProtected);
            assert_eq!((found.cause, found.since_ms), (Some(cause), Some(since_ms)));
        }
        assert_eq!(assess(&[], None, Timeline::default(), NOW).cause, Some(Cause::NoTopics));
    }

    #[test]
    fn stopped_topic_that_is_excluded_does_not_count() {
        let (good, stopped) = (row("MIRRORING"), row("STOPPED"));
        let excluded = PartitionFacts { is_excluded: true, ..facts(Stopped, &stopped) };
        let found = assess(&[facts(Active, &good), excluded], None, Timeline::default(), NOW);
        assert_eq!(found.state, ProtectionState::Protected);
        assert_eq!((found.behind_ms, found.lag), (Some(300), Some(2)));
    }

    #[test]
    fn beginning_of_an_outage_survives_a_restart() {
        let good = row("MIRRORING");
        let restarted = Row { source_heard_ms: -1, source_offset: -1, lag: -1, ..good.clone() };
        let at =
            |row, problem, timeline, now| assess(&[facts(Active, row)], problem, timeline, now);
        let healthy = at(&good, None, Timeline::default(), 80_000);
        let protected = Timeline::default().after(&healthy, false, 80_000);
        assert_eq!(protected.after(&healthy, false, 85_000), protected, "no record is needed");
        let lapsed = protected.after(&at(&good, Some("down"), protected, NOW), false, NOW);
        let later = |timeline| at(&restarted, Some("down"), timeline, 900_000);
        assert_eq!(
            (later(lapsed).since_ms, later(lapsed).behind_ms),
            (Some(90_000), Some(820_300))
        );
        assert_eq!(later(protected).since_ms, Some(79_700), "both clusters went down together");
        assert_eq!(later(Timeline::default()).behind_ms, None, "nothing was ever copied");
        assert_eq!(lapsed.after(&healthy, false, NOW).lapsed_ms, None);
    }

    #[test]
    fn lag_still_counts_after_protection_has_ended() {
        let slow = Row { lag_ms: 60_000, ..row("MIRRORING") };
        let seen = assess(&[facts(Active, &slow)], None, Timeline::default(), 90_000);
        let timeline = Timeline::default().after(&seen, false, 90_000);
        let behind_ms = |desired, source_offset| {
            let row = Row { source_offset, lag: -1, lag_ms: -1, ..slow.clone() };
            assess(&[facts(desired, &row)], Some("down"), timeline, NOW).behind_ms
        };
        for (desired, source_offset) in [(Active, 9), (Active, -1), (Paused, 9)] {
            assert_eq!(behind_ms(desired, source_offset), Some(70_000));
        }
        assert_eq!(behind_ms(Active, 7), Some(10_000), "it caught up just in time");
    }

    #[test]
    fn failover_ignores_a_dead_source_but_not_one_that_is_written_to() {
        let stopped = row("STOPPED");
        let at = |timeline, now| assess(&[facts(Stopped, &stopped)], Some("down"), timeline, now);
        let over = at(Timeline::default(), NOW);
        assert_eq!(over.state, ProtectionState::FailedOver);
        assert_eq!((over.cause, over.since_ms), (None, Some(50_000)));
        let written = Timeline::default().after(&over, true, NOW);
        assert_eq!(at(written, NOW).cause, Some(Cause::SourceInUse));
        assert_eq!(at(written, NOW + IN_USE_FOR_MS).cause, None);
        let back = Row { push_back_phase: PushPhase::Finished.code(), ..row("STOPPED") };
        let found = assess(&[facts(Stopped, &back)], None, written, NOW);
        assert_eq!(found.cause, Some(Cause::PushedBack), "applications are meant to write there");
    }
}
