//! Reads and writes length-prefixed frames, up to a size limit. It never reserves memory based on
//! the announced length alone.

use crate::api::{ApiKey, Request, RequestHeader, Response, ResponseHeader};
use crate::error::Error;
use crate::reader::Reader;
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The length before every frame, in bytes.
pub const PREFIX_BYTES: usize = 4;

/// Enough for most small messages, and for the fields around the records of a few partitions.
const SMALL_CHUNK_BYTES: usize = 512;

/// The longest frame a length prefix can announce.
const LENGTH_MAX: usize = 0x7fff_ffff;

/// Extracts frames from a stream's buffer.
#[derive(Debug, Clone, Copy)]
pub struct FrameDecoder {
    frame_bytes_max: usize,
}

impl FrameDecoder {
    /// Refuses frames above `frame_bytes_max` bytes, not counting the prefix.
    pub fn new(frame_bytes_max: usize) -> FrameDecoder {
        FrameDecoder { frame_bytes_max }
    }

    /// The next complete frame, without its prefix; `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// If the length is negative or above the limit. The stream is then unusable.
    pub fn decode(&self, buffer: &mut BytesMut) -> Result<Option<Bytes>, Error> {
        let Some(length) = self.length(buffer)? else { return Ok(None) };
        if buffer.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        buffer.advance(PREFIX_BYTES);
        Ok(Some(buffer.split_to(length).freeze()))
    }

    /// How many bytes the first frame in the buffer still lacks, including its prefix; 0 if it is
    /// complete. Do not reserve that much at once: the length is only the peer's claim.
    ///
    /// # Errors
    ///
    /// As [`FrameDecoder::decode`].
    pub fn missing(&self, buffer: &[u8]) -> Result<usize, Error> {
        Ok(match self.length(buffer)? {
            Some(length) => (PREFIX_BYTES + length).saturating_sub(buffer.len()),
            None => PREFIX_BYTES - buffer.len(),
        })
    }

    fn length(&self, buffer: &[u8]) -> Result<Option<usize>, Error> {
        let Some(prefix) = buffer.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let length = i32::from_be_bytes(*prefix);
        let length = usize::try_from(length).map_err(|_| Error::NegativeFrameLength { length })?;
        if length > self.frame_bytes_max {
            return Err(Error::FrameTooLong { length, length_max: self.frame_bytes_max });
        }
        Ok(Some(length))
    }
}

