//! Encodes Fetch responses, the hot path, as a list of chunks that share the record data instead
//! of copying it.

use crate::api::{ApiKey, ResponseHeader};
use crate::error::Error;
use crate::frame::chunked_frame;
use crate::messages::{FetchResponse, ShareFetchResponse};
use bytes::{Bytes, BytesMut};

/// Encodes a whole response frame, including prefix and header, as chunks to be written in order.
///
/// # Errors
///
/// As [`crate::Message::encode`].
pub fn fetch_response_chunks(
    response: &FetchResponse,
    version: i16,
    correlation_id: i32,
) -> Result<Vec<Bytes>, Error> {
    frame_chunks(ApiKey::Fetch, version, correlation_id, &|out| response.chunks(out, version))
}

/// Like [`fetch_response_chunks`], for ShareFetch.
///
/// # Errors
///
/// As [`crate::Message::encode`].
pub fn share_fetch_response_chunks(
    response: &ShareFetchResponse,
    version: i16,
    correlation_id: i32,
) -> Result<Vec<Bytes>, Error> {
    frame_chunks(ApiKey::ShareFetch, version, correlation_id, &|out| response.chunks(out, version))
}

fn frame_chunks(
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    body: &dyn Fn(BytesMut) -> Result<Vec<Bytes>, Error>,
) -> Result<Vec<Bytes>, Error> {
    chunked_frame(|mut out| {
        ResponseHeader { correlation_id }.encode(key, version, &mut out);
        body(out)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::response_frame;
    use crate::messages::Message;
    use crate::messages::fetch_response::{
        AbortedTransaction, CompactionReach, EpochEndOffset, EpochStart, FetchableTopicResponse,
        LeaderIdAndEpoch, NodeEndpoint, PartitionData, SnapshotId,
    };

    fn full(version: i16) -> FetchResponse {
        let mut partition = PartitionData {
            partition_index: 3,
            error_code: 6,
            high_watermark: 40,
            last_stable_offset: 30,
            log_start_offset: if version >= 5 { 2 } else { -1 },
            aborted_transactions: Some(vec![AbortedTransaction {
                producer_id: 4001,
                first_offset: 12,
            }]),
            preferred_read_replica: if version >= 11 { 2 } else { -1 },
            records: Some(Bytes::from(vec![7; 700])),
            ..PartitionData::default()
        };
        let mut empty = partition.clone();
        empty.records = Some(Bytes::new());
        empty.aborted_transactions = None;
        let null = PartitionData { records: None, ..PartitionData::default() };
        let mut node_endpoints = Vec::new();
        if version >= 12 {
            partition.diverging_epoch = EpochEndOffset { epoch: 4, end_offset: 20 };
            partition.current_leader = LeaderIdAndEpoch { leader_id: 1, leader_epoch: 9 };
            partition.snapshot_id = SnapshotId { end_offset: 5, epoch: 1 };
        }
        if version >= 16 {
            for rack in [Some("a".to_owned()), None] {
                let host = "localhost".to_owned();
                node_endpoints.push(NodeEndpoint { node_id: 1, host, port: 9092, rack });
            }
        }
        partition.mirror_leader_epoch = 8;
        let reach = |at_source| CompactionReach { end_offset: 30, leader_epoch: 4, at_source };
        partition.compaction_reaches = vec![reach(false), reach(true)];
        partition.newer_epochs = vec![EpochStart { leader_epoch: 5, start_offset: 35 }];
        FetchResponse {
            throttle_time_ms: 10,
            error_code: if version >= 7 { 1 } else { 0 },
            session_id: if version >= 7 { 77 } else { 0 },
            responses: vec![FetchableTopicResponse {
                topic: "orders".to_owned(),
                topic_id: uuid::Uuid::from_u128(0x0102_0304_0506),
                partitions: vec![partition.clone(), empty, null, partition],
            }],
            node_endpoints,
        }
    }

    #[test]
    fn chunks_equal_the_generated_encoding_in_every_version() {
        for version in FetchResponse::VERSIONS {
            for response in [full(version), FetchResponse::default()] {
                let chunks = fetch_response_chunks(&response, version, 42).unwrap();
                let whole = response_frame(&response.into(), version, 42).unwrap();
                assert_eq!(chunks.concat(), whole, "version {version}");
            }
        }
    }

    #[test]
    fn record_bytes_are_shared_not_copied() {
        let response = full(19);
        let chunks = fetch_response_chunks(&response, 19, 1).unwrap();
        let records = response.responses[0].partitions[0].records.as_ref().unwrap();
        assert_eq!(chunks.len(), 5);
        assert_eq!(chunks[1].as_ptr(), records.as_ptr());
    }

    #[test]
    fn fields_unsupported_by_a_version_fail_as_in_the_generated_encoding() {
        let newest = full(19);
        for version in FetchResponse::VERSIONS.filter(|version| *version < 16) {
            let chunks = fetch_response_chunks(&newest, version, 1).unwrap_err();
            let whole = response_frame(&newest.clone().into(), version, 1).unwrap_err();
            assert!(matches!(chunks, Error::FieldNotInVersion { .. }), "{chunks}");
            assert!(matches!(whole, Error::FieldNotInVersion { .. }), "{whole}");
        }
        assert!(fetch_response_chunks(&newest, 20, 1).is_err());
    }
}
