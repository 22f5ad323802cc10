//! Charges the requests that a rule holds, and those behind them, to a budget of their own.
//!
//! They outlive their connections, and a client that retries adds more and more. In the budget of
//! ordinary requests, they would stall every large write. They are moved when they arrive, because
//! a connection that waits for memory does not notice that its client has gone.

use std::sync::Arc;

use net::BudgetOwner;
use protocol::api::Request;

use super::{Faults, Selection, candidates, has_filter};
use crate::connection::cost::FrameGrant;
use crate::connection::observation::ObservedRequest;
use crate::host::faults::rules::ActiveRule;
use crate::request::context::RequestContext;

/// For a request's task, and for the lists and names that are too small to have a price.
const OVERHEAD_BYTES: usize = 16 * 1024;

/// Moves the cost of a request that will wait for a hold. Returns false if there is no room for
/// its `bytes`: the request has then been reported as dropped, and its connection must be closed.
pub(in crate::connection) fn admit(
    context: &mut RequestContext,
    request: &Request,
    bytes: usize,
    frame_grant: &FrameGrant,
) -> bool {
    let Some(rule) = awaited_hold(context, request) else { return true };
    let account = context.broker.budgets.chaos_hold_bytes.account(BudgetOwner::Process);
    let Some(grant) = account.try_take(bytes + OVERHEAD_BYTES) else {
        let client_id = context.client_id.as_deref().unwrap_or_default();
        rule.count_overflow(&context.broker.host, request.api_key(), client_id);
        if let Some(mut observation) = ObservedRequest::begin(context, request) {
            observation.note_rule(&rule);
        }
        return false;
    };
    context.held_requests.set_hold(rule);
    context.hold_memory = Some(Arc::new(grant));
    if let Some(frame_grant) = frame_grant.upgrade() {
        *frame_grant.lock() = None;
    }
    true
}

/// The rule that holds an earlier request of the connection, or else one that matches this one.
fn awaited_hold(context: &RequestContext, request: &Request) -> Option<Arc<ActiveRule>> {
    if context.claimed_node.is_some() || !context.broker.host.peers.injected().rules.are_armed() {
        return None;
    }
    context.held_requests.hold().or_else(|| {
        candidates(context, request).into_iter().find(|rule| would_hold(rule, context, request))
    })
}

/// Whether `rule` is a hold whose filters select something of the request.
fn would_hold(rule: &ActiveRule, context: &RequestContext, request: &Request) -> bool {
    rule.hold.is_some()
        && (!has_filter(&rule.spec)
            || Faults::new(context.clone(), request.clone(), None)
                .select(&rule.spec, Selection::Matching)
                .is_some())
}
