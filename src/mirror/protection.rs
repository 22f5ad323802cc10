//! The state of a mirror's copy: whether it is being copied, since when it is not, and why.
//! Brokers compute it here, and [`crate::readiness`] combines it with the findings of a check.
//!
//! All times are wall times in milliseconds.

use std::collections::BTreeSet;

use protocol::messages::describe_mirror_details_response::DescribedMirrorPartition;
use serde::{Deserialize, Serialize};

use crate::automatic_failover;
use crate::push_back::PushPhase;
use crate::readiness::{Verdict, abbreviated};
use crate::recovery_point::Forwarding;
use crate::states::{DesiredState, MirroringState};

/// Begins the problem of a topic whose new leader may lack records that had been copied.
pub const SURVIVOR_LEADS: &str = "the last in-sync replica was lost and the most complete \
    remaining replica took over, so records may be missing unless they were copied again";

/// How often a [`Timeline`] is renewed while nothing changes.
const RENEWAL_MS: i64 = 60_000;

/// How long a source counts as in use after a write to it was seen.
const IN_USE_FOR_MS: i64 = 600_000;

/// How long a source must be silent to be reported. An unknown lag alone is not enough, because
/// the lag is briefly unknown whenever fetching begins.
const SILENCE_MIN_MS: i64 = crate::describe::LAG_KNOWN_FOR_MS;

/// What is wrong with a mirror. Of several causes, the first is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    NoTopics,
    Stopping,
    SourceDown,
    Failed,
    Offline,
    DiskFull,
    SourceSilent,
    Paused,
    PartlyStopped,
    CatchingUp,
    /// This cause and the next occur only when all topics are stopped.
    SourceInUse,
    PushedBack,
}

impl Cause {
    pub(crate) const fn phrase(self) -> &'static str {
        match self {
            Cause::NoTopics => "nothing is mirrored yet",
            Cause::Stopping => "a failover is in progress",
            Cause::SourceDown => "the source cannot be used",
            Cause::Failed => "partitions have failed",
            Cause::Offline => "partitions have no working leader on the standby",
            Cause::DiskFull => "topics are not being copied, because disks are full",
            Cause::SourceSilent => "the source does not respond to fetches",
            Cause::Paused => "topics are paused",
            Cause::PartlyStopped => "some topics are stopped, and no longer copied",
            Cause::CatchingUp => "the copy has not caught up yet",
            Cause::SourceInUse => {
                "the source has been written to since the failover, and those records are not \
                 copied"
            }
            Cause::PushedBack => {
                "it has been pushed back since; run --start to make this cluster the standby again"
            }
        }
    }
}

/// The state of a mirror, with its reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Protection {
    /// [`assess`] judges only the copy. [`crate::readiness::Readiness::new`] adds the findings of
    /// the check, and only its result is shown to users.
    pub state: Verdict,
    /// What is wrong with the copy itself.
    pub cause: Option<Cause>,
    /// The cause as a phrase with the topics that it concerns, or else the first blocker.
    pub reason: Option<String>,
    /// When copying ended, or when the failover completed.
    pub since_ms: Option<i64>,
    /// No missing record has been at the source for longer than this. `None` if the copy has never
    /// been complete.
    pub behind_ms: Option<i64>,
    /// How many offsets the source is ahead, while all partitions are being copied.
    pub lag: Option<i64>,
    /// The number of topics, including paused and stopped ones.
    pub topics: usize,
    /// Only with `mirror.writes=forward`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<Forwarding>,
    /// Only with `mirror.failover.after.ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub automatic_failover: Option<automatic_failover::Status>,
}

