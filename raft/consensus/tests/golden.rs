//! The bytes on disk and on the wire are frozen: what one release writes every later one reads.

use std::collections::{BTreeMap, BTreeSet};

use openraft::entry::RaftEntry;
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use openraft::{EntryPayload, Membership};

use crate::consensus::frozen::{Freeze, Frozen};
use crate::consensus::log_storage::encode_value;
use crate::consensus::rpc::{RaftCall, Request, Response, SnapshotChunk};
use crate::consensus::test_cluster::member;
use crate::consensus::type_config::{
    CommittedLeader, LogId, QuorumEntry, SnapshotMeta, StoredMembership, Vote,
};
use crate::consensus::*;
use crate::envelope::{self, EnvelopeKind, HEADER_BYTES};
use crate::{FeatureLevel, MetadataRecord};

/// The directory and address of every test member.
const MEMBER: &str = "1000000000000000000000000000000007016309";

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeader::new(term), index)
}

fn entries() -> [QuorumEntry; 3] {
    let records = vec![MetadataRecord::FeatureLevel(FeatureLevel {
        name: String::from("metadata.version"),
        level: 25,
    })];
    let voters = BTreeSet::from([RaftId(11), RaftId(22)]);
    let nodes = BTreeMap::from([
        (RaftId(11), member(NodeId(1))),
        (RaftId(22), member(NodeId(2))),
        (RaftId(33), member(NodeId(300))),
    ]);
    let membership = Membership::new(vec![voters], nodes).unwrap();
    [
        QuorumEntry::new(log_id(0, 0), EntryPayload::Membership(membership)),
        QuorumEntry::new(log_id(1, 1), EntryPayload::Blank),
        QuorumEntry::new(log_id(1, 300), EntryPayload::Normal(MetadataBatch::new(records))),
    ]
}

