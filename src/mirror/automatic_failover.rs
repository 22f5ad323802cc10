//! Decides whether a mirror fails over without a person (`mirror.failover.after.ms`).
//!
//! It does so when the source has been silent towards every broker for that long, and there is
//! [`Evidence`] that no application is left behind. Each broker keeps a [`Monitor`], and counts
//! its own silence. The mirror's coordinator also collects the evidence, passes it to the others
//! while it polls them, and calls [`Monitor::decide`].
//!
//! All of this is only in memory. So it outlasts the loss of a coordinator or a controller, but a
//! cluster that has restarted as a whole must see its source working before it can fail over.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::problem::Problem;
use crate::protection::{Protection, Verdict};
use crate::recovery_point::RECENT_MS;

/// How long before the source began to fail a failover must have been seen to be safe.
const LOOK_BACK_MS: i64 = 60_000;

/// How long a source may take to fail completely. Its clients cannot all be seen meanwhile, and an
/// operator may have moved some there.
const DECLINE_MAX_MS: i64 = 3_600_000;

/// A source that has been silent for this long counts as failing, and all its brokers are probed.
const SUSPICION_MS: i64 = 700;

/// A longer time between two ticks means that this process did not run.
const STALL_MS: i64 = 1_000;

/// After an interruption, the source gets at least this long to respond again.
const GRACE_MS: i64 = 2_000;

/// How long all leaders must have watched before direct writers count as absent.
const WRITERS_WATCHED_MIN_MS: i64 = 5_000;

/// How long the status from a coordinator is shown.
const STATUS_VALID_MS: i64 = 10_000;

/// Whether a mirror would fail over by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    Armed,
    /// A condition is not met. The mirror arms itself once it is.
    NotArmed,
    /// An operator has set `mirror.failover.disarmed`.
    Disarmed,
    /// The source has been silent for long enough, but a person must decide.
    Refused,
    /// The topics were stopped automatically, and have not been started again.
    FailedOver,
}

impl State {
    /// Its name in metrics and in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            State::Armed => "armed",
            State::NotArmed => "not-armed",
            State::Disarmed => "disarmed",
            State::Refused => "refused",
            State::FailedOver => "failed-over",
        }
    }
}

/// What users see of automatic failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    pub state: State,
    /// `mirror.failover.after.ms`.
    pub after_ms: i64,
    /// Why it is not armed, was refused, or is armed only by an earlier check. It names no topic
    /// or group, because not every caller may see those.
    pub reason: Option<Problem>,
}

/// What a query of the source's groups has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Members {
    Absent,
    /// A mirrored group has members at the source.
    Present,
    /// None were found, but brokers or partitions of the source are down.
    SourceFailing,
    /// The source works, but it is not clear what the members of some group read.
    Unknown,
    /// The mirror's user may not list all groups.
    Hidden,
}

/// What is known about the last time when a failover was safe: the verdict was READY, and no
/// client used the source directly. It has ages instead of times, so that clocks need not agree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// `None` if there was no such time, or a client has been seen at the source since.
    pub(crate) age_ms: Option<i64>,
    /// The part of that age during which the source was not failing.
    pub(crate) doubt_ms: i64,
    /// How long ago a leader last reported a direct writer. Its successor would not know of that.
    pub(crate) writer_seen_ms: Option<i64>,
    pub(crate) is_source_failing: bool,
    /// The latest reason against a failover, other than the source's failure itself.
    pub(crate) problem: Option<Problem>,
}