/// Appends one frame: the prefix, then what `body` writes.
///
/// # Errors
///
/// If `body` fails, or the length does not fit into 31 bits. The buffer is then unchanged.
pub fn put_frame(
    out: &mut BytesMut,
    body: impl FnOnce(&mut BytesMut) -> Result<(), Error>,
) -> Result<(), Error> {
    let start = out.len();
    out.put_i32(0);
    let written = body(out).and_then(|()| {
        let length = out.len() - start - PREFIX_BYTES;
        i32::try_from(length)
            .map_err(|_| Error::TooLong { length, length_max: i32::MAX.unsigned_abs() as usize })
    });
    match written {
        Ok(length) => {
            out[start..start + PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
            Ok(())
        }
        Err(error) => {
            out.truncate(start);
            Err(error)
        }
    }
}

/// One frame as chunks to be written in order. `body` continues the buffer that has the prefix.
pub(crate) fn chunked_frame(
    body: impl FnOnce(BytesMut) -> Result<Vec<Bytes>, Error>,
) -> Result<Vec<Bytes>, Error> {
    let mut out = BytesMut::with_capacity(SMALL_CHUNK_BYTES);
    out.put_i32(0);
    let mut chunks = body(out)?;
    let length = chunks.iter().map(Bytes::len).sum::<usize>() - PREFIX_BYTES;
    let prefix =
        i32::try_from(length).map_err(|_| Error::TooLong { length, length_max: LENGTH_MAX })?;
    let mut first = BytesMut::from(std::mem::take(&mut chunks[0]));
    first[..PREFIX_BYTES].copy_from_slice(&prefix.to_be_bytes());
    chunks[0] = first.freeze();
    Ok(chunks)
}

/// Encodes a whole request frame.
///
/// # Errors
///
/// As [`Request::encode`].
pub fn request_frame(
    request: &Request,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> Result<Bytes, Error> {
    let header = request_header(request, version, correlation_id, client_id);
    let mut out = BytesMut::with_capacity(SMALL_CHUNK_BYTES);
    put_frame(&mut out, |out| {
        header.encode(out)?;
        request.encode(version, out)
    })?;
    Ok(out.freeze())
}

/// Like [`request_frame`], as chunks that share the records of a Produce instead of copying them.
///
/// # Errors
///
/// As [`Request::encode`].
pub fn request_chunks(
    request: &Request,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> Result<Vec<Bytes>, Error> {
    let Request::Produce(produce) = request else {
        return request_frame(request, version, correlation_id, client_id)
            .map(|frame| vec![frame]);
    };
    chunked_frame(|mut out| {
        request_header(request, version, correlation_id, client_id).encode(&mut out)?;
        produce.chunks(out, version)
    })
}

fn request_header(
    request: &Request,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> RequestHeader {
    RequestHeader {
        api_key: request.api_key().as_i16(),
        api_version: version,
        correlation_id,
        client_id: client_id.map(str::to_owned),
    }
}

/// Encodes a whole response frame.
///
/// # Errors
///
/// As [`Response::encode`].
pub fn response_frame(
    response: &Response,
    version: i16,
    correlation_id: i32,
) -> Result<Bytes, Error> {
    let mut out = BytesMut::with_capacity(SMALL_CHUNK_BYTES);
    put_frame(&mut out, |out| {
        ResponseHeader { correlation_id }.encode(response.api_key(), version, out);
        response.encode(version, out)
    })?;
    Ok(out.freeze())
}

/// Decodes the response (without its prefix) to a request with this key and version. Its lists
/// and names may take `bytes_max` of memory, and never more than a legal response of its size.
///
/// # Errors
///
/// If the bytes are not such a response, or it needs more memory.
pub fn read_response(
    frame: Bytes,
    key: ApiKey,
    version: i16,
    bytes_max: usize,
) -> Result<(ResponseHeader, Response), Error> {
    let input = Reader::new(frame);
    let budget = input.legal_budget().min(bytes_max);
    let mut input = input.with_budget(budget);
    let header = ResponseHeader::decode(key, version, &mut input)?;
    Ok((header, Response::decode(key, version, &mut input)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::start_mirror_topics_response::MirrorTopicResult;
    use crate::messages::{ApiVersionsRequest, ApiVersionsResponse, StartMirrorTopicsResponse};

    #[test]
    fn frames_are_reassembled_from_any_chunking() {
        let mut stream = BytesMut::new();
        for body in [&b"first"[..], b"", b"third"] {
            put_frame(&mut stream, |out| {
                out.put_slice(body);
                Ok(())
            })
            .unwrap();
        }
        let decoder = FrameDecoder::new(100);
        let mut buffer = BytesMut::new();
        let mut frames = Vec::new();
        for byte in stream {
            buffer.put_u8(byte);
            while let Some(frame) = decoder.decode(&mut buffer).unwrap() {
                frames.push(frame);
            }
        }
        assert_eq!(frames, [&b"first"[..], b"", b"third"]);
        assert!(buffer.is_empty());
    }

    #[test]
    fn length_prefix_alone_reserves_no_memory() {
        let decoder = FrameDecoder::new(100 << 20);
        let mut buffer = BytesMut::from(&[0x06, 0x00, 0x00, 0x00, 1][..]);
        let before = buffer.capacity();
        assert_eq!(decoder.decode(&mut buffer), Ok(None));
        assert_eq!(buffer.capacity(), before);
        assert_eq!(decoder.missing(&buffer), Ok((96 << 20) - 1));
        assert_eq!(decoder.missing(&[0]), Ok(3));
    }

    #[test]
    fn frames_that_are_negative_or_too_long_are_refused_at_their_prefix() {
        let decoder = FrameDecoder::new(8);
        let mut negative = BytesMut::from(&[0xff, 0xff, 0xff, 0xff][..]);
        let refused = Err(Error::NegativeFrameLength { length: -1 });
        assert_eq!(decoder.decode(&mut negative), refused);
        let mut long = BytesMut::from(&[0, 0, 0, 9][..]);
        let refused = Err(Error::FrameTooLong { length: 9, length_max: 8 });
        assert_eq!(decoder.decode(&mut long), refused);
    }

    #[test]
    fn failed_encode_leaves_the_buffer_unchanged() {
        let mut out = BytesMut::from(&b"before"[..]);
        let failed = put_frame(&mut out, |out| {
            out.put_u8(1);
            Err(Error::UnregisterController)
        });
        assert_eq!(failed, Err(Error::UnregisterController));
        assert_eq!(out, &b"before"[..]);
    }

    #[test]
    fn requests_and_responses_round_trip_through_frames() {
        let request = Request::from(ApiVersionsRequest {
            client_software_name: "heliograph".to_owned(),
            ..ApiVersionsRequest::default()
        });
        let frame = request_frame(&request, 3, 5, Some("me")).unwrap();
        let mut input = Reader::new(frame.slice(PREFIX_BYTES..));
        let header = RequestHeader::decode(&mut input).unwrap();
        assert_eq!((header.api_key, header.api_version, header.correlation_id), (18, 3, 5));
        assert_eq!(Request::decode(ApiKey::ApiVersions, 3, &mut input), Ok(request));
        let response = Response::from(ApiVersionsResponse::default());
        let frame = response_frame(&response, 3, 5).unwrap();
        let read = read_response(frame.slice(PREFIX_BYTES..), ApiKey::ApiVersions, 3, usize::MAX)
            .unwrap();
        assert_eq!(read, (ResponseHeader { correlation_id: 5 }, response));
    }

    #[test]
    fn a_response_about_many_topics_with_short_names_is_read() {
        let topic = |at: i32| MirrorTopicResult {
            name: (at % 10).to_string(),
            ..MirrorTopicResult::default()
        };
        let topics = (0..10_000).map(topic).collect();
        let response = Response::from(StartMirrorTopicsResponse { topics, ..Default::default() });
        let frame = response_frame(&response, 0, 1).unwrap().slice(PREFIX_BYTES..);
        assert_eq!(
            read_response(frame, ApiKey::StartMirrorTopics, 0, usize::MAX).unwrap().1,
            response
        );
    }

    #[test]
    fn produce_chunks_equal_the_frame_and_share_the_records() {
        use crate::messages::ProduceRequest;
        use crate::messages::produce_request::{PartitionProduceData, TopicProduceData};

        let records = Bytes::from(vec![7; 100]);
        let partition_data =
            vec![PartitionProduceData { index: 3, records: Some(records.clone()) }];
        let topic_data = vec![TopicProduceData { partition_data, ..Default::default() }; 2];
        let request = Request::from(ProduceRequest { topic_data, ..Default::default() });
        for version in 3..=*ApiKey::Produce.versions().end() {
            let chunks = request_chunks(&request, version, 42, Some("client")).unwrap();
            assert_eq!(
                chunks.concat(),
                request_frame(&request, version, 42, Some("client")).unwrap()
            );
            assert_eq!(chunks[1].as_ptr(), records.as_ptr());
        }
    }
}
