//! The outcomes of a shard's appends, and the order in which its state machine receives them.

use std::collections::VecDeque;

use coordinator::EffectToken;
use protocol::error_code::ErrorCode;

use crate::error::{ActorRefusal, Error};

/// How an append ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendEnd {
    /// The records are below the high watermark.
    Committed,
    /// Nothing was written.
    Refused(ErrorCode),
    /// The records may have been written: the shard has to read the log again.
    Unknown(ErrorCode),
}

impl AppendEnd {
    /// Converts a result of the partition.
    pub fn of<T>(result: &Result<T, Error>) -> AppendEnd {
        let error = match result {
            Ok(_) => return AppendEnd::Committed,
            Err(error) => error,
        };
        let wrote_nothing = match error {
            Error::Refused(ActorRefusal::TooFewInSync { .. }) => true,
            Error::Log(error) => {
                error.is_refused_batch() || matches!(**error, storage::Error::Producer(_))
            }
            Error::Refused(_)
            | Error::NoReply { .. }
            | Error::ControllerSilent
            | Error::Kafka { .. }
            | Error::Unreachable { .. } => false,
        };
        if wrote_nothing {
            AppendEnd::Refused(error.code())
        } else {
            AppendEnd::Unknown(error.code())
        }
    }
}

/// Reports outcomes in the order of the appends, whatever order they arrive in.
#[derive(Debug, Default)]
pub struct Reports {
    waiting: VecDeque<(EffectToken, Option<AppendEnd>)>,
}

impl Reports {
    /// Adds an append in progress.
    pub fn begin(&mut self, token: EffectToken) {
        self.waiting.push_back((token, None));
    }

    /// Sets the outcome of an append.
    pub fn end(&mut self, token: EffectToken, outcome: AppendEnd) {
        if let Some((_, slot)) = self.waiting.iter_mut().find(|(waiting, _)| *waiting == token) {
            *slot = Some(outcome);
        }
    }

    /// The next outcome in order, if it is known.
    pub fn pop(&mut self) -> Option<(EffectToken, AppendEnd)> {
        let (token, outcome) = *self.waiting.front()?;
        let outcome = outcome?;
        self.waiting.pop_front();
        Some((token, outcome))
    }

    /// Whether no append is in progress.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_results_are_reported_in_order() {
        let mut reports = Reports::default();
        reports.begin(EffectToken(1));
        reports.begin(EffectToken(2));
        reports.end(EffectToken(2), AppendEnd::Committed);
        assert_eq!(reports.pop(), None);
        reports.end(EffectToken(1), AppendEnd::Refused(ErrorCode::NotEnoughReplicas));
        let refused = AppendEnd::Refused(ErrorCode::NotEnoughReplicas);
        assert_eq!(reports.pop(), Some((EffectToken(1), refused)));
        assert_eq!(reports.pop(), Some((EffectToken(2), AppendEnd::Committed)));
        assert!(reports.is_empty());
    }
}
