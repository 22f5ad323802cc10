//! Decompresses the body of an HTTP request, so that the ids in it can be found.

use std::borrow::Cow;
use std::io::{self, Read};

use flate2::bufread::{DeflateDecoder, ZlibDecoder};
use hyper::HeaderMap;
use hyper::header::CONTENT_ENCODING;
use protocol::compression::Compression;

/// How large a body can become. A few compressed bytes can stand for gigabytes.
const PLAIN_BYTES_MAX: usize = 16 << 20;

/// How many times one body can have been compressed.
const LAYERS_MAX: usize = 3;

/// The values of `Content-Encoding` that leave the ids as they are. Some clients put their
/// character set there.
const PLAIN_ENCODINGS: [&str; 6] = ["", "identity", "none", "utf-8", "utf8", "aws-chunked"];

/// How compressed files begin. They are uploaded without `Content-Encoding`.
const SIGNATURES: [(&[u8], &str); 3] =
    [(b"\x1f\x8b\x08", "gzip"), (b"\x28\xb5\x2f\xfd", "zstd"), (b"\x04\x22\x4d\x18", "lz4")];

const FRAMED_SNAPPY_SIGNATURE: &[u8] = b"\xff\x06\0\0sNaPpY";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnreadableBody {
    UnknownEncoding,
    Corrupt,
    TooLarge,
}

impl UnreadableBody {
    /// The rest of a sentence that begins with "A call".
    pub fn text(self) -> &'static str {
        match self {
            UnreadableBody::UnknownEncoding => {
                "has a Content-Encoding in which the test cannot find ids, such as br. Use gzip, \
                 deflate, zstd, snappy, lz4 or none"
            }
            UnreadableBody::Corrupt => {
                "has a body that cannot be decompressed, so the test cannot find its ids. Check \
                 its Content-Encoding, or turn compression off"
            }
            UnreadableBody::TooLarge => {
                "has a compressed body of more than 16 MiB, in which the test does not look for \
                 ids. Send smaller batches"
            }
        }
    }
}

/// The body as it was before any compression.
pub fn plain<'a>(headers: &HeaderMap, body: &'a [u8]) -> Result<Cow<'a, [u8]>, UnreadableBody> {
    let mut encodings = Vec::new();
    for value in headers.get_all(CONTENT_ENCODING) {
        let list = String::from_utf8_lossy(value.as_bytes()).to_lowercase();
        encodings.extend(list.split(',').map(|name| name.trim().to_owned()));
    }
    encodings.retain(|name| !body.is_empty() && !PLAIN_ENCODINGS.contains(&name.as_str()));
    if encodings.is_empty() {
        let known = SIGNATURES.iter().find(|(signature, _)| body.starts_with(signature));
        encodings.extend(known.map(|(_, name)| (*name).to_owned()));
    }
    if encodings.len() > LAYERS_MAX {
        return Err(UnreadableBody::UnknownEncoding);
    }
    let mut body = Cow::Borrowed(body);
    for encoding in encodings.iter().rev() {
        body = Cow::Owned(decompress(encoding, &body)?);
    }
    Ok(body)
}

fn decompress(encoding: &str, body: &[u8]) -> Result<Vec<u8>, UnreadableBody> {
    match encoding {
        "gzip" | "x-gzip" => read_bounded(Compression::Gzip.reader(body)),
        "zstd" => read_bounded(Compression::Zstd.reader(body)),
        "lz4" => read_bounded(Compression::Lz4.reader(body)),
        // The standard asks for zlib's header, but many clients leave it out.
        "deflate" | "zlib" => match read_bounded(Ok(ZlibDecoder::new(body))) {
            Err(UnreadableBody::Corrupt) => read_bounded(Ok(DeflateDecoder::new(body))),
            outcome => outcome,
        },
        "snappy" | "x-snappy-framed" if body.starts_with(FRAMED_SNAPPY_SIGNATURE) => {
            read_bounded(Ok(snap::read::FrameDecoder::new(body)))
        }
        // Without frames, all of it is decompressed at once.
        "snappy" => match snap::raw::decompress_len(body) {
            Ok(length) if length > PLAIN_BYTES_MAX => Err(UnreadableBody::TooLarge),
            Ok(_) | Err(_) => {
                snap::raw::Decoder::new().decompress_vec(body).map_err(|_| UnreadableBody::Corrupt)
            }
        },
        _ => Err(UnreadableBody::UnknownEncoding),
    }
}

fn read_bounded(reader: io::Result<impl Read>) -> Result<Vec<u8>, UnreadableBody> {
    let mut plain = Vec::new();
    reader
        .and_then(|reader| reader.take(PLAIN_BYTES_MAX as u64 + 1).read_to_end(&mut plain))
        .map_err(|_| UnreadableBody::Corrupt)?;
    if plain.len() > PLAIN_BYTES_MAX { Err(UnreadableBody::TooLarge) } else { Ok(plain) }
}

#[cfg(test)]
mod tests {
    use flate2::bufread::{DeflateEncoder, ZlibEncoder};

    use super::*;

    const TEXT: &[u8] = b"an order, an order, an order, an order";

    fn read(encoding: &str, body: &[u8]) -> Result<Vec<u8>, UnreadableBody> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_ENCODING, encoding.parse().unwrap());
        plain(&headers, body).map(Cow::into_owned)
    }

    fn all_of(reader: impl Read) -> Vec<u8> {
        read_bounded(Ok(reader)).unwrap()
    }

    #[test]
    fn body_is_read_in_each_encoding() {
        let level = flate2::Compression::default();
        let gzip = Compression::Gzip.compress(TEXT);
        for (encoding, body) in [
            ("UTF-8", TEXT.to_vec()),
            ("GZip", gzip.clone()),
            ("", gzip.clone()),
            ("gzip, zstd", Compression::Zstd.compress(&gzip)),
            ("lz4", Compression::Lz4.compress(TEXT)),
            ("deflate", all_of(ZlibEncoder::new(TEXT, level))),
            ("deflate", all_of(DeflateEncoder::new(TEXT, level))),
            ("snappy", snap::raw::Encoder::new().compress_vec(TEXT).unwrap()),
            ("x-snappy-framed", all_of(snap::read::FrameEncoder::new(TEXT))),
        ] {
            assert_eq!(read(encoding, &body).as_deref(), Ok(TEXT), "{encoding}");
        }
        assert_eq!(read("gzip", b""), Ok(Vec::new()));
    }

    #[test]
    fn bomb_or_unknown_encoding_or_damaged_body_is_an_error() {
        let bomb = Compression::Zstd.compress(&vec![0; 1 << 20]).repeat(100_000);
        assert_eq!(read("zstd", &bomb), Err(UnreadableBody::TooLarge));
        assert_eq!(read("snappy", b"\xff\xff\xff\xff\x07"), Err(UnreadableBody::TooLarge));
        assert_eq!(read("br", TEXT), Err(UnreadableBody::UnknownEncoding));
        assert_eq!(read("gzip", TEXT), Err(UnreadableBody::Corrupt));
    }
}