impl Protection {
    /// A state without times or lag.
    fn untimed(
        state: Verdict,
        cause: Option<Cause>,
        partitions: &[PartitionFacts<'_>],
    ) -> Protection {
        let topics: BTreeSet<&str> = partitions.iter().map(|partition| partition.topic).collect();
        Protection {
            state,
            cause,
            reason: cause.map(|cause| cause.phrase().to_owned()),
            since_ms: None,
            behind_ms: None,
            lag: None,
            topics: topics.len(),
            forwarding: None,
            automatic_failover: None,
        }
    }

    /// Whether every partition has caught up once, and is being copied from a live source.
    #[must_use]
    pub fn is_copying(&self) -> bool {
        self.cause.is_none() && !self.state.is_stopped()
    }

    /// Adds the recovery point of a mirror that forwards writes.
    #[must_use]
    pub fn with_forwarding(self, partitions: &[PartitionFacts<'_>]) -> Protection {
        let rows: Vec<_> = mirrored_rows(partitions).collect();
        let forwarding = Forwarding::of(&rows, self.is_copying());
        Protection { forwarding: Some(forwarding), ..self }
    }
}

/// What the controller remembers of a mirror's state, so that its times survive restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// The copy has all that the source had at this time. It advances only while protected.
    pub protected_ms: Option<i64>,
    /// When the protection ended; `None` while the mirror is protected.
    pub lapsed_ms: Option<i64>,
    /// When the source was last seen to grow after a failover.
    pub source_written_ms: Option<i64>,
}

impl Timeline {
    /// The timeline after an observation. It changes rarely, because each change is a record.
    #[must_use]
    pub fn after(self, seen: &Protection, has_source_grown: bool, now_ms: i64) -> Timeline {
        let renewed = |stored_ms: Option<i64>, new_ms: i64| {
            stored_ms.filter(|stored_ms| new_ms - stored_ms < RENEWAL_MS).or(Some(new_ms))
        };
        match seen.state {
            Verdict::NotReady if !seen.is_copying() => {
                Timeline { lapsed_ms: seen.since_ms, ..self }
            }
            Verdict::Ready | Verdict::NotReady => {
                let complete_ms = now_ms - seen.behind_ms.unwrap_or(0);
                Timeline {
                    protected_ms: renewed(self.protected_ms, complete_ms),
                    ..Timeline::default()
                }
            }
            Verdict::FailedOver | Verdict::FailingBack => {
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
    /// Whether it refuses new records because of full disks.
    pub lacks_space: bool,
    /// When it last became writable.
    pub stopped_ms: Option<i64>,
    pub row: &'a DescribedMirrorPartition,
}

impl PartitionFacts<'_> {
    fn is_in_state(&self, state: MirroringState) -> bool {
        self.row.state == state.name()
    }

    pub(crate) fn is_writable(&self) -> bool {
        self.desired == DesiredState::Stopped && self.is_in_state(MirroringState::Stopped)
    }

    fn is_pushed_back(&self) -> bool {
        self.row.push_back_phase == PushPhase::Finished.code()
    }

    /// Why this partition is not protected; `None` if it is, or if it does not count.
    pub(crate) fn cause(&self, is_source_down: bool) -> Option<Cause> {
        let row = self.row;
        let is_current = self.is_in_state(MirroringState::Mirroring) && row.lag >= 0;
        Some(match self.desired {
            DesiredState::Stopped if !self.is_writable() => Cause::Stopping,
            DesiredState::Stopped if self.is_excluded => return None,
            DesiredState::Stopped => Cause::PartlyStopped,
            DesiredState::Paused => Cause::Paused,
            DesiredState::Active if is_source_down => Cause::SourceDown,
            DesiredState::Active if self.is_in_state(MirroringState::Failed) => Cause::Failed,
            DesiredState::Active if row.destination_offset < 0 => Cause::Offline,
            DesiredState::Active if self.lacks_space => Cause::DiskFull,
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

    /// Whether the copy has ever had all records of the source.
    fn was_complete(&self, timeline: Timeline) -> bool {
        !self.row.copy_incomplete
            && (self.row.source_offset >= 0 || timeline.protected_ms.is_some())
    }
}

/// A partition that is not protected.
struct Fault<'a> {
    cause: Cause,
    partition: PartitionFacts<'a>,
}

/// The state of a mirror. `source_problem` says why its source cannot be used, if it cannot.
#[must_use]
pub fn assess(
    partitions: &[PartitionFacts<'_>],
    source_problem: Option<&str>,
    timeline: Timeline,
    now_ms: i64,
) -> Protection {
    if partitions.is_empty() {
        return Protection::untimed(Verdict::NotReady, Some(Cause::NoTopics), &[]);
    }
    if partitions.iter().all(PartitionFacts::is_writable) {
        return failed_over(partitions, timeline, now_ms);
    }
    let is_source_down = source_problem.is_some();
    let faults: Vec<Fault<'_>> = partitions
        .iter()
        .filter_map(|&partition| {
            Some(Fault { cause: partition.cause(is_source_down)?, partition })
        })
        .collect();
    let Some(cause) = faults.iter().map(|fault| fault.cause).min() else {
        return protected(partitions);
    };
    let reason = match source_problem {
        Some(problem) if cause == Cause::SourceDown => problem.to_owned(),
        Some(_) | None => describe_cause(cause, &faults),
    };
    let ended_ms = faults.iter().filter_map(|fault| fault.partition.ended_ms(timeline)).min();
    let since_ms = timeline.lapsed_ms.or(ended_ms).unwrap_or(now_ms);
    let has_copy = faults.iter().all(|fault| fault.partition.was_complete(timeline));
    let behind_ms = (now_ms - last_complete_ms(partitions, timeline, since_ms)).max(0);
    Protection {
        reason: Some(reason),
        since_ms: Some(since_ms),
        behind_ms: has_copy.then_some(behind_ms),
        ..Protection::untimed(Verdict::NotReady, Some(cause), partitions)
    }
}

fn protected(partitions: &[PartitionFacts<'_>]) -> Protection {
    Protection {
        behind_ms: mirrored_rows(partitions).map(|row| row.lag_ms).max(),
        lag: Some(mirrored_rows(partitions).map(|row| row.lag).fold(0, i64::saturating_add)),
        ..Protection::untimed(Verdict::Ready, None, partitions)
    }
}

fn failed_over(partitions: &[PartitionFacts<'_>], timeline: Timeline, now_ms: i64) -> Protection {
    let stopped_ms = partitions.iter().filter_map(|partition| partition.stopped_ms).max();
    let recent_write_ms =
        timeline.source_written_ms.filter(|written_ms| now_ms - written_ms < IN_USE_FOR_MS);
    let cause = if partitions.iter().all(PartitionFacts::is_pushed_back) {
        Some(Cause::PushedBack)
    } else if recent_write_ms > stopped_ms {
        Some(Cause::SourceInUse)
    } else {
        None
    };
    let has_push_back = partitions
        .iter()
        .filter_map(|partition| PushPhase::from_code(partition.row.push_back_phase))
        .any(PushPhase::is_failing_back);
    let state = if has_push_back { Verdict::FailingBack } else { Verdict::FailedOver };
    Protection { since_ms: stopped_ms, ..Protection::untimed(state, cause, partitions) }
}

/// The cause's phrase, followed by the topics that have this cause.
fn describe_cause(cause: Cause, faults: &[Fault<'_>]) -> String {
    let topics: BTreeSet<&str> = faults
        .iter()
        .filter(|fault| fault.cause == cause)
        .map(|fault| fault.partition.topic)
        .collect();
    let topics = Vec::from_iter(topics);
    format!("{} ({})", cause.phrase(), abbreviated(&topics, topics.len()))
}

/// When the copy last had all records of the source. If it was lagging, that is before the
/// protection ended at `lapsed_ms`.
fn last_complete_ms(partitions: &[PartitionFacts<'_>], timeline: Timeline, lapsed_ms: i64) -> i64 {
    let may_lag = mirrored_rows(partitions)
        .any(|row| row.source_offset < 0 || row.source_offset > row.destination_offset);
    match timeline.protected_ms {
        Some(protected_ms) if may_lag => protected_ms.min(lapsed_ms),
        Some(_) | None => lapsed_ms,
    }
}

/// The descriptions of the partitions that have not failed over.
fn mirrored_rows<'a>(
    partitions: &[PartitionFacts<'a>],
) -> impl Iterator<Item = &'a DescribedMirrorPartition> {
    partitions.iter().filter(|partition| !partition.is_writable()).map(|partition| partition.row)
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
        PartitionFacts {
            topic: "t",
            desired,
            is_excluded: false,
            lacks_space: false,
            stopped_ms: Some(50_000),
            row,
        }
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
            assert_eq!(found.state, Verdict::NotReady);
            assert_eq!((found.cause, found.since_ms), (Some(cause), Some(since_ms)));
        }
        assert_eq!(assess(&[], None, Timeline::default(), NOW).cause, Some(Cause::NoTopics));
    }

    #[test]
    fn stopped_topic_that_is_excluded_does_not_count() {
        let good = row("MIRRORING");
        let stopped = row("STOPPED");
        let excluded = PartitionFacts { is_excluded: true, ..facts(Stopped, &stopped) };
        let found = assess(&[facts(Active, &good), excluded], None, Timeline::default(), NOW);
        assert_eq!(found.state, Verdict::Ready);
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
        assert_eq!(over.state, Verdict::FailedOver);
        assert_eq!((over.cause, over.since_ms), (None, Some(50_000)));
        let written = Timeline::default().after(&over, true, NOW);
        assert_eq!(at(written, NOW).cause, Some(Cause::SourceInUse));
        assert_eq!(at(written, NOW + IN_USE_FOR_MS).cause, None);
        let back = Row { push_back_phase: PushPhase::Finished.code(), ..row("STOPPED") };
        let found = assess(&[facts(Stopped, &back)], None, written, NOW);
        assert_eq!(found.cause, Some(Cause::PushedBack), "applications are meant to write there");
    }

    #[test]
    fn abandoned_push_back_is_a_failover() {
        let abandoned = Row { push_back_phase: PushPhase::Abandoned.code(), ..row("STOPPED") };
        let protection = assess(&[facts(Stopped, &abandoned)], None, Timeline::default(), NOW);
        assert_eq!(protection.state, Verdict::FailedOver);
    }

    #[test]
    fn push_back_of_one_partition_is_a_failback_until_the_next_start() {
        let stopped = row("STOPPED");
        for phase in [PushPhase::Writable, PushPhase::ReadOnly, PushPhase::Finished] {
            let pushed = Row { push_back_phase: phase.code(), ..stopped.clone() };
            let state = |desired| {
                let partitions = [facts(desired, &pushed), facts(desired, &stopped)];
                assess(&partitions, None, Timeline::default(), NOW).state
            };
            assert_eq!((state(Stopped), state(Active)), (Verdict::FailingBack, Verdict::NotReady));
        }
    }

    #[test]
    fn blocker_of_a_check_does_not_interrupt_the_timeline() {
        let good = row("MIRRORING");
        let copying = assess(&[facts(Active, &good)], None, Timeline::default(), NOW);
        let blocked = Protection { state: Verdict::NotReady, ..copying.clone() };
        let after = |seen: &Protection| Timeline::default().after(seen, false, NOW);
        assert_eq!(after(&blocked), after(&copying));
    }
}
