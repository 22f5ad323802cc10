//! The program that runs in the test's own small containers.
//!
//! A forwarder carries some names in the test's network. It passes each port for which it has a
//! route on to its target, and leaves all other ports closed. If it stands in front of a real
//! service, a watcher in that service's network namespace reports the ports that the service
//! opens, because neither a Compose file nor an image has to declare them.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use net::task;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::gateway::forward;
use crate::dependencies::{ACCEPT_PAUSE, connect};

/// If this variable names a file with a [`Task`], `chaos test` does that task instead of a test.
pub const TASK_VARIABLE: &str = "HELIOGRAPH_FORWARDER_TASK";

/// The name under which a forwarder reaches the gateway.
pub const GATEWAY: &str = "gateway.internal";

/// The line that a task prints once it works.
pub const READY: &str = "ready\n";

/// A forwarder receives the reports of its watcher at this port, which no real service uses.
const REPORT_PORT: u16 = 1;

/// Reading the kernel's tables of sockets is expensive, so a watcher slows down while nothing
/// changes.
const WATCH_INTERVAL_MIN: Duration = Duration::from_millis(100);
const WATCH_INTERVAL_MAX: Duration = Duration::from_secs(1);
const WATCHED_PORTS_MAX: usize = 1024;

const DATAGRAM_BYTES_MAX: usize = 65_535;
const UDP_CLIENTS_MAX: usize = 256;
const UDP_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Port {
    Tcp(u16),
    Udp(u16),
}

