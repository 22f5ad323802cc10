//! Why a failback ends before its goal.

use operations::admin::TopicOutcome;
use protocol::error_code::ErrorCode;

use super::blocker::Blocker;
use crate::backfill;
use crate::codes::FailbackFailure;

/// Why a run has ended early. `E` is the error of its operator.
#[derive(Debug)]
pub enum Error<E> {
    Operator(E),
    /// It is not safe to go on until the operator has acted. The list is not empty.
    Blocked(Vec<Blocker>),
    Failed(Box<RunFailure>),
}

/// Something that did not work.
#[derive(Debug)]
pub enum RunFailure {
    Request(client::Error),
    /// The standby's brokers cannot reach the source.
    SourceUnreachable,
    /// The standby cannot compare any log with the source's.
    Preview(client::Error),
    /// The standby could not mirror these topics.
    CannotMirror(Vec<TopicOutcome>),
    /// The new topics were not all created at the source.
    TopicCreation(client::Error),
    Backfill(backfill::Error),
    /// The logs are swapped, but the start that restores the mirror's settings has failed.
    NotResumed(Vec<TopicOutcome>),
    /// Mirroring has started, but the bootstrap port still leads to the standby.
    PortNotTurned,
}

impl RunFailure {
    pub(super) fn of_preview(error: client::Error) -> RunFailure {
        if error.refusal_code() == Some(ErrorCode::BrokerNotAvailable.code()) {
            RunFailure::SourceUnreachable
        } else {
            RunFailure::Preview(error)
        }
    }

    /// Its code and fields. `source_servers` are the addresses that the mirror connects to.
    pub fn problem(&self, source_servers: &str) -> FailbackFailure {
        use FailbackFailure as F;
        match self {
            RunFailure::Request(cause) => {
                F::RequestFailed { error: cause.refusal_code(), message: cause.to_string() }
            }
            RunFailure::SourceUnreachable => {
                F::StandbyCannotReachSource { servers: source_servers.to_owned() }
            }
            RunFailure::Preview(cause) => {
                F::CannotPreviewStart { error: cause.refusal_code(), message: cause.to_string() }
            }
            RunFailure::CannotMirror(outcomes) => F::CannotMirror {
                topics: outcomes.iter().map(|outcome| outcome.topic.clone()).collect(),
            },
            RunFailure::TopicCreation(cause) => {
                F::CannotCreateTopics { error: cause.refusal_code(), message: cause.to_string() }
            }
            RunFailure::Backfill(cause) => F::BackfillFailed { cause: cause.problem().into() },
            RunFailure::NotResumed(_) => F::NotResumed,
            RunFailure::PortNotTurned => F::PortNotTurned,
        }
    }
}

impl<E> From<RunFailure> for Error<E> {
    fn from(failure: RunFailure) -> Error<E> {
        Error::Failed(Box::new(failure))
    }
}

impl<E> From<client::Error> for Error<E> {
    fn from(error: client::Error) -> Error<E> {
        RunFailure::Request(error).into()
    }
}

impl<E> From<backfill::Error> for Error<E> {
    fn from(error: backfill::Error) -> Error<E> {
        if let backfill::Error::Refused(blockers) = error {
            return Error::Blocked(blockers);
        }
        RunFailure::Backfill(error).into()
    }
}

/// Ends the run if there is any blocker.
pub(super) fn refuse_if_any<E>(
    blockers: impl IntoIterator<Item = Blocker>,
) -> Result<(), Error<E>> {
    let blockers: Vec<_> = blockers.into_iter().collect();
    if blockers.is_empty() { Ok(()) } else { Err(Error::Blocked(blockers)) }
}
