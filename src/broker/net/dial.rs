//! Opens a TCP connection to a name. The name is resolved at every dial, and an address that drops
//! packets does not keep the others from being tried (RFC 8305).

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The head start of one address over the next.
const HEAD_START: Duration = Duration::from_millis(250);

/// While a dial gets no response, a new one starts beside it at this interval: the name may have
/// another address by now, and TCP itself retries less and less often.
const REDIAL_INTERVAL: Duration = Duration::from_secs(1);

/// Firewalls forget a connection after a few idle minutes, often without closing it. Its next
/// request would then wait for a timeout. The system's default of two hours does not prevent that.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(5));

/// Connects to `host:port`, with `TCP_NODELAY` and keepalives. The caller limits the time.
pub(crate) async fn dial(address: &str) -> io::Result<TcpStream> {
    let stream = dial_with(|| resolve(address), TcpStream::connect).await?;
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
    Ok(stream)
}

async fn dial_with<S, R, C>(
    resolve: impl Fn() -> R,
    connect: impl Fn(SocketAddr) -> C,
) -> io::Result<S>
where
    R: Future<Output = io::Result<Vec<SocketAddr>>>,
    C: Future<Output = io::Result<S>>,
{
    let addresses = resolve().await?;
    let redials = async {
        let mut due = Instant::now() + REDIAL_INTERVAL;
        loop {
            sleep_until(due).await;
            due = Instant::now() + REDIAL_INTERVAL;
            let Ok(addresses) = resolve().await else { continue };
            if let Ok(Ok(stream)) = timeout(REDIAL_INTERVAL, race(addresses, &connect)).await {
                return stream;
            }
        }
    };
    tokio::select! {
        biased;
        first = race(addresses, &connect) => first,
        stream = redials => Ok(stream),
    }
}

/// The first connection that opens, or the last error.
pub(crate) async fn race<A, S, C: Future<Output = io::Result<S>>>(
    addresses: Vec<A>,
    connect: &impl Fn(A) -> C,
) -> io::Result<S> {
    let mut untried = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    loop {
        attempts.extend(untried.next().map(connect));
        tokio::select! {
            biased;
            ended = attempts.next() => match ended {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => last_error = error,
                None => return Err(last_error),
            },
            () = sleep(HEAD_START), if untried.len() > 0 => {}
        }
    }
}

/// Resolves a name on a thread of its own. A lookup cannot be cancelled, so with a name server
/// down, lookups would use up the runtime's blocking threads, which reads from disk need.
async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let address = address.to_owned();
    let (sender, resolved) = oneshot::channel();
    std::thread::Builder::new()
        .name("resolver".to_owned())
        .spawn(move || drop(sender.send(address.to_socket_addrs().map(Iterator::collect))))?;
    resolved.await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const SILENT: u16 = 1;
    const CLOSED: u16 = 2;
    const OPEN: u16 = 3;

    /// Dials a name that has the ports `first` at its first lookup, and `later` from then on.
    async fn dial_ports(first: &[u16], later: &[u16]) -> io::Result<u16> {
        let next = Cell::new(first);
        let resolve = || {
            let ports = next.replace(later).iter();
            std::future::ready(Ok(ports.map(|port| ([127, 0, 0, 1], *port).into()).collect()))
        };
        let connect = |address: SocketAddr| async move {
            match address.port() {
                SILENT => std::future::pending().await,
                CLOSED => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
                port => Ok(port),
            }
        };
        timeout(Duration::from_secs(60), dial_with(resolve, connect)).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn every_resolved_address_is_tried() {
        assert_eq!(dial_ports(&[SILENT, CLOSED, OPEN], &[]).await.unwrap(), OPEN);
        let refused = dial_ports(&[CLOSED, CLOSED], &[]).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test(start_paused = true)]
    async fn host_is_resolved_again_while_its_old_address_is_unresponsive() {
        assert_eq!(dial_ports(&[SILENT], &[OPEN]).await.unwrap(), OPEN);
    }

    #[tokio::test]
    async fn idle_connection_sends_keepalives_before_a_firewall_forgets_it() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = dial(&listener.local_addr().unwrap().to_string()).await.unwrap();
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert!(socket.tcp_keepalive_time().unwrap() < Duration::from_secs(60));
    }

    #[tokio::test]
    async fn system_resolver_resolves_host_names() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stream = dial(&format!("localhost:{}", address.port())).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap().port(), address.port());
    }
}
