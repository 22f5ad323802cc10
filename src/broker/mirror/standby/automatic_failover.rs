//! Decides whether a mirror fails over without a person (`mirror.failover.after.ms`).
//!
//! It does so when a [`Trigger`] has lasted for that long, and there is [`Evidence`] that no
//! application is left behind. The verdict plays no part: most of its blockers do not make a
//! failover unsafe. Each broker keeps a [`Monitor`], and counts its own silence. The mirror's
//! coordinator also makes a [`SourceObservation`] for the other triggers and for the evidence. It
//! passes the evidence to the other brokers while it polls them, and calls [`Monitor::decide`].
//!
//! All of this is only in memory. So it outlasts the loss of a coordinator or a controller, but a
//! cluster that has restarted as a whole must see its source working before it can fail over.

pub mod observation;
pub mod tolerance;

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

use self::observation::SourceObservation;
use super::recovery_point::RECENT_MS;
use crate::problem::{List, Problem};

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

/// A failover needs an observation that is at most this old, because the source may have
/// recovered.
const OBSERVATION_VALID_MS: i64 = 2_500;

/// How long the status from a coordinator is shown.
const STATUS_VALID_MS: i64 = 10_000;

/// A failure of the source that causes a failover if it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trigger {
    /// No broker of the source responds to any broker here.
    Silence,
    /// More than half of the partitions are unavailable, and forwarded writes to them have failed.
    Unavailable,
    /// Forwarded writes are blocked, because the source has lost records.
    LostRecords,
}

/// Whether a mirror would fail over by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AutomaticFailoverState {
    Armed,
    /// A condition is not met. The mirror arms itself once it is.
    NotArmed,
    /// An operator has set `mirror.failover.disarmed`.
    Disarmed,
    /// A trigger has lasted long enough, but a person must decide.
    Refused,
    /// The topics were stopped automatically, and have not been started again.
    FailedOver,
}

impl AutomaticFailoverState {
    /// Its name in metrics and in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            AutomaticFailoverState::Armed => "armed",
            AutomaticFailoverState::NotArmed => "not-armed",
            AutomaticFailoverState::Disarmed => "disarmed",
            AutomaticFailoverState::Refused => "refused",
            AutomaticFailoverState::FailedOver => "failed-over",
        }
    }
}

/// The status of automatic failover, as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AutomaticFailoverStatus {
    pub state: AutomaticFailoverState,
    /// `mirror.failover.after.ms`.
    pub after_ms: i64,
    /// Why it is not armed, was refused, or is armed only by an earlier check.
    pub reason: Option<Problem>,
    /// The trigger that holds now. Silence is shown only once it has lasted long enough.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Trigger>,
    /// Why a partial outage might not be a trigger.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limitation: Option<Problem>,
}

/// The result of a query of the source's groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Members {
    Absent,
    /// These mirrored groups have members at the source.
    Present(BTreeSet<String>),
    /// All live brokers have reported none, but some partitions have no leader.
    AbsentFromLiveBrokers,
    /// None were found, but brokers or partitions of the source are down.
    SourceFailing,
    /// The source works, but it is not clear what the members of some group read.
    Unknown,
    /// The mirror's user may not list all groups.
    Hidden,
}

