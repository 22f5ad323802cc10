//! Binds listening sockets and runs their accept loops, which admit connections but never read
//! from them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::HostPort;
use futures_util::future::select_all;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::task;

/// How long the loop waits after a failed accept, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How often a full port tries again to make room for the connections that wait.
const MAKE_ROOM_INTERVAL: Duration = Duration::from_millis(100);

/// How long a listener of this machine may take to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// How many free IPv4 ports to try in search of one that is free for IPv6 too.
const PORT_ATTEMPTS_MAX: usize = 16;

/// How many connections listeners keep waiting while they let those of other addresses overtake.
const OVERTAKEN_MAX: usize = 128;

/// The result of trying to make room for a new connection at a full port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    /// Another connection is being closed.
    Made,
    /// Its address has enough connections, but room could be made for another address.
    OnlyForOthers,
    /// No connection can be closed for anyone.
    Unavailable,
}

/// Limits how many connections a listener accepts. Listeners that use clones of it share the
/// limit.
#[derive(Debug, Clone)]
pub struct AcceptLimits {
    connections: watch::Sender<Connections>,
    /// How many connections the file descriptors suffice for, whatever limit is set.
    sockets_max: usize,
    /// How many further connections may be accepted to wait for a permit.
    overtaken_max: usize,
    /// Each connection that waits for a permit holds a weak reference, which counts it.
    newcomers: Arc<()>,
}

#[derive(Debug)]
struct Connections {
    open: usize,
    max: usize,
}

impl AcceptLimits {
    /// At most `max` connections are served at a time; further ones wait. Those that are served
    /// and those that were accepted to wait take no more than `descriptors` together.
    pub fn new(max: usize, descriptors: usize) -> AcceptLimits {
        let overtaken_max = (descriptors / 16).clamp(1, OVERTAKEN_MAX);
        AcceptLimits {
            connections: watch::Sender::new(Connections { open: 0, max }),
            sockets_max: descriptors.saturating_sub(overtaken_max),
            overtaken_max,
            newcomers: Arc::default(),
        }
    }

    /// Whether new connections wait for lack of file descriptors.
    pub fn lacks_descriptors(&self) -> bool {
        self.connections.borrow().open >= self.sockets_max
    }

    /// Changes the limit. Connections above it stay open.
    pub fn set(&self, max: usize) {
        self.connections.send_modify(|connections| connections.max = max);
    }

    /// Waits for a permit. `None` if there is room only for other addresses.
    async fn acquire(&self, make_room: impl Fn() -> Room) -> Option<ConnectionPermit> {
        let mut changes = self.connections.subscribe();
        let try_take_slot = |connections: &mut Connections| {
            let has_room = connections.open < connections.max.min(self.sockets_max);
            connections.open += usize::from(has_room);
            has_room
        };
        while !self.connections.send_if_modified(try_take_slot) {
            if make_room() == Room::OnlyForOthers {
                return None;
            }
            until_next_attempt(&mut changes).await;
        }
        Some(ConnectionPermit(self.clone()))
    }

    /// Passes on the connections that get a permit, oldest first, and returns the others.
    async fn admit(
        &self,
        waiting: Vec<Newcomer>,
        make_room: &(impl Fn(IpAddr) -> Room + Sync),
        on_accept: &mut impl FnMut(Accepted),
    ) -> Vec<Newcomer> {
        let mut overtaken = Vec::new();
        let mut refused = BTreeSet::new();
        for newcomer in waiting {
            let peer = newcomer.peer;
            if !refused.contains(&peer.ip())
                && let Some(permit) = self.acquire(|| make_room(peer.ip())).await
            {
                on_accept(Accepted { stream: newcomer.stream, peer, permit });
            } else {
                refused.insert(peer.ip());
                overtaken.push(newcomer);
            }
        }

        if Arc::weak_count(&self.newcomers) > self.overtaken_max {
            close_one(&mut overtaken);
        }
        overtaken
    }
}

/// Waits until a connection without a permit should try again.
///
/// It is not enough to wait for a change of the count. An admitted connection can only be closed
/// once its task has started, so a [`Room`] that was decided during a burst is soon out of date.
async fn until_next_attempt(changes: &mut watch::Receiver<Connections>) {
    let _ = tokio::time::timeout(MAKE_ROOM_INTERVAL, changes.changed()).await;
}

