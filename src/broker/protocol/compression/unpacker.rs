//! Decompresses the records of a batch step by step, into a reused buffer. The work can stop after
//! any step, and continue on another thread.

use std::io::{self, BufRead, Read};

use bytes::Bytes;

use super::pool::{Pool, Pooled};
use super::{Compression, DECOMPRESSED_BYTES_MAX, Error, Reader};

/// The bytes that one step decompresses at most. They fit into the processor's nearest caches.
const STEP_BYTES: usize = 32 * 1024;

static BUFFERS: Pool<Vec<u8>> = Pool::new(Vec::capacity);

/// Decompressed bytes as a stream that fails once it has passed its limit.
pub(crate) struct Unpacker {
    compression: Compression,
    reader: Reader<Bytes>,
    /// From `filled` on, it may hold the records of another batch.
    buffer: Pooled<Vec<u8>>,
    /// The first byte in the buffer that has not been read.
    position: usize,
    filled: usize,
    total: usize,
    limit: usize,
    keeps_all: bool,
    is_complete: bool,
}

impl Unpacker {
    pub(crate) fn new(compression: Compression, compressed: Bytes) -> Result<Unpacker, Error> {
        let reader = compression.reader(compressed);
        Ok(Unpacker {
            compression,
            reader: reader.map_err(|source| Error::Corrupt { compression, source })?,
            buffer: BUFFERS.take(Vec::new),
            position: 0,
            filled: 0,
            total: 0,
            limit: DECOMPRESSED_BYTES_MAX,
            keeps_all: false,
            is_complete: false,
        })
    }

    pub(crate) fn with_limit(self, limit: usize) -> Unpacker {
        Unpacker { limit, ..self }
    }

    /// Keeps the bytes that are read from now on, for [`Self::kept`].
    pub(crate) fn keep_all(&mut self) {
        self.keeps_all = true;
    }

    pub(crate) fn kept(&self) -> &[u8] {
        &self.buffer[..self.filled]
    }

    /// The number of bytes decompressed so far.
    pub(crate) fn total(&self) -> usize {
        self.total
    }

    /// Decompresses ahead of the reader until there are `bytes` in total. Returns whether the data
    /// has ended before that.
    pub(crate) fn unpack_ahead(&mut self, bytes: usize) -> Result<bool, Error> {
        let compression = self.compression;
        while !self.is_complete && self.total < bytes {
            self.step().map_err(|source| Error::Corrupt { compression, source })?;
        }
        Ok(self.is_complete)
    }

    pub(crate) fn check_limit(&self) -> Result<(), Error> {
        if self.total > self.limit {
            return Err(Error::TooLarge { compression: self.compression, limit: self.limit });
        }
        Ok(())
    }

    fn step(&mut self) -> io::Result<()> {
        self.check_limit().map_err(io::Error::other)?;
        if self.position == self.filled && !self.keeps_all {
            self.position = 0;
            self.filled = 0;
        }

        let end = self.filled + STEP_BYTES;
        if self.buffer.len() < end {
            self.buffer.extend_from_slice(&[0; STEP_BYTES]);
        }

        let count = self.reader.read(&mut self.buffer[self.filled..end])?;
        self.filled += count;
        self.total += count;
        self.is_complete = count == 0;
        Ok(())
    }
}

impl BufRead for Unpacker {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.position == self.filled && !self.is_complete {
            self.step()?;
        }
        Ok(&self.buffer[self.position..self.filled])
    }

    #[inline]
    fn consume(&mut self, count: usize) {
        self.position += count;
    }
}

impl Read for Unpacker {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
