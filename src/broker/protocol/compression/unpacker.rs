//! Decompresses the records of a batch step by step, into a reused buffer. The work can stop after
//! any step, and continue on another thread.

use std::io::{self, BufRead, Read};

use bytes::Bytes;

use super::pool::{Pool, Pooled};
use super::{Compression, DECOMPRESSED_BYTES_MAX, Error, Origin, Reader, snappy};

/// The bytes that one step decompresses at most. They fit into the processor's nearest caches.
const STEP_BYTES: usize = 32 * 1024;
/// The most bytes that are kept for a second use. Decompressing more again is cheaper than the
/// memory, which nothing else would bound.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// The effort of setting up a decoder, and of clearing the buffer for an ordinary block.
const DECODER_EFFORT: usize = 2 * 1024;
/// The largest block of zstd. Clients that write snappy or lz4 in blocks mostly use smaller ones.
const ORDINARY_BLOCK_BYTES: usize = 128 * 1024;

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
    /// What `total` will reach at least, and snappy's decoder allocates at once.
    total_min: usize,
    limit: usize,
    /// The most that the decoder unpacks at once.
    block_bytes: usize,
    /// The effort besides the setup that the decoder may need without delivering a byte.
    effort_min: usize,
    /// What the decoder may have unpacked without delivering it.
    undelivered: usize,
    keeps: bool,
    is_complete: bool,
    has_failed: bool,
}

impl Unpacker {
    pub(crate) fn new(
        compression: Compression,
        compressed: Bytes,
        origin: Origin,
    ) -> Result<Unpacker, Error> {
        let block_bytes = compression.block_bytes(&compressed);
        let large_block = if block_bytes > ORDINARY_BLOCK_BYTES { block_bytes } else { 0 };
        let effort_min = large_block.max(compressed.len());
        let total_min = if compression == Compression::Snappy {
            block_bytes.min(compressed.len().saturating_mul(snappy::EXPANSION_MAX))
        } else {
            0
        };

        let reader = compression.reader_from(origin, compressed);
        Ok(Unpacker {
            compression,
            reader: reader.map_err(|source| Error::Corrupt { compression, source })?,
            buffer: BUFFERS.take(Vec::new),
            position: 0,
            filled: 0,
            total: 0,
            total_min,
            limit: DECOMPRESSED_BYTES_MAX,
            block_bytes,
            effort_min,
            undelivered: 0,
            keeps: false,
            is_complete: false,
            has_failed: false,
        })
    }

    pub(crate) fn with_limit(self, limit: usize) -> Unpacker {
        Unpacker { limit, ..self }
    }

    /// Keeps the bytes for [`Self::kept`], unless they turn out to be too many.
    pub(crate) fn keep_if_small(&mut self) {
        self.keeps = true;
    }

    /// All bytes decompressed so far, if they are still there.
    pub(crate) fn kept(&self) -> Option<&[u8]> {
        (self.filled == self.total).then(|| &self.buffer[..self.filled])
    }

    /// Estimates the work so far, in decompressed bytes. Before the first step, this is the effort
    /// that the caller must be able to afford. Nothing tells how far a failed decoder has come.
    pub(crate) fn effort(&self) -> usize {
        if self.has_failed {
            return usize::MAX;
        }

        let unpacked = self.total.saturating_add(self.undelivered);
        unpacked.max(self.effort_min).saturating_add(DECODER_EFFORT)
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
        if self.total.max(self.total_min) > self.limit {
            return Err(Error::TooLarge { compression: self.compression, limit: self.limit });
        }
        Ok(())
    }

    // It runs once for many records, and would keep `fill_buf` from being inlined.
    #[inline(never)]
    fn step(&mut self) -> io::Result<()> {
        self.check_limit().map_err(io::Error::other)?;

        self.keeps &= self.filled + STEP_BYTES <= KEPT_BYTES_MAX;
        if self.position == self.filled && !self.keeps {
            self.position = 0;
            self.filled = 0;
        }

        let end = self.filled + STEP_BYTES;
        if self.buffer.len() < end {
            self.buffer.extend_from_slice(&[0; STEP_BYTES]);
        }

        let read = self.reader.read(&mut self.buffer[self.filled..end]);
        let count = read.inspect_err(|_| self.has_failed = true)?;
        self.undelivered = if count == STEP_BYTES { self.block_bytes } else { 0 };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeping_a_large_batch_takes_bounded_memory() {
        let compressed = Compression::Lz4.compress(&vec![0; 9 << 20]);
        let mut unpacker =
            Unpacker::new(Compression::Lz4, compressed.into(), Origin::Log).unwrap();
        unpacker.keep_if_small();
        assert_eq!(io::copy(&mut unpacker, &mut io::sink()).unwrap(), 9 << 20);
        assert!(unpacker.buffer.capacity() <= KEPT_BYTES_MAX);
        assert!(unpacker.kept().is_none());
    }
}
