//! Charges a connection and its requests to the right account and budget.

use std::future::poll_fn;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use net::{Account, BudgetOwner, Frame, Grant};
use parking_lot::Mutex;
use protocol::Reader;
use protocol::api::{ApiKey, Request};

use super::Error;
use super::holding::Held;
use super::pacing::Pacing;
use crate::api::configs::described_memory;
use crate::limits::admission::with_grant;
use crate::limits::log_limit::Shortened;
use crate::limits::request_size::{LARGE_PRICE, PARTS_BYTES_UNGRANTED, RequestSize};
use crate::limits::sizes;
use crate::request::broker::Broker;
use crate::request::context::RequestContext;
use crate::request::listener_purpose::ListenerPurpose;
use crate::runtime::runtimes::run_slow;

/// The resources that a request holds until its response is written.
pub(super) struct Charge {
    pub(super) owner: BudgetOwner,
    pub(super) is_large: bool,
    pub(super) _held: Option<(Grant, Held)>,
}

/// The grant of a frame, for as long as anything refers to that frame's bytes.
pub(super) type FrameGrant = Weak<Mutex<Option<Grant>>>;

/// Makes the bytes of a frame keep its grant until their last slice is dropped.
pub(super) fn bind_grant(frame: Frame) -> (Bytes, FrameGrant) {
    if frame.grant.is_none() {
        return (frame.bytes, Weak::new());
    }
    let grant = Arc::new(Mutex::new(Some(frame.grant)));
    let frame_grant = Arc::downgrade(&grant);
    (with_grant(frame.bytes, grant), frame_grant)
}

fn is_between_nodes(context: &RequestContext) -> bool {
    context.is_from_node()
        || (context.listener == ListenerPurpose::Controller && context.access().is_node())
}

/// The account that pays for the memory of a connection's requests. Callers that have not logged
/// in, other nodes and clients have separate budgets, so that no kind can starve another.
pub(super) fn request_account(context: &RequestContext) -> Account {
    let budget = match &context.login {
        Some(login) if login.user().is_none() => &login.listener.budget,
        _ if is_between_nodes(context) => &context.broker.budgets.node_request_bytes,
        _ => &context.broker.budgets.client_request_bytes,
    };
    budget.account(context.session.owner())
}

fn awaits_login(context: &RequestContext) -> bool {
    context.login.as_ref().is_some_and(|login| login.user().is_none())
}

/// Whether the caller has to queue for threads. Other nodes never do, and a caller that has not
/// logged in yet runs on the separate login threads.
fn queues_for_threads(context: &RequestContext) -> bool {
    !awaits_login(context) && !is_between_nodes(context)
}

/// Whether a connection's first frame has shown yet if the caller claims to be a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Identity {
    Unknown,
    Known,
}

/// Charges the connection against the limit on connections. Nothing is charged before the login,
/// or for a node that uses a listener reserved for nodes.
///
/// # Errors
/// The account already has its share of the connections.
pub(super) fn admit_connection(
    context: &RequestContext,
    pacing: &Pacing,
    identity: Identity,
) -> Result<Option<Grant>, Error> {
    let host = &context.broker.host;
    let session = &context.session;
    pacing.set_owner(queues_for_threads(context).then(|| session.owner()));
    let is_for_nodes = context.listener == ListenerPurpose::Controller
        || (context.is_broker() && !host.config.clients_share_inter_broker());
    if awaits_login(context) || (is_for_nodes && context.access().is_node()) {
        return Ok(None);
    }
    let grant = context.broker.budgets.client_connections.account(session.owner()).try_take(1);
    let grant = grant.or_else(|| take_node_reserve(context, identity));
    grant.map(Some).ok_or_else(|| {
        let limit = sizes::client_connections_limit(host.memory);
        let error = Error::TooManyConnections { limit };
        host.log_limits.connections.admit(host.clock.now(), |suppressed| {
            tracing::warn!(
                principal = ?Shortened(&session.principal), address = %session.address, suppressed,
                "closing a connection: {error}"
            );
        });
        error
    })
}

/// Charges a connection to the reserve for nodes, if its caller may be a node.
fn take_node_reserve(context: &RequestContext, identity: Identity) -> Option<Grant> {
    let may_be_node =
        context.claimed_node.is_some() || (identity == Identity::Unknown && context.is_broker());
    if !may_be_node || !context.access().is_node() {
        return None;
    }
    context.broker.budgets.node_connections.account(context.session.owner()).try_take(1)
}

