//! Reads and writes zstd with reused contexts.

use std::io::{self, BufRead, Read, Write};

use zstd_safe::{CCtx, CParameter, DCtx, InBuffer, OutBuffer, ResetDirective};

use super::pool::{Pool, Pooled};

/// A window of 1 MiB covers an ordinary batch.
const WINDOW_LOG: u32 = 20;
/// The format's largest block.
pub(super) const BLOCK_BYTES: usize = 128 * 1024;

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
pub struct ZstdReader<R> {
    input: R,
    context: Pooled<DCtx<'static>>,
    is_after_frame: bool,
}

impl<R> ZstdReader<R> {
    pub(super) fn new(input: R) -> io::Result<ZstdReader<R>> {
        let mut context = DECODERS.take(DCtx::create);
        context.reset(ResetDirective::SessionOnly).map_err(error_of)?;
        Ok(ZstdReader { input, context, is_after_frame: false })
    }
}

impl<R: BufRead> Read for ZstdReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut output = OutBuffer::around(buffer);
        while output.pos() == 0 && output.capacity() > 0 {
            let rest = self.input.fill_buf()?;
            let is_at_end = rest.is_empty();
            if is_at_end && self.is_after_frame {
                break;
            }

            let mut input = InBuffer::around(rest);
            let wanted = self.context.decompress_stream(&mut output, &mut input);
            self.is_after_frame = wanted.map_err(error_of)? == 0;
            let read = input.pos();
            self.input.consume(read);

            if is_at_end && output.pos() == 0 && !self.is_after_frame {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "incomplete frame"));
            }
        }
        Ok(output.pos())
    }
}

fn error_of(code: zstd_safe::ErrorCode) -> io::Error {
    io::Error::other(zstd_safe::get_error_name(code))
}