/// A connection that has no permit yet.
struct Newcomer {
    stream: TcpStream,
    peer: SocketAddr,
    _counted: Weak<()>,
}

/// Closes the newest connection of the address that has the most.
fn close_one(waiting: &mut Vec<Newcomer>) {
    let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
    for newcomer in waiting.iter() {
        *counts.entry(newcomer.peer.ip()).or_default() += 1;
    }
    if let Some(index) = (0..waiting.len()).max_by_key(|index| counts[&waiting[*index].peer.ip()])
    {
        let Newcomer { stream, peer, .. } = waiting.remove(index);
        tracing::debug!(%peer, "the port is full, and too many connections of this address wait");
        reset(stream, peer);
    }
}

fn reset(stream: TcpStream, peer: SocketAddr) {
    if let Err(error) = socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)) {
        tracing::debug!(%peer, %error, "the connection was closed already");
    }
    drop(stream);
}

/// Counts a connection towards its listener's limit until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit(AcceptLimits);

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.connections.send_modify(|connections| connections.open -= 1);
    }
}

/// A new connection.
#[derive(Debug)]
pub struct Accepted {
    /// The socket, with `TCP_NODELAY` set.
    pub stream: TcpStream,
    /// The client's address.
    pub peer: SocketAddr,
    /// Counts towards the limit; hold it for as long as the connection lives.
    pub permit: ConnectionPermit,
}

impl Accepted {
    /// Closes the connection with a reset. Some clients take an orderly close before the first
    /// response for a wrong security protocol, and do not retry.
    pub fn reset(self) {
        reset(self.stream, self.peer);
    }

    /// Limits what the kernel holds of received data, and of data that it cannot send yet. Data in
    /// flight to the client is not limited, so a distant consumer is as fast as before.
    ///
    /// # Errors
    /// The connection is closed already.
    pub fn limit_buffers(&self, bytes: usize) -> io::Result<()> {
        let socket = socket2::SockRef::from(&self.stream);
        #[cfg(target_os = "linux")]
        socket.set_tcp_notsent_lowat(u32::try_from(bytes).unwrap_or(u32::MAX))?;
        socket.set_recv_buffer_size(bytes)
    }

    /// Has another runtime than the one that accepted the socket wait for its events.
    ///
    /// # Errors
    /// That runtime is shutting down, or the system lacks resources.
    pub fn move_to(self, runtime: &tokio::runtime::Handle) -> io::Result<Accepted> {
        let _entered = runtime.enter();
        Ok(Accepted { stream: TcpStream::from_std(self.stream.into_std()?)?, ..self })
    }
}

/// A socket bound to its port. Until [`BoundSocket::listen`], Linux refuses clients. On
/// macOS, their attempts to connect may hang instead.
#[derive(Debug)]
pub struct BoundSocket {
    /// One for each IP version, on the same port.
    sockets: Vec<Socket>,
    local: SocketAddr,
}

