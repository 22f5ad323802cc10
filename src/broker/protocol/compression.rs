//! Compresses and decompresses record batches with gzip, snappy, lz4 and zstd, in the exact
//! formats that other clients expect. It never trusts a length it reads, and never returns more
//! than a given number of bytes.
//!
//! | id | name | form written | forms read |
//! |---|---|---|---|
//! | 0 | none | as is | as is |
//! | 1 | gzip | one member | any number of members |
//! | 2 | snappy | snappy-java's: a header, blocks of 32 KiB | the same; one raw block |
//! | 3 | lz4 | frame with independent blocks of 64 KiB | one frame |
//! | 4 | zstd | one frame | frames |
//!
//! Kafka's Java classes decide what a producer may send, not the formats' standards: they refuse
//! some valid data, and overlook some damage. Each codec's file has the details.
//!
//! The contexts that are expensive to set up are reused: see `compression/pool.rs`. Those of lz4
//! and snappy are one small table, which each block clears anyway.

use std::fmt;
use std::io::{self, BufRead, Cursor, Read, Write};
use std::str::FromStr;

use bytes::Bytes;
use lz4_flex::frame::FrameDecoder;
use serde::{Deserialize, Serialize};

use self::gzip::GzipReader;
use self::lz4::{FrameHeader, Lz4Reader};
pub(crate) use self::pieces::Pieces;
use self::snappy::SnappyReader;
pub(crate) use self::unpacker::Unpacker;
use self::zstandard::ZstdReader;

mod gzip;
mod lz4;
mod pieces;
mod pool;
mod snappy;
mod unpacker;
mod zstandard;

/// The most decompressed bytes that are in memory at once: a produced batch, or a stored record.
pub const DECOMPRESSED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// How the records of a batch are compressed: the low three bits of its attributes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Compression {
    /// Not compressed.
    #[default]
    None,
    /// RFC 1952.
    Gzip,
    /// Snappy in snappy-java's framing.
    Snappy,
    /// The LZ4 frame format.
    Lz4,
    /// Zstandard (KIP-110); clients may produce it from Produce v7 on.
    Zstd,
}

/// Where the records of a batch come from, which decides how strictly they are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// They are valid only if Kafka would accept them.
    Producer,
    /// They are read if Kafka or an earlier build may have stored them.
    Log,
}

/// Why bytes could not be decompressed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bytes are not valid in this compression.
    #[error("the {compression} data is corrupt: {source}")]
    Corrupt {
        /// The compression that the batch names.
        compression: Compression,
        /// The decoder's error.
        source: io::Error,
    },
    /// The data exceeds the limit when decompressed.
    #[error("the {compression} data decompresses to more than {limit} bytes")]
    TooLarge {
        /// The compression that the batch names.
        compression: Compression,
        /// The limit in bytes.
        limit: usize,
    },
}

/// A compression id or name that Kafka does not define.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a compression (none, gzip, snappy, lz4, zstd)")]
pub struct UnknownCompression(pub String);

impl Compression {
    /// Every compression, in the order of the ids.
    pub const ALL: [Compression; 5] = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    /// The compression with this id, the low three bits of a batch's attributes.
    pub fn from_id(id: i16) -> Result<Compression, UnknownCompression> {
        Compression::ALL
            .into_iter()
            .find(|compression| compression.id() == id)
            .ok_or_else(|| UnknownCompression(id.to_string()))
    }

    /// Kafka's number for it.
    #[must_use]
    pub fn id(self) -> i16 {
        match self {
            Compression::None => 0,
            Compression::Gzip => 1,
            Compression::Snappy => 2,
            Compression::Lz4 => 3,
            Compression::Zstd => 4,
        }
    }

    /// Kafka's name for it, as in `compression.type`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    /// Compresses `plain` at Kafka's default level.
    #[must_use]
    pub fn compress(self, plain: &[u8]) -> Vec<u8> {
        self.compress_at(CompressionLevels::default(), plain)
    }

    pub(crate) fn compress_at(self, levels: CompressionLevels, plain: &[u8]) -> Vec<u8> {
        let written = match self {
            Compression::None => Ok(plain.to_vec()),
            Compression::Gzip => gzip::compress(plain, levels.gzip),
            Compression::Snappy => Ok(snappy::compress(plain)),
            Compression::Lz4 => lz4::compress(plain),
            Compression::Zstd => zstandard::compress(plain, levels.zstd),
        };
        written.expect("compressing into memory cannot fail")
    }

    /// Compresses the `plain_bytes` bytes of `plain`, and holds only the result in memory. Stops
    /// with `None` as soon as that has more than `limit` bytes.
    pub(crate) fn compress_stream(
        self,
        levels: CompressionLevels,
        mut plain: impl BufRead,
        plain_bytes: usize,
        limit: usize,
    ) -> io::Result<Option<Vec<u8>>> {
        let mut out = BoundedOutput { bytes: Vec::new(), limit, has_overflowed: false };
        let written = match self {
            Compression::None if plain_bytes > limit => return Ok(None),
            Compression::None => {
                out.bytes.reserve_exact(plain_bytes);
                io::copy(&mut plain, &mut out).map(drop)
            }
            Compression::Gzip => gzip::compress_stream(plain, levels.gzip, &mut out),
            Compression::Snappy => snappy::compress_stream(plain, &mut out),
            Compression::Lz4 => lz4::compress_stream(plain, &mut out),
            Compression::Zstd => {
                zstandard::compress_stream(plain, plain_bytes, levels.zstd, &mut out)
            }
        };

        if out.has_overflowed { Ok(None) } else { written.map(|()| Some(out.bytes)) }
    }

