//! Converts a mirror's state and the result of a check to their messages, and back.

use protocol::messages::CheckMirrorResponse;
use protocol::messages::check_mirror_response::CheckFinding;
use protocol::messages::describe_mirror_details_response::{
    AutomaticFailover, DirectProducer, MirrorProtection, RecoveryPoint,
};
use protocol::messages::poll_source_silence_request::FailoverEvidence;

use crate::automatic_failover::{Evidence, State, Status};
use crate::protection::{Cause, Protection};
use crate::readiness::{Finding, Readiness, Severity, Subject, Verdict};
use crate::recovery_point::{DirectWriter, Forwarding};
use crate::remedy::Remedy;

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
});

codes!(State {
    NotArmed = 0,
    Armed = 1,
    Disarmed = 2,
    Refused = 3,
    FailedOver = 4,
});

codes!(Cause {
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
    PushedBack = 10,
    DiskFull = 11,
});

codes!(Subject {
    Copy = 0,
    Writes = 1,
    Topics = 2,
    Groups = 3,
    Settings = 4,
    Logins = 5,
    Acls = 6,
    Quotas = 7,
    Transactions = 8,
    Standby = 9,
    Disks = 10,
});

codes!(Severity {
    Blocker = 0,
    Unknown = 1,
    Warning = 2,
    Ok = 3,
});

codes!(Remedy {
    ResumeTopics = 0,
    RecoverTopics = 1,
    StartTopics = 2,
    ExcludeTopics = 3,
    AlterTopics = 4,
    CreateUsers = 5,
    CopyAcls = 6,
    CopyQuotas = 7,
    AllowReading = 8,
    AllowReadingAndRecover = 9,
    AllowWriting = 10,
    AllowGroups = 11,
    AllowAllGroups = 12,
    AllowGroupSettings = 13,
    AllowCluster = 14,
    AllowClusterSettings = 15,
    AllowTransactions = 16,
    AllowCreating = 17,
    AllowAddingPartitions = 18,
    AllowDeletingRecords = 19,
    AllowForwardingTransactions = 20,
    ElectCoordinators = 21,
    LowerCoordinatorMinIsr = 22,
});

impl Protection {
    /// Its form in a response.
    #[must_use]
    pub fn into_wire(self) -> MirrorProtection {
        MirrorProtection {
            state: self.state.code(),
            cause: self.cause.map_or(-1, Cause::code),
            reason: self.reason,
            since_ms: self.since_ms.unwrap_or(-1),
            behind_ms: self.behind_ms.unwrap_or(-1),
            lag: self.lag.unwrap_or(-1),
            topic_count: self.topics.try_into().unwrap_or(i32::MAX),
            recovery_point: self.forwarding.map(Forwarding::into_wire),
            automatic_failover: self.automatic_failover.map(Status::into_wire),
        }
    }

    /// `None` if this version does not know the state. An unknown cause still has its reason.
    #[must_use]
    pub fn from_wire(wire: MirrorProtection) -> Option<Protection> {
        Some(Protection {
            state: Verdict::from_code(wire.state)?,
            cause: Cause::from_code(wire.cause),
            reason: wire.reason,
            since_ms: if_known(wire.since_ms),
            behind_ms: if_known(wire.behind_ms),
            lag: if_known(wire.lag),
            topics: wire.topic_count.try_into().unwrap_or(0),
            forwarding: wire.recovery_point.map(Forwarding::from_wire),
            automatic_failover: wire.automatic_failover.and_then(Status::from_wire),
        })
    }
}

impl Status {
    /// Its form in a message.
    #[must_use]
    pub fn into_wire(self) -> AutomaticFailover {
        AutomaticFailover {
            state: self.state.code(),
            after_ms: self.after_ms,
            reason: self.reason,
        }
    }

    /// `None` if this version does not know the state.
    #[must_use]
    pub fn from_wire(wire: AutomaticFailover) -> Option<Status> {
        let AutomaticFailover { state, after_ms, reason } = wire;
        Some(Status { state: State::from_code(state)?, after_ms, reason })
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
            problem,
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
            problem,
        }
    }
}

impl Forwarding {
    fn into_wire(self) -> RecoveryPoint {
        let convert = |DirectWriter { producer_id, records, age_ms }| DirectProducer {
            producer_id,
            records,
            age_ms,
        };
        RecoveryPoint {
            is_zero: self.zero_recovery_point,
            observed_ms: self.observed_ms,
            direct_writers: self.direct_writers.into_iter().map(convert).collect(),
            direct_writer_count: self.direct_writer_count.try_into().unwrap_or(i32::MAX),
            direct_records: self.direct_records,
        }
    }

