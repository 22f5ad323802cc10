//! Reads the protocol's test vectors as seeds, and repairs mutated batches.

use std::fs;

use bytes::Bytes;
use protocol::api::ApiKey;
use protocol::batch::{BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, UP_TO_MAGIC_BYTES, crc32c};
use protocol::compression::Compression;

const PROTOCOL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../src/broker/protocol");

/// One encoded request or response, without its header.
pub struct Message {
    pub key: ApiKey,
    pub version: i16,
    pub body: Vec<u8>,
}

/// The vectors of every API. `kind` is `request` or `response`.
pub fn messages(kind: &str) -> Vec<Message> {
    let mut messages = Vec::new();
    for key in ApiKey::ALL {
        let separate =
            |letter: char| letter.is_uppercase().then_some('_').into_iter().chain([letter]);
        let name = key.name().chars().flat_map(separate).collect::<String>().to_lowercase();
        let path = format!("{PROTOCOL}/vectors/{}_{kind}.hex", &name[1..]);
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        for line in text.lines() {
            messages.push(parse(*key, line).expect("a vector reads `v3_001 00ff`"));
        }
    }
    messages
}

fn parse(key: ApiKey, line: &str) -> Option<Message> {
    let version = line.strip_prefix('v')?.split_once('_')?.0.parse().ok()?;
    let hex = line.split(' ').nth(1).unwrap_or_default();
    let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    let body = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?;
    Some(Message { key, version, body })
}

/// Transactional batches of producer 9 in epoch 2 from Kafka's client, one for each compression.
pub fn batches() -> [Vec<u8>; 5] {
    Compression::ALL.map(|compression| {
        let path = format!("{PROTOCOL}/batch/vectors/kafka_4_4_{compression}.bin");
        let mut batch = fs::read(path).expect("each compression has a vector");
        batch[..size_of::<i64>()].fill(0);
        batch
    })
}

/// Sets a batch's length and checksum, which an attacker computes but a fuzzer cannot guess.
pub fn sealed(batch: &[u8]) -> Bytes {
    let mut bytes = batch.to_vec();
    if let Ok(mut header) = BatchHeader::parse(batch) {
        header.batch_length = i32::try_from(batch.len() - LOG_OVERHEAD_BYTES).unwrap_or(i32::MAX);
        header.crc = crc32c(&batch[UP_TO_MAGIC_BYTES + size_of::<u32>()..]);
        bytes[..HEADER_BYTES].copy_from_slice(&header.to_bytes());
    }
    bytes.into()
}