    /// The most bytes that a decoder of `compressed` clears or unpacks before it delivers one.
    fn block_bytes(self, compressed: &[u8]) -> usize {
        match self {
            Compression::None | Compression::Gzip => 0,
            Compression::Snappy => snappy::block_bytes(compressed),
            Compression::Lz4 => lz4::block_bytes(compressed),
            Compression::Zstd => zstandard::BLOCK_BYTES,
        }
    }

    /// The most decompressed bytes that a decoder of `compressed` holds.
    pub(crate) fn decoder_bytes(self, compressed: &[u8]) -> usize {
        if self == Compression::Zstd {
            zstandard::window_bytes(compressed)
        } else {
            self.block_bytes(compressed)
        }
    }

    /// Estimates from above how long compressing takes, as the number of bytes that could be
    /// decompressed in that time.
    pub(crate) fn effort(self, levels: CompressionLevels, plain_bytes: usize) -> usize {
        /// Clearing the tables takes as long as compressing this many bytes.
        const SETUP_BYTES: usize = 512;
        let per_byte = match self {
            Compression::None => 1,
            Compression::Snappy | Compression::Lz4 => 4,
            Compression::Gzip if levels.gzip <= 6 => 32,
            Compression::Gzip => 256,
            Compression::Zstd if levels.zstd <= zstd_safe::CLEVEL_DEFAULT => 8,
            Compression::Zstd if levels.zstd <= 9 => 64,
            Compression::Zstd => 1024,
        };
        plain_bytes.saturating_add(SETUP_BYTES).saturating_mul(per_byte)
    }

    /// Decompresses all of `compressed`, or fails once it has grown beyond `limit` bytes.
    /// Without compression the bytes are shared, not copied.
    pub fn decompress(self, compressed: &Bytes, limit: usize) -> Result<Bytes, Error> {
        if self == Compression::None {
            return Ok(compressed.clone());
        }
        let mut plain = Vec::new();
        let limit_exceeded = u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1);
        self.reader(compressed)
            .and_then(|reader| reader.take(limit_exceeded).read_to_end(&mut plain))
            .map_err(|source| Error::Corrupt { compression: self, source })?;
        if plain.len() > limit {
            return Err(Error::TooLarge { compression: self, limit });
        }
        Ok(Bytes::from(plain))
    }

    /// Decompresses `compressed` as a stream; only the decoder's window is in memory.
    pub fn reader<B: AsRef<[u8]>>(self, compressed: B) -> io::Result<Reader<B>> {
        self.reader_from(Origin::Log, compressed)
    }

    fn reader_from<B: AsRef<[u8]>>(self, origin: Origin, compressed: B) -> io::Result<Reader<B>> {
        Ok(match self {
            Compression::None => Reader::Plain(Cursor::new(compressed)),
            Compression::Gzip => Reader::Gzip(Box::new(GzipReader::new(compressed)?)),
            Compression::Snappy => Reader::Snappy(SnappyReader::new(compressed, origin)),
            Compression::Lz4 => match FrameHeader::parse(compressed.as_ref()) {
                Ok(header) => Reader::Lz4(Lz4Reader::new(compressed, header, origin)),
                Err(error) if origin == Origin::Producer => return Err(error),
                Err(_) => Reader::OtherLz4(Box::new(FrameDecoder::new(Cursor::new(compressed)))),
            },
            Compression::Zstd => Reader::Zstd(ZstdReader::new(compressed, origin)?),
        })
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

impl FromStr for Compression {
    type Err = UnknownCompression;

    fn from_str(name: &str) -> Result<Compression, UnknownCompression> {
        Compression::ALL
            .into_iter()
            .find(|compression| compression.name() == name)
            .ok_or_else(|| UnknownCompression(name.to_owned()))
    }
}

/// Decompressed bytes as a stream. Made by [`Compression::reader`].
pub enum Reader<B: AsRef<[u8]>> {
    /// Not compressed.
    Plain(Cursor<B>),
    /// See [`Compression::Gzip`].
    Gzip(Box<GzipReader<B>>),
    /// See [`Compression::Snappy`].
    Snappy(SnappyReader<B>),
    /// See [`Compression::Lz4`].
    Lz4(Lz4Reader<B>),
    /// Linked blocks or the legacy format, which Kafka refuses and earlier builds have stored.
    OtherLz4(Box<FrameDecoder<Cursor<B>>>),
    /// See [`Compression::Zstd`].
    Zstd(ZstdReader<B>),
}

impl<B: AsRef<[u8]>> Read for Reader<B> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Reader::Plain(reader) => reader.read(buffer),
            Reader::Gzip(reader) => reader.read(buffer),
            Reader::Snappy(reader) => reader.read(buffer),
            Reader::Lz4(reader) => reader.read(buffer),
            Reader::OtherLz4(reader) => reader.read(buffer),
            Reader::Zstd(reader) => reader.read(buffer),
        }
    }
}

