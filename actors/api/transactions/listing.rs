//! DescribeTransactions (version 0) and ListTransactions (0 to 2; version 1 filters by duration,
//! version 2 by a pattern). Both show only what the caller may describe.

use std::sync::Arc;

use coordinator::transactions::{TransactionFilter, unknown_states};
use coordinator::{TransactionCommand, TransactionMachine, TransactionResponse};
use mirror::patterns::PatternSet;
use protocol::error_code::ErrorCode;
use protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse, describe_transactions_response, list_transactions_response,
};
use raft::acl::Operation::Describe;
use raft::acl::ResourceType::{Topic, TransactionalId};

use super::{CALL_TIMEOUT, call_coordinator};
use crate::api::{batching, merging};
use crate::request::context::RequestContext;

/// Handles a DescribeTransactions request.
pub async fn describe(
    context: &RequestContext,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let ids = merging::names(request.transactional_ids).into_iter();
    let calls = ids.map(|transactional_id| async move {
        let described = describe_one(context, &transactional_id).await;
        described.unwrap_or_else(|code| describe_transactions_response::TransactionState {
            transactional_id,
            error_code: code.code(),
            ..Default::default()
        })
    });
    let transaction_states = batching::call_all(calls).await;
    DescribeTransactionsResponse { transaction_states, ..Default::default() }
}

async fn describe_one(
    context: &RequestContext,
    id: &str,
) -> Result<describe_transactions_response::TransactionState, ErrorCode> {
    let access = context.access();
    access.check(Describe, TransactionalId, id).map_err(|denial| denial.code())?;
    let command = TransactionCommand::Describe { transactional_id: id.to_owned() };
    let TransactionResponse::Described(mut state) = call_coordinator(context, id, command).await?
    else {
        return Err(ErrorCode::UnknownServerError);
    };
    state.topics.retain(|topic| access.allows(Describe, Topic, &topic.topic));
    Ok(state)
}

/// Handles a ListTransactions request with the transactions of all shards on this node. The list
/// would be incomplete while a shard is loading, so it returns that error instead.
pub async fn list(
    context: &RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    match list_all(context, &request).await {
        Ok(transaction_states) => ListTransactionsResponse {
            transaction_states,
            unknown_state_filters: unknown_states(&request),
            ..ListTransactionsResponse::default()
        },
        Err(code) => ListTransactionsResponse { error_code: code.code(), ..Default::default() },
    }
}

async fn list_all(
    context: &RequestContext,
    request: &ListTransactionsRequest,
) -> Result<Vec<list_transactions_response::TransactionState>, ErrorCode> {
    let filter = TransactionFilter::of(request);
    let command = || TransactionCommand::List(Arc::clone(&filter));
    let responses =
        batching::call_every_shard::<TransactionMachine>(context, command, CALL_TIMEOUT).await?;
    let mut all = Vec::new();
    for response in responses {
        let TransactionResponse::Listed(states) = response else {
            return Err(ErrorCode::UnknownServerError);
        };
        all.extend(states);
    }

    let access = context.access();
    all.retain(|transaction| {
        access.allows(Describe, TransactionalId, &transaction.transactional_id)
    });
    all.sort_by(|left, right| left.transactional_id.cmp(&right.transactional_id));

    let Some(pattern) = request.transactional_id_pattern.clone() else { return Ok(all) };
    let search =
        context.broker.host.runtimes.run_pattern_search(context.session.owner(), move || {
            let pattern =
                PatternSet::new(&[pattern]).map_err(|_| ErrorCode::InvalidRegularExpression)?;
            all.retain(|transaction| {
                pattern.is_empty() || pattern.matches(&transaction.transactional_id)
            });
            Ok(all)
        });
    search.await.map_err(|_| ErrorCode::UnknownServerError)?
}
