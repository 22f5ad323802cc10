//! Says whether a standby would fail over by itself.

use std::time::Duration;

use mirror::problem::Clusters;
use mirror::standby::automatic_failover::{
    AutomaticFailoverState, AutomaticFailoverStatus, Trigger,
};

/// The status as whole sentences.
pub fn status(status: &AutomaticFailoverStatus) -> String {
    let is_waiting = status.state == AutomaticFailoverState::Armed && status.trigger.is_none();
    let Some(limitation) = status.limitation.as_ref().filter(|_| is_waiting) else {
        return state(status);
    };
    format!(
        "{} It may not act while a broker responds, because {}. See \
         `heliograph guide forwarding`.",
        state(status),
        limitation.text(Clusters::STANDBY)
    )
}

fn state(status: &AutomaticFailoverStatus) -> String {
    let after = humantime::format_duration(Duration::from_millis(status.after_ms.unsigned_abs()));
    let reason =
        status.reason.as_ref().map(|reason| reason.text(Clusters::STANDBY)).unwrap_or_default();
    let situation = match status.trigger {
        None | Some(Trigger::Silence) => "Kafka does not respond",
        Some(Trigger::Unavailable) => "Most of Kafka's partitions cannot take writes",
        Some(Trigger::LostRecords) => "Writes are blocked because Kafka has lost records",
    };
    match status.state {
        AutomaticFailoverState::Armed if status.trigger.is_some() => format!(
            "Automatic failover is counting down. {situation}, and the standby takes over once \
             that has lasted {after}."
        ),
        AutomaticFailoverState::Armed if status.reason.is_some() => format!(
            "Automatic failover is still armed: the standby takes over if most of Kafka is down \
             for {after}. Failing over was safe at an earlier check. The standby cannot confirm \
             that it is still safe, because {reason}."
        ),
        AutomaticFailoverState::Armed => format!(
            "Automatic failover is armed: the standby takes over if most of Kafka is down for \
             {after}."
        ),
        AutomaticFailoverState::NotArmed => format!(
            "Automatic failover is not armed, because {reason}. The standby arms it as soon as \
             failing over is safe."
        ),
        AutomaticFailoverState::Disarmed => "Automatic failover is disarmed.".to_owned(),
        AutomaticFailoverState::Refused => format!(
            "{situation}. That has lasted more than {after}, but the standby has not failed over \
             by itself, because {reason}."
        ),
        AutomaticFailoverState::FailedOver => "This failover was automatic.".to_owned(),
    }
}
