//! Reads gzip as Java does, which ignores reserved flags, and whatever follows a member and is not
//! the header of another. Writes it with a reused context; a new decoder costs as much as a reset.

use std::io::{self, Read, Write};

use flate2::write::GzEncoder;
use flate2::{Compress, Crc, Decompress, FlushCompress, FlushDecompress, Status};

use super::corrupt;
use super::pool::Pool;

/// The largest window, which is the default of every client.
const WINDOW_BITS: u8 = 15;
/// About the size of an encoder's window and tables.
const ENCODER_BYTES: usize = 384 * 1024;
/// The room for the header, the trailer and the smallest body.
const OUTPUT_BYTES_MIN: usize = 64;

/// The magic, and the method "deflate".
const MAGIC: [u8; 3] = [0x1f, 0x8b, 8];
/// The flags for the optional fields of a header.
const HEADER_CHECKSUM: u8 = 1 << 1;
const EXTRA: u8 = 1 << 2;
const NAME: u8 = 1 << 3;
const COMMENT: u8 = 1 << 4;

static ENCODERS: Pool<(flate2::Compression, Compress)> = Pool::new(|_| ENCODER_BYTES);

/// Compresses `plain` into one member. A negative level means the default.
pub(super) fn compress(plain: &[u8], level: i32) -> io::Result<Vec<u8>> {
    let level = level_of(level);
    let create = || (level, Compress::new_gzip(level, WINDOW_BITS));
    let mut pooled = ENCODERS.take_matching(|(its_level, _)| *its_level == level, create);
    let (_, encoder) = &mut *pooled;
    encoder.reset();

    let mut out = Vec::new();
    loop {
        let read = usize::try_from(encoder.total_in()).map_err(io::Error::other)?;
        out.reserve(OUTPUT_BYTES_MIN + plain.len() / 2);
        let status = encoder.compress_vec(&plain[read..], &mut out, FlushCompress::Finish)?;
        if status == Status::StreamEnd {
            return Ok(out);
        }
    }
}

/// Writes one member in constant memory. For so much data, a new context costs next to nothing.
pub(super) fn compress_stream(
    mut plain: impl Read,
    level: i32,
    out: impl Write,
) -> io::Result<()> {
    let mut encoder = GzEncoder::new(out, level_of(level));
    io::copy(&mut plain, &mut encoder)?;
    encoder.finish().map(drop)
}

fn level_of(level: i32) -> flate2::Compression {
    u32::try_from(level).map(flate2::Compression::new).unwrap_or_default()
}

/// Decompresses one or more members.
pub struct GzipReader<B> {
    compressed: B,
    /// Where the data of the current member begins; `None` after the last one.
    member: Option<usize>,
    decoder: Decompress,
    checksum: Crc,
}

impl<B: AsRef<[u8]>> GzipReader<B> {
    pub(super) fn new(compressed: B) -> io::Result<GzipReader<B>> {
        let start = header_bytes(compressed.as_ref()).ok_or_else(|| corrupt("invalid header"))?;
        let decoder = Decompress::new(false);
        Ok(GzipReader { compressed, member: Some(start), decoder, checksum: Crc::new() })
    }

    /// How many of the compressed bytes have been read, in the member that begins at `start`.
    fn consumed(&self, start: usize) -> io::Result<usize> {
        Ok(start + usize::try_from(self.decoder.total_in()).map_err(io::Error::other)?)
    }

    /// Checks the trailer at `end`, and goes on to the next member.
    fn finish_member(&mut self, end: usize) -> io::Result<()> {
        let trailer = [self.checksum.sum(), self.checksum.amount()].map(u32::to_le_bytes);
        let all = self.compressed.as_ref();
        let rest = all[end..].strip_prefix(trailer.as_flattened());
        let rest = rest.ok_or_else(|| corrupt("wrong checksum or size"))?;

        self.member = header_bytes(rest).map(|header| all.len() - rest.len() + header);
        if self.member.is_some() {
            self.decoder.reset(false);
            self.checksum.reset();
        }
        Ok(())
    }
}

impl<B: AsRef<[u8]>> Read for GzipReader<B> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(start) = self.member.filter(|_| !buffer.is_empty()) {
            let consumed = self.consumed(start)?;
            let delivered = self.decoder.total_out();
            let input = &self.compressed.as_ref()[consumed..];
            let status = self.decoder.decompress(input, buffer, FlushDecompress::None)?;
            let count = self.decoder.total_out() - delivered;
            let count = usize::try_from(count).map_err(io::Error::other)?;
            self.checksum.update(&buffer[..count]);

            if status == Status::StreamEnd {
                self.finish_member(self.consumed(start)?)?;
            } else if count == 0 && self.consumed(start)? == consumed {
                return Err(corrupt("member cut off"));
            }
            if count > 0 {
                return Ok(count);
            }
        }
        Ok(0)
    }
}

/// The size of the header that `member` begins with, if that is whole and valid.
fn header_bytes(member: &[u8]) -> Option<usize> {
    // The flags are followed by the time, the level and the system.
    let (flags, rest) = member.strip_prefix(&MAGIC)?.split_first()?;
    let mut rest = rest.get(6..)?;
    if flags & EXTRA != 0 {
        let (length, extra) = rest.split_first_chunk()?;
        rest = extra.get(usize::from(u16::from_le_bytes(*length))..)?;
    }
    for text in [NAME, COMMENT] {
        if flags & text != 0 {
            rest = &rest[rest.iter().position(|byte| *byte == 0)? + 1..];
        }
    }
    if flags & HEADER_CHECKSUM != 0 {
        let mut checksum = Crc::new();
        checksum.update(&member[..member.len() - rest.len()]);
        rest = rest.strip_prefix(&checksum.sum().to_le_bytes()[..2])?;
    }

    Some(member.len() - rest.len())
}
