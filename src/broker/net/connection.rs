//! The client side of a connection: the handshake, then pipelined requests with timeouts, whose
//! responses arrive in order (in any order on a link between nodes). It never reconnects, and
//! never repeats a request that may have had an effect.

mod handshake;
mod lent_stream;
mod oversized;
pub(crate) mod redirects;

use std::collections::VecDeque;
use std::fmt;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::api::{ApiKey, Request, Response};
use protocol::error_code::ErrorCode;
use protocol::frame::request_chunks;
use protocol::ids::NodeId;
use protocol::messages::OpenLinkRequest;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::chunks::write_chunks;
use crate::error::Error;
use crate::framing::{Frame, FrameReader};
use crate::keepalive::{self, SILENCE_MAX, Silence};
use crate::response_limits::ResponseLimits;
use crate::running_time::{self, Instant, timeout_at};
use crate::sasl::{self, Sasl};
use crate::span::rounded;
use crate::stream::BoxedStream;
use crate::task;
use crate::versions::PeerVersions;
use crate::wake_gate::when_woken;
use handshake::shake_hands;
use lent_stream::LentStream;

/// The default limit for requests in flight: this many partitions or groups share a round trip.
pub const IN_FLIGHT_MAX: usize = 1024;

/// Maximum number of requests in one write.
const WRITE_BATCH: usize = 32;

/// Options for a connection.
#[derive(Debug, Clone)]
pub struct ConnectionOptions {
    /// The client id, unless a request has its own.
    pub client_id: String,
    /// Maximum number of outstanding requests; further ones wait.
    pub in_flight_max: usize,
    /// Limits the memory for responses.
    pub responses: ResponseLimits,
    /// Timeout for opening a connection, including the handshake.
    pub connect_timeout: Duration,
    /// A peer that has not responded to the oldest request this long after its timeout is
    /// disconnected.
    pub hang_timeout: Duration,
    /// Whether requests identify topics by name, because the peer has other ids for them.
    pub requires_topic_names: bool,
    /// Logs in, if the peer requires it.
    pub sasl: Option<Arc<Sasl>>,
    /// Set for a link to this node of our own cluster. Requests then run concurrently, and
    /// keepalives show whether the peer is still there.
    pub link_to: Option<NodeId>,
}

impl Default for ConnectionOptions {
    fn default() -> ConnectionOptions {
        ConnectionOptions {
            client_id: "heliograph".to_owned(),
            in_flight_max: IN_FLIGHT_MAX,
            responses: ResponseLimits::default(),
            connect_timeout: Duration::from_secs(10),
            hang_timeout: Duration::from_secs(30),
            requires_topic_names: false,
            sasl: None,
            link_to: None,
        }
    }
}

/// A connection to a broker. Clones share it; it closes when the last one is dropped.
#[derive(Clone)]
pub struct Connection {
    inner: Arc<Inner>,
    /// See [`Connection::leader_only`].
    is_leader_only: bool,
}

struct Inner {
    link: Arc<Link>,
    requests: mpsc::Sender<Outgoing>,
    in_flight: Arc<Semaphore>,
    versions: PeerVersions,
    client_id: String,
    in_flight_max: u32,
    hang_timeout: Duration,
    correlation: AtomicI32,
    opened_at: tokio::time::Instant,
    /// When to replace a link, because its session is about to end.
    expires: OnceLock<tokio::time::Instant>,
}

/// A connection that closes even while this is kept.
pub(crate) struct WeakConnection {
    inner: Weak<Inner>,
    closed: CancellationToken,
}

impl WeakConnection {
    /// The connection after a pause, unless it has closed.
    pub(crate) async fn after(&self, pause: Duration) -> Option<Connection> {
        self.closed.run_until_cancelled(sleep(pause)).await?;
        self.inner.upgrade().map(|inner| Connection { inner, is_leader_only: false })
    }
}

/// State shared by both tasks and all callers.
struct Link {
    peer: String,
    /// See [`ConnectionOptions::link_to`].
    is_between_nodes: bool,
    /// They begin after the login and OpenLink.
    has_keepalives: AtomicBool,
    closed: CancellationToken,
    outstanding: Mutex<Outstanding>,
    received_bytes: Arc<AtomicU64>,
}

/// Requests that await a response, in order; after the close, its reason.
enum Outstanding {
    Open(VecDeque<Pending>),
    Closed(String),
}

