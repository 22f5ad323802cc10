//! Snappy in snappy-java's framing, which Kafka's clients write, and raw snappy, which others
//! write. It never allocates more than a block can decompress to.
//!
//! ```text
//! 8 bytes  magic 82 'S' 'N' 'A' 'P' 'P' 'Y' 00
//! int32    version 1
//! int32    lowest compatible version 1
//! blocks:  int32 length, then that many bytes of raw snappy
//! ```
//!
//! Streams may be concatenated, each with its own header. Java checks the version of all but the
//! first. It ends without an error where fewer bytes than a length are left, and skips a further
//! header whose magic is only half right.

use std::io::{self, Read, Write};

use super::{Origin, corrupt};

const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const VERSION_LEN: usize = 4;
const HEADER_LEN: usize = MAGIC.len() + 2 * VERSION_LEN;
const BLOCK_LENGTH_LEN: usize = 4;
const BLOCK_PLAIN_BYTES: usize = 32 * 1024;

/// The maximum expansion of raw snappy: three bytes encode at most 64 plain ones.
pub(super) const EXPANSION_MAX: usize = 22;

/// Compresses `plain` into blocks of 32 KiB.
pub(super) fn compress(plain: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER_LEN + plain.len() / 2);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&1i32.to_be_bytes());
    out.extend_from_slice(&1i32.to_be_bytes());

    let mut encoder = snap::raw::Encoder::new();
    let mut buffer = vec![0; snap::raw::max_compress_len(plain.len().min(BLOCK_PLAIN_BYTES))];
    for block in plain.chunks(BLOCK_PLAIN_BYTES) {
        let size = encoder.compress(block, &mut buffer).expect("the buffer fits any block");
        let length = i32::try_from(size).expect("a block of 32 KiB stays small");
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&buffer[..size]);
    }
    out
}

/// Writes what [`compress`] returns, with one block in memory at a time.
pub(super) fn compress_stream(mut plain: impl Read, out: &mut impl Write) -> io::Result<()> {
    out.write_all(&compress(&[]))?;

    let mut block = Vec::with_capacity(BLOCK_PLAIN_BYTES);
    while plain.by_ref().take(BLOCK_PLAIN_BYTES as u64).read_to_end(&mut block)? > 0 {
        out.write_all(&compress(&block)[HEADER_LEN..])?;
        block.clear();
    }
    Ok(())
}

/// The largest size that a block declares, among those that a reader can reach.
pub(super) fn block_bytes(compressed: &[u8]) -> usize {
    let mut largest = 0;
    let mut consumed = 0;
    while let Ok(Some(block)) = take_block(compressed, &mut consumed, Origin::Log) {
        let Ok(plain_len) = snap::raw::decompress_len(block) else { break };
        largest = largest.max(plain_len);
    }
    largest
}

/// Decompresses snappy data, with one block in memory at a time.
pub struct SnappyReader<B> {
    compressed: B,
    origin: Origin,
    /// How many of the compressed bytes have been read.
    consumed: usize,
    block: Vec<u8>,
    position: usize,
}

impl<B: AsRef<[u8]>> SnappyReader<B> {
    pub(super) fn new(compressed: B, origin: Origin) -> SnappyReader<B> {
        SnappyReader { compressed, origin, consumed: 0, block: Vec::new(), position: 0 }
    }

    fn next_block(&mut self) -> io::Result<bool> {
        let block = take_block(self.compressed.as_ref(), &mut self.consumed, self.origin)?;
        let Some(compressed) = block else { return Ok(false) };

        let plain_len = snap::raw::decompress_len(compressed)?;
        if plain_len > compressed.len().saturating_mul(EXPANSION_MAX) {
            return Err(corrupt("block announces more than it can hold"));
        }

        self.block.resize(plain_len, 0);
        self.position = 0;
        snap::raw::Decoder::new().decompress(compressed, &mut self.block)?;
        Ok(true)
    }
}

/// The raw snappy of the block that follows the `consumed` bytes, which then include it.
fn take_block<'a>(
    all: &'a [u8],
    consumed: &mut usize,
    origin: Origin,
) -> io::Result<Option<&'a [u8]>> {
    let mut rest = &all[*consumed..];
    if !all.starts_with(&MAGIC) {
        *consumed = all.len();
        return Ok(Some(rest).filter(|raw| !raw.is_empty()));
    }

    while rest.starts_with(&MAGIC[..BLOCK_LENGTH_LEN]) {
        let is_first = rest.len() == all.len();
        let header = rest.split_off(..HEADER_LEN).ok_or_else(|| corrupt("header cut off"))?;
        let version = header.strip_prefix(&MAGIC).and_then(<[u8]>::first_chunk);
        let is_too_old = version.is_some_and(|version| i32::from_be_bytes(*version) < 1);
        if origin == Origin::Producer && !is_first && is_too_old {
            return Err(corrupt("the version of a header is below 1"));
        }
    }

    let Some((length, rest)) = rest.split_first_chunk() else { return Ok(None) };
    let length = usize::try_from(i32::from_be_bytes(*length))
        .map_err(|_| corrupt("negative block length"))?;
    let (block, rest) = rest.split_at_checked(length).ok_or_else(|| corrupt("block cut off"))?;
    *consumed = all.len() - rest.len();
    Ok(Some(block))
}

impl<B: AsRef<[u8]>> Read for SnappyReader<B> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.position == self.block.len() {
            if !self.next_block()? {
                return Ok(0);
            }
        }
        let available = &self.block[self.position..];
        let count = available.len().min(buffer.len());
        buffer[..count].copy_from_slice(&available[..count]);
        self.position += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(compressed: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        SnappyReader::new(compressed, Origin::Producer).read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn raw_snappy_is_read_too() {
        let raw = snap::raw::Encoder::new().compress_vec(b"abcabcabcabc").unwrap();
        assert_eq!(read(&raw).unwrap(), b"abcabcabcabc");
    }

    #[test]
    fn concatenated_streams_are_read_as_one() {
        let mut both = compress(b"one ");
        both.extend(compress(b"two"));
        assert_eq!(read(&both).unwrap(), b"one two");
    }

    #[test]
    fn bytes_after_a_header_with_half_a_magic_must_be_blocks() {
        let with_tail = |zeros| [&compress(b"one")[..], &MAGIC[..4], &vec![0; zeros][..]].concat();
        assert_eq!(read(&with_tail(12)).unwrap(), b"one");
        assert!(read(&with_tail(20)).is_err());
    }

    #[test]
    fn oversized_block_is_refused_before_allocation() {
        // A raw block whose length says 4 GiB - 1.
        let error = read(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0]).unwrap_err();
        assert!(error.to_string().contains("announces more"), "{error}");
    }

    #[test]
    fn truncated_frames_are_errors() {
        let whole = compress(b"some bytes that will be truncated");
        for end in MAGIC.len() + 1..whole.len() {
            if !(HEADER_LEN..HEADER_LEN + BLOCK_LENGTH_LEN).contains(&end) {
                assert!(read(&whole[..end]).is_err(), "{end}");
            }
        }
    }
}
