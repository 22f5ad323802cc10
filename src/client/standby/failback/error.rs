//! Why a failback ends before its goal.

use protocol::error_code::ErrorCode;
use serde_json::{Value, json};

use super::blocker::Blocker;
use crate::mirrors::admin::TopicOutcome;
use crate::mirrors::{backfill, export};

/// Why a run has ended early. `E` is the error of its operator.
#[derive(Debug)]
pub enum Error<E> {
    Operator(E),
    /// It is not safe to go on until the operator has acted. The list is not empty.
    Blocked(Vec<Blocker>),
    Failed(Box<Failure>),
}

/// Something that did not work.
#[derive(Debug)]
pub enum Failure {
    Request(crate::Error),
    /// The standby's brokers cannot reach the source.
    SourceUnreachable,
    /// The standby cannot compare any log with the source's.
    Preview(crate::Error),
    /// The standby could not mirror these topics.
    CannotMirror(Vec<TopicOutcome>),
    /// The new topics were not all created at the source.
    TopicCreation(crate::Error),
    Backfill(backfill::Error),
    /// The records that only the standby has were not saved, so none was discarded.
    Discard(export::StartError),
    /// Mirroring has not started for some topics.
    NotResumed(export::Report),
    /// Mirroring has started, but the bootstrap port still leads to the standby.
    PortNotTurned,
}

impl Failure {
    pub(super) fn of_preview(error: crate::Error) -> Failure {
        match error.refusal_code() == Some(ErrorCode::BrokerNotAvailable.code()) {
            true => Failure::SourceUnreachable,
            false => Failure::Preview(error),
        }
    }

    /// The JSON object that goes with [`Failure::code`].
    pub fn fields(&self) -> Value {
        match self {
            Failure::Backfill(error) => error.fields(),
            Failure::CannotMirror(outcomes) => {
                json!({"topics": Vec::from_iter(outcomes.iter().map(|outcome| &outcome.topic))})
            }
            Failure::Request(error) | Failure::Preview(error) | Failure::TopicCreation(error) => {
                json!({"error": error.refusal_code()})
            }
            Failure::SourceUnreachable
            | Failure::Discard(_)
            | Failure::NotResumed(_)
            | Failure::PortNotTurned => json!({}),
        }
    }

    /// Names the failure, for scripts.
    pub fn code(&self) -> &'static str {
        match self {
            Failure::Request(_) => "request-failed",
            Failure::SourceUnreachable => "source-unreachable",
            Failure::Preview(_) | Failure::CannotMirror(_) => "cannot-mirror",
            Failure::TopicCreation(_) => "cannot-create-topics",
            Failure::Backfill(error) => error.code(),
            Failure::Discard(_) => "export-failed",
            Failure::NotResumed(_) => "not-resumed",
            Failure::PortNotTurned => "port-not-turned",
        }
    }
}

impl<E> From<Failure> for Error<E> {
    fn from(failure: Failure) -> Error<E> {
        Error::Failed(Box::new(failure))
    }
}

impl<E> From<crate::Error> for Error<E> {
    fn from(error: crate::Error) -> Error<E> {
        Failure::Request(error).into()
    }
}

impl<E> From<backfill::Error> for Error<E> {
    fn from(error: backfill::Error) -> Error<E> {
        Failure::Backfill(error).into()
    }
}

/// Ends the run if there is any blocker.
pub(super) fn refuse_if_any<E>(
    blockers: impl IntoIterator<Item = Blocker>,
) -> Result<(), Error<E>> {
    let blockers = Vec::from_iter(blockers);
    if blockers.is_empty() { Ok(()) } else { Err(Error::Blocked(blockers)) }
}
