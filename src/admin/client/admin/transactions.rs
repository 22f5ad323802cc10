//! Lists, describes and ends a cluster's transactions.

pub mod hanging;
pub(crate) mod markers;

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use net::{CoordinatorKind, CoordinatorListing, Coverage};
use protocol::error_code::ErrorCode;
use protocol::items::TRANSACTION_KEY_TYPE;
use protocol::messages::describe_transactions_response::TransactionState;
use protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use protocol::messages::{
    DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest,
};

use super::Admin;
use crate::{Error, Result, check, only};

/// The transaction timeout that fencing asks for. It only has to be within the brokers' limit.
const FENCING_TIMEOUT_MS: i32 = 1_000;

/// What to do if the user may not find out whether a coordinator is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfUnchecked {
    Fail,
    Proceed,
}

/// The transactions that each broker coordinates, among those that the user may describe.
pub async fn list(
    admin: &Admin,
    request: &ListTransactionsRequest,
) -> Result<BTreeMap<i32, Vec<ListedTransaction>>> {
    let attempt = || async {
        let brokers = admin.brokers().await?;
        let lists = try_join_all(brokers.iter().map(|broker| list_at(admin, *broker, request)));
        Ok(brokers.iter().copied().zip(lists.await?).collect())
    };
    admin.retry(attempt).await
}

/// The coordinator of a transactional id, and what it knows of that id.
pub async fn describe(admin: &Admin, id: &str) -> Result<(i32, TransactionState)> {
    let attempt = || async {
        let coordinator = coordinator_of(admin, id).await?;
        let state = only(id, describe_at(admin, coordinator, vec![id.to_owned()]).await?)?;
        check(id, state.error_code, None)?;
        Ok((coordinator, state))
    };
    admin.retry(attempt).await
}

/// Fences the producer of a transactional id, which aborts its open transaction.
pub async fn fence(admin: &Admin, id: &str) -> Result<()> {
    let request = InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        transaction_timeout_ms: FENCING_TIMEOUT_MS,
        ..InitProducerIdRequest::default()
    };
    let attempt = || async {
        let response = admin.call(coordinator_of(admin, id).await?, request.clone()).await?;
        check(id, response.error_code, None)
    };
    admin.retry(attempt).await
}

pub(super) async fn coordinator_of(admin: &Admin, id: &str) -> Result<i32> {
    let brokers = admin.brokers().await?;
    let broker = brokers.first().ok_or(Error::refused(id, ErrorCode::CoordinatorNotAvailable))?;
    admin.find_coordinator(*broker, TRANSACTION_KEY_TYPE, id).await
}

/// The transactions in one state, among those that the user may describe. Waits for coordinators
/// that are offline, and fails if they stay so.
pub async fn in_state(
    admin: &Admin,
    state: &str,
    if_unchecked: IfUnchecked,
) -> Result<Vec<TransactionState>> {
    let state_filters = vec![state.to_owned()];
    let request = ListTransactionsRequest { state_filters, ..Default::default() };
    let attempt = || async {
        let brokers = admin.brokers().await?;
        let states = describe_listed(admin, &brokers, &request).await?;
        let states: Vec<_> = states.into_values().flatten().collect();

        let topic = CoordinatorKind::Transaction.topic();
        match Box::pin(coverage(admin, &brokers, &states)).await? {
            Coverage::Partial => Err(Error::refused(topic, ErrorCode::CoordinatorNotAvailable)),
            Coverage::Unknown if if_unchecked == IfUnchecked::Fail => {
                let why = "Transactions may be missing from the list. The user needs Describe on \
                           all transactional ids, or on the topic __transaction_state. To let a \
                           restore waive this check, add __transaction_state to the mirror's \
                           mirror.check.exclude.";
                let code = ErrorCode::TransactionalIdAuthorizationFailed;
                check("", code.code(), Some(why)).map(|()| states)
            }
            Coverage::Complete | Coverage::Unknown => Ok(states),
        }
    };
    admin.retry(attempt).await
}

/// Whether the `brokers`, which have listed `states`, are all the coordinators.
async fn coverage(
    admin: &Admin,
    brokers: &[i32],
    states: &[TransactionState],
) -> Result<Coverage> {
    let mut listing = CoordinatorListing::new(CoordinatorKind::Transaction);
    for &broker in brokers {
        listing.add(broker, states.iter().map(|state| state.transactional_id.as_str()));
    }
    let coverage = admin.client.coverage(&listing, admin.attempt_timeout()).await?;
    if coverage != Coverage::Unknown {
        return Ok(coverage);
    }

    // An id in any state can reveal a prefix under which the user may look up coordinators.
    for &broker in brokers {
        let states = list_at(admin, broker, &ListTransactionsRequest::default()).await?;
        listing.add(broker, states.iter().map(|state| state.transactional_id.as_str()));
    }
    Ok(admin.client.coverage(&listing, admin.attempt_timeout()).await?)
}

/// Describes the transactions that the brokers list, by producer id. During an election, two
/// brokers may know the same one.
async fn describe_listed(
    admin: &Admin,
    brokers: &[i32],
    request: &ListTransactionsRequest,
) -> Result<BTreeMap<i64, Vec<TransactionState>>> {
    let mut states = BTreeMap::<_, Vec<_>>::new();
    for &broker in brokers {
        let listed: BTreeMap<_, _> = list_at(admin, broker, request)
            .await?
            .into_iter()
            .map(|state| (state.transactional_id, state.producer_id))
            .collect();

        for state in describe_at(admin, broker, listed.keys().cloned().collect()).await? {
            check(&state.transactional_id, state.error_code, None)?;
            if let Some(producer_id) = listed.get(&state.transactional_id) {
                states.entry(*producer_id).or_default().push(state);
            }
        }
    }
    Ok(states)
}

async fn list_at(
    admin: &Admin,
    broker: i32,
    request: &ListTransactionsRequest,
) -> Result<Vec<ListedTransaction>> {
    let listed = admin.call(broker, request.clone()).await?;
    check("the list of transactions", listed.error_code, None)?;
    Ok(listed.transaction_states)
}

async fn describe_at(
    admin: &Admin,
    broker: i32,
    transactional_ids: Vec<String>,
) -> Result<Vec<TransactionState>> {
    if transactional_ids.is_empty() {
        return Ok(Vec::new());
    }
    let request = DescribeTransactionsRequest { transactional_ids };
    let response = admin.call(broker, request).await?;
    Ok(response.transaction_states)
}
