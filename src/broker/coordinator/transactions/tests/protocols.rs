//! Both protocols when nothing fails; timeouts, expiry, listings and records.

use protocol::messages::{ListTransactionsRequest, TransactionLogValue};

use super::*;
use crate::record_form;

#[test]
fn end_txn_completes_once_durable_and_every_partition_gets_a_marker() {
    for protocol in PROTOCOLS {
        let mut world = World::new(protocol);
        world.begin(at_epoch(0), "b");
        world.begin(at_epoch(0), "a");
        let end = world.send(world.end(at_epoch(0), Commit));
        assert!(!world.replies.contains_key(&end) && world.unwritten.is_empty());
        world.end_append(Ok(()));
        let next = at_epoch(world.second_epoch());
        assert_eq!(world.replies[&end], Done(next));
        assert_eq!(world.state(), "PrepareCommit");
        world.settle();
        let markers = Markers {
            producer_id: next.id,
            producer_epoch: next.epoch,
            end: Commit,
            transaction_version: protocol.level(),
            partitions: vec![TopicPartition::new("a", 0), TopicPartition::new("b", 0)],
        };
        assert_eq!(world.written, [markers]);
        world.reload();
        assert_eq!(world.state(), "CompleteCommit");
        assert!(world.unwritten.is_empty());
    }
}

#[test]
fn next_transaction_is_held_until_the_markers_are_written() {
    for protocol in PROTOCOLS {
        let mut world = World::new(protocol);
        world.begin(at_epoch(0), "a");
        world.send(world.end(at_epoch(0), Commit));
        world.end_append(Ok(()));
        let next = at_epoch(world.second_epoch());
        let add = world.send(world.add(next, "a"));
        assert!(!world.replies.contains_key(&add) && world.appends.is_empty());
        world.write_markers();
        assert_eq!(world.appends.len(), 2, "it does not wait for the record that completes");
        world.settle();
        assert_eq!((world.replies[&add].clone(), &*world.state()), (Done(next), "Ongoing"));
    }
}

#[test]
fn held_request_gets_concurrent_transactions_if_markers_are_stuck() {
    let mut world = World::new(Classic);
    world.begin(at_epoch(0), "a");
    world.send(world.end(at_epoch(0), Commit));
    world.end_append(Ok(()));
    let add = world.send(world.add(at_epoch(0), "a"));
    world.advance(HOLD_MS);
    assert_eq!(world.replies[&add], Refused(ErrorCode::ConcurrentTransactions));
    world.settle();
    assert_eq!(world.state(), "CompleteCommit");
}

#[test]
fn only_version_2_aborts_a_transaction_without_partitions() {
    let invalid = || Refused(ErrorCode::InvalidTxnState);
    for (protocol, aborted) in [(Classic, invalid()), (EpochPerTransaction, Done(at_epoch(1)))] {
        let mut world = World::new(protocol);
        assert_eq!(world.call(world.end(at_epoch(0), Commit)), invalid());
        assert_eq!(world.call(world.end(at_epoch(0), Abort)), aborted);
    }
}

#[test]
fn verification_finds_only_partitions_of_the_open_transaction() {
    let missing = |topics: &[&str]| TransactionResponse::Verified {
        missing: topics.iter().map(|topic| TopicPartition::new(*topic, 0)).collect(),
    };
    let mut world = World::new(Classic);
    world.begin(at_epoch(0), "a");
    assert_eq!(world.verify(at_epoch(0), "a"), missing(&[]));
    assert_eq!(world.verify(at_epoch(0), "b"), missing(&["b"]));
    assert_eq!(world.verify(at_epoch(1), "a"), Refused(ErrorCode::ProducerFenced));
    let unknown = Producer::new(9, 0);
    assert_eq!(world.verify(unknown, "a"), Refused(ErrorCode::InvalidProducerIdMapping));
    world.send(world.end(at_epoch(0), Abort));
    world.end_append(Ok(()));
    assert_eq!(world.verify(at_epoch(0), "a"), Refused(ErrorCode::ConcurrentTransactions));
    world.settle();
    assert_eq!(world.verify(at_epoch(0), "a"), missing(&["a"]));
}

#[test]
fn retried_epoch_bump_raises_the_epoch_once() {
    let mut world = World::new(Classic);
    for _ in 0..2 {
        assert_eq!(world.call(init(Some(at_epoch(0)), None)), Done(at_epoch(1)));
    }
    assert_eq!(world.call(init(None, None)), Done(at_epoch(2)));
    assert_eq!(world.call(init(Some(at_epoch(1)), None)), Refused(ErrorCode::ProducerFenced));
}

