//! A stream that suffers the faults of its route. It uses its socket directly until the first
//! fault; from then on, a task relays the bytes.

use std::future::pending;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Cut, Direction, LinkCondition, LinkRoute};
use crate::stream::BoxedStream;
use crate::task;

/// Maximum bytes in transit in one direction; Linux's send buffers grow to the same size.
const WINDOW_BYTES: usize = 4 << 20;

const CHUNK_BYTES_MAX: usize = 64 << 10;

/// The bytes that a chunk counts against the window, besides its payload.
const CHUNK_OVERHEAD_BYTES: usize = 128;

/// How long the peer may take to read the last bytes of a dropped stream.
const LINGER: Duration = Duration::from_secs(5);

/// Holds the route of a stream, which a server knows only once its peer has sent something.
#[derive(Debug, Default)]
pub struct RouteSlot {
    route: OnceLock<LinkRoute>,
    had_fault: AtomicBool,
    reset: CancellationToken,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl RouteSlot {
    /// Sets the route. Must be called at most once.
    pub fn set(self: &Arc<Self>, route: LinkRoute) {
        let route = self.route.get_or_init(|| route);
        route.outbound.register(self);
        route.inbound.register(self);
    }

    pub(super) fn on_condition(&self, condition: LinkCondition) {
        if condition.cut == Some(Cut::Reset) {
            self.reset.cancel();
        }
        if condition != LinkCondition::default() {
            self.had_fault.store(true, Ordering::Release);
            // Both have to stop waiting for the socket, which the relay takes over.
            self.reader.wake();
            self.writer.wake();
        }
    }
}

/// A stream that suffers the faults of the route in its [`RouteSlot`].
pub struct RoutedStream {
    /// The socket, or a pipe to the relay.
    inner: BoxedStream,
    slot: Arc<RouteSlot>,
    /// Notifies the relay when the stream is dropped.
    relay: Option<DropGuard>,
}

impl RoutedStream {
    /// Wraps a stream, which has no faults until its route is set.
    pub fn new(inner: BoxedStream) -> (RoutedStream, Arc<RouteSlot>) {
        let slot = Arc::<RouteSlot>::default();
        (RoutedStream { inner, slot: Arc::clone(&slot), relay: None }, slot)
    }

    fn relay_if_needed(&mut self) -> Pin<&mut BoxedStream> {
        if self.relay.is_none()
            && self.slot.had_fault.load(Ordering::Acquire)
            && let Some(route) = self.slot.route.get()
        {
            let (near, far) = tokio::io::duplex(CHUNK_BYTES_MAX);
            let socket = std::mem::replace(&mut self.inner, Box::new(near));
            let reset = self.slot.reset.clone();
            let dropped = CancellationToken::new();
            self.relay = Some(dropped.clone().drop_guard());
            task::spawn(relay(Box::new(far), socket, route.clone(), reset, dropped));
        }
        Pin::new(&mut self.inner)
    }

    fn prepare_write(&mut self, context: &Context<'_>) -> Pin<&mut BoxedStream> {
        self.slot.writer.register(context.waker());
        self.relay_if_needed()
    }
}

async fn relay(
    pipe: BoxedStream,
    socket: BoxedStream,
    route: LinkRoute,
    reset: CancellationToken,
    dropped: CancellationToken,
) {
    let (from_pipe, to_pipe) = tokio::io::split(pipe);
    let (from_socket, to_socket) = tokio::io::split(socket);
    let inbound = async {
        // However this ends, the peer may still read.
        let _ = forward(from_socket, to_pipe, &route.inbound).await;
        pending::<()>().await;
    };
    let abandoned = async {
        dropped.cancelled().await;
        // What a cut holds back is lost now.
        if let LinkCondition { cut: None, delay } = route.outbound.condition() {
            sleep(delay + LINGER).await;
        }
    };
    tokio::select! {
        biased;
        () = reset.cancelled() => {}
        () = abandoned => {}
        _ = forward(from_pipe, to_socket, &route.outbound) => {}
        () = inbound => {}
    }
}

/// Copies one direction up to its end. It reads ahead, so that delays overlap.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    direction: &Direction,
) -> io::Result<()> {
    let window = Semaphore::new(WINDOW_BYTES);
    let (sender, mut in_transit) = mpsc::unbounded_channel();
    let reads = async {
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        loop {
            // An empty chunk marks the end, also that of a failed connection.
            let length = from.read(&mut buffer).await.unwrap_or(0);
            let cost = u32::try_from(length + CHUNK_OVERHEAD_BYTES).expect("chunks are small");
            let permit = window.acquire_many(cost).await;
            let chunk = (Instant::now(), buffer[..length].to_vec(), permit);
            if sender.send(chunk).is_err() || length == 0 {
                return io::Result::Ok(());
            }
        }
    };
    let writes = async {
        // TLS keeps what the socket did not take at once, also from before the relay.
        to.flush().await?;
        while let Some((sent, bytes, _permit)) = in_transit.recv().await {
            direction.arrival(sent).await?;
            if bytes.is_empty() {
                break;
            }
            to.write_all(&bytes).await?;
            to.flush().await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(reads, writes).map(drop)
}

impl AsyncRead for RoutedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.slot.reader.register(context.waker());
        self.relay_if_needed().poll_read(context, buffer)
    }
}

impl AsyncWrite for RoutedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.prepare_write(context).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.prepare_write(context).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.prepare_write(context).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.prepare_write(context).poll_shutdown(context)
    }
}