impl Evidence {
    /// Adds an observation of the mirror and of the source's groups.
    pub fn observe(&mut self, protection: &Protection, members: &Members) {
        self.is_source_failing = *members == Members::SourceFailing;
        if let Some(seen) = &protection.forwarding {
            if seen.direct_writer_count > 0 {
                return self.on_direct_writer();
            }
            // Only leaders that have watched ever since know that the writer has moved here.
            self.writer_seen_ms
                .take_if(|ago_ms| *ago_ms <= seen.observed_ms || *ago_ms >= RECENT_MS);
        }
        if self.writer_seen_ms.is_some() {
            return;
        }
        let doubt = match members {
            Members::Present => return self.revoke(Problem::MembersAtSource),
            Members::SourceFailing => return,
            Members::Hidden => Some(Problem::MembersHidden),
            Members::Unknown => doubt_of(protection).or(Some(Problem::MembersUnknown)),
            Members::Absent => doubt_of(protection),
        };
        match doubt {
            Some(doubt) => self.problem = Some(doubt),
            None => *self = Evidence { age_ms: Some(0), ..Evidence::default() },
        }
    }

    fn on_direct_writer(&mut self) {
        self.writer_seen_ms = Some(0);
        self.revoke(Problem::RecentDirectWriters);
    }

    fn revoke(&mut self, problem: Problem) {
        self.age_ms = None;
        self.problem = Some(problem);
    }

    /// Why it does not allow a failover, if it does not.
    fn objection(&self, after_ms: i64) -> Option<Problem> {
        match self.age_ms {
            None => self.problem.clone().or(Some(Problem::SourceNotSeenWorking)),
            Some(_) if self.doubt_ms > LOOK_BACK_MS => {
                self.problem.clone().or(Some(Problem::EvidenceStale))
            }
            Some(age_ms) => {
                (age_ms - after_ms > DECLINE_MAX_MS).then_some(Problem::SourceFailingTooLong)
            }
        }
    }
}

/// Why a mirror without known direct writers is still not known to be safe.
fn doubt_of(protection: &Protection) -> Option<Problem> {
    let current = protection.forwarding.as_ref().filter(|seen| seen.zero_recovery_point);
    match current {
        _ if protection.state != Verdict::Ready => Some(Problem::WasNotReady),
        None => Some(Problem::WritersHiddenByLag),
        Some(seen) => {
            (seen.observed_ms < WRITERS_WATCHED_MIN_MS).then_some(Problem::WritersNotWatchedYet)
        }
    }
}

/// What a broker has noticed since its previous tick.
#[derive(Clone, Debug)]
pub struct Tick {
    pub has_source_responded: bool,
    /// Whether the broker is unfenced, and knows of an active controller.
    pub has_quorum: bool,
    /// The unfenced brokers.
    pub brokers: BTreeSet<NodeId>,
    pub after_ms: i64,
}

/// A broker's response to a poll.
#[derive(Clone, Copy, Debug)]
pub struct Report {
    pub silent_ms: i64,
    /// Whether its partitions have copied records of direct writers. These may have arrived after
    /// the coordinator's last observation.
    pub has_direct_writers: bool,
    /// Whether a first copy is incomplete. Its topic may be newer than the evidence.
    pub is_catching_up: bool,
}

/// The outcome of a poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub status: Status,
    /// For how long none of the brokers that reported has had a response.
    pub silent_ms: i64,
}

impl Decision {
    /// Whether the mirror's topics are to be stopped now.
    #[must_use]
    pub fn fails_over(&self) -> bool {
        self.status.state == State::Armed && self.silent_ms >= self.status.after_ms
    }
}

/// What one broker knows. It is replaced whenever the mirror stops running or is disarmed.
#[derive(Debug, Default)]
pub struct Monitor {
    pub evidence: Evidence,
    /// The time since the source's last response.
    outage_ms: i64,
    /// The part of that time which counts towards a failover.
    silent_ms: i64,
    brokers: BTreeSet<NodeId>,
    ticked_at: Option<TimestampMs>,
    status: Option<(Status, TimestampMs)>,
}