#[test]
fn invalid_ids_and_timeouts_are_refused() {
    let mut world = World::new(Classic);
    for timeout_ms in [i32::MIN, 0, 900_001] {
        let request = ProducerRequest::Init {
            timeout_ms,
            current: None,
            first_id: ProducerId(0),
            fresh_id: None,
        };
        assert_eq!(world.call(request), Refused(ErrorCode::InvalidTransactionTimeout));
    }
    for transactional_id in [String::new(), "x".repeat(40_000)] {
        let command =
            TransactionCommand::Change { transactional_id, request: init(None, Some(8)) };
        assert_eq!(world.query(command), Refused(ErrorCode::InvalidRequest));
    }
}

#[test]
fn transaction_times_out_from_its_start_also_under_a_new_coordinator() {
    for (protocol, reloads) in [(Classic, false), (EpochPerTransaction, true)] {
        let mut world = World::new(protocol);
        world.begin(at_epoch(0), "a");
        world.advance(TIMEOUT_MS - 1);
        world.begin(at_epoch(0), "b");
        if reloads {
            world.reload();
        }
        assert!(world.appends.is_empty());
        world.advance(1);
        world.settle();
        assert_eq!(world.outcomes(), [(Abort, 1)]);
        let [committed, aborted] =
            [Commit, Abort].map(|end| world.call(world.end(at_epoch(0), end)));
        let fenced = || Refused(ErrorCode::ProducerFenced);
        let expected = match protocol {
            Classic => (fenced(), fenced()),
            EpochPerTransaction => (fenced(), Done(at_epoch(1))),
        };
        assert_eq!((committed, aborted), expected);
    }
}

#[test]
fn timeout_of_an_ended_transaction_does_not_abort_the_next() {
    let mut world = World::new(Classic);
    world.begin(at_epoch(0), "a");
    world.advance(TIMEOUT_MS - 1);
    world.send(world.end(at_epoch(0), Commit));
    world.advance(1);
    world.settle();
    world.begin(at_epoch(0), "a");
    world.advance(TIMEOUT_MS - 1);
    world.settle();
    assert_eq!(world.state(), "Ongoing");
}

#[test]
fn unused_id_expires_but_not_during_a_transaction() {
    let mut world = World::new(Classic);
    world.begin(at_epoch(0), "a");
    world.send(world.end(at_epoch(0), Commit));
    world.end_append(Ok(()));
    world.advance(EXPIRATION_MS);
    assert!(world.appends.is_empty());
    world.settle();
    world.advance(EXPIRATION_MS - EXPIRATION_MS / 10);
    assert!(world.appends.is_empty());
    world.advance(EXPIRATION_MS / 10);
    assert_eq!(
        world.call(world.add(at_epoch(0), "a")),
        Refused(ErrorCode::InvalidProducerIdMapping)
    );
    world.reload();
    assert_eq!(world.state(), "Refused(TransactionalIdNotFound)");
}

#[test]
fn listing_applies_every_filter() {
    let mut world = World::new(Classic);
    world.begin(at_epoch(0), "a");
    world.advance(100);
    let request = |states: &[&str], producers: &[i64], duration_filter| ListTransactionsRequest {
        state_filters: states.iter().map(ToString::to_string).collect(),
        producer_id_filters: producers.to_vec(),
        duration_filter,
        transactional_id_pattern: None,
    };
    let mut lists = |request| {
        world.query(TransactionCommand::List(crate::transactions::TransactionFilter::of(&request)))
            != TransactionResponse::Listed(Vec::new())
    };
    assert!(lists(request(&[], &[], -1)) && lists(request(&["Ongoing", "?"], &[7, 8], 99)));
    assert!(!lists(request(&["Empty"], &[], -1)) && !lists(request(&["?"], &[], -1)));
    assert!(!lists(request(&[], &[8], -1)) && !lists(request(&[], &[], 100)));
    assert_eq!(unknown_states(&request(&["Dead", "?", "Empty", "?"], &[], -1)), ["?"]);
}

#[test]
fn records_have_kafkas_versions_and_statuses() {
    for (protocol, version) in [(Classic, 0), (EpochPerTransaction, 1)] {
        let mut world = World::new(protocol);
        for end in [Commit, Abort] {
            let producer = world.machine.transactions[ID].producer;
            world.begin(producer, "a");
            world.call(world.end(producer, end));
        }
        let statuses = world.log.iter().map(|record| {
            assert_eq!(record.key, b"\0\0\0\x03app"[..]);
            let value = record.value.as_ref().unwrap();
            assert_eq!(record_form::split(value).0, version);
            record_form::read_value::<TransactionLogValue>(0, value).unwrap().transaction_status
        });
        assert_eq!(statuses.collect::<Vec<_>>(), [0, 1, 2, 4, 1, 3, 5]);
    }
}
