//! The LZ4 frame format as Kafka reads it: one frame of independent blocks. Kafka checks neither
//! the size nor the checksum of the content, and ignores what follows the frame.
//!
//! ```text
//! 4 bytes  magic 04 22 4d 18
//! 1 byte   flags
//! 1 byte   the size of the largest block
//! 8 bytes  the size of the content, with its flag
//! 1 byte   a checksum of the three fields above
//! blocks:  uint32 length, the data, and a checksum with its flag; all little-endian
//! uint32   0
//! uint32   the checksum of the content, with its flag
//! ```

use std::io::{self, Read, Write};

use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::{Origin, corrupt};

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];

/// The flags of the version, of a dictionary and a reserved one, and what they must be.
const FIXED_FLAGS: u8 = 0b1100_0011;
const VERSION_1: u8 = 0b0100_0000;
const INDEPENDENT_BLOCKS: u8 = 1 << 5;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;

/// In the length of a block.
const NOT_COMPRESSED: u32 = 1 << 31;
/// One byte of a block stands for at most this many plain ones.
const EXPANSION_MAX: usize = 255;
/// A block must end with this many literal bytes.
const LAST_LITERALS: usize = 5;

pub(super) fn compress(plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    compress_stream(plain, &mut out)?;
    Ok(out)
}

pub(super) fn compress_stream(mut plain: impl Read, out: impl Write) -> io::Result<()> {
    let frame = FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
    let mut encoder = FrameEncoder::with_frame_info(frame, out);
    io::copy(&mut plain, &mut encoder)?;
    encoder.finish().map(drop).map_err(io::Error::other)
}

/// The block size that the frame declares.
pub(super) fn block_bytes(compressed: &[u8]) -> usize {
    match compressed {
        // The sizes 4 to 7 stand for 64 KiB to 4 MiB.
        [0x04, 0x22, 0x4d, 0x18, _flags, sizes, ..] => 256 << (2 * ((sizes >> 4) & 0b111)),
        // The legacy format.
        [0x02, 0x21, 0x4c, 0x18, ..] => 8 << 20,
        // The decoder refuses anything else before it reads a block.
        _ => 0,
    }
}

/// The start of a frame that Kafka can read.
pub(super) struct FrameHeader {
    flags: u8,
    block_bytes: usize,
    /// Its own size in bytes.
    size: usize,
}

impl FrameHeader {
    pub(super) fn parse(compressed: &[u8]) -> io::Result<FrameHeader> {
        let Some(after_magic @ [flags, sizes, ..]) = compressed.strip_prefix(&MAGIC) else {
            return Err(corrupt("not an LZ4 frame"));
        };
        if flags & FIXED_FLAGS != VERSION_1 || !matches!(sizes, 0x40 | 0x50 | 0x60 | 0x70) {
            return Err(corrupt("the frame has a version or an option that Kafka cannot read"));
        }
        if flags & INDEPENDENT_BLOCKS == 0 {
            return Err(corrupt("Kafka cannot read linked blocks: write independent ones"));
        }

        let mut rest = after_magic;
        let fields = take(&mut rest, if flags & CONTENT_SIZE == 0 { 2 } else { 10 })?;
        if take(&mut rest, 1)? != [XxHash32::oneshot(0, fields).to_le_bytes()[1]] {
            return Err(corrupt("wrong checksum of the frame's header"));
        }

        let size = compressed.len() - rest.len();
        Ok(FrameHeader { flags: *flags, block_bytes: block_bytes(compressed), size })
    }
}

/// Decompresses a frame, with one block in memory at a time.
pub struct Lz4Reader<B> {
    compressed: B,
    origin: Origin,
    header: FrameHeader,
    /// Where the next block begins; `None` after the last one.
    next_block: Option<usize>,
    /// Only the first `filled` bytes belong to the current block.
    block: Vec<u8>,
    filled: usize,
    position: usize,
    is_after_empty_block: bool,
}

impl<B: AsRef<[u8]>> Lz4Reader<B> {
    pub(super) fn new(compressed: B, header: FrameHeader, origin: Origin) -> Lz4Reader<B> {
        Lz4Reader {
            compressed,
            origin,
            next_block: Some(header.size),
            block: Vec::new(),
            header,
            filled: 0,
            position: 0,
            is_after_empty_block: false,
        }
    }

    fn read_block(&mut self, start: usize) -> io::Result<()> {
        let all = self.compressed.as_ref();
        let mut rest = &all[start..];
        let field = take_u32(&mut rest)?;
        let length = usize::try_from(field & !NOT_COMPRESSED).map_err(io::Error::other)?;
        if length == 0 {
            if self.header.flags & CONTENT_CHECKSUM != 0 {
                take_u32(&mut rest)?;
            }
            self.next_block = None;
            return Ok(());
        }
        if length > self.header.block_bytes {
            return Err(corrupt("a block is larger than the frame allows"));
        }

        let data = take(&mut rest, length)?;
        if self.header.flags & BLOCK_CHECKSUMS != 0
            && take_u32(&mut rest)? != XxHash32::oneshot(0, data)
        {
            return Err(corrupt("wrong checksum of a block"));
        }

        // Not before now, so that the caller can weigh the effort first.
        self.block.resize(all.len().saturating_mul(EXPANSION_MAX).min(self.header.block_bytes), 0);
        let filled = if field & NOT_COMPRESSED == 0 {
            lz4_flex::block::decompress_into(data, &mut self.block).map_err(io::Error::other)?
        } else {
            self.block[..length].copy_from_slice(data);
            length
        };
        if self.origin == Origin::Producer {
            // Java takes an empty block for the end, unless it lies within a key or a value.
            if self.is_after_empty_block {
                return Err(corrupt("a block follows an empty one"));
            }
            // The format requires them, although Java's library sometimes takes fewer.
            if !data.ends_with(&self.block[filled.saturating_sub(LAST_LITERALS)..filled]) {
                return Err(corrupt("a block does not end with five literal bytes"));
            }
        }

        self.next_block = Some(all.len() - rest.len());
        self.is_after_empty_block = filled == 0;
        self.filled = filled;
        self.position = 0;
        Ok(())
    }
}

impl<B: AsRef<[u8]>> Read for Lz4Reader<B> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.position == self.filled {
            let Some(start) = self.next_block else { return Ok(0) };
            self.read_block(start)?;
        }

        let count = (&self.block[self.position..self.filled]).read(buffer)?;
        self.position += count;
        Ok(count)
    }
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> io::Result<&'a [u8]> {
    rest.split_off(..count).ok_or_else(|| corrupt("frame cut off"))
}

fn take_u32(rest: &mut &[u8]) -> io::Result<u32> {
    let mut bytes = [0; 4];
    bytes.copy_from_slice(take(rest, 4)?);
    Ok(u32::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compression::Compression;

    #[test]
    fn linked_blocks_are_refused_from_a_producer_and_read_from_a_log() {
        let plain = vec![7; 200_000];
        let info = FrameInfo::new().block_mode(BlockMode::Linked).block_size(BlockSize::Max64KB);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(&plain).unwrap();
        let frame = encoder.finish().unwrap();

        let refusal = Compression::Lz4.reader_from(Origin::Producer, &frame).err().unwrap();
        assert!(refusal.to_string().contains("linked blocks"), "{refusal}");
        assert_eq!(Compression::Lz4.decompress(&frame.into(), plain.len()).unwrap(), plain);
    }
}