impl Port {
    pub fn number(self) -> u16 {
        match self {
            Port::Tcp(number) | Port::Udp(number) => number,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Task {
    /// Exits at once, which shows that this binary can run in a container.
    Probe,
    Forward {
        /// Each port, with the `HOST:PORT` to which it leads.
        routes: Vec<(Port, String)>,
        /// The host to which the ports lead that a watcher reports.
        watched: Option<String>,
    },
    /// Reports the ports of this network namespace to the forwarder at this IP address.
    Watch { forwarder: String },
}

/// Does the task in `file`, until the container is removed.
pub fn main(file: &Path) -> ExitCode {
    let Err(error) = run(file) else { return ExitCode::SUCCESS };
    // The test reads only the standard output.
    tools::say(&format!("{error:#}\n"));
    ExitCode::FAILURE
}

fn run(file: &Path) -> Result<()> {
    let task = serde_json::from_slice(&std::fs::read(file)?)?;
    // A file can publish thousands of ports.
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).ok();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match task {
        Task::Probe => Ok(()),
        Task::Forward { routes, watched } => runtime.block_on(serve(routes, watched)),
        Task::Watch { forwarder } => runtime.block_on(watch(&forwarder)),
    }
}

async fn serve(routes: Vec<(Port, String)>, watched: Option<String>) -> Result<()> {
    let address = own_address().await?;
    for (port, target) in routes {
        let opened = open(address, port, target).await;
        opened.with_context(|| format!("cannot listen on {}", port.number()))?;
    }
    let Some(host) = watched else {
        tools::say(READY);
        return std::future::pending().await;
    };
    let reports = TcpListener::bind((address, REPORT_PORT)).await?;
    tools::say(READY);
    loop {
        match reports.accept().await {
            Ok((stream, _)) => drop(task::spawn(open_reported(stream, host.clone()))),
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// The container's address in the network. A forwarder cannot listen on all addresses, because
/// Docker's DNS server has a random port on the loopback interface. This sends no packet.
async fn own_address() -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect((GATEWAY, REPORT_PORT)).await?;
    Ok(socket.local_addr()?.ip())
}

/// A report has a letter for the protocol and the port's number. Each is confirmed with one byte.
async fn open_reported(mut watcher: TcpStream, host: String) -> io::Result<()> {
    let address = watcher.local_addr()?.ip();
    loop {
        let port = match watcher.read_u8().await? {
            b't' => Port::Tcp(watcher.read_u16().await?),
            b'u' => Port::Udp(watcher.read_u16().await?),
            _ => return Ok(()),
        };
        // It fails for a port that already has a route, such as the one that leads to the relay.
        open(address, port, format!("{host}:{}", port.number())).await.ok();
        watcher.write_u8(0).await?;
    }
}

async fn watch(forwarder: &str) -> Result<()> {
    let mut stream = connect(&format!("{forwarder}:{REPORT_PORT}")).await?;
    let mut reported = BTreeSet::new();
    report_new_ports(&mut stream, &mut reported).await?;
    tools::say(READY);
    let mut interval = WATCH_INTERVAL_MIN;
    loop {
        sleep(interval).await;
        let known = reported.len();
        report_new_ports(&mut stream, &mut reported).await?;
        let has_changed = reported.len() > known;
        interval = if has_changed { WATCH_INTERVAL_MIN } else { interval.mul_f32(1.05) };
        interval = interval.min(WATCH_INTERVAL_MAX);
    }
}

async fn report_new_ports(stream: &mut TcpStream, reported: &mut BTreeSet<Port>) -> Result<()> {
    let tcp = ["tcp", "tcp6"].into_iter().flat_map(listening_ports).map(Port::Tcp);
    let udp = ["udp", "udp6"].into_iter().flat_map(listening_ports).map(Port::Udp);
    for port in tcp.chain(udp) {
        if reported.len() < WATCHED_PORTS_MAX && reported.insert(port) {
            let letter = if matches!(port, Port::Tcp(_)) { b't' } else { b'u' };
            stream.write_u8(letter).await?;
            stream.write_u16(port.number()).await?;
            stream.read_u8().await?;
        }
    }
    Ok(())
}

/// The ports of the sockets without a peer in one of the kernel's tables. Without IPv6, its tables
/// are missing.
fn listening_ports(table: &str) -> Vec<u16> {
    let text = std::fs::read_to_string(format!("/proc/net/{table}")).unwrap_or_default();
    let ports = text.lines().filter_map(|line| {
        let mut addresses = line.split_whitespace().skip(1);
        let (_, port) = addresses.next()?.split_once(':')?;
        let has_peer = !addresses.next()?.ends_with(":0000");
        u16::from_str_radix(port, 16).ok().filter(|_| !has_peer)
    });
    ports.collect()
}

async fn open(address: IpAddr, port: Port, target: String) -> io::Result<()> {
    let address = (address, port.number());
    match port {
        Port::Tcp(_) => task::spawn(pass_connections(TcpListener::bind(address).await?, target)),
        Port::Udp(_) => task::spawn(pass_datagrams(UdpSocket::bind(address).await?, target)),
    };
    Ok(())
}

async fn pass_connections(listener: TcpListener, target: String) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(task::spawn(forward(stream, vec![target.clone()]))),
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// The socket through which one client's datagrams reach the target.
struct UdpSession {
    upstream: Arc<UdpSocket>,
    replies: JoinHandle<()>,
}

impl Drop for UdpSession {
    fn drop(&mut self) {
        self.replies.abort();
    }
}

/// A datagram that cannot be passed on is dropped, as a network would drop it.
async fn pass_datagrams(socket: UdpSocket, target: String) {
    let socket = Arc::new(socket);
    let mut sessions = HashMap::<SocketAddr, UdpSession>::new();
    // It waits without a buffer, because most ports of a published range are never used.
    while socket.readable().await.is_ok() {
        let mut datagram = Vec::with_capacity(DATAGRAM_BYTES_MAX);
        let Ok((_, client)) = socket.try_recv_buf_from(&mut datagram) else { continue };
        sessions.retain(|_, session| !session.replies.is_finished());
        if !sessions.contains_key(&client) {
            let Ok(session) = UdpSession::open(&socket, client, &target).await else { continue };
            if sessions.len() == UDP_CLIENTS_MAX {
                sessions.clear();
            }
            sessions.insert(client, session);
        }
        sessions[&client].upstream.send(&datagram).await.ok();
    }
}

impl UdpSession {
    async fn open(socket: &Arc<UdpSocket>, client: SocketAddr, target: &str) -> io::Result<Self> {
        let upstream = Arc::new(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?);
        upstream.connect(target).await?;
        let replies = pass_replies(Arc::clone(&upstream), Arc::clone(socket), client);
        Ok(UdpSession { upstream, replies: task::spawn(replies) })
    }
}

async fn pass_replies(upstream: Arc<UdpSocket>, socket: Arc<UdpSocket>, client: SocketAddr) {
    let mut reply = vec![0; DATAGRAM_BYTES_MAX];
    while let Ok(Ok(length)) = timeout(UDP_IDLE_TIMEOUT, upstream.recv(&mut reply)).await {
        socket.send_to(&reply[..length], client).await.ok();
    }
}
