//! The write half of a stream that any thread can send small messages on. The sending thread
//! writes to the socket itself, which never blocks, and spares a wake-up of the stream's task.
//! That task only writes what the socket did not take at once.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, WriteHalf};
use tokio::runtime::Handle;

use crate::stream::BoxedStream;

/// Queues messages and writes them in order. The senders must limit what they queue.
pub struct Outbox {
    /// A stream with faults starts a task when it is used.
    runtime: Handle,
    state: Mutex<State>,
}

struct State {
    /// `None` once the outbox is closed.
    writing: Option<WriteHalf<BoxedStream>>,
    queued: BytesMut,
    /// Whether a flush has begun and waits for the socket.
    is_blocked: bool,
    /// Why a write on another thread has failed.
    failure: Option<io::Error>,
    /// Wakes [`Outbox::run`].
    task: Waker,
}

impl Outbox {
    /// An outbox for a stream of the current runtime.
    pub fn new(writing: WriteHalf<BoxedStream>) -> Outbox {
        let state = State {
            writing: Some(writing),
            queued: BytesMut::new(),
            is_blocked: false,
            failure: None,
            task: Waker::noop().clone(),
        };
        Outbox { runtime: Handle::current(), state: Mutex::new(state) }
    }

    /// Queues what `encode` appends, until the next flush. A closed outbox discards it.
    pub fn push(&self, encode: impl FnOnce(&mut BytesMut)) {
        let mut state = self.state.lock();
        if state.writing.is_some() {
            encode(&mut state.queued);
        }
    }

    /// Writes what is queued, as far as the socket takes it now.
    pub fn flush(&self) {
        let mut state = self.state.lock();
        if state.is_blocked || state.queued.is_empty() {
            return;
        }
        let _runtime = self.runtime.enter();
        let task = state.task.clone();
        if let Poll::Ready(Err(error)) = state.poll_flush(&mut Context::from_waker(&task)) {
            state.failure = Some(error);
            task.wake();
        }
    }

    /// Continues the flushes that had to wait, until a write fails. Dropping this future closes
    /// the outbox, although senders may still hold it.
    pub async fn run(&self) -> io::Error {
        let _closing = CloseOnDrop(self);
        poll_fn(|context| {
            let mut state = self.state.lock();
            state.task.clone_from(context.waker());
            if state.is_blocked
                && let Poll::Ready(Err(error)) = state.poll_flush(context)
            {
                return Poll::Ready(error);
            }
            state.failure.take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

impl State {
    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(writing) = &mut self.writing else { return Poll::Ready(Ok(())) };
        self.is_blocked = true;
        while !self.queued.is_empty() {
            match ready!(Pin::new(&mut *writing).poll_write(context, &self.queued))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.queued.advance(written),
            }
        }
        // TLS may still hold the last bytes.
        ready!(Pin::new(writing).poll_flush(context))?;
        self.is_blocked = false;
        Poll::Ready(Ok(()))
    }
}

struct CloseOnDrop<'a>(&'a Outbox);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.writing = None;
        state.queued = BytesMut::new();
    }
}

impl std::fmt::Debug for Outbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Outbox")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt, DuplexStream};

    use super::*;

    /// An outbox whose stream holds four bytes.
    fn outbox() -> (Arc<Outbox>, DuplexStream) {
        let (near, far) = tokio::io::duplex(4);
        let (_, writing) = tokio::io::split(Box::new(near) as BoxedStream);
        (Arc::new(Outbox::new(writing)), far)
    }

    fn send_from_another_thread(outbox: &Arc<Outbox>, bytes: &'static [u8]) {
        let outbox = Arc::clone(outbox);
        let send = move || {
            outbox.push(|out| out.extend_from_slice(bytes));
            outbox.flush();
        };
        std::thread::spawn(send).join().unwrap();
    }

    #[tokio::test]
    async fn sender_writes_without_the_task() {
        let (outbox, mut far) = outbox();
        send_from_another_thread(&outbox, b"abcd");
        assert_eq!(far.read_u32().await.unwrap().to_be_bytes(), *b"abcd");
    }

    #[tokio::test]
    async fn task_writes_what_the_stream_did_not_take() {
        let (outbox, mut far) = outbox();
        let running = Arc::clone(&outbox);
        let task = tokio::spawn(async move { running.run().await });
        tokio::task::yield_now().await;
        send_from_another_thread(&outbox, b"abcdef");
        send_from_another_thread(&outbox, b"gh");
        assert_eq!(far.read_u64().await.unwrap().to_be_bytes(), *b"abcdefgh");
        drop(far);
        send_from_another_thread(&outbox, b"i");
        assert_eq!(task.await.unwrap().kind(), io::ErrorKind::BrokenPipe);
    }

    #[tokio::test]
    async fn stream_closes_with_the_task_although_a_sender_is_left() {
        let (outbox, mut far) = outbox();
        assert!(futures_util::FutureExt::now_or_never(outbox.run()).is_none());
        assert_eq!(far.read(&mut [0]).await.unwrap(), 0);
    }
}
