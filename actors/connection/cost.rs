//! What a connection and its requests cost, and whose account pays for them.

use std::future::poll_fn;

use net::{Account, Grant, Owner};
use protocol::Reader;
use protocol::api::{ApiKey, Request};

use super::Error;
use super::holding::Held;
use super::pacing::Pacing;
use crate::limits::log_limit::Shortened;
use crate::request::broker::Broker;
use crate::request::context::RequestContext;
use crate::request::listener_purpose::ListenerPurpose;
use crate::runtime::runtimes::run_slow;

/// Maximum number of entries in all lists of a client's request.
const ENTRIES_MAX: usize = 1_000_000;

/// Memory for the result of one entry with an error message, and for their encoding.
const ENTRY_BYTES: usize = 384;

/// The parts of a request (lists and names) are copied to divide it, and its response repeats
/// them. Records and other byte fields are no parts: they stay in their frame.
const PARTS_COPIES: usize = 4;

/// Maximum memory for the parts of one request: enough for some 400,000 groups, topics or
/// partitions.
const PARTS_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Parts up to this size are decoded before any memory is granted.
const PARTS_BYTES_UNGRANTED: usize = 256 * 1024;

/// A request below both limits costs nothing, so that it never waits.
const FREE_PARTS_BYTES: usize = 16 * 1024;
const FREE_ENTRIES: usize = 512;

/// A client's request that queues behind others is free only below this price: many connections
/// with full queues would add up.
const FREE_QUEUED_PRICE: usize = 16 * 1024;

/// From this price on, a client's request would hold up an async thread for too long.
const LARGE_PRICE: usize = 1024 * 1024;

/// What a request holds until its response is written.
pub(super) struct Charge {
    pub(super) owner: Owner,
    pub(super) is_large: bool,
    pub(super) _held: Option<(Grant, Held)>,
}

fn is_between_nodes(context: &RequestContext) -> bool {
    context.is_from_node()
        || context.listener == ListenerPurpose::Controller && context.access().is_node()
}

/// The memory for a connection's requests. Before its login, it takes none from other clients,
/// and only nodes share the memory that the quorum depends on.
pub(super) fn request_account(context: &RequestContext) -> Account {
    let budget = match &context.login {
        Some(login) if login.user().is_none() => &login.listener.budget,
        _ if is_between_nodes(context) => &context.broker.node_request_budget,
        _ => &context.broker.client_request_budget,
    };
    budget.account(context.session.owner())
}

fn awaits_login(context: &RequestContext) -> bool {
    context.login.as_ref().is_some_and(|login| login.user().is_none())
}

/// Whether the caller has to queue for threads. Before its login it has threads of its own.
fn takes_turns(context: &RequestContext) -> bool {
    !awaits_login(context) && !is_between_nodes(context)
}

/// Charges the connection itself. `None` before its login, and for a node on a listener for nodes.
/// `is_identified` once its first frame has shown whether it claims to be a node.
///
/// # Errors
/// The account has its share of the connections.
pub(super) fn admit_connection(
    context: &RequestContext,
    pacing: &Pacing,
    is_identified: bool,
) -> Result<Option<Grant>, Error> {
    let (host, session) = (&context.broker.host, &context.session);
    pacing.set_owner(takes_turns(context).then(|| session.owner()));
    let is_for_nodes = context.listener == ListenerPurpose::Controller
        || context.is_broker() && !host.config.clients_share_inter_broker();
    if awaits_login(context) || is_for_nodes && context.access().is_node() {
        return Ok(None);
    }
    let grant = context.broker.connection_budget.account(session.owner()).try_take(1);
    let grant = grant.or_else(|| {
        let may_claim = context.claimed_node.is_some() || !is_identified && context.is_broker();
        let reserve = context.broker.node_connection_budget.account(session.owner());
        (may_claim && context.access().is_node()).then(|| reserve.try_take(1))?
    });
    grant.map(Some).ok_or_else(|| {
        host.log_limits.connections.admit(host.clock.now(), |suppressed| {
            tracing::warn!(
                principal = ?Shortened(&session.principal), address = %session.address, suppressed,
                "closing a connection: {}", Error::TooManyConnections
            );
        });
        Error::TooManyConnections
    })
}

/// How many entries the caller's requests may have.
pub(super) fn entries_max(context: &RequestContext) -> usize {
    if is_between_nodes(context) { usize::MAX } else { ENTRIES_MAX }
}

/// Whether a request at this price has to leave the async threads. Nodes never wait for that.
pub(super) fn is_large(context: &RequestContext, price: usize) -> bool {
    price >= LARGE_PRICE && takes_turns(context)
}

/// Decodes a request, and returns it with its price in bytes once `grant` covers that.
/// `queued_bytes` is set if it has to queue behind others: what its frame holds without a grant.
pub(super) async fn decode(
    context: &RequestContext,
    api: ApiKey,
    reader: Reader,
    queued_bytes: Option<usize>,
    grant: &mut Grant,
) -> Result<(Request, usize), protocol::Error> {
    let legal = reader.legal_budget();
    let attempt = move |bytes: usize| {
        let mut reader = reader.clone().with_budget(bytes);
        let request = Request::decode_first(api, context.version, &mut reader)?;
        let (parts, entries) = (bytes - reader.budget(), reader.entries());
        let price = price(context, &request, parts, entries, queued_bytes);
        Ok::<_, protocol::Error>((request, price))
    };
    let mut decoded = attempt(legal.min(PARTS_BYTES_UNGRANTED));
    if matches!(decoded, Err(protocol::Error::BudgetExceeded { .. })) {
        let bytes = legal.min(PARTS_BYTES_MAX);
        grant.grow(bytes).await;
        decoded = if is_large(context, bytes) {
            run_large(&context.broker, context.session.owner(), async { attempt(bytes) }).await
        } else {
            attempt(bytes)
        };
    }
    // Releases the frame, unless the request refers to it.
    drop(attempt);
    let (request, price) = decoded?;
    grant.settle(price).await;
    Ok((request, price))
}