/// The size of the largest request. The quorum must replicate whatever its leader has accepted, so
/// the memory limit does not apply to the controller's listener.
pub(super) fn frame_bytes_max(context: &RequestContext) -> usize {
    let host = &context.broker.host;
    let share = sizes::request_frame_bytes(&host.config);
    if context.listener == ListenerPurpose::Controller {
        share.max
    } else {
        host.memory.size(share)
    }
}

/// Warns if only the memory limit has refused a request, because no setting explains that.
pub(super) fn report_oversized_request(broker: &Broker, error: &Error) {
    let host = &broker.host;
    let share = sizes::request_frame_bytes(&host.config);
    if let Error::Net(net::Error::Frame(protocol::Error::FrameTooLong { length, length_max })) =
        error
        && *length_max == host.memory.size(share)
        && *length <= share.max
    {
        host.log_limits.connections.admit(host.clock.now(), |suppressed| {
            tracing::warn!(
                suppressed,
                "closing a connection: its request has {length} bytes, and the memory limit \
                 allows {length_max}. Raise the memory limit, or send smaller batches"
            );
        });
    }
}

/// The memory for the lists and names of one request.
fn parts_bytes_max(context: &RequestContext) -> usize {
    let share = sizes::REQUEST_PARTS_BYTES;
    if is_between_nodes(context) { share.max } else { context.broker.host.memory.size(share) }
}

/// How many entries the caller's requests may have.
pub(super) fn entries_max(context: &RequestContext) -> usize {
    if is_between_nodes(context) {
        usize::MAX
    } else {
        context.broker.host.memory.size(sizes::REQUEST_ENTRIES)
    }
}

/// Whether a request is so expensive that it has to run in [`run_large`]. Requests from other
/// nodes never count as large, so they never queue for a thread.
pub(super) fn is_large(context: &RequestContext, price: usize) -> bool {
    price >= LARGE_PRICE && queues_for_threads(context)
}

/// Decodes a request, waits until `grant` covers its price in bytes, and returns the request and
/// the price.
/// For `queued_bytes`, see [`RequestSize::queued_bytes`].
pub(super) async fn decode(
    context: &RequestContext,
    api: ApiKey,
    reader: Reader,
    queued_bytes: Option<usize>,
    grant: &mut Grant,
) -> Result<(Request, usize), protocol::Error> {
    let legal_bytes_max = reader.legal_budget();
    let attempt = |bytes| decode_within(context, api, &reader, bytes, queued_bytes);
    let mut decoded = attempt(legal_bytes_max.min(PARTS_BYTES_UNGRANTED));
    if matches!(decoded, Err(protocol::Error::BudgetExceeded { .. })) {
        let bytes = legal_bytes_max.min(parts_bytes_max(context));
        grant.grow(bytes).await;
        decoded = if is_large(context, bytes) {
            run_large(&context.broker, context.session.owner(), async { attempt(bytes) }).await
        } else {
            attempt(bytes)
        };
    }
    // Releases the frame, unless the request refers to it.
    drop(reader);
    let (request, price) = decoded?;
    grant.settle(price).await;
    Ok((request, price))
}

/// Decodes a request whose parts take at most `bytes` of memory, and returns it with its price.
fn decode_within(
    context: &RequestContext,
    api: ApiKey,
    reader: &Reader,
    bytes: usize,
    queued_bytes: Option<usize>,
) -> Result<(Request, usize), protocol::Error> {
    let mut reader = reader.clone().with_budget(bytes);
    let request = Request::decode_first(api, context.version, &mut reader)?;
    if api.is_mirroring() && !api.is_mirror_extension() {
        // Further bytes are the fields of a later draft, which must not be ignored.
        reader.finish()?;
    }
    let size = RequestSize {
        parts_bytes: bytes - reader.budget(),
        entries: reader.entries() + session_entries(&context.broker, &request),
        queued_bytes,
    };
    let price = price(context, &request, size);
    Ok((request, price))
}

/// The number of partitions that a fetch does not list, but that its session adds.
fn session_entries(broker: &Broker, request: &Request) -> usize {
    if let Request::Fetch(fetch) = request
        && fetch.session_id != 0
    {
        broker.fetch_sessions.implied_entries(fetch.session_id, fetch.session_epoch)
    } else if let Request::ShareFetch(fetch) = request {
        broker.share_sessions.implied_entries(fetch)
    } else {
        0
    }
}