/// The payload of an envelope in hexadecimal.
fn payload(bytes: &[u8]) -> String {
    bytes[HEADER_BYTES..].iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn entries_and_small_values_keep_their_bytes() {
    let mut lines = Vec::new();
    for entry in entries() {
        let bytes = envelope::encode(EnvelopeKind::Entry, 1, &entry.freeze(), 1 << 20).unwrap();
        let Frozen::<QuorumEntry>(read) =
            envelope::decode(EnvelopeKind::Entry, 1, &bytes, 1 << 20).unwrap();
        assert_eq!(read, entry);
        lines.push(format!("entry {}", payload(&bytes)));
    }
    let vote = Vote::new_committed(3, RaftId(11));
    lines.push(format!(
        "vote {}",
        payload(&encode_value(EnvelopeKind::Vote, &vote.freeze()).unwrap())
    ));
    let last = log_id(7, 1_000);
    lines.push(format!(
        "log id {}",
        payload(&encode_value(EnvelopeKind::LogId, &last.freeze()).unwrap())
    ));
    lines.push(format!(
        "member {}",
        payload(&encode_value(EnvelopeKind::Identity, &RaftId(9)).unwrap())
    ));
    let expected = [
        &*format!("entry 00000201020b16030b02{MEMBER}1604{MEMBER}21fb5802{MEMBER}"),
        "entry 010100",
        "entry 01fb2c01010101106d657461646174612e76657273696f6e32",
        "vote 030b01",
        "log id 07fbe803",
        "member 09",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn calls_keep_their_bytes() {
    let vote = Vote::new(3, RaftId(11));
    let last = Some(log_id(2, 40));
    let append = AppendEntriesRequest {
        vote: Vote::new_committed(3, RaftId(11)),
        prev_log_id: last,
        entries: vec![QuorumEntry::new(log_id(3, 41), EntryPayload::Blank)],
        leader_commit: None,
    };
    let nodes = BTreeMap::from([(RaftId(11), member(NodeId(1)))]);
    let membership = Membership::new(vec![BTreeSet::from([RaftId(11)])], nodes).unwrap();
    let last_membership = StoredMembership::new(Some(log_id(1, 5)), membership);
    let meta = SnapshotMeta { last_log_id: last, last_membership };
    let chunk = SnapshotChunk { vote, meta, offset: 6, total: 7, data: vec![9] };
    let leadership_transfer_from = Some(Vote::new_committed(2, RaftId(22)));
    let after_transfer = VoteRequest { vote, last_log_id: last, leadership_transfer_from };
    let transfer = TransferLeaderRequest::new(vote, RaftId(22), last);
    let snapshot = format!("03 030b00 010228 010105 01010b 010b02 {MEMBER} 06 07 0109");
    for (call, expected) in [
        (RaftCall::Vote(Frozen(after_transfer)), "00 030b00 010228 01021601"),
        (RaftCall::PreVote(Frozen(VoteRequest::new(vote, None))), "01 030b00 00 00"),
        (RaftCall::Append(Frozen(append)), "02 030b01 010228 01032900 00"),
        (RaftCall::Snapshot(chunk), &*snapshot),
        (RaftCall::TransferLeader(Frozen(transfer)), "04 030b00 16 010228"),
    ] {
        let bytes = Request { from: RaftId(11), to: RaftId(22), call }.encode().unwrap();
        assert_eq!(payload(&bytes), format!("0b16{expected}").replace(' ', ""));
        assert_eq!(Request::decode(&bytes).unwrap().encode().unwrap(), bytes);
    }
}

#[test]
fn responses_keep_their_bytes() {
    let vote = Vote::new(3, RaftId(11));
    let last = Some(log_id(2, 40));
    let append = |response| Response::Append(Frozen(response));
    let transfer = |response| Response::TransferLeader(Frozen(response));
    let changed =
        TransferLeaderError::VoteChanged { expected: vote, actual: Vote::new(4, RaftId(22)) };
    let behind = TransferLeaderError::LogNotFlushed { expected: last, actual: None };
    for (response, expected) in [
        (Response::Vote(Frozen(VoteResponse::new(vote, last, true))), "00 030b00 01 010228"),
        (append(Ok(None)), "01 00 00"),
        (append(Ok(last)), "01 00 010228"),
        (append(Err(AppendError::Conflict { log_id: log_id(2, 40), hint: None })), "01 01 0228"),
        (append(Err(AppendError::HigherVote(vote))), "01 02 030b00"),
        (Response::SnapshotReceived(7), "02 07"),
        (Response::SnapshotInstalled(Frozen(vote)), "03 030b00"),
        (transfer(Ok(())), "04 00"),
        (transfer(Err(changed)), "04 01 030b00 041600"),
        (transfer(Err(behind)), "04 02 010228 00"),
        (Response::Failed("no".to_owned()), "05 026e6f"),
    ] {
        let bytes = response.encode().unwrap();
        assert_eq!(payload(&bytes), expected.replace(' ', ""));
        assert_eq!(Response::decode(&bytes).unwrap().encode().unwrap(), bytes);
    }
}

#[tokio::test]
async fn store_with_an_unknown_record_is_not_reported_as_damaged() {
    let opened =
        StoreHandle::open(&StoreLocation::Memory(MemoryStore::default()), None).await.unwrap();
    // Term 0, index 0, a batch of one record, whose number is 200.
    let entry = envelope::encode(EnvelopeKind::Entry, 1, &[0_u8, 0, 1, 1, 200], 100).unwrap();
    opened.handle.write_durably(vec![store::StoreWrite::Entry(0, entry)], None).await.unwrap();
    let log = LogStorage::open(opened.handle, RaftId(1), "here".into(), opened.last_progress);
    let error = log.await.err().unwrap();
    assert!(matches!(error, Error::UnknownFormat { .. }), "{error}");
    assert!(error.to_string().contains("MetadataRecord number 200"), "{error}");
}