fn price(
    context: &RequestContext,
    request: &Request,
    parts: usize,
    mut entries: usize,
    queued_bytes: Option<usize>,
) -> usize {
    if let Request::Fetch(fetch) = request
        && fetch.session_id != 0
    {
        entries +=
            context.broker.fetch_sessions.implied_entries(fetch.session_id, fetch.session_epoch);
    } else if let Request::ShareFetch(fetch) = request {
        entries += context.broker.share_sessions.implied_entries(fetch);
    }
    let whole = parts * PARTS_COPIES + entries * ENTRY_BYTES + queued_bytes.unwrap_or(0);
    let is_free = match queued_bytes {
        Some(_) => whole < FREE_QUEUED_PRICE,
        None => parts < FREE_PARTS_BYTES && entries < FREE_ENTRIES,
    };
    if is_free {
        0
    } else if !is_between_nodes(context) {
        whole
    } else if parts < FREE_PARTS_BYTES || request.api_key() == ApiKey::Fetch {
        // Followers must not queue behind requests that wait for them.
        0
    } else {
        parts
    }
}

/// Runs a step of a large request. For each poll, another thread takes over the runtime's tasks.
/// The permit for that is not held in between, so a request that waits holds up no other.
pub(super) fn run_large<T>(
    broker: &Broker,
    owner: Owner,
    work: impl Future<Output = T>,
) -> impl Future<Output = T> {
    // Boxed, so that small requests and idle connections do not hold the space.
    let (mut work, mut turn) = (Box::pin(work), None);
    poll_fn(move |waker| {
        let acquire = turn
            .get_or_insert_with(|| Box::pin(broker.large_requests.acquire_only(owner.clone())));
        let _permit = std::task::ready!(acquire.as_mut().poll(waker));
        turn = None;
        run_slow(|| work.as_mut().poll(waker))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use futures_util::FutureExt;
    use protocol::ids::NodeId;

    use super::*;
    use crate::runtime::runtimes::NodeRuntimes;
    use crate::test_nodes::{PATIENCE, TestNodes};

    #[tokio::test]
    async fn large_request_blocks_neither_its_runtime_nor_others_while_it_waits() {
        let nodes = TestNodes::start(1, "").await;
        let wait =
            |_| Box::pin(run_large(nodes.node(1), Owner::Process, std::future::pending::<()>()));
        let mut waiting = Vec::from_iter((0..10).map(wait));
        assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
        let (runtimes, node) = (NodeRuntimes::start("large", 1).unwrap(), nodes.node(1).clone());
        let work = async {
            let (done, other_task) = mpsc::sync_channel(1);
            tokio::spawn(async move { done.send(()) });
            other_task.recv_timeout(PATIENCE).unwrap();
        };
        let large = runtimes
            .handles()
            .spawn_data(async move { run_large(&node, Owner::Process, work).await });
        tokio::time::timeout(PATIENCE, large).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn large_requests_of_one_account_leave_a_thread_to_the_others() {
        let nodes = TestNodes::start(1, "").await;
        let (node, user) = (nodes.node(1), |name: &str| Owner::Principal(name.into()));
        let runs_at_once = |name| run_large(node, user(name), async {}).now_or_never().is_some();
        let meanwhile = run_large(node, user("a"), async { ["a", "b"].map(runs_at_once) }).await;
        assert_eq!(meanwhile, [false, true]);
    }

    #[tokio::test]
    async fn nodes_keep_their_memory_on_a_listener_shared_with_clients() {
        let nodes = TestNodes::start(1, "").await;
        let (node, listener) = (Arc::clone(nodes.node(1)), ListenerPurpose::InterBroker);
        let client = RequestContext::of_client(node, listener, "L".into(), [127, 0, 0, 1].into());
        let peer = RequestContext { claimed_node: Some(NodeId(2)), ..client.clone() };
        let (account, before) = (request_account(&client), request_account(&peer).room());
        let _all = account.clone().try_take(account.room()).unwrap();
        assert_eq!(request_account(&peer).room(), before);
    }

    #[tokio::test]
    async fn node_is_admitted_when_clients_of_its_address_have_all_connections() {
        let nodes = TestNodes::start(1, "").await;
        let (node, listener) = (Arc::clone(nodes.node(1)), ListenerPurpose::InterBroker);
        let client = RequestContext::of_client(node, listener, "L".into(), [127, 0, 0, 1].into());
        let peer = RequestContext { claimed_node: Some(NodeId(2)), ..client.clone() };
        let account = client.broker.connection_budget.account(client.session.owner());
        let _all = account.clone().try_take(account.room()).unwrap();
        let admitted =
            [(&client, false), (&client, true), (&peer, true)].map(|(it, is_identified)| {
                admit_connection(it, &Pacing::default(), is_identified).is_ok()
            });
        assert_eq!(admitted, [true, false, true]);
    }
}
