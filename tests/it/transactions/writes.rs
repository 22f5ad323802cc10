//! What partitions and group coordinators do for transactions: they take only writes that a marker
//! will end, keep late ones out of the next transaction, and commit offsets with the output.

use actors::host::peers::LinkMode;
use chaos_api::{Command, Effect, Rule};
use protocol::api::{ApiKey, Response};
use protocol::error_code::ErrorCode::{
    self, InvalidProducerEpoch, InvalidTxnState, TransactionAbortable,
    TransactionCoordinatorFenced, UnstableOffsetCommit,
};
use protocol::frame::{read_response, request_frame};
use protocol::ids::TopicIdPartition;
use protocol::messages::write_txn_markers_request::WritableTxnMarker;

use crate::fixture::{Fixture, OpenConnection, eventually, over_both_links};
use crate::mirroring::commands::BROKER_CONFIG;
use crate::transactions::producer::{NEWEST, OLDER, Producer, Versions};

over_both_links! { transactional_writes_need_an_open_transaction_with_that_partition }

async fn transactional_writes_need_an_open_transaction_with_that_partition(links: LinkMode) {
    let settings =
        [("offsets.topic.num.partitions", "3"), ("transaction.state.log.num.partitions", "3")];
    let mut cluster = Fixture::start("writes", 3, links, &settings).await;
    cluster.create("t", 8, 3).await;
    let at = |partition| cluster.id("t", partition);
    the_older_protocol_is_verified_in_every_version(&cluster, at(0)).await;
    nothing_late_lands_in_the_next_transaction(&cluster, at(1), at(2)).await;
    writes_keep_their_order_while_the_first_is_verified(&cluster, at(3)).await;
    offsets_commit_with_the_output_in_every_version(&cluster, at(4)).await;
    a_new_group_coordinator_knows_the_open_transaction(&cluster, at(5)).await;
    rules_hit_the_markers_of_coordinators(&cluster, at(7)).await;
    an_operator_aborts_a_hanging_transaction(&cluster, at(6)).await;
    cluster.cluster.stop().await;
}

/// The error for a partition that is not part of the transaction.
fn not_added(knows_abortable: bool) -> ErrorCode {
    if knows_abortable { TransactionAbortable } else { InvalidTxnState }
}

async fn the_older_protocol_is_verified_in_every_version(cluster: &Fixture, id: TopicIdPartition) {
    let mut producer = Producer::start(cluster, "older", OLDER).await;
    let mut committed = Vec::new();
    for produce in 3..=OLDER.produce {
        producer.versions.produce = produce;
        assert_eq!(producer.send(id, "late").await, Err(not_added(produce == OLDER.produce)));
        producer.add(id).await.unwrap();
        let offset = producer.send(id, "added").await.unwrap();
        assert_eq!(cluster.open_transactions(id).await, [(producer.id, offset)]);
        let (read, is_stable) = cluster.read_committed(id).await;
        assert_eq!((read.len(), is_stable), (committed.len(), false));
        producer.end(produce % 2 == 0).await.unwrap();
        committed.extend((produce % 2 == 0).then_some("added"));
        cluster.wait_for_committed(id, &committed).await;
    }
}

async fn nothing_late_lands_in_the_next_transaction(
    cluster: &Fixture,
    id: TopicIdPartition,
    other: TopicIdPartition,
) {
    let mut producer = Producer::start(cluster, "newest", NEWEST).await;
    producer.send(id, "aborted").await.unwrap();
    let mut late = producer.clone();
    producer.end(false).await.unwrap();
    producer.send(id, "first").await.unwrap();
    for partition in [id, other] {
        assert_eq!(late.send(partition, "late").await, Err(InvalidProducerEpoch));
    }
    assert_eq!(late.send_offset("late", id, 1).await, Err(InvalidProducerEpoch));
    assert!(late.end(false).await.is_err());
    let repeated = WritableTxnMarker { transaction_version: 2, ..producer.abort_marker() };
    assert_eq!(cluster.write_marker(id, repeated).await, Err(InvalidProducerEpoch));
    producer.send(other, "second").await.unwrap();
    producer.end(true).await.unwrap();
    cluster.wait_for_committed(id, &["first"]).await;
    cluster.wait_for_committed(other, &["second"]).await;
}

async fn writes_keep_their_order_while_the_first_is_verified(
    cluster: &Fixture,
    id: TopicIdPartition,
) {
    let mut producer = Producer::start(cluster, "pipelined", NEWEST).await;
    // Afterwards the leader and the coordinator are ready, so that nothing has to be retried.
    producer.send(id, "aborted").await.unwrap();
    producer.end(false).await.unwrap();
    cluster.wait_for_committed(id, &[]).await;
    let values = ["a", "b", "c", "d", "e"];
    let writes = values.map(|value| producer.next_write(id, value));
    let frames =
        writes.iter().flat_map(|request| request_frame(request, NEWEST.produce, 1, None).unwrap());
    let mut unsent: Vec<u8> = frames.collect();
    let mut connection = OpenConnection::open(cluster.node(cluster.leader(id).await)).await;
    for offset in 2..7 {
        let frame = connection.exchange(&std::mem::take(&mut unsent)).await.unwrap();
        let response =
            read_response(frame.into(), ApiKey::Produce, NEWEST.produce, usize::MAX).unwrap().1;
        let Response::Produce(response) = response else { panic!("{response:?}") };
        assert_eq!(
            response.responses[0].partition_responses[0].base_offset, offset,
            "{response:?}"
        );
    }
    producer.end(true).await.unwrap();
    cluster.wait_for_committed(id, &values).await;
}

