//! Counts the bytes of a connection in both directions, and decides when it is idle.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::pending_logins::Usage;

/// Checks per idle timeout.
const CHECKS: u32 = 4;

/// Bytes transferred over a connection so far.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    read: AtomicU64,
    written: AtomicU64,
}

impl Traffic {
    /// Bytes that the socket has accepted.
    pub(super) fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Bytes taken from the socket.
    pub(super) fn read(&self) -> u64 {
        self.read.load(Ordering::Relaxed)
    }

    fn total(&self) -> u64 {
        self.read().wrapping_add(self.written())
    }

    /// Waits until no byte has moved either way for about `idle_max`, even if a response is
    /// pending: a client that has vanished looks the same.
    pub(crate) async fn until_idle(&self, idle_max: Duration) {
        let mut idle_checks = 0;
        while idle_checks < CHECKS {
            let seen = self.total();
            tokio::time::sleep(idle_max / CHECKS).await;
            idle_checks = if self.total() == seen { idle_checks + 1 } else { 0 };
        }
    }
}

impl Usage for Traffic {
    fn bytes_received(&self) -> u64 {
        self.read()
    }
}

/// A stream that counts its bytes.
#[derive(Debug)]
pub(crate) struct Counted<S> {
    pub(crate) inner: S,
    pub(crate) traffic: Arc<Traffic>,
}

impl<S> Counted<S> {
    fn count(&self, polled: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = &polled {
            self.traffic.written.fetch_add(*bytes as u64, Ordering::Relaxed);
        }
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Counted<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.inner).poll_read(context, buffer);
        let read = buffer.filled().len() - before;
        self.traffic.read.fetch_add(read as u64, Ordering::Relaxed);
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Counted<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.count(polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.count(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connection_is_idle_without_traffic_in_either_direction() {
        const IDLE: Duration = Duration::from_secs(8);
        let (near, mut far) = tokio::io::duplex(64);
        let mut near = Counted { inner: near, traffic: Arc::default() };
        let traffic = Arc::clone(&near.traffic);
        let slow = async {
            for _ in 0..10 {
                tokio::time::sleep(IDLE / 2).await;
                far.write_all(b"x").await.unwrap();
                near.read_u8().await.unwrap();
                tokio::time::sleep(IDLE / 2).await;
                near.write_all(b"y").await.unwrap();
            }
        };
        tokio::select! {
            biased;
            () = traffic.until_idle(IDLE) => panic!("it was used all the time"),
            () = slow => {}
        }
        let before = tokio::time::Instant::now();
        traffic.until_idle(IDLE).await;
        assert_eq!(before.elapsed(), IDLE);
    }
}