impl BoundSocket {
    /// Binds `host:port`; port 0 is any free port. A wildcard (an empty host, `0.0.0.0` or `::`)
    /// and `localhost` are bound for IPv4 and, if the machine has it, for IPv6: clients try either
    /// address of a name.
    pub async fn bind(host: &str, port: u16) -> Result<BoundSocket, Error> {
        if HostPort::new(host, port).is_wildcard() {
            return BoundSocket::bind_both(Ipv4Addr::UNSPECIFIED, Ipv6Addr::UNSPECIFIED, port);
        }
        if host.eq_ignore_ascii_case("localhost") {
            return BoundSocket::bind_both(Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST, port);
        }
        let failed = |source: io::Error| bind_error(host, port, source);
        // Like Kafka, prefer a name's IPv4 address.
        let addresses = lookup_host((host, port)).await.map_err(failed)?;
        let address = addresses.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| {
            failed(io::Error::new(io::ErrorKind::NotFound, "the host has no address"))
        })?;
        bind(address).map_err(failed)
    }

    fn bind_both(v4: Ipv4Addr, v6: Ipv6Addr, port: u16) -> Result<BoundSocket, Error> {
        let bind_ip = |ip: IpAddr, port| {
            bind((ip, port).into()).map_err(|source| bind_error(&ip.to_string(), port, source))
        };
        let mut attempts = 0;
        loop {
            attempts += 1;
            let mut bound = bind_ip(v4.into(), port)?;
            match bind_ip(v6.into(), bound.local.port()) {
                Ok(second) => bound.sockets.extend(second.sockets),
                Err(Error::PortInUse { .. }) if port == 0 && attempts < PORT_ATTEMPTS_MAX => {
                    continue;
                }
                Err(error @ Error::PortInUse { .. }) => return Err(error),
                Err(error) => tracing::debug!(%error, "listening on IPv4 only"),
            }
            return Ok(bound);
        }
    }

    /// The bound address, with the port that was chosen; the IPv4 one if there are two.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Starts to listen. The port stays bound, and connections wait in the backlog, for as long as
    /// this socket or one of its listeners lives, so that a listener can be replaced. Must be
    /// called inside the runtime that will accept.
    pub fn listen(&self, backlog: u32) -> Result<BoundListener, Error> {
        let failed = |source: io::Error| {
            bind_error(&self.local.ip().to_string(), self.local.port(), source)
        };
        let backlog = i32::try_from(backlog).unwrap_or(i32::MAX);
        let listen = |socket: &Socket| {
            socket.listen(backlog)?;
            TcpListener::from_std(socket.try_clone()?.into())
        };
        let listeners =
            self.sockets.iter().map(listen).collect::<Result<_, _>>().map_err(failed)?;
        Ok(BoundListener { listeners, local: self.local })
    }
}

/// A socket that is bound and listens, but does not accept yet.
#[derive(Debug)]
pub struct BoundListener {
    listeners: Vec<TcpListener>,
    local: SocketAddr,
}

impl BoundListener {
    /// Binds `host:port` like [`BoundSocket::bind`] and starts to listen.
    #[cfg(test)]
    pub async fn bind(host: &str, port: u16, backlog: u32) -> Result<BoundListener, Error> {
        BoundSocket::bind(host, port).await?.listen(backlog)
    }