async fn wait_for_stable_offset(
    cluster: &Fixture,
    group: &str,
    id: TopicIdPartition,
    offset: i64,
) {
    eventually("the offset is stable", async || cluster.offset_of(group, id, true).await.is_ok())
        .await;
    assert_eq!(cluster.offset_of(group, id, true).await, Ok(offset));
}

async fn offsets_commit_with_the_output_in_every_version(cluster: &Fixture, id: TopicIdPartition) {
    let mut outputs = Vec::new();
    let mut offset = -1;
    for offset_commit in ApiKey::TxnOffsetCommit.versions() {
        let is_older = offset_commit <= OLDER.offset_commit;
        let versions = Versions { offset_commit, ..if is_older { OLDER } else { NEWEST } };
        let mut producer = Producer::start(cluster, "offsets", versions).await;
        for commits in [false, true] {
            if is_older {
                producer.add(id).await.unwrap();
                let refused = not_added(offset_commit == OLDER.offset_commit);
                assert_eq!(producer.send_offset("g", id, 99).await, Err(refused));
                producer.add_group("g").await.unwrap();
            }
            producer.send(id, "output").await.unwrap();
            producer.send_offset("g", id, offset + 1).await.unwrap();
            assert_eq!(cluster.offset_of("g", id, false).await, Ok(offset));
            assert_eq!(cluster.offset_of("g", id, true).await, Err(UnstableOffsetCommit));
            producer.end(commits).await.unwrap();
            if commits {
                outputs.push("output");
                offset += 1;
            }
            wait_for_stable_offset(cluster, "g", id, offset).await;
            cluster.wait_for_committed(id, &outputs).await;
        }
    }
}

async fn a_new_group_coordinator_knows_the_open_transaction(
    cluster: &Fixture,
    id: TopicIdPartition,
) {
    let mut producer = Producer::start(cluster, "reloaded", NEWEST).await;
    for (offset, commits) in [(1, true), (2, false)] {
        producer.send_offset("h", id, offset).await.unwrap();
        producer.end(commits).await.unwrap();
    }
    producer.send_offset("h", id, 3).await.unwrap();
    let node = cluster.coordinator_of(0, "h").await;
    assert!(cluster.kill(node, "*group-coordinator/*").await > 0);
    assert_eq!(cluster.offset_of("h", id, false).await, Ok(1));
    assert_eq!(cluster.offset_of("h", id, true).await, Err(UnstableOffsetCommit));
    producer.end(true).await.unwrap();
    wait_for_stable_offset(cluster, "h", id, 3).await;
}

async fn rules_hit_the_markers_of_coordinators(cluster: &Fixture, id: TopicIdPartition) {
    let mut producer = Producer::start(cluster, "injected", NEWEST).await;
    let chaos = cluster.cluster.chaos();
    let mut committed = Vec::new();
    for effect in [Effect::Close, Effect::LoseResponse, Effect::DelayMs(1)] {
        let rule = Command::Inject(Rule::new("WriteTxnMarkers", effect));
        let rule = chaos.execute(rule).await.unwrap().hit.remove(0);
        producer.send(id, "kept").await.unwrap();
        producer.end(true).await.unwrap();
        chaos.execute(Command::AwaitRule { rule, hits: None, timeout_ms: None }).await.unwrap();
        committed.push("kept");
        cluster.wait_for_committed(id, &committed).await;
    }
}

/// Only without verification can a partition have a transaction that its coordinator never ends.
async fn an_operator_aborts_a_hanging_transaction(cluster: &Fixture, id: TopicIdPartition) {
    let mut producer = Producer::start(cluster, "hanging", OLDER).await;
    cluster
        .set(BROKER_CONFIG, "", "transaction.partition.verification.enable", Some("false"))
        .await;
    eventually("it is not verified", async || producer.send(id, "hangs").await.is_ok()).await;
    assert_eq!(cluster.open_transactions(id).await, [(producer.id, 0)]);
    let marker = WritableTxnMarker { coordinator_epoch: 5, ..producer.abort_marker() };
    let older = WritableTxnMarker { producer_epoch: producer.epoch - 1, ..marker.clone() };
    assert_eq!(cluster.write_marker(id, older).await, Err(InvalidProducerEpoch));
    for _repeated in 0..2 {
        cluster.write_marker(id, marker.clone()).await.unwrap();
        cluster.wait_for_committed(id, &[]).await;
    }
    let state = cluster.id("__transaction_state", 0);
    let refused = cluster.write_marker(state, marker.clone()).await;
    assert_eq!(refused, Err(ErrorCode::InvalidTopicException));
    let replaced = WritableTxnMarker { coordinator_epoch: 4, ..marker };
    assert_eq!(cluster.write_marker(id, replaced).await, Err(TransactionCoordinatorFenced));
}
