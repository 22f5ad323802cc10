//! Converts a mirror's state and the result of a check to their messages, and back.

use protocol::messages::CheckMirrorResponse;
use protocol::messages::describe_mirror_details_response::{
    AutomaticFailover, DirectProducer, MirrorProtection, RecoveryPoint,
};
use protocol::messages::poll_source_silence_request::FailoverEvidence;

use super::automatic_failover::{
    AutomaticFailoverState, AutomaticFailoverStatus, Evidence, Trigger,
};
use super::protection::{Protection, UnprotectedCause, Verdict};
use super::recovery_point::{DirectWriter, Forwarding};
use super::verdict::Readiness;
use crate::problem::{Problem, ProblemField};

/// Gives each variant its number on the wire. The numbers never change, whereas the order of the
/// variants may, because it ranks them.
macro_rules! codes {
    ($name:ident { $($variant:ident = $code:literal,)* }) => {
        impl $name {
            fn code(self) -> i8 {
                match self {
                    $(Self::$variant => $code,)*
                }
            }

            fn from_code(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

codes!(Verdict {
    NotReady = 0,
    Ready = 1,
    FailedOver = 2,
    FailingBack = 3,
    KafkaUnavailable = 4,
    KafkaLostData = 5,
});

codes!(AutomaticFailoverState {
    NotArmed = 0,
    Armed = 1,
    Disarmed = 2,
    Refused = 3,
    FailedOver = 4,
});

codes!(Trigger {
    Silence = 0,
    Unavailable = 1,
    LostRecords = 2,
});

codes!(UnprotectedCause {
    NoTopics = 0,
    Stopping = 1,
    SourceDown = 2,
    Failed = 3,
    Offline = 4,
    SourceSilent = 5,
    Paused = 6,
    PartlyStopped = 7,
    CatchingUp = 8,
    SourceInUse = 9,
    DiskFull = 10,
});

impl Protection {
    /// Its form in a response.
    #[must_use]
    pub fn into_wire(self) -> MirrorProtection {
        MirrorProtection {
            state: self.state.code(),
            cause: self.cause.map_or(-1, UnprotectedCause::code),
            reason: self.reason.as_ref().map(Problem::encode),
            since_ms: self.since_ms.unwrap_or(-1),
            behind_ms: self.behind_ms.unwrap_or(-1),
            lag: self.lag.unwrap_or(-1),
            topic_count: self.topics.try_into().unwrap_or(i32::MAX),
            recovery_point: self.forwarding.map(Forwarding::into_wire),
            automatic_failover: self.automatic_failover.map(AutomaticFailoverStatus::into_wire),
        }
    }

    /// `None` if this version does not know the state. An unknown cause still has its reason.
    #[must_use]
    pub fn from_wire(wire: MirrorProtection) -> Option<Protection> {
        Some(Protection {
            state: Verdict::from_code(wire.state)?,
            cause: UnprotectedCause::from_code(wire.cause),
            reason: wire.reason.map(Problem::decode),
            since_ms: if_known(wire.since_ms),
            behind_ms: if_known(wire.behind_ms),
            lag: if_known(wire.lag),
            topics: wire.topic_count.try_into().unwrap_or(0),
            forwarding: wire.recovery_point.map(Forwarding::from_wire),
            automatic_failover: wire
                .automatic_failover
                .and_then(AutomaticFailoverStatus::from_wire),
        })
    }
}

impl AutomaticFailoverStatus {
    /// Its form in a message.
    #[must_use]
    pub fn into_wire(self) -> AutomaticFailover {
        AutomaticFailover {
            state: self.state.code(),
            trigger: self.trigger.map_or(-1, Trigger::code),
            after_ms: self.after_ms,
            limitation: self.limitation.as_ref().map(Problem::encode),
            reason: self.reason.as_ref().map(Problem::encode),
        }
    }

    /// `None` if this version does not know the state.
    #[must_use]
    pub fn from_wire(wire: AutomaticFailover) -> Option<AutomaticFailoverStatus> {
        let AutomaticFailover { state, trigger, after_ms, limitation, reason } = wire;
        Some(AutomaticFailoverStatus {
            state: AutomaticFailoverState::from_code(state)?,
            trigger: Trigger::from_code(trigger),
            limitation: limitation.map(Problem::decode),
            after_ms,
            reason: reason.map(Problem::decode),
        })
    }
}

impl Evidence {
    /// Its form in a poll.
    #[must_use]
    pub fn into_wire(self) -> FailoverEvidence {
        let Evidence { age_ms, writer_seen_ms, doubt_ms, is_source_failing, problem } = self;
        FailoverEvidence {
            age_ms: age_ms.unwrap_or(-1),
            writer_seen_ms: writer_seen_ms.unwrap_or(-1),
            doubt_ms,
            is_source_failing,
            problem: problem.as_ref().map(Problem::encode),
        }
    }

    /// The evidence in a poll.
    #[must_use]
    pub fn from_wire(wire: FailoverEvidence) -> Evidence {
        let FailoverEvidence { age_ms, writer_seen_ms, doubt_ms, is_source_failing, problem } =
            wire;
        Evidence {
            age_ms: if_known(age_ms),
            writer_seen_ms: if_known(writer_seen_ms),
            doubt_ms,
            is_source_failing,
            problem: problem.map(Problem::decode),
        }
    }
}

impl Forwarding {
    fn into_wire(self) -> RecoveryPoint {
        RecoveryPoint {
            is_zero: self.zero_recovery_point,
            observed_ms: self.observed_ms,
            direct_writers: self.direct_writers.into_iter().map(producer_from_writer).collect(),
            direct_writer_count: self.direct_writer_count.try_into().unwrap_or(i32::MAX),
            direct_records: self.direct_records,
            direct_topics: self.direct_topics,
        }
    }

    fn from_wire(wire: RecoveryPoint) -> Forwarding {
        Forwarding {
            zero_recovery_point: wire.is_zero,
            observed_ms: wire.observed_ms,
            direct_writers: wire.direct_writers.into_iter().map(writer_from_producer).collect(),
            direct_writer_count: wire.direct_writer_count.try_into().unwrap_or(0),
            direct_records: wire.direct_records,
            direct_topics: wire.direct_topics,
        }
    }
}

impl Readiness {
    /// The response that reports it.
    #[must_use]
    pub fn into_wire(self) -> CheckMirrorResponse {
        CheckMirrorResponse {
            is_ready: self.verdict == Verdict::Ready,
            protection: self.protection.into_wire(),
            checked_ms: self.checked_ms.unwrap_or(-1),
            age_ms: self.age_ms.unwrap_or(-1),
            last_error: self.source_error.as_ref().map(Problem::encode),
            source_can_mirror: self.source_can_mirror.unwrap_or(false),
            findings: self
                .findings
                .iter()
                .map(|finding| finding.to_json().to_string().into())
                .collect(),
            ..CheckMirrorResponse::default()
        }
    }

    /// `None` if the response is an error, is malformed, or has an unknown verdict.
    #[must_use]
    pub fn from_wire(wire: CheckMirrorResponse) -> Option<Readiness> {
        if wire.error_code != 0 {
            return None;
        }
        let checked_ms = if_known(wire.checked_ms);
        let protection = Protection::from_wire(wire.protection)?;
        let findings = wire.findings.iter().map(|json| serde_json::from_slice(json).ok());
        Some(Readiness {
            verdict: protection.state,
            protection,
            checked_ms,
            age_ms: if_known(wire.age_ms),
            source_error: wire.last_error.map(Problem::decode),
            source_can_mirror: checked_ms.is_some().then_some(wire.source_can_mirror),
            findings: findings.collect::<Option<_>>()?,
        })
    }
}

fn if_known(value: i64) -> Option<i64> {
    (value != -1).then_some(value)
}

fn producer_from_writer(writer: DirectWriter) -> DirectProducer {
    let DirectWriter { producer_id, records, age_ms } = writer;
    DirectProducer { producer_id, records, age_ms }
}

fn writer_from_producer(producer: DirectProducer) -> DirectWriter {
    let DirectProducer { producer_id, records, age_ms } = producer;
    DirectWriter { producer_id, records, age_ms }
}

#[cfg(test)]
mod tests {
    use protocol::Message;

    use super::*;
    use crate::standby::verdict::finding::Finding;

    #[test]
    fn result_of_a_check_survives_encoding_with_and_without_a_comparison() {
        let forwarding = Forwarding {
            zero_recovery_point: false,
            observed_ms: 1,
            direct_writers: vec![DirectWriter { producer_id: -1, records: 2, age_ms: 3 }],
            direct_writer_count: 4,
            direct_records: 5,
            direct_topics: vec!["t".to_owned()],
        };
        let protection = Protection {
            state: Verdict::NotReady,
            cause: Some(UnprotectedCause::PartlyStopped),
            reason: Some(Problem::PartlyStopped),
            since_ms: Some(6),
            behind_ms: Some(0),
            lag: None,
            topics: 7,
            forwarding: Some(forwarding),
            automatic_failover: Some(AutomaticFailoverStatus {
                state: AutomaticFailoverState::Refused,
                after_ms: 9,
                trigger: Some(Trigger::LostRecords),
                limitation: Some(Problem::other("a limitation")),
                reason: Some(Problem::BrokerNotPolled { broker: 1 }),
            }),
        };
        let with_remedy = Finding::about_topics(Problem::TopicNamesTaken, ["t"]).unwrap();
        let findings = vec![
            Problem::NoController.into(),
            with_remedy.clone(),
            Finding { remedy_argument: Some("a\nb".to_owned()), ..with_remedy },
        ];
        for checked_ms in [None, Some(8)] {
            let sent = Readiness {
                verdict: protection.state,
                protection: protection.clone(),
                checked_ms,
                age_ms: checked_ms.map(|_| 12),
                source_error: Some(Problem::SourceTimedOut),
                source_can_mirror: checked_ms.map(|_| false),
                findings: findings.clone(),
            };
            let bytes = sent.clone().into_wire().to_bytes(0).unwrap();
            let received = CheckMirrorResponse::from_bytes(bytes, 0).unwrap();
            assert_eq!(Readiness::from_wire(received), Some(sent));
        }
    }
}