fn price(context: &RequestContext, request: &Request, size: RequestSize) -> usize {
    if is_between_nodes(context) {
        return if size.is_free() { 0 } else { size.price_for_node(request.api_key()) };
    }
    let own = if size.is_free() { 0 } else { size.price_for_client() };
    own + described_memory::price(&context.broker.host, request)
}

/// Runs a step of a large request. During each poll of `work`, another thread takes over the
/// runtime's other tasks, which requires a permit. The permit is released between polls, so a
/// request that is waiting does not block other large requests.
pub(super) fn run_large<T>(
    broker: &Broker,
    owner: BudgetOwner,
    work: impl Future<Output = T>,
) -> impl Future<Output = T> {
    // Boxed, so that small requests and idle connections do not hold the space.
    let mut work = Box::pin(work);
    let mut pending_permit = None;
    poll_fn(move |waker| {
        let acquire = pending_permit.get_or_insert_with(|| {
            Box::pin(broker.budgets.large_requests.acquire_only(owner.clone()))
        });
        let _permit = std::task::ready!(acquire.as_mut().poll(waker));
        pending_permit = None;
        run_slow(|| work.as_mut().poll(waker))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt;
    use net::running_time::StallDetectors;
    use protocol::ids::NodeId;

    use super::*;
    use crate::runtime::runtimes::NodeRuntimes;
    use crate::test_nodes::{TestNodes, WAIT_TIMEOUT};

    #[tokio::test]
    async fn large_request_blocks_neither_the_runtime_nor_other_large_requests() {
        let nodes = TestNodes::start(1, "").await;
        let wait = |_| {
            Box::pin(run_large(nodes.node(1), BudgetOwner::Process, std::future::pending::<()>()))
        };
        let mut waiting: Vec<_> = (0..10).map(wait).collect();
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        let runtimes = NodeRuntimes::start("large", 1, 32, StallDetectors::dev()).unwrap();
        let node = nodes.node(1).clone();
        let work = async {
            let (done, other_task) = mpsc::sync_channel(1);
            tokio::spawn(async move { done.send(()) });
            other_task.recv_timeout(WAIT_TIMEOUT).unwrap();
        };
        let large = net::task::spawn_on(&runtimes.handles().data, async move {
            run_large(&node, BudgetOwner::Process, work).await
        });
        tokio::time::timeout(WAIT_TIMEOUT, large).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn one_account_cannot_take_all_threads_for_large_requests() {
        let nodes = TestNodes::start(1, "").await;
        let node = nodes.node(1);
        let user = |name: &str| BudgetOwner::Principal(name.into());
        let runs_at_once = |name| run_large(node, user(name), async {}).now_or_never().is_some();
        let meanwhile = run_large(node, user("a"), async { ["a", "b"].map(runs_at_once) }).await;
        assert_eq!(meanwhile, [false, true]);
    }

    #[tokio::test]
    async fn clients_cannot_exhaust_the_request_memory_of_nodes_on_a_shared_listener() {
        let nodes = TestNodes::start(1, "").await;
        let node = Arc::clone(nodes.node(1));
        let listener = ListenerPurpose::InterBroker;
        let client = RequestContext::of_client(node, listener, "L".into(), [127, 0, 0, 1].into());
        let peer = RequestContext { claimed_node: Some(NodeId(2)), ..client.clone() };
        let account = request_account(&client);
        let before = request_account(&peer).room();
        let _all = account.clone().try_take(account.room()).unwrap();
        assert_eq!(request_account(&peer).room(), before);
    }

    #[tokio::test]
    async fn node_is_admitted_when_clients_of_its_address_have_all_connections() {
        let nodes = TestNodes::start(1, "").await;
        let node = Arc::clone(nodes.node(1));
        let listener = ListenerPurpose::InterBroker;
        let client = RequestContext::of_client(node, listener, "L".into(), [127, 0, 0, 1].into());
        let peer = RequestContext { claimed_node: Some(NodeId(2)), ..client.clone() };
        let account = client.broker.budgets.client_connections.account(client.session.owner());
        let _all = account.clone().try_take(account.room()).unwrap();
        let admits =
            |caller, identity| admit_connection(caller, &Pacing::default(), identity).is_ok();
        assert!(admits(&client, Identity::Unknown), "it may still turn out to be a node");
        assert!(!admits(&client, Identity::Known));
        assert!(admits(&peer, Identity::Known));
    }
}
