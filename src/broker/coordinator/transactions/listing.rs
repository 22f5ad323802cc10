//! Builds the responses to DescribeTransactions and ListTransactions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::control::TransactionEnd::{Abort, Commit};
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::describe_transactions_response::{self, TopicData};
use protocol::messages::{ListTransactionsRequest, list_transactions_response};

use super::command::TransactionResponse;
use super::transaction::{Transaction, TransactionPhase};

/// States that Kafka passes through in memory. They are valid filters that match nothing.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Our own filter, for the forwarded commits whose outcome is not known yet. Their state is shown
/// as Ongoing, because Kafka's clients know no other.
const AWAITING_SOURCE: &str = "AwaitingSource";

impl TransactionPhase {
    fn name(self) -> &'static str {
        match self {
            TransactionPhase::Empty => "Empty",
            TransactionPhase::Ongoing | TransactionPhase::AwaitingSource => "Ongoing",
            TransactionPhase::Prepare(Commit) => "PrepareCommit",
            TransactionPhase::Prepare(Abort) => "PrepareAbort",
            TransactionPhase::Complete(Commit) => "CompleteCommit",
            TransactionPhase::Complete(Abort) => "CompleteAbort",
        }
    }
}

/// The state filters of a request that name no state.
#[must_use]
pub fn unknown_states(request: &ListTransactionsRequest) -> Vec<String> {
    let names = TransactionPhase::ALL.map(TransactionPhase::name);
    let is_known = |name: &str| {
        names.contains(&name) || TRANSIENT_STATES.contains(&name) || name == AWAITING_SOURCE
    };
    let unknown = request.state_filters.iter().filter(|name| !is_known(name));
    unknown.collect::<BTreeSet<_>>().into_iter().cloned().collect()
}

pub(super) fn describe(
    transactional_id: String,
    known: Option<&Transaction>,
) -> TransactionResponse {
    let Some(known) = known else {
        return TransactionResponse::Refused(ErrorCode::TransactionalIdNotFound);
    };
    let topics = known.topics().into_iter();
    TransactionResponse::Described(describe_transactions_response::TransactionState {
        error_code: ErrorCode::None.code(),
        transactional_id,
        transaction_state: known.phase.name().to_owned(),
        transaction_timeout_ms: known.timeout_ms,
        transaction_start_time_ms: known.started.0,
        producer_id: known.producer.id.0,
        producer_epoch: known.producer.epoch.0,
        topics: topics.map(|(topic, partitions)| TopicData { topic, partitions }).collect(),
    })
}

/// The filters of a ListTransactions request, except its pattern. All coordinators share one copy.
#[derive(Debug, PartialEq, Eq)]
pub struct TransactionFilter {
    states: BTreeSet<String>,
    producers: BTreeSet<i64>,
    /// Negative for transactions of any duration.
    longer_than_ms: i64,
}

impl TransactionFilter {
    /// The filters of `request`. An empty one accepts every transaction.
    #[must_use]
    pub fn of(request: &ListTransactionsRequest) -> Arc<TransactionFilter> {
        Arc::new(TransactionFilter {
            states: request.state_filters.iter().cloned().collect(),
            producers: request.producer_id_filters.iter().copied().collect(),
            longer_than_ms: request.duration_filter,
        })
    }

    fn matches(&self, transaction: &Transaction, now: TimestampMs) -> bool {
        let TransactionFilter { states, producers, longer_than_ms } = self;
        let is_awaiting = transaction.phase == TransactionPhase::AwaitingSource
            && states.contains(AWAITING_SOURCE);
        (states.is_empty() || states.contains(transaction.phase.name()) || is_awaiting)
            && (producers.is_empty() || producers.contains(&transaction.producer.id.0))
            && (*longer_than_ms < 0
                || now.0.saturating_sub(transaction.started.0) > *longer_than_ms)
    }
}

pub(super) fn list(
    transactions: &BTreeMap<String, Transaction>,
    now: TimestampMs,
    filter: &TransactionFilter,
) -> TransactionResponse {
    let listed = transactions
        .iter()
        .filter(|(_, transaction)| filter.matches(transaction, now))
        .map(|(id, transaction)| list_transactions_response::TransactionState {
            transactional_id: id.clone(),
            producer_id: transaction.producer.id.0,
            transaction_state: transaction.phase.name().to_owned(),
        });
    TransactionResponse::Listed(listed.collect())
}