struct Outgoing {
    frame: Vec<Bytes>,
    pending: Pending,
}

struct Pending {
    correlation_id: i32,
    key: ApiKey,
    version: i16,
    hangs_at: Instant,
    reply: oneshot::Sender<Result<Response, Error>>,
    /// None for a login, which waits for no other request.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Connection {
    /// Performs the handshake on a new stream, spawns the connection's tasks and logs in.
    pub async fn open<S>(
        stream: S,
        peer: impl Into<String>,
        options: &ConnectionOptions,
    ) -> Result<Connection, Error>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let connection = Connection::log_in(stream, peer.into(), options).await?;
        if let Some(node) = options.link_to {
            let request = OpenLinkRequest { node_id: node.0, is_stream: false };
            open_link(&connection, request, options.connect_timeout).await?;
            connection.inner.link.has_keepalives.store(true, Ordering::Relaxed);
        }
        Ok(connection)
    }

    /// Like [`Connection::open`] for a link to `node`, but returns the stream itself, which is
    /// then a replication stream. The peer sends nothing on it before the caller does.
    pub(crate) async fn open_stream(
        stream: BoxedStream,
        peer: String,
        node: NodeId,
        options: &ConnectionOptions,
    ) -> Result<BoxedStream, Error> {
        let lent = LentStream::new(stream);
        let borrowed: BoxedStream = Box::new(lent.clone());
        let connection = Connection::log_in(borrowed, peer, options).await?;
        let request = OpenLinkRequest { node_id: node.0, is_stream: true };
        open_link(&connection, request, options.connect_timeout).await?;
        Ok(lent.take_back())
    }

    async fn log_in<S>(
        stream: S,
        peer: String,
        options: &ConnectionOptions,
    ) -> Result<Connection, Error>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (reading, mut writing) = tokio::io::split(stream);
        let limits = options.responses.clone();
        let mut reader = FrameReader::new(reading, limits.frame_bytes_max, limits.account.clone());

        let handshake = shake_hands(&mut reader, &mut writing, &peer, options);
        let mut versions = match running_time::timeout(options.connect_timeout, handshake).await {
            Ok(versions) => versions?,
            Err(_) => return Err(Error::TimedOut { peer, after: options.connect_timeout }),
        };
        if options.requires_topic_names {
            versions.require_topic_names();
        }

        let in_flight_max = u32::try_from(options.in_flight_max.max(1)).unwrap_or(u32::MAX);
        let (requests, queue) = mpsc::channel(options.in_flight_max.max(1));
        let link = Arc::new(Link {
            peer,
            is_between_nodes: options.link_to.is_some(),
            has_keepalives: AtomicBool::new(false),
            received_bytes: reader.received_counter(),
            closed: CancellationToken::new(),
            outstanding: Mutex::new(Outstanding::Open(VecDeque::new())),
        });
        link.spawn(write_requests(link.clone(), writing, queue));
        link.spawn(read_responses(link.clone(), reader, limits, options.hang_timeout));

        let connection = Connection {
            inner: Arc::new(Inner {
                link,
                requests,
                in_flight: Arc::new(Semaphore::new(options.in_flight_max.max(1))),
                in_flight_max,
                versions,
                client_id: options.client_id.clone(),
                hang_timeout: options.hang_timeout,
                correlation: AtomicI32::new(1),
                opened_at: Instant::now().real(),
                expires: OnceLock::new(),
            }),
            is_leader_only: false,
        };

        if let Some(sasl) = &options.sasl {
            sasl::log_in(&connection, sasl, options).await?;
        }
        Ok(connection)
    }

    /// Sends a request and waits for its response, both within `timeout`. If that fails after the
    /// request was sent, the request may still have taken effect. The same holds if the call is
    /// dropped, which does not disturb other calls.
    pub async fn call(&self, request: &Request, timeout: Duration) -> Result<Response, Error> {
        self.call_as(&self.inner.client_id, request, timeout).await
    }

    /// Like [`Connection::call`], with another client id.
    pub async fn call_as(
        &self,
        client_id: &str,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, Error> {
        let until = Instant::now() + timeout;
        let response = self.send_despite_redirect(client_id, request, until);
        match timeout_at(until, response).await {
            Ok(result) => result,
            Err(_) => Err(Error::TimedOut { peer: self.peer().to_owned(), after: timeout }),
        }
    }

    /// Measures the round trip with a request that costs the peer almost nothing. The result
    /// includes the wait for earlier requests.
    pub async fn round_trip(&self, timeout: Duration) -> Result<Duration, Error> {
        let began = Instant::now().real();
        self.call(&Request::ApiVersions(crate::versions::versions_request()), timeout).await?;
        Ok(began.elapsed())
    }

    /// The version in which such a request is sent to this peer.
    pub fn version(&self, key: ApiKey) -> Option<i16> {
        if self.is_leader_only && key == ApiKey::Fetch {
            return Some(redirects::LEADER_ONLY_VERSION);
        }
        self.inner.versions.pick(key)
    }

    /// The API versions that the peer supports.
    pub fn versions(&self) -> &PeerVersions {
        &self.inner.versions
    }

    /// The peer's address as it was given.
    pub fn peer(&self) -> &str {
        &self.inner.link.peer
    }

    /// A moment at which the connection was already established.
    pub fn opened_at(&self) -> tokio::time::Instant {
        self.inner.opened_at
    }

    /// True once the connection can no longer be used.
    pub fn is_closed(&self) -> bool {
        self.inner.link.closed.is_cancelled()
    }

    /// Waits until the connection is closed.
    pub async fn closed(&self) {
        self.inner.link.closed.cancelled().await;
    }

    /// Closes the connection; requests in flight fail.
    pub fn close(&self) {
        self.close_because("it was closed here");
    }

    /// Like [`Connection::close`], with the reason that callers get.
    pub(crate) fn close_because(&self, reason: impl Into<String>) {
        self.inner.link.close(reason);
    }

    pub(crate) fn received_bytes(&self) -> u64 {
        self.inner.link.received_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn expire_after(&self, lifetime: Duration) {
        self.inner.expires.get_or_init(|| Instant::now().real() + lifetime);
    }

    /// Whether new calls need a new connection. Those in flight still complete on this one.
    pub(crate) fn has_expired(&self) -> bool {
        self.inner.expires.get().is_some_and(|expiry| *expiry <= Instant::now().real())
    }

    pub(crate) fn downgrade(&self) -> WeakConnection {
        let closed = self.inner.link.closed.clone();
        WeakConnection { inner: Arc::downgrade(&self.inner), closed }
    }

    /// Waits until no request is in flight. Further ones wait until the permit is dropped.
    pub(crate) async fn pause(&self) -> OwnedSemaphorePermit {
        let all = self.inner.in_flight.clone().acquire_many_owned(self.inner.in_flight_max);
        all.await.expect("the semaphore is never closed")
    }

    /// Sends a request of a login, which a pause does not hold back.
    pub(crate) async fn call_in_login(
        &self,
        request: impl Into<Request>,
        timeout: Duration,
    ) -> Result<Response, Error> {
        let request = request.into();
        let until = Instant::now() + timeout;
        let version = self.supported_version(request.api_key())?;
        self.send_now(&self.inner.client_id, &request, version, until, None).await
    }

    async fn send(
        &self,
        client_id: &str,
        request: &Request,
        until: Instant,
    ) -> Result<Response, Error> {
        let version = self.supported_version(request.api_key())?;
        let permit = self.inner.in_flight.clone().acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        self.send_now(client_id, request, version, until, Some(permit)).await
    }

    fn supported_version(&self, key: ApiKey) -> Result<i16, Error> {
        self.version(key).ok_or_else(|| Error::Unsupported { peer: self.peer().to_owned(), key })
    }

    async fn send_now(
        &self,
        client_id: &str,
        request: &Request,
        version: i16,
        until: Instant,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<Response, Error> {
        let inner = &*self.inner;
        let key = request.api_key();
        let correlation_id = inner.correlation.fetch_add(1, Ordering::Relaxed);
        let frame = request_chunks(request, version, correlation_id, Some(client_id))
            .map_err(|source| Error::unencodable(self.peer(), source))?;
        let (reply, result) = oneshot::channel();
        let hangs_at = until + inner.hang_timeout;
        let pending = Pending { correlation_id, key, version, hangs_at, reply, _permit: permit };
        if inner.requests.send(Outgoing { frame, pending }).await.is_err() {
            return Err(inner.link.disconnected());
        }
        result.await.unwrap_or_else(|_| Err(inner.link.disconnected()))
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("peer", &self.inner.link.peer)
            .field("closed", &self.is_closed())
            .finish_non_exhaustive()
    }
}

impl Link {
    /// Runs one direction of the connection, whose panic closes it.
    #[track_caller]
    fn spawn(self: &Arc<Self>, work: impl Future<Output = ()> + Send + 'static) {
        let link = Arc::clone(self);
        task::spawn_watched(&Handle::current(), work, move |why| link.close(why));
    }

    /// Adds a request that awaits its response. Must be called in the order of the writes.
    fn expect(&self, pending: Pending) {
        let mut outstanding = self.outstanding.lock();
        match &mut *outstanding {
            Outstanding::Open(queue) => queue.push_back(pending),
            Outstanding::Closed(_) => {
                drop(outstanding);
                let _ = pending.reply.send(Err(self.disconnected()));
            }
        }
    }

    /// Takes the request that a response with this id belongs to.
    fn take_pending(&self, correlation_id: i32) -> Option<Pending> {
        match &mut *self.outstanding.lock() {
            Outstanding::Open(queue) if self.is_between_nodes => {
                let place = queue.iter().position(|call| call.correlation_id == correlation_id);
                queue.remove(place.unwrap_or(0))
            }
            Outstanding::Open(queue) => queue.pop_front(),
            Outstanding::Closed(_) => None,
        }
    }

    /// Whether the oldest request has been outstanding for too long.
    fn hangs(&self) -> bool {
        match &*self.outstanding.lock() {
            Outstanding::Open(queue) => {
                queue.front().is_some_and(|oldest| oldest.hangs_at <= Instant::now())
            }
            Outstanding::Closed(_) => false,
        }
    }

    fn close(&self, reason: impl Into<String>) {
        let queue = {
            let mut outstanding = self.outstanding.lock();
            match &mut *outstanding {
                Outstanding::Open(queue) => {
                    let queue = std::mem::take(queue);
                    *outstanding = Outstanding::Closed(reason.into());
                    queue
                }
                Outstanding::Closed(_) => VecDeque::new(),
            }
        };
        self.closed.cancel();
        for pending in queue {
            let _ = pending.reply.send(Err(self.disconnected()));
        }
    }

    fn disconnected(&self) -> Error {
        let reason = match &*self.outstanding.lock() {
            Outstanding::Open(_) => "it is closing".to_owned(),
            Outstanding::Closed(reason) => reason.clone(),
        };
        Error::Disconnected { peer: self.peer.clone(), reason }
    }
}

/// Turns the connection into a link, if the peer is the node that `request` names. After a
/// restart, its old address may belong to another node.
async fn open_link(
    connection: &Connection,
    request: OpenLinkRequest,
    timeout: Duration,
) -> Result<(), Error> {
    let node = request.node_id;
    let request = request.into();
    let until = Instant::now() + timeout;
    let sent = connection.send_now(&connection.inner.client_id, &request, 0, until, None);
    let peer = connection.peer().to_owned();
    let Ok(response) = timeout_at(until, sent).await else {
        return Err(Error::TimedOut { peer, after: timeout });
    };
    let reason = match response.map(|response| ErrorCode::from_code(response.error_code())) {
        Ok(ErrorCode::None) => return Ok(()),
        Ok(ErrorCode::ClusterAuthorizationFailed) => {
            let advice = "add the principal that its log names to 'super.users'";
            let reason = format!("node {node} denies this node CLUSTER_ACTION: {advice}");
            return Err(Error::NotAuthenticated { peer, reason, is_peer_unverified: false });
        }
        Ok(_) => format!("the node that listens there is not node {node}"),
        Err(Error::Disconnected { .. }) => {
            "it is not a Heliograph node's listener for other nodes, or needs a login".to_owned()
        }
        Err(error) => return Err(error),
    };
    Err(Error::Unreachable { peer, reason })
}

async fn write_requests<W: AsyncWrite + Unpin>(
    link: Arc<Link>,
    mut writing: W,
    mut queue: mpsc::Receiver<Outgoing>,
) {
    let mut batch = Vec::with_capacity(WRITE_BATCH);
    let mut chunks = Vec::with_capacity(WRITE_BATCH);
    let closed = link.closed.clone();
    let writes = async {
        let mut ticks = keepalive::ticks();
        loop {
            tokio::select! {
                biased;
                count = queue.recv_many(&mut batch, WRITE_BATCH) => if count == 0 {
                    break;
                },
                () = ticks.tick(), if link.is_between_nodes => {
                    if link.has_keepalives.load(Ordering::Relaxed) {
                        chunks.push(keepalive::frame());
                    }
                }
            }
            for Outgoing { frame, pending } in batch.drain(..) {
                // The caller gave up before the request was sent: skip it.
                if pending.reply.is_closed() {
                    continue;
                }
                link.expect(pending);
                chunks.extend(frame);
            }
            if let Err(error) = write_chunks(&mut writing, &mut chunks).await {
                return format!("writing failed ({error})");
            }
        }
        "it is no longer in use".to_owned()
    };
    if let Some(reason) = closed.run_until_cancelled(writes).await {
        link.close(reason);
    }
}

async fn read_responses<R: AsyncRead + Unpin>(
    link: Arc<Link>,
    mut reader: FrameReader<R>,
    limits: ResponseLimits,
    hang_timeout: Duration,
) {
    let closed = link.closed.clone();
    let reads = async {
        let hang = pin!(wait_for_hang(&link, hang_timeout));
        let mut hang = when_woken(hang);
        let mut ticks = keepalive::ticks();
        let mut silence = Silence::default();
        loop {
            let frame = tokio::select! {
                biased;
                frame = reader.next() => frame,
                () = &mut hang => return "the peer stopped answering".to_owned(),
                () = ticks.tick(), if link.is_between_nodes => {
                    if !link.has_keepalives.load(Ordering::Relaxed)
                        || silence.on_tick(reader.received()) < SILENCE_MAX
                    {
                        continue;
                    }
                    return format!("the peer was silent for {}", rounded(&SILENCE_MAX));
                }
            };
            let frame = match frame {
                Ok(Some(frame)) if link.is_between_nodes && frame.bytes.is_empty() => continue,
                Ok(Some(frame)) => frame,
                Ok(None) => return "the peer closed it".to_owned(),
                Err(Error::Frame(protocol::Error::FrameTooLong { length, length_max }))
                    if link.awaits_fetch() =>
                {
                    let discard = oversized::discard(&link, &mut reader, length, length_max);
                    tokio::select! {
                        biased;
                        discarded = Box::pin(discard) => match discarded {
                            Ok(()) => continue,
                            Err(error) => return error.clause(),
                        },
                        () = &mut hang => return "the peer stopped answering".to_owned(),
                    }
                }
                Err(error) => return error.clause(),
            };
            if let Err(error) = deliver(&link, &limits, frame).await {
                return error.clause();
            }
        }
    };
    if let Some(reason) = closed.run_until_cancelled(reads).await {
        link.close(reason);
    }
}

/// Delivers a response to the caller that waits for it.
async fn deliver(link: &Link, limits: &ResponseLimits, frame: Frame) -> Result<(), Error> {
    let Pending { key, version, reply, _permit, .. } = take_request_of(link, &frame)?;
    let decoded = limits.decode(frame, key, version).await;
    let result = decoded.map_err(|source| Error::Protocol { peer: link.peer.clone(), source });
    // The caller may have given up; then the response is dropped, but the order is kept.
    let _ = reply.send(result);
    Ok(())
}

/// Takes the request that a response belongs to. A response that matches no request is an error.
fn take_request_of(link: &Link, frame: &Frame) -> Result<Pending, Error> {
    let got = frame.bytes.first_chunk::<4>().map_or(0, |bytes| i32::from_be_bytes(*bytes));
    let error = |expected| Error::OutOfOrder { peer: link.peer.clone(), expected, got };
    let pending = link.take_pending(got).ok_or_else(|| error(0))?;

    let expected = pending.correlation_id;
    if got != expected {
        let _ = pending.reply.send(Err(error(expected)));
        return Err(error(expected));
    }
    Ok(pending)
}

/// Returns once the oldest request has been outstanding for too long.
async fn wait_for_hang(link: &Link, hang_timeout: Duration) {
    let interval = (hang_timeout / 4).clamp(Duration::from_millis(10), Duration::from_secs(5));
    loop {
        sleep(interval).await;
        if link.hangs() {
            return;
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
