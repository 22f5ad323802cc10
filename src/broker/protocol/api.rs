//! Kafka's API keys, the versions served, and enums of all requests and responses.
//!
//! Keys 94–96 and 98–105 belong to cluster mirroring (KIP-1279). Keys from 1000 are private to
//! Heliograph: its nodes use those below 2000, and its tools the others. Their versions are
//! negotiated like all others, but ApiVersions lists them only for callers that give
//! [`SOFTWARE_NAME`] as their name.

#![allow(clippy::too_many_lines, reason = "generated matches have one arm for each API")]

pub use crate::header::{RequestHeader, ResponseHeader};

use crate::error::Error;
use crate::messages::{self, Message};
use crate::reader::Reader;
use bytes::BytesMut;
use std::ops::RangeInclusive;

include!(concat!(env!("OUT_DIR"), "/api.rs"));

/// The request of one API, such as `MetadataRequest`. It names its response, so that callers need
/// not, and cannot name the wrong one.
pub trait RequestBody: Into<Request> + Clone + Send + 'static {
    /// The API it belongs to.
    const KEY: ApiKey;

    /// The response of the same API.
    type Response: TryFrom<Response, Error = Error> + Into<Response> + Send + 'static;
}

// Every request in flight has room for one, and it is moved several times.
const _: () = assert!(size_of::<Response>() <= 200, "call the largest response `boxed`");

/// The name that Heliograph gives in its ApiVersions requests (KIP-511).
pub const SOFTWARE_NAME: &str = "heliograph";

/// The first private key.
const PRIVATE_KEY_FIRST: i16 = 1000;

/// The keys of our own operations on mirrors.
const MIRROR_EXTENSION_KEYS: RangeInclusive<i16> = 2000..=2099;

impl ApiKey {
    /// The versions listed in an ApiVersions response. Produce is listed from 0, as in Kafka,
    /// because older librdkafka disables compression otherwise. It is served from 3; a lower
    /// version closes the connection, like any version that is not served.
    pub fn advertised_versions(self) -> RangeInclusive<i16> {
        let served = self.versions();
        if self == ApiKey::Produce { 0..=*served.end() } else { served }
    }

    /// Whether this API belongs to cluster mirroring.
    pub fn is_mirroring(self) -> bool {
        (94..=105).contains(&self.as_i16()) || self.is_mirror_extension()
    }

    /// Whether it is an operation on mirrors that KIP-1279 does not have.
    pub fn is_mirror_extension(self) -> bool {
        MIRROR_EXTENSION_KEYS.contains(&self.as_i16())
    }

    /// Whether only Heliograph's own nodes and tools use this API.
    pub fn is_private(self) -> bool {
        self.as_i16() >= PRIVATE_KEY_FIRST
    }

    /// The version of the request header: 2 if the body is flexible.
    pub fn request_header_version(self, version: i16) -> i16 {
        if version >= self.flexible_from() { 2 } else { 1 }
    }

    /// The version of the response header: 1 if the body is flexible, but always 0 for
    /// ApiVersions.
    pub fn response_header_version(self, version: i16) -> i16 {
        i16::from(self != ApiKey::ApiVersions && version >= self.flexible_from())
    }
}

impl Request {
    /// Decodes a body that must fill the rest of the input.
    ///
    /// # Errors
    ///
    /// If the version is out of range, or the bytes do not decode or continue after the body;
    /// [`Error::UnregisterController`] if key 94 carries Kafka's own request.
    pub fn decode(key: ApiKey, version: i16, input: &mut Reader) -> Result<Request, Error> {
        let request = Request::decode_first(key, version, input)?;
        input.finish()?;
        Ok(request)
    }

    /// Decodes a body and ignores the bytes after it, as Kafka's brokers do: librdkafka 2.16 sends
    /// three extra bytes after a Metadata request for all topics.
    ///
    /// # Errors
    ///
    /// As [`Request::decode`], except that bytes may follow the body.
    pub fn decode_first(key: ApiKey, version: i16, input: &mut Reader) -> Result<Request, Error> {
        // A first byte of 0 would mean a null mirror name, which no client sends. Kafka's
        // UnregisterController starts with a controller id, whose first byte is 0.
        if key == ApiKey::CreateMirror && input.peek() == Some(0) {
            return Err(Error::UnregisterController);
        }
        Request::decode_body(key, version, input)
    }
}

