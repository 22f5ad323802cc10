//! A client's frame is decoded, encoded again, divided and refused; its batches are validated.

use bytes::{Bytes, BytesMut};
use protocol::Reader;
use protocol::api::{ApiKey, Request, RequestHeader};
use protocol::batch::{ProduceRules, QuickValidation, validate_if_quick};
use protocol::compression::{Compression, DECOMPRESSED_BYTES_MAX};
use protocol::error_code::ErrorCode;
use protocol::frame::{FrameDecoder, PREFIX_BYTES, read_response, request_frame, response_frame};
use protocol::items::ItemRefusal;
use protocol::messages::ProduceRequest;
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

use crate::vectors::{self, Message};

pub fn run(frame: Bytes) -> Option<()> {
    FrameDecoder::new(1 << 20).decode(&mut BytesMut::from(&frame[..])).ok();
    let (request, version) = decode(frame)?;
    // Compares bytes, because a quota of NaN does not equal itself.
    let canonical = encode(&request, version);
    let (again, _) = decode(canonical.clone()).expect("what we encode decodes");
    assert_eq!(encode(&again, version), canonical);

    refuse(&request, version);
    if let Request::Produce(produce) = request {
        for partition in produce.topic_data.iter().flat_map(|topic| &topic.partition_data) {
            validate(partition, version);
        }
    }
    Some(())
}

fn decode(frame: Bytes) -> Option<(Request, i16)> {
    let mut input = Reader::new(frame).with_legal_budget();
    let RequestHeader { api_key, api_version, .. } = RequestHeader::decode(&mut input).ok()?;
    let request = Request::decode_first(ApiKey::from_i16(api_key)?, api_version, &mut input);
    Some((request.ok()?, api_version))
}

fn encode(request: &Request, version: i16) -> Bytes {
    request_frame(request, version, 0, None).expect("what we decode encodes").slice(PREFIX_BYTES..)
}

/// Does what authorization does to a user who has permissions to only some of the items.
fn refuse(request: &Request, version: i16) {
    let code = ErrorCode::TopicAuthorizationFailed.code();
    let refusal = ItemRefusal { code, message: "denied", version, by_item: true };
    let mut response = request.refused(refusal);
    let part = request.select(version, &|item| item.partition.unwrap_or(0) % 2 == 0);
    if let Some(part) = part {
        response = response.merge(part.refused(refusal));
    }
    let frame = response_frame(&response, version, 0).expect("a refusal encodes");
    read_response(frame.slice(PREFIX_BYTES..), request.api_key(), version, usize::MAX)
        .expect("a refusal decodes");
}

/// Validates a partition's batch. The low bits of its index choose the topic's settings.
fn validate(partition: &PartitionProduceData, produce_version: i16) {
    let rules = ProduceRules {
        produce_version,
        compacted: partition.index & 1 != 0,
        compression: (partition.index & 2 != 0).then_some(Compression::None),
        ..ProduceRules::default()
    };
    let records = vectors::sealed(partition.records.as_deref().unwrap_or_default());
    // With so little effort, small batches are validated at once, and larger ones are resumed.
    let checked = match validate_if_quick(&records, &rules, &mut 4096) {
        QuickValidation::Done(checked) => checked,
        QuickValidation::Unfinished(rest) => rest.finish(DECOMPRESSED_BYTES_MAX),
    };

    let Ok(valid) = checked else { return };
    valid.batch.verify_crc().expect("an accepted batch has its checksum");
    for record in valid.batch.records().expect("an accepted batch decompresses") {
        record.expect("consumers can read an accepted batch");
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let messages = vectors::messages("request").into_iter().map(|message| {
        let Message { key, version: api_version, body } = message;
        let mut header = BytesMut::new();
        RequestHeader { api_key: key.as_i16(), api_version, correlation_id: 0, client_id: None }
            .encode(&mut header)
            .expect("a header encodes");
        [&header[..], &body].concat()
    });
    let batches = vectors::batches().map(|batch| {
        let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.into()) }];
        let topic_data = vec![TopicProduceData { partition_data, ..Default::default() }];
        encode(&ProduceRequest { topic_data, ..Default::default() }.into(), 9).to_vec()
    });
    messages.chain(batches).collect()
}