/// The evidence about the last time when a failover was safe: the copy was current, and no client
/// used the source directly. It has ages instead of times, so that clocks need not agree.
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
    pub fn observe(&mut self, observation: &SourceObservation<'_>, members: &Members) {
        self.is_source_failing =
            matches!(members, Members::SourceFailing | Members::AbsentFromLiveBrokers)
                || observation.is_source_failing();
        if observation.has_direct_writers() {
            return self.on_direct_writer();
        }
        // Only leaders that have watched ever since know that the writer has moved here.
        self.writer_seen_ms
            .take_if(|ago_ms| *ago_ms <= observation.observed_ms() || *ago_ms >= RECENT_MS);
        if self.writer_seen_ms.is_some() {
            return;
        }
        let is_armed = self.age_ms.is_some() && self.doubt_ms <= LOOK_BACK_MS;
        let doubt = match members {
            Members::Present(groups) => {
                let groups = List::abbreviated(groups.iter().cloned());
                return self.revoke(Problem::MembersAtSource { groups });
            }
            // No client can begin to use a dead broker, so what was known of it still holds.
            Members::AbsentFromLiveBrokers
                if is_armed && observation.doubt(is_armed).is_none() =>
            {
                self.age_ms = Some(0);
                return;
            }
            Members::AbsentFromLiveBrokers | Members::SourceFailing => return,
            Members::Hidden | Members::Unknown | Members::Absent if self.is_source_failing => {
                return;
            }
            Members::Hidden => Some(Problem::MembersHidden),
            Members::Unknown => observation.doubt(is_armed).or(Some(Problem::MembersUnknown)),
            Members::Absent => observation.doubt(is_armed),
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

/// A broker's observations since its previous tick.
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
pub struct PollReport {
    pub silent_ms: i64,
    /// Whether its partitions have copied records of direct writers. These may have arrived after
    /// the coordinator's last observation.
    pub has_direct_writers: bool,
}

/// The outcome of a poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailoverDecision {
    pub status: AutomaticFailoverStatus,
    /// For how long the trigger has lasted, or else the silence.
    pub duration_ms: i64,
}

impl FailoverDecision {
    /// Whether the mirror's topics are to be stopped now.
    #[must_use]
    pub fn fails_over(&self) -> bool {
        self.status.state == AutomaticFailoverState::Armed
            && self.duration_ms >= self.status.after_ms
    }
}

/// An unbroken series of observations that have found the same trigger.
#[derive(Clone, Copy, Debug)]
struct Blockage {
    trigger: Trigger,
    first_seen_at: TimestampMs,
    last_seen_at: TimestampMs,
}

impl Blockage {
    fn duration_ms(self) -> i64 {
        self.last_seen_at.0 - self.first_seen_at.0
    }
}

/// One broker's state for automatic failover. It is replaced whenever the mirror stops running or
/// is disarmed.
#[derive(Debug, Default)]
pub struct Monitor {
    pub evidence: Evidence,
    /// The latest result of [`SourceObservation::limitation`].
    pub limitation: Option<Problem>,
    /// The time since the source's last response.
    outage_ms: i64,
    /// The part of that time which counts towards a failover.
    silent_ms: i64,
    blockage: Option<Blockage>,
    brokers: BTreeSet<NodeId>,
    ticked_at: Option<TimestampMs>,
    status: Option<(AutomaticFailoverStatus, TimestampMs)>,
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
        if !tick.has_quorum || elapsed_ms > STALL_MS {
            self.blockage = None;
        }
        self.brokers = tick.brokers;
        debug_assert!(self.silent_ms <= self.outage_ms);
    }

    /// Notes the result of [`SourceObservation::trigger`]. An observation that has failed counts
    /// as `None`.
    pub fn on_observation(&mut self, trigger: Option<Trigger>, now: TimestampMs) {
        let earlier = self.blockage.filter(|blockage| Some(blockage.trigger) == trigger);
        let first_seen_at = earlier.map_or(now, |blockage| blockage.first_seen_at);
        self.blockage =
            trigger.map(|trigger| Blockage { trigger, first_seen_at, last_seen_at: now });
    }

    /// For how long a trigger other than silence has lasted, if a recent observation has confirmed
    /// it.
    #[must_use]
    pub fn blocked_ms(&self, now: TimestampMs) -> i64 {
        let recent = self
            .blockage
            .filter(|blockage| now.0 - blockage.last_seen_at.0 <= OBSERVATION_VALID_MS);
        recent.filter(|_| self.is_ticking(now)).map_or(0, Blockage::duration_ms)
    }

    fn is_ticking(&self, now: TimestampMs) -> bool {
        self.ticked_at.is_some_and(|time| now.0 - time.0 <= STALL_MS)
    }

    /// For how long the source has been silent, as far as that counts towards a failover.
    #[must_use]
    pub fn silent_ms(&self, now: TimestampMs) -> i64 {
        if self.is_ticking(now) { self.silent_ms } else { 0 }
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
        reports: &BTreeMap<NodeId, Option<PollReport>>,
        obstacle: Option<Problem>,
        after_ms: i64,
    ) -> FailoverDecision {
        if reports.values().flatten().any(|report| report.has_direct_writers) {
            self.evidence.on_direct_writer();
        }
        let silent_ms = reports.values().flatten().map(|report| report.silent_ms).min();
        let silent_ms = silent_ms.unwrap_or(0);
        let (trigger, duration_ms) = match self.blockage {
            _ if silent_ms >= after_ms => (Some(Trigger::Silence), silent_ms),
            Some(blockage) => (Some(blockage.trigger), blockage.duration_ms().max(silent_ms)),
            None => (None, silent_ms),
        };
        let missing = reports
            .iter()
            .find(|(_, report)| report.is_none())
            .map(|(broker, _)| Problem::BrokerNotPolled { broker: broker.0 });
        let reason = self.evidence.objection(after_ms).or(obstacle).or(missing);
        let (state, reason) = match reason {
            None if self.evidence.is_source_failing => {
                (AutomaticFailoverState::Armed, Some(Problem::SourceFailing))
            }
            None => (AutomaticFailoverState::Armed, self.evidence.problem.clone()),
            Some(reason) if duration_ms >= after_ms => {
                (AutomaticFailoverState::Refused, Some(reason))
            }
            Some(reason) if self.evidence.is_source_failing => (
                AutomaticFailoverState::NotArmed,
                Some(Problem::SourceAlsoFailing { cause: reason.into() }),
            ),
            Some(reason) => (AutomaticFailoverState::NotArmed, Some(reason)),
        };
        let limitation = self.limitation.clone();
        FailoverDecision {
            status: AutomaticFailoverStatus { state, after_ms, reason, trigger, limitation },
            duration_ms,
        }
    }

    /// Keeps the status that the coordinator has sent.
    pub fn set_status(&mut self, status: AutomaticFailoverStatus, now: TimestampMs) {
        self.status = Some((status, now));
    }

    /// The status to show to users.
    #[must_use]
    pub fn status(&self, after_ms: i64, now: TimestampMs) -> AutomaticFailoverStatus {
        let reason = match &self.status {
            Some((status, at)) if now.0 - at.0 < STATUS_VALID_MS => {
                return AutomaticFailoverStatus { after_ms, ..status.clone() };
            }
            Some(_) => Problem::PollsMissing,
            None => Problem::FirstPollPending,
        };
        AutomaticFailoverStatus {
            state: AutomaticFailoverState::NotArmed,
            after_ms,
            reason: Some(reason),
            trigger: None,
            limitation: None,
        }
    }
}

#[cfg(test)]
mod tests;