/// The level for each codec whose library has levels.
#[derive(Clone, Copy, Debug)]
pub struct CompressionLevels {
    /// From 1 to 9, or -1 for the default.
    pub gzip: i32,
    /// At most 22.
    pub zstd: i32,
}

impl Default for CompressionLevels {
    fn default() -> CompressionLevels {
        CompressionLevels { gzip: -1, zstd: zstd_safe::CLEVEL_DEFAULT }
    }
}

/// Collects bytes, and fails instead of passing its limit.
struct BoundedOutput {
    bytes: Vec<u8>,
    limit: usize,
    has_overflowed: bool,
}

impl Write for BoundedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.has_overflowed |= bytes.len() > self.limit - self.bytes.len();
        if self.has_overflowed {
            return Err(io::ErrorKind::FileTooLarge.into());
        }

        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn corrupt(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn compression_names_and_ids_round_trip() {
        for compression in Compression::ALL {
            assert_eq!(Compression::from_id(compression.id()), Ok(compression));
            assert_eq!(compression.to_string().parse(), Ok(compression));
        }
        assert!(Compression::from_id(5).is_err());
        assert!("brotli".parse::<Compression>().is_err());
    }

    #[test]
    fn decompression_beyond_the_limit_is_an_error() {
        let plain = vec![7u8; 100_000];
        for compression in Compression::ALL.into_iter().skip(1) {
            let compressed = Bytes::from(compression.compress(&plain));
            let error = compression.decompress(&compressed, 99_999).unwrap_err();
            assert!(matches!(error, Error::TooLarge { limit: 99_999, .. }), "{error}");
            assert_eq!(compression.decompress(&compressed, 100_000).unwrap(), plain);
        }
    }

    #[test]
    fn zstd_frames_are_read_as_one_and_the_first_must_be_complete() {
        let frame = Compression::Zstd.compress(b"one frame ");
        let read = |bytes: &[u8]| Compression::Zstd.decompress(&bytes.to_vec().into(), 100);
        assert_eq!(read(&frame.repeat(2)).unwrap(), "one frame one frame ");
        for end in 0..frame.len() {
            assert!(read(&frame[..end]).is_err(), "{end}");
        }
    }

    /// Bytes with many matches of different lengths.
    fn text() -> impl Strategy<Value = Vec<u8>> {
        (proptest::collection::vec(0u8..3, 0..1_500), 1usize..40)
            .prop_map(|(seed, repeats)| seed.repeat(repeats))
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 40,
            ..ProptestConfig::default()
        })]

        #[test]
        fn failed_or_abandoned_data_leaves_nothing_in_a_reused_context(
            plain in text(),
            other in text(),
            gzip in 1..=9,
            zstd in -2..8,
            at: proptest::sample::Index,
        ) {
            for compression in Compression::ALL {
                let compressed = Bytes::from(compression.compress(&plain));
                let intact = compression.compress_at(CompressionLevels { gzip, zstd }, &other);
                let mut damaged = intact.clone();
                let at = at.index(intact.len() + 1);
                damaged.iter_mut().skip(at).take(3).for_each(|byte| *byte ^= 0x55);

                let truncated = intact[..at].to_vec();
                for (bad, limit) in [(damaged, 1 << 20), (truncated, 1 << 20), (intact, 10)] {
                    let _ = compression.decompress(&bad.into(), limit);
                    let read = compression.decompress(&compressed, plain.len()).unwrap();
                    prop_assert_eq!(&read, &plain);
                }
                // A simulation repeats only if the bytes do not depend on earlier batches.
                prop_assert_eq!(compression.compress(&plain), compressed);
            }
        }
    }

    proptest! {
        #[test]
        fn every_compression_round_trips(
            seed in proptest::collection::vec(any::<u8>(), 0..2_000),
            repeats in 1usize..60,
        ) {
            let plain = seed.repeat(repeats);
            for compression in Compression::ALL {
                let compressed = Bytes::from(compression.compress(&plain));
                let read = compression.decompress(&compressed, plain.len()).unwrap();
                prop_assert_eq!(&read, &plain);
            }
        }

        #[test]
        fn hostile_bytes_never_panic(
            bytes in proptest::collection::vec(any::<u8>(), 0..300),
            plain in proptest::collection::vec(any::<u8>(), 0..300),
            at in 0usize..300,
            bit in 0u8..8,
        ) {
            for compression in Compression::ALL {
                let _ = compression.decompress(&Bytes::from(bytes.clone()), 10_000);
                let mut damaged = compression.compress(&plain);
                if let Some(byte) = damaged.get_mut(at) {
                    *byte ^= 1 << bit;
                }
                let _ = compression.decompress(&Bytes::from(damaged), 10_000);
            }
        }
    }
}