impl Response {
    /// Decodes a body that must fill the rest of the input.
    ///
    /// # Errors
    ///
    /// If the version is out of range, or the bytes do not decode or continue after the body.
    pub fn decode(key: ApiKey, version: i16, input: &mut Reader) -> Result<Response, Error> {
        let response = Response::decode_body(key, version, input)?;
        input.finish()?;
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{CreateMirrorRequest, FetchResponse};

    #[test]
    fn api_keys_map_to_their_numbers() {
        for key in ApiKey::ALL {
            assert_eq!(ApiKey::from_i16(key.as_i16()), Some(*key));
            assert!(!key.versions().is_empty(), "{}", key.name());
        }
        assert_eq!(ApiKey::from_i16(97), None);
        assert_eq!(ApiKey::from_i16(-1), None);
    }

    #[test]
    fn supported_version_ranges_are_as_expected() {
        assert_eq!(ApiKey::Produce.versions(), 3..=13);
        assert_eq!(ApiKey::Produce.advertised_versions(), 0..=13);
        assert_eq!(ApiKey::Fetch.versions(), 4..=19);
        assert_eq!(ApiKey::CreateTopics.versions(), 2..=8);
        assert_eq!(ApiKey::FindCoordinator.versions(), 0..=7);
        assert_eq!(ApiKey::ListOffsets.versions(), 1..=11);
        assert_eq!(ApiKey::InitProducerId.versions(), 0..=5);
        assert_eq!(ApiKey::Fetch.advertised_versions(), 4..=19);
    }

    #[test]
    fn mirroring_and_private_api_keys_are_classified() {
        let mirroring: Vec<i16> =
            ApiKey::ALL.iter().filter(|key| key.is_mirroring()).map(|key| key.as_i16()).collect();
        let of_the_kip = [94, 95, 96, 98, 99, 100, 101, 102, 103, 104, 105];
        assert_eq!(mirroring, of_the_kip.into_iter().chain(2000..=2017).collect::<Vec<_>>());
        let private = ApiKey::ALL.iter().filter(|key| key.is_private()).count();
        assert_eq!(private, 45);
    }

    #[test]
    fn header_version_follows_the_body_except_for_api_versions() {
        assert_eq!(ApiKey::Fetch.request_header_version(11), 1);
        assert_eq!(ApiKey::Fetch.request_header_version(12), 2);
        assert_eq!(ApiKey::Fetch.response_header_version(11), 0);
        assert_eq!(ApiKey::Fetch.response_header_version(12), 1);
        assert_eq!(ApiKey::ApiVersions.request_header_version(3), 2);
        assert_eq!(ApiKey::ApiVersions.request_header_version(99), 2);
        assert_eq!(ApiKey::ApiVersions.response_header_version(3), 0);
    }

    #[test]
    fn key_94_with_kafkas_own_request_is_recognised() {
        // Controller id 3001 and no tagged fields, as Kafka 4.4 sends it.
        let mut kafkas = Reader::new(vec![0x00, 0x00, 0x0b, 0xb9, 0x00]);
        let refused = Request::decode(ApiKey::CreateMirror, 0, &mut kafkas);
        assert_eq!(refused, Err(Error::UnregisterController));
        let ours = CreateMirrorRequest {
            mirror_name: "east".to_owned(),
            ..CreateMirrorRequest::default()
        };
        let mut bytes = Reader::new(ours.to_bytes(0).unwrap());
        let read = Request::decode(ApiKey::CreateMirror, 0, &mut bytes);
        assert_eq!(read, Ok(ours.into()));
        let unnamed = CreateMirrorRequest::default();
        let mut bytes = Reader::new(unnamed.to_bytes(0).unwrap());
        let read = Request::decode(ApiKey::CreateMirror, 0, &mut bytes);
        assert_eq!(read, Ok(unnamed.into()));
    }

    #[test]
    fn decode_first_ignores_trailing_bytes_like_kafka() {
        // All topics, as librdkafka 2.16 requests them in version 13.
        let frame = [0x00, 0x00, 0x00, 0x00, 0x01, 0x00, 0x00];
        let strict = Request::decode(ApiKey::Metadata, 13, &mut Reader::new(frame.to_vec()));
        assert!(strict.is_err());
        let read = Request::decode_first(ApiKey::Metadata, 13, &mut Reader::new(frame.to_vec()));
        let Ok(Request::Metadata(request)) = read else { panic!("{read:?}") };
        assert_eq!(request.topics, None);
    }

    #[test]
    fn throttle_time_exists_only_in_versions_that_can_encode_it() {
        let mut response = Response::from(messages::MetadataResponse::default());
        assert_eq!(response.throttle_time_ms(2), None);
        *response.throttle_time_ms(3).unwrap() = 7;
        assert_eq!(messages::MetadataResponse::try_from(response).unwrap().throttle_time_ms, 7);
    }

    #[test]
    fn a_response_of_another_api_is_an_error() {
        let response = Response::from(FetchResponse::default());
        let other = messages::ProduceResponse::try_from(response.clone());
        let expected = Error::OtherApi { expected: ApiKey::Produce, found: ApiKey::Fetch };
        assert_eq!(other, Err(expected));
        assert_eq!(FetchResponse::try_from(response), Ok(FetchResponse::default()));
    }
}
