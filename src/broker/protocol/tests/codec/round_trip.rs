//! Round trips: every message decodes to an equal one in every version, and only from all its
//! bytes.

use crate::filling::{Fill, Visitor, filled, visit_all};
use bytes::BytesMut;
use protocol::api::{ApiKey, Response};
use protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use protocol::messages::list_mirrors_response::ListedMirror;
use protocol::messages::{DescribeConfigsResponse, ListMirrorsResponse};
use protocol::{Error, Message, Reader};
use std::fmt::Debug;

const SEEDS: u64 = 100;

struct RoundTrip;

impl Visitor for RoundTrip {
    fn visit<M: Message + Fill + Clone + PartialEq + Debug>(&mut self) {
        for version in M::VERSIONS {
            for seed in 0..SEEDS {
                let message: M = filled(seed, version);
                let bytes = message.to_bytes(version).unwrap();
                let name = M::NAME;
                let read = M::from_bytes(bytes.clone(), version);
                let read = read.unwrap_or_else(|error| panic!("{name} v{version}: {error}"));
                assert_eq!(read, message, "{name} v{version} seed {seed}");
                assert_eq!(read.to_bytes(version).unwrap(), bytes);
            }
        }
    }
}

#[test]
fn every_message_round_trips_in_every_version() {
    visit_all(&mut RoundTrip);
}

struct CutAndExtended;

impl Visitor for CutAndExtended {
    fn visit<M: Message + Fill + Clone + PartialEq + Debug>(&mut self) {
        for version in M::VERSIONS {
            for seed in 0..4 {
                let message: M = filled(seed, version);
                let bytes = message.to_bytes(version).unwrap();
                for length in 0..bytes.len() {
                    let truncated = M::from_bytes(bytes.slice(..length), version);
                    assert!(truncated.is_err(), "{} v{version} truncated to {length}", M::NAME);
                }
                let longer = [&bytes[..], &[0]].concat();
                let read = M::from_bytes(longer, version);
                assert_eq!(read, Err(Error::TrailingBytes { remaining: 1 }));
            }
        }
    }
}

#[test]
fn decode_rejects_truncated_input_and_trailing_bytes() {
    visit_all(&mut CutAndExtended);
}

struct OtherVersions;

impl Visitor for OtherVersions {
    fn visit<M: Message + Fill + Clone + PartialEq + Debug>(&mut self) {
        for original in M::VERSIONS {
            let message: M = filled(1, original);
            for version in M::VERSIONS {
                match message.to_bytes(version) {
                    Ok(bytes) => drop(M::from_bytes(bytes, version).unwrap()),
                    Err(Error::FieldNotInVersion { .. } | Error::NullNotAllowed { .. }) => {}
                    Err(other) => panic!("{} v{original} as v{version}: {other}", M::NAME),
                }
            }
        }
        let first = *M::VERSIONS.start();
        let last = *M::VERSIONS.end();
        for version in [first - 1, last + 1] {
            let refused = M::default().to_bytes(version).unwrap_err();
            let expected = Error::UnsupportedVersion { message: M::NAME, version, first, last };
            assert_eq!(refused, expected);
            assert_eq!(M::from_bytes(vec![0; 64], version), Err(expected));
        }
    }
}

#[test]
fn fields_unsupported_by_a_version_are_dropped_or_refused() {
    visit_all(&mut OtherVersions);
}

struct Refused;

impl Visitor for Refused {
    fn visit<M: Message + Fill + Clone + PartialEq + Debug>(&mut self) {
        let Some(api) = M::NAME.strip_suffix("Response") else { return };
        let key = ApiKey::ALL.iter().find(|key| key.name() == api).expect("a response has a key");
        for version in M::VERSIONS {
            for seed in 0..20 {
                let bytes = filled::<M>(seed, version).to_bytes(version).unwrap();
                let response = Response::decode(*key, version, &mut Reader::new(bytes)).unwrap();
                let refused = response.refused(7, version);
                let mut bytes = BytesMut::new();
                refused.encode(version, &mut bytes).unwrap();
                let read = Response::decode(*key, version, &mut Reader::new(bytes.freeze()));
                assert_eq!(read, Ok(refused), "{api} v{version} seed {seed}");
            }
        }
    }
}

#[test]
fn every_response_can_be_turned_into_an_error() {
    visit_all(&mut Refused);
}

#[test]
fn refused_response_keeps_only_item_identifiers_and_the_error() {
    let long = "x".repeat(40_000);
    let result = DescribeConfigsResult {
        resource_type: 2,
        resource_name: "orders".to_owned(),
        configs: vec![DescribeConfigsResourceResult {
            name: "a".to_owned(),
            value: Some(long.clone()),
            ..DescribeConfigsResourceResult::default()
        }],
        ..DescribeConfigsResult::default()
    };
    let response = DescribeConfigsResponse { results: vec![result.clone()], throttle_time_ms: 0 };
    assert!(response.to_bytes(4).is_err());
    let expected = DescribeConfigsResult { error_code: 7, configs: Vec::new(), ..result };
    let refused = response.refused(7, 4);
    assert_eq!(refused.results, [expected]);
    assert!(refused.to_bytes(4).is_ok());

    let mirrors = vec![ListedMirror { source_bootstrap: long, ..ListedMirror::default() }];
    let response = ListMirrorsResponse { mirrors, ..ListMirrorsResponse::default() };
    let expected = ListMirrorsResponse { error_code: 7, ..ListMirrorsResponse::default() };
    assert_eq!(response.refused(7, 0), expected);
}

#[test]
fn long_error_message_is_truncated() {
    let response = ListMirrorsResponse {
        error_message: Some(format!("x{}", "é".repeat(20_000))),
        ..ListMirrorsResponse::default()
    };
    let read = ListMirrorsResponse::from_bytes(response.to_bytes(0).unwrap(), 0).unwrap();
    assert_eq!(read.error_message.unwrap().len(), 32_767);
}

struct Defaults;

impl Visitor for Defaults {
    fn visit<M: Message + Fill + Clone + PartialEq + Debug>(&mut self) {
        for version in M::VERSIONS {
            match M::default().to_bytes(version) {
                Ok(bytes) => assert_eq!(M::from_bytes(bytes, version), Ok(M::default())),
                Err(error) => panic!("{} v{version}: {error}", M::NAME),
            }
        }
    }
}

#[test]
fn default_messages_round_trip_in_every_version() {
    visit_all(&mut Defaults);
}