    fn from_wire(wire: RecoveryPoint) -> Forwarding {
        let convert = |DirectProducer { producer_id, records, age_ms }| DirectWriter {
            producer_id,
            records,
            age_ms,
        };
        Forwarding {
            zero_recovery_point: wire.is_zero,
            observed_ms: wire.observed_ms,
            direct_writers: wire.direct_writers.into_iter().map(convert).collect(),
            direct_writer_count: wire.direct_writer_count.try_into().unwrap_or(0),
            direct_records: wire.direct_records,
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
            last_error: self.source_error,
            source_can_mirror: self.source_can_mirror.unwrap_or(false),
            findings: self.findings.into_iter().map(Finding::into_wire).collect(),
            ..CheckMirrorResponse::default()
        }
    }

    /// `None` if the response is an error, or has a state or a kind of finding that this version
    /// does not know.
    #[must_use]
    pub fn from_wire(wire: CheckMirrorResponse) -> Option<Readiness> {
        if wire.error_code != 0 {
            return None;
        }
        let checked_ms = if_known(wire.checked_ms);
        let protection = Protection::from_wire(wire.protection)?;
        Some(Readiness {
            verdict: protection.state,
            protection,
            checked_ms,
            age_ms: if_known(wire.age_ms),
            source_error: wire.last_error,
            source_can_mirror: checked_ms.is_some().then_some(wire.source_can_mirror),
            findings: wire.findings.into_iter().map(Finding::from_wire).collect::<Option<_>>()?,
        })
    }
}

impl Finding {
    /// The field Advice has up to three lines: the sentence, the remedy's code, and its argument.
    fn into_wire(self) -> CheckFinding {
        let advice = match self.remedy {
            Some(remedy) => {
                let sentence = self.advice.unwrap_or_default();
                let argument = self.remedy_argument.map(|argument| format!("\n{argument}"));
                Some(format!("{sentence}\n{}{}", remedy.code(), argument.unwrap_or_default()))
            }
            None => self.advice,
        };
        CheckFinding {
            subject: self.subject.code(),
            severity: self.severity.code(),
            text: self.text,
            names: self.names,
            count: self.count.try_into().unwrap_or(i32::MAX),
            advice,
        }
    }

    fn from_wire(wire: CheckFinding) -> Option<Finding> {
        let mut lines = wire.advice.as_deref().unwrap_or_default().splitn(3, '\n');
        let advice = lines.next().filter(|sentence| !sentence.is_empty()).map(str::to_owned);
        let remedy = lines.next().and_then(|code| Remedy::from_code(code.parse().ok()?));
        let remedy_argument = lines.next().map(str::to_owned);
        Some(Finding {
            subject: Subject::from_code(wire.subject)?,
            severity: Severity::from_code(wire.severity)?,
            text: wire.text,
            names: wire.names,
            count: wire.count.try_into().unwrap_or(0),
            advice,
            remedy,
            remedy_argument,
        })
    }
}

fn if_known(value: i64) -> Option<i64> {
    (value != -1).then_some(value)
}

#[cfg(test)]
mod tests {
    use protocol::Message;

    use super::*;
    use crate::readiness::Comparison;

    #[test]
    fn result_of_a_check_survives_encoding_with_and_without_a_comparison() {
        let forwarding = Forwarding {
            zero_recovery_point: false,
            observed_ms: 1,
            direct_writers: vec![DirectWriter { producer_id: -1, records: 2, age_ms: 3 }],
            direct_writer_count: 4,
            direct_records: 5,
        };
        let protection = Protection {
            state: Verdict::NotReady,
            cause: Some(Cause::PartlyStopped),
            reason: Some("some topics are stopped".to_owned()),
            since_ms: Some(6),
            behind_ms: Some(0),
            lag: None,
            topics: 7,
            forwarding: Some(forwarding),
            automatic_failover: Some(Status {
                state: State::Refused,
                after_ms: 9,
                reason: Some("why".to_owned()),
            }),
        };
        let plain = Subject::Topics.finding(Severity::Blocker, "text");
        let with_remedy = plain.clone().with_remedy(Remedy::AllowReading);
        let findings = vec![
            plain.advise("Advice."),
            with_remedy.clone(),
            Finding { remedy_argument: Some("a\nb".to_owned()), ..with_remedy.advise("Advice.") },
        ];
        let compared = Comparison { time_ms: 8, source_can_mirror: false, findings };
        for comparison in [None, Some(compared)] {
            let error = Some("no response".to_owned());
            let sent = Readiness::new(protection.clone(), Vec::new(), comparison, error, 20);
            let bytes = sent.clone().into_wire().to_bytes(0).unwrap();
            let received = CheckMirrorResponse::from_bytes(bytes, 0).unwrap();
            assert_eq!(Readiness::from_wire(received), Some(sent));
        }
    }
}
