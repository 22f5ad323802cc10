//! Reads and writes zstd with reused contexts.

use std::io::{self, BufRead, Read, Write};

use zstd_safe::{CCtx, CParameter, DCtx, DParameter, InBuffer, OutBuffer, ResetDirective};

use super::pool::{Pool, Pooled};
use super::{Origin, corrupt};

/// A window of 1 MiB covers an ordinary batch.
const WINDOW_LOG: u32 = 20;
/// The format's largest block.
pub(super) const BLOCK_BYTES: usize = 128 * 1024;

/// Java passes its input to the library in pieces of this size. It overlooks that the last frame
/// is cut off if another frame ends in the last piece.
const JAVA_INPUT_BYTES: usize = BLOCK_BYTES + 3;
/// The library refuses a larger window, unless the frame declares a size that fits into the
/// caller's buffer.
const READ_WINDOW_LOG: u32 = 27;
/// A frame that fits into the buffer of a validation, here or in Kafka, may declare any window.
const SMALL_FRAME_BYTES: u64 = 32 * 1024;
const ANY_WINDOW_LOG: u32 = 31;

static ENCODERS: Pool<CCtx<'static>> = Pool::new(CCtx::sizeof);
static DECODERS: Pool<DCtx<'static>> = Pool::new(DCtx::sizeof);

/// Compresses `plain` into one frame. Knowing its size lets zstd use small tables for a small one.
pub(super) fn compress(plain: &[u8], level: i32) -> io::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(zstd_safe::compress_bound(plain.len()));
    encoder(level)?.compress2(&mut out, plain).map_err(error_of)?;
    Ok(out)
}

/// Writes the `plain_bytes` bytes of `plain` as one frame, in constant memory.
pub(super) fn compress_stream(
    mut plain: impl BufRead,
    plain_bytes: usize,
    level: i32,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut context = encoder(level)?;
    context.set_pledged_src_size(Some(plain_bytes as u64)).map_err(error_of)?;

    let mut buffer = vec![0; BLOCK_BYTES];
    loop {
        let rest = plain.fill_buf()?;
        let mut input = InBuffer::around(rest);
        let mut output = OutBuffer::around(&mut buffer[..]);
        let is_complete = if rest.is_empty() {
            context.end_stream(&mut output).map_err(error_of)? == 0
        } else {
            context.compress_stream(&mut output, &mut input).map_err(error_of)?;
            false
        };

        let read = input.pos();
        plain.consume(read);
        out.write_all(output.as_slice())?;
        if is_complete {
            return Ok(());
        }
    }
}

fn encoder(level: i32) -> io::Result<Pooled<CCtx<'static>>> {
    let mut context = ENCODERS.take(CCtx::create);
    context.reset(ResetDirective::SessionAndParameters).map_err(error_of)?;
    context.set_parameter(CParameter::CompressionLevel(level)).map_err(error_of)?;
    if level > zstd_safe::CLEVEL_DEFAULT {
        // Without this bound, the highest levels allocate hundreds of megabytes.
        context.set_parameter(CParameter::WindowLog(WINDOW_LOG)).map_err(error_of)?;
    }
    Ok(context)
}

/// Decompresses one or more frames.
pub struct ZstdReader<B> {
    compressed: B,
    origin: Origin,
    context: Pooled<DCtx<'static>>,
    /// How many of the compressed bytes have been read.
    consumed: usize,
    /// Where the last complete frame ends, or 0.
    frame_end: usize,
}

impl<B: AsRef<[u8]>> ZstdReader<B> {
    pub(super) fn new(compressed: B, origin: Origin) -> io::Result<ZstdReader<B>> {
        let mut context = DECODERS.take(DCtx::create);
        context.reset(ResetDirective::SessionOnly).map_err(error_of)?;
        Ok(ZstdReader { compressed, origin, context, consumed: 0, frame_end: 0 })
    }

    /// Whether the data may end where it does.
    fn may_end(&self) -> bool {
        let last_piece = self.consumed.saturating_sub(1) / JAVA_INPUT_BYTES * JAVA_INPUT_BYTES;
        match self.origin {
            Origin::Producer => self.frame_end > last_piece,
            Origin::Log => self.frame_end > 0,
        }
    }
}

impl<B: AsRef<[u8]>> Read for ZstdReader<B> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut output = OutBuffer::around(buffer);
        while output.pos() == 0 && output.capacity() > 0 {
            let rest = &self.compressed.as_ref()[self.consumed..];
            let is_between_frames = self.consumed == self.frame_end;
            if is_between_frames && !rest.is_empty() {
                let window = DParameter::WindowLogMax(window_log_max(rest));
                self.context.set_parameter(window).map_err(error_of)?;
            }

            if !is_between_frames || !rest.is_empty() {
                let mut input = InBuffer::around(rest);
                let wanted = self.context.decompress_stream(&mut output, &mut input);
                self.consumed += input.pos();
                if wanted.map_err(error_of)? == 0 {
                    self.frame_end = self.consumed;
                }
            }
            if rest.is_empty() && output.pos() == 0 {
                return if self.may_end() { Ok(0) } else { Err(corrupt("incomplete frame")) };
            }
        }
        Ok(output.pos())
    }
}

/// The largest window that a decoder of these frames may fill.
pub(super) fn window_bytes(mut frames: &[u8]) -> usize {
    let mut largest = 0;
    loop {
        largest = largest.max(frame_window_bytes(frames));
        let size = zstd_safe::find_frame_compressed_size(frames).ok().filter(|size| *size > 0);
        match size.and_then(|size| frames.get(size..)) {
            Some(rest) => frames = rest,
            None => return usize::try_from(largest).unwrap_or(usize::MAX),
        }
    }
}

fn frame_window_bytes(frame: &[u8]) -> u64 {
    const SINGLE_SEGMENT: u8 = 1 << 5;
    let [0x28, 0xb5, 0x2f, 0xfd, flags, window, ..] = *frame else { return 0 };
    let content = zstd_safe::get_frame_content_size(frame).ok().flatten().unwrap_or(u64::MAX);
    if flags & SINGLE_SEGMENT != 0 {
        return content;
    }
    let base = 1_u64 << (10 + (window >> 3));
    content.min(base + base / 8 * u64::from(window & 0b111))
}

/// The window never takes more memory than the size that a frame declares.
fn window_log_max(frame: &[u8]) -> u32 {
    let size = zstd_safe::get_frame_content_size(frame).ok().flatten();
    let is_small = size.is_some_and(|bytes| bytes <= SMALL_FRAME_BYTES);
    if is_small { ANY_WINDOW_LOG } else { READ_WINDOW_LOG }
}

fn error_of(code: zstd_safe::ErrorCode) -> io::Error {
    io::Error::other(zstd_safe::get_error_name(code))
}
