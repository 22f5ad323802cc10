//! A write of staged batches that may run on another thread than the writer's. Only the writer
//! makes the batches visible to readers.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::batch::PREFIX_BYTES;

use crate::disk::DiskFile;

/// A piece of the bytes that one write appends to a file.
pub(crate) enum Chunk {
    /// The rewritten start of a batch.
    Prefix([u8; PREFIX_BYTES]),
    /// One or more batches, or the unchanged rest of one.
    Shared(Bytes),
}

impl Chunk {
    pub(crate) fn as_slice(&self) -> &[u8] {
        match self {
            Chunk::Prefix(bytes) => bytes,
            Chunk::Shared(bytes) => bytes,
        }
    }
}

/// Writes `chunks` in order, starting at `position`.
pub(crate) fn write_chunks(file: &DiskFile, position: u64, chunks: &[Chunk]) -> io::Result<()> {
    let mut parts: Vec<_> = chunks.iter().map(|chunk| IoSlice::new(chunk.as_slice())).collect();
    file.write_vectored_at(position, &mut parts)
}

/// A write that runs at most once, on whichever thread calls [`PendingWrite::run`] first. The
/// writer can therefore complete or cancel the write without waiting for earlier queued jobs.
pub(crate) struct PendingWrite {
    /// The position in the file after the last byte of this write.
    pub(crate) end: u64,
    /// Locked while the write runs.
    state: Mutex<State>,
}

enum State {
    Due {
        file: Arc<DiskFile>,
        position: u64,
        chunks: Vec<Chunk>,
    },
    Done(io::Result<()>),
    /// The write was cancelled, or the writer has taken its result.
    Over,
}

impl PendingWrite {
    pub(crate) fn new(file: Arc<DiskFile>, position: u64, end: u64, chunks: Vec<Chunk>) -> Self {
        Self { end, state: Mutex::new(State::Due { file, position, chunks }) }
    }

    /// Writes the bytes, unless the write has already run or was cancelled.
    pub(crate) fn run(&self) {
        let mut state = self.state.lock();
        if let State::Due { file, position, chunks } = &*state {
            *state = State::Done(write_chunks(file, *position, chunks));
        }
    }

    /// Runs the write or waits for it, and returns its result.
    pub(crate) fn complete(&self) -> io::Result<()> {
        self.run();
        match std::mem::replace(&mut *self.state.lock(), State::Over) {
            State::Done(result) => result,
            State::Due { .. } | State::Over => Err(io::Error::other("the write was cancelled")),
        }
    }

    /// Cancels the write, or waits for it if it is running. Afterwards it cannot change the file.
    pub(crate) fn cancel(&self) {
        *self.state.lock() = State::Over;
    }
}
