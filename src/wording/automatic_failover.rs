//! Says whether a standby would fail over by itself.

use std::time::Duration;

use mirror::automatic_failover::{State, Status};
use mirror::problem::Clusters;

/// The status as whole sentences.
pub fn status(status: &Status) -> String {
    let after = humantime::format_duration(Duration::from_millis(status.after_ms.unsigned_abs()));
    let reason = status.reason.as_ref().map(|it| it.text(Clusters::STANDBY)).unwrap_or_default();
    match status.state {
        State::Armed if status.reason.is_some() => format!(
            "Automatic failover is still armed: the standby takes over if Kafka is silent for \
             {after}. Failing over was safe at an earlier check. The standby cannot confirm that \
             it is still safe, because {reason}."
        ),
        State::Armed => {
            format!(
                "Automatic failover is armed: the standby takes over if Kafka is silent for \
                {after}."
            )
        }
        State::NotArmed => format!(
            "Automatic failover is not armed, because {reason}. The standby arms it as soon as \
             failing over is safe."
        ),
        State::Disarmed => "Automatic failover is disarmed.".to_owned(),
        State::Refused => format!(
            "Kafka has been silent for more than {after}, but the standby has not failed over by \
             itself, because {reason}."
        ),
        State::FailedOver => {
            "This failover was automatic, because Kafka had stopped responding.".to_owned()
        }
    }
}
