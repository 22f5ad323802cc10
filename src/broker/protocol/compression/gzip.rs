//! Writes gzip with a reused context. Reading needs none: a new decoder costs as much as a reset.

use std::io::{self, Read, Write};

use flate2::write::GzEncoder;
use flate2::{Compress, FlushCompress, Status};

use super::pool::Pool;

/// The largest window, which is the default of every client.
const WINDOW_BITS: u8 = 15;
/// About the size of an encoder's window and tables.
const ENCODER_BYTES: usize = 384 * 1024;
/// The room for the header, the trailer and the smallest body.
const OUTPUT_BYTES_MIN: usize = 64;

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