    /// The address it listens on, with the port that was chosen.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Accepts until the token is cancelled, and passes each connection to `on_accept`, which must
    /// not block. A panic there loses only that connection. The socket closes with the task.
    pub fn serve(
        self,
        limits: AcceptLimits,
        token: CancellationToken,
        mut on_accept: impl FnMut(Accepted) + Send + 'static,
    ) -> JoinHandle<()> {
        let accepting = async move {
            loop {
                let accept = self.accept(limits.clone(), |_| Room::Unavailable, &mut on_accept);
                task::survive_panic(accept).await;
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        };
        task::spawn(async move {
            let _never: Option<!> = token.run_until_cancelled(accepting).await;
        })
    }

    /// Accepts until dropped, and passes each connection to `on_accept`, which must not block.
    ///
    /// While a connection waits for its permit, `make_room` is called with its address, to close
    /// another if it can. Those for which it will not are overtaken, so a flood hides nobody.
    pub async fn accept(
        &self,
        limits: AcceptLimits,
        make_room: impl Fn(IpAddr) -> Room + Sync,
        mut on_accept: impl FnMut(Accepted),
    ) -> ! {
        let mut listeners: Vec<&TcpListener> = self.listeners.iter().collect();
        let mut waiting = Vec::new();
        let mut changes = limits.connections.subscribe();
        loop {
            changes.mark_unchanged();
            // Not before the accept, because the limit may change while that waits.
            waiting = limits.admit(waiting, &make_room, &mut on_accept).await;
            // They take turns, so that a busy one does not starve the other.
            listeners.rotate_left(1);
            let accepts = listeners.iter().map(|listener| Box::pin(listener.accept()));
            let (accepted, ..) = tokio::select! {
                biased;
                accepted = select_all(accepts) => accepted,
                () = until_next_attempt(&mut changes), if !waiting.is_empty() => continue,
            };
            match accepted {
                Ok((stream, peer)) => {
                    // Frees the connection of a vanished client even without an idle timeout.
                    let keepalive = socket2::SockRef::from(&stream).set_keepalive(true);
                    if let Err(error) = keepalive.and(stream.set_nodelay(true)) {
                        tracing::debug!(%peer, %error, "connection closed before it was accepted");
                        continue;
                    }
                    let counted = Arc::downgrade(&limits.newcomers);
                    waiting.push(Newcomer { stream, peer, _counted: counted });
                }
                Err(error) => {
                    tracing::warn!(local = %self.local, %error, "accept failed");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

/// This machine's name, with its domain if the resolver knows one. A listener without a host
/// advertises it, as in Kafka.
///
/// # Errors
/// The system reports no name.
pub async fn host_name() -> io::Result<String> {
    task::spawn_blocking(host_name_blocking).await?
}

/// [`host_name`] for callers outside a runtime.
///
/// # Errors
/// The system reports no name.
pub fn host_name_blocking() -> io::Result<String> {
    let name = dns_lookup::get_hostname()?;
    let addresses = dns_lookup::lookup_host(&name).into_iter().flatten();
    let qualified =
        addresses.min_by_key(IpAddr::is_ipv6).and_then(|ip| dns_lookup::lookup_addr(&ip).ok());
    // The address may have other names, such as `localhost`.
    Ok(qualified.filter(|full| full.starts_with(&format!("{name}."))).unwrap_or(name))
}

/// The IP addresses of a host name, or the address that `host` spells.
///
/// # Errors
/// The name cannot be resolved.
pub async fn addresses_of(host: &str) -> io::Result<Vec<IpAddr>> {
    Ok(lookup_host((host, 0)).await?.map(|address| address.ip().to_canonical()).collect())
}

fn bind(address: SocketAddr) -> io::Result<BoundSocket> {
    // Only Linux refuses to reuse a port that has a listener on a wider or a narrower address.
    if !cfg!(target_os = "linux") && address.port() != 0 && has_listener(address) {
        return Err(io::ErrorKind::AddrInUse.into());
    }

    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    let local = socket.local_addr()?.as_socket().expect("it was bound to an IP address");
    Ok(BoundSocket { sockets: vec![socket], local })
}

/// Whether a listener gets the connections to an address of this machine. A bind without
/// `SO_REUSEADDR` fails for closed connections too, so only connecting can tell.
fn has_listener(mut address: SocketAddr) -> bool {
    let bound = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))
        .and_then(|socket| socket.bind(&address.into()));
    if !bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
        return false;
    }

    if address.ip().is_unspecified() {
        let is_v4 = address.is_ipv4();
        address.set_ip(if is_v4 {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    std::net::TcpStream::connect_timeout(&address, PROBE_TIMEOUT).is_ok()
}

fn bind_error(host: &str, port: u16, source: io::Error) -> Error {
    let address = HostPort::new(host, port).to_string();
    if source.kind() == io::ErrorKind::AddrInUse {
        Error::PortInUse { address }
    } else {
        Error::Bind { address, source }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn port_in_use_error_suggests_a_fix() {
        let first = BoundListener::bind("127.0.0.1", 0, 50).await.unwrap();
        let port = first.local_addr().port();
        let error = BoundListener::bind("127.0.0.1", port, 50).await.unwrap_err();
        assert!(matches!(error, Error::PortInUse { .. }), "{error:?}");
        assert!(error.to_string().contains("choose another port"), "{error}");
        drop(first);
        BoundListener::bind("127.0.0.1", port, 50).await.unwrap();
    }

    #[tokio::test]
    async fn listener_on_a_wider_or_narrower_address_is_found() {
        for (own, wanted) in
            [("0.0.0.0", Ipv4Addr::LOCALHOST), ("127.0.0.1", Ipv4Addr::UNSPECIFIED)]
        {
            let socket = BoundSocket::bind(own, 0).await.unwrap();
            let wanted = SocketAddr::from((wanted, socket.local_addr().port()));
            assert!(!has_listener(wanted), "{own}");
            let _listener = socket.listen(50).unwrap();
            assert!(has_listener(wanted), "{own}");
        }
    }

    #[tokio::test]
    async fn a_bound_socket_refuses_until_it_listens_and_outlives_its_listeners() {
        let socket = BoundSocket::bind("127.0.0.1", 0).await.unwrap();
        let address = socket.local_addr();
        assert!(TcpStream::connect(address).await.is_err());
        drop(socket.listen(50).unwrap());
        let _waits = TcpStream::connect(address).await.unwrap();
        let (sender, mut accepted) = mpsc::unbounded_channel();
        let token = CancellationToken::new();
        let again = socket.listen(50).unwrap();
        let task =
            again.serve(AcceptLimits::new(1, usize::MAX), token.clone(), move |connection| {
                sender.send(connection).unwrap();
            });
        accepted.recv().await.unwrap();
        drop(socket);
        token.cancel();
        task.await.unwrap();
        assert!(TcpStream::connect(address).await.is_err());
    }

    #[tokio::test]
    async fn listener_accepts_up_to_the_limit_and_stops_on_request() {
        let listener = BoundListener::bind("", 0, 50).await.unwrap();
        let address = ("127.0.0.1", listener.local_addr().port());
        let token = CancellationToken::new();
        let (sender, mut accepted) = mpsc::unbounded_channel();
        let task =
            listener.serve(AcceptLimits::new(1, usize::MAX), token.clone(), move |connection| {
                sender.send(connection).unwrap();
            });
        let _one = TcpStream::connect(address).await.unwrap();
        let _two = TcpStream::connect(address).await.unwrap();
        let first = accepted.recv().await.unwrap();
        let wait = Duration::from_millis(30);
        assert!(tokio::time::timeout(wait, accepted.recv()).await.is_err());
        drop(first);
        accepted.recv().await.unwrap();
        token.cancel();
        task.await.unwrap();
        assert!(TcpStream::connect(address).await.is_err());
    }

    #[tokio::test]
    async fn overtaken_connection_is_admitted_when_room_can_be_made_later() {
        let listener = BoundListener::bind("127.0.0.1", 0, 50).await.unwrap();
        let client = TcpStream::connect(listener.local_addr()).await.unwrap();
        let limits = AcceptLimits::new(0, usize::MAX);
        let was_asked = AtomicBool::new(false);
        // The answer changes although no connection opens or closes in between.
        let make_room = |_| {
            if !was_asked.swap(true, Ordering::Relaxed) {
                return Room::OnlyForOthers;
            }
            limits.set(1);
            Room::Made
        };
        let (sender, mut peers) = mpsc::unbounded_channel();
        let on_accept = |connection: Accepted| sender.send(connection.peer).unwrap();
        let admitted = tokio::select! {
            never = listener.accept(limits.clone(), make_room, on_accept) => match never {},
            admitted = tokio::time::timeout(Duration::from_secs(30), peers.recv()) => admitted,
        };
        assert_eq!(admitted, Ok(client.local_addr().ok()));
    }

    #[tokio::test]
    async fn port_stays_open_after_a_panic_while_accepting() {
        let listener = BoundListener::bind("127.0.0.1", 0, 50).await.unwrap();
        let address = listener.local_addr();
        let (sender, mut peers) = mpsc::unbounded_channel();
        let on_accept = move |connection: Accepted| {
            sender.send(connection.peer).unwrap();
            panic!("a bug");
        };
        listener.serve(AcceptLimits::new(1, usize::MAX), CancellationToken::new(), on_accept);

        for _ in 0..2 {
            let client = TcpStream::connect(address).await.unwrap();
            assert_eq!(peers.recv().await, client.local_addr().ok());
        }
    }

    #[tokio::test]
    async fn wildcards_and_localhost_accept_both_ip_versions() {
        let has_ipv6 = TcpListener::bind("[::1]:0").await.is_ok();
        for host in ["", "0.0.0.0", "::", "localhost"] {
            let listener = BoundListener::bind(host, 0, 50).await.unwrap();
            let port = listener.local_addr().port();
            let (sender, mut peers) = mpsc::unbounded_channel();
            listener.serve(
                AcceptLimits::new(2, usize::MAX),
                CancellationToken::new(),
                move |connection| {
                    sender.send(connection.peer).unwrap();
                },
            );
            for ip in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("::1")) {
                let client = TcpStream::connect((ip, port)).await.unwrap();
                assert_eq!(peers.recv().await, client.local_addr().ok(), "{host} from {ip}");
            }
        }
    }
}