impl Monitor {
    /// Advances the time. It must be called several times a second.
    pub fn tick(&mut self, tick: Tick, now: TimestampMs) {
        let elapsed_ms = self.ticked_at.replace(now).map_or(0, |before| now.0 - before.0);
        debug_assert!(elapsed_ms >= 0, "the clock is monotonic");
        let evidence = &mut self.evidence;
        for age_ms in evidence.age_ms.iter_mut().chain(&mut evidence.writer_seen_ms) {
            *age_ms = age_ms.saturating_add(elapsed_ms);
        }
        if !evidence.is_source_failing && self.outage_ms < SUSPICION_MS {
            evidence.doubt_ms = evidence.doubt_ms.saturating_add(elapsed_ms);
        }
        self.outage_ms = if tick.has_source_responded { 0 } else { self.outage_ms + elapsed_ms };
        // A broker that has just been fenced may have had responses until now.
        self.silent_ms = if tick.has_source_responded || !self.brokers.is_subset(&tick.brokers) {
            0
        } else if tick.has_quorum && elapsed_ms <= STALL_MS {
            self.silent_ms + elapsed_ms
        } else {
            self.silent_ms.min(tick.after_ms - GRACE_MS).max(0)
        };
        self.brokers = tick.brokers;
        debug_assert!(self.silent_ms <= self.outage_ms);
    }

    /// For how long the source has been silent, as far as that counts towards a failover.
    #[must_use]
    pub fn silent_ms(&self, now: TimestampMs) -> i64 {
        let is_current = self.ticked_at.is_some_and(|at| now.0 - at.0 <= STALL_MS);
        if is_current { self.silent_ms } else { 0 }
    }

    /// Whether all brokers of the source should be probed.
    #[must_use]
    pub fn suspects_outage(&self) -> bool {
        self.outage_ms >= SUSPICION_MS
    }

    /// Decides on the `reports` of all unfenced brokers, with `None` for one that did not respond.
    /// An `obstacle` is a reason why this cluster cannot take over just now.
    pub fn decide(
        &mut self,
        reports: &BTreeMap<NodeId, Option<Report>>,
        obstacle: Option<Problem>,
        after_ms: i64,
    ) -> Decision {
        if reports.values().flatten().any(|report| report.has_direct_writers) {
            self.evidence.on_direct_writer();
        }
        let silent_ms = reports.values().flatten().map(|report| report.silent_ms).min();
        let silent_ms = silent_ms.unwrap_or(0);
        let is_catching_up = reports.values().flatten().any(|report| report.is_catching_up);
        let obstacle = obstacle.or(is_catching_up.then_some(Problem::FirstCopyIncomplete));
        let missing = reports
            .iter()
            .find(|(_, report)| report.is_none())
            .map(|(broker, _)| Problem::BrokerNotPolled { broker: broker.0 });
        let reason = self.evidence.objection(after_ms).or(obstacle).or(missing);
        let (state, reason) = match reason {
            None if self.evidence.is_source_failing => {
                (State::Armed, Some(Problem::SourceFailing))
            }
            None => (State::Armed, self.evidence.problem.clone()),
            Some(reason) if silent_ms >= after_ms => (State::Refused, Some(reason)),
            Some(reason) if self.evidence.is_source_failing => {
                (State::NotArmed, Some(Problem::SourceAlsoFailing { cause: reason.into() }))
            }
            Some(reason) => (State::NotArmed, Some(reason)),
        };
        Decision { status: Status { state, after_ms, reason }, silent_ms }
    }

    /// Keeps the status that the coordinator has sent.
    pub fn set_status(&mut self, status: Status, now: TimestampMs) {
        self.status = Some((status, now));
    }

    /// The status to show to users.
    #[must_use]
    pub fn status(&self, after_ms: i64, now: TimestampMs) -> Status {
        let reason = match &self.status {
            Some((status, at)) if now.0 - at.0 < STATUS_VALID_MS => {
                return Status { after_ms, ..status.clone() };
            }
            Some(_) => Problem::PollsMissing,
            None => Problem::FirstPollPending,
        };
        Status { state: State::NotArmed, after_ms, reason: Some(reason) }
    }
}

#[cfg(test)]
mod tests;
