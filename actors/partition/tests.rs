//! Tests of partition actors: late results, and followers outside their leader's range.

use std::time::Duration;

use ::mirror::truncation::CommonPrefix;
use ::mirror::{
    ControllerRecord, DesiredState, FetchEvent, LeadershipEvent, LogEvent, MirrorEvent,
    MirroringState, SourceEvent, SourceFacts, StopEvent, StoreEvent, StoredState,
};
use protocol::batch::BatchBuilder;
use protocol::error_code::ErrorCode;
use protocol::ids::{
    BrokerEpoch, MirrorIncarnation, NodeId, ProducerEpoch, ProducerId, Sequence, TimestampMs,
    TopicId, TopicIdPartition,
};
use raft::{MetadataRecord, MirrorDesired, MirrorName, MirrorTopicState, PartitionChange};
use tokio::sync::oneshot;

use super::*;
use crate::test_nodes::{TestNodes, WAIT_TIMEOUT, at, eventually, registration};

/// The bounds of a source that has deleted nothing.
const SOURCE: SourceBounds = SourceBounds {
    log_start: Offset::ZERO,
    high_watermark: Offset(i64::MAX),
    leader_epoch: LeaderEpoch(0),
};

#[tokio::test]
async fn append_without_followers_succeeds_with_any_timeout() {
    let mut nodes = TestNodes::start(1, "").await;
    let id = at(nodes.create("t", 1, &[1]), 0);
    nodes.wait_for(1, id).await;
    for offset in 0..10 {
        assert_eq!(nodes.produce(1, id, 1, Duration::ZERO).await, Ok(offset));
    }
}

#[tokio::test]
async fn write_is_not_acknowledged_if_the_lease_is_fenced_during_its_step() {
    let mut nodes = TestNodes::start(1, "").await;
    let id = at(nodes.create("t", 1, &[1]), 0);
    nodes.wait_for(1, id).await;
    assert_eq!(nodes.produce(1, id, -1, WAIT_TIMEOUT).await, Ok(0));

    let view = nodes.node(1).partitions.get(&id).unwrap().shared().view().unwrap();
    let incarnation = view.incarnation();
    let refusal_at = |offset| {
        let result = AppendResult {
            first_offset: offset,
            last_offset: offset,
            log_append_time: -1,
            log_start: Offset::ZERO,
        };
        engine::unless_fenced(&view, incarnation, result).err().map(|error| error.code())
    };
    assert_eq!(refusal_at(Offset(0)), None);
    assert_eq!(refusal_at(Offset(1)), Some(ErrorCode::NotLeaderOrFollower));

    view.fence(incarnation);
    assert_eq!(refusal_at(Offset(0)), Some(ErrorCode::NotLeaderOrFollower));
}

/// Kills the actor of a partition, and waits until another leads.
async fn kill_leader(nodes: &TestNodes, id: TopicIdPartition) {
    let dead = nodes.node(1).partitions.get(&id).unwrap().cell();
    dead.kill();
    eventually("another actor leads", || {
        let now = nodes.node(1).partitions.get(&id);
        now.is_some_and(|now| {
            let leads =
                now.shared().view().unwrap().serving().role == storage::ServingRole::Leader;
            now.cell().get_id() != dead.get_id() && leads
        })
    })
    .await;
}

/// The controller may accept a dead leader's request for an ISR later, and elect a member.
#[tokio::test]
async fn pending_isr_members_still_count_after_an_actor_restart() {
    let mut nodes = TestNodes::start(1, "").await;
    nodes.agree(&[registration(&NodeId(2))]);
    let id = at(nodes.create("t", 1, &[1, 2]), 0);
    let mut change = PartitionChange::new(id.topic_id, id.partition);
    change.isr = Some(vec![NodeId(1)]);
    nodes.agree(&[MetadataRecord::PartitionChange(change)]);
    nodes.wait_for(1, id).await;
    assert_eq!(nodes.produce(1, id, -1, WAIT_TIMEOUT).await, Ok(0), "node 1 is alone in sync");
    let leader = nodes.node(1).partitions.get(&id).unwrap();
    let view = leader.shared().view().unwrap();
    let compared = ComparedLog { leader_epoch: LeaderEpoch(0), truncations: view.truncations() };
    leader.report_position(PositionReport {
        compared,
        replica: NodeId(2),
        broker_epoch: BrokerEpoch(1),
        log_start: Offset::ZERO,
        log_end: Offset(1),
        session: FollowerSession::default(),
    });
    // No controller responds here, so the outcome remains unknown.
    let briefly = Duration::from_millis(200);
    assert_eq!(nodes.produce(1, id, -1, briefly).await, Err(ErrorCode::RequestTimedOut));
    kill_leader(&nodes, id).await;
    assert_eq!(nodes.produce(1, id, -1, briefly).await, Err(ErrorCode::RequestTimedOut));
}

/// librdkafka takes a gap in its sequence numbers for lost records and sends everything again,
/// also what is stored, under a new epoch. A write that went down with an actor leaves such a gap.
#[tokio::test]
async fn sequence_gap_after_actor_restart_is_retriable() {
    let mut nodes = TestNodes::start(1, "").await;
    let id = at(nodes.create("t", 1, &[1]), 0);
    nodes.wait_for(1, id).await;
    let write = async |sequence| {
        let mut batch =
            BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), Sequence(sequence));
        batch.append(TimestampMs(1), None, Some(b"a record"), &[]);
        nodes.produce_batch(1, id, batch.build(), -1, WAIT_TIMEOUT).await
    };
    assert_eq!(write(0).await, Ok(0));
    assert_eq!(write(2).await, Err(ErrorCode::OutOfOrderSequenceNumber));
    kill_leader(&nodes, id).await;
    assert_eq!(write(2).await, Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(write(1).await, Ok(1));
    assert_eq!(write(2).await, Ok(2));
}

/// Has the controller elect `leader`, and waits until `node` knows.
async fn elect(nodes: &mut TestNodes, id: TopicIdPartition, leader: i32, node: i32) {
    let mut change = PartitionChange::new(id.topic_id, id.partition);
    change.leader = Some(Some(NodeId(leader)));
    nodes.agree(&[MetadataRecord::PartitionChange(change)]);
    let epoch = nodes.node(node).host.image().topics.partition(id).unwrap().leader_epoch;
    eventually("the election is known", || {
        let view = nodes.node(node).partitions.get(&id).and_then(|found| found.shared().view());
        view.is_some_and(|view| view.serving().leader_epoch == epoch)
    })
    .await;
}

#[tokio::test]
async fn an_append_of_an_earlier_leadership_is_not_acknowledged() {
    let mut nodes = TestNodes::start(1, "").await;
    let id = at(nodes.create("t", 1, &[1, 2]), 0);
    nodes.wait_for(1, id).await;
    elect(&mut nodes, id, 2, 1).await;
    elect(&mut nodes, id, 1, 1).await;
    // The same leader in a new epoch continues its leadership.
    elect(&mut nodes, id, 1, 1).await;
    let actor: ActorRef<PartitionMsg> = nodes.node(1).partitions.get(&id).unwrap().cell().into();
    // Node 2 does not fetch: appends of this leadership wait for it, earlier ones are refused.
    for (epoch, refused) in [(0, true), (2, false), (3, false)] {
        let (sender, mut receiver) = oneshot::channel();
        let offset = Offset(0);
        let result = AppendResult {
            first_offset: offset,
            last_offset: offset,
            log_append_time: -1,
            log_start: offset,
        };
        let appended = PartitionMsg::Appended {
            leader_epoch: LeaderEpoch(epoch),
            acks: Acks::All,
            result: Ok(result),
            permit: AppendPermit::internal(),
            taken: None,
            reply: Some(RpcReplyPort::from(sender)),
        };
        actor.cast(appended).unwrap();
        // The mailbox keeps its order: after this reply, the previous message has been
        // handled.
        let partition = nodes.node(1).partitions.get(&id).unwrap();
        let start =
            partition.out_of_range(LeaderEpoch(3), without_epoch(offset), WAIT_TIMEOUT).await;
        assert!(start.is_err(), "a leader is not a follower");
        match receiver.try_recv() {
            Ok(result) => {
                assert!(refused, "epoch {epoch}");
                let code = result.unwrap_err().code();
                assert_eq!(code, ErrorCode::NotLeaderOrFollower);
            }
            Err(_none) => assert!(!refused, "epoch {epoch}"),
        }
    }
}

#[tokio::test]
async fn a_follower_below_its_leaders_log_starts_over_where_that_begins() {
    let mut nodes = TestNodes::start(1, "").await;
    let id = at(nodes.create("t", 1, &[1, 2]), 0);
    nodes.wait_for(1, id).await;
    assert_eq!(nodes.produce(1, id, 1, WAIT_TIMEOUT).await, Ok(0));
    elect(&mut nodes, id, 2, 1).await;
    let follower = nodes.node(1).partitions.get(&id).unwrap();
    let follow = |start: i64| {
        follower.out_of_range(LeaderEpoch(1), without_epoch(Offset(start)), WAIT_TIMEOUT)
    };
    for start in [0, 1] {
        assert!(follow(start).await.is_err(), "its record may be the leader's");
    }
    for start in [500, 20] {
        let position = follow(start).await.unwrap();
        let expected = FollowerPosition { log_end: Offset(start), last_epoch: LeaderEpoch::NONE };
        assert_eq!(position, expected);
    }
}

/// Batches from the source, with one record each, at these offsets.
fn from_the_source(epoch: i32, offsets: impl IntoIterator<Item = i64>) -> Bytes {
    let batch = |offset| {
        let record = BatchBuilder::new().record(TimestampMs(1), None, Some(b"a record"));
        record.base_offset(Offset(offset)).leader_epoch(LeaderEpoch(epoch)).build()
    };
    offsets.into_iter().flat_map(batch).collect::<Vec<u8>>().into()
}

/// A mirrored partition on the nodes 1 and 2, led by the first.
async fn create_mirrored(nodes: &mut TestNodes) -> TopicIdPartition {
    let topic_id = nodes.create("t", 1, &[1, 2]);
    mirror(nodes, topic_id);
    nodes.wait_for(1, at(topic_id, 0)).await;
    at(topic_id, 0)
}

/// Makes a mirror topic of a topic.
fn mirror(nodes: &mut TestNodes, topic_id: TopicId) {
    nodes.agree(&[MetadataRecord::MirrorTopicState(MirrorTopicState {
        topic_id,
        mirror: MirrorName::from("m"),
        desired: MirrorDesired::Active,
        adopted: false,
        incarnation: MirrorIncarnation(1),
        log_incarnation: MirrorIncarnation::NONE,
        keeps_local_records: false,
        is_drained: false,
        is_automatic: false,
    })]);
}

/// Waits until a new leader takes batches of the source. No coordinator of mirror states runs
/// here: the test replies in its place.
async fn begin_mirroring(leader: &PartitionHandle, leader_epoch: LeaderEpoch) {
    let row = StoredState {
        state: MirroringState::Mirroring,
        leader_epoch,
        transition: 1,
        ..StoredState::unknown()
    };
    while leader
        .mirror_append(leader_epoch, Offset::ZERO, Bytes::new(), SOURCE, WAIT_TIMEOUT)
        .await
        .is_err()
    {
        let event = StoreEvent::Read(Some(row.clone())).into();
        leader.mirror(MirrorInput::Event { leader_epoch, event });
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn truncation_at_a_mirror_leader_makes_no_follower_count_for_more_than_it_has() {
    let mut nodes = TestNodes::start(1, "").await;
    let id = create_mirrored(&mut nodes).await;
    let leader = nodes.node(1).partitions.get(&id).unwrap();
    let view = leader.shared().view().unwrap();
    let happens = |event: MirrorEvent| {
        leader.mirror(MirrorInput::Event { leader_epoch: view.serving().leader_epoch, event });
    };
    let fetched = |truncations: u64, log_end: i64| {
        let compared = ComparedLog { leader_epoch: view.serving().leader_epoch, truncations };
        leader.report_position(PositionReport {
            compared,
            replica: NodeId(2),
            broker_epoch: BrokerEpoch(1),
            log_start: Offset::ZERO,
            log_end: Offset(log_end),
            session: FollowerSession::default(),
        });
    };
    let copy = |range: std::ops::Range<i64>| {
        // The row that ends the truncation, if the leader is storing it.
        happens(StoreEvent::Written { transition: 3 }.into());
        let from = Offset(range.start);
        let batches = from_the_source(0, range);
        leader.mirror_append(view.serving().leader_epoch, from, batches, SOURCE, WAIT_TIMEOUT)
    };
    let committed = async || {
        // The mailbox keeps its order: after this reply, everything before has been handled.
        copy(0..0).await.unwrap();
        view.high_watermark().0
    };
    begin_mirroring(&leader, LeaderEpoch(0)).await;
    copy(0..5).await.unwrap();
    let before = view.truncations();
    fetched(before, 5);
    assert_eq!(committed().await, 5);

    // The source lost offsets 2 to 4 in an unclean election, and now has different records there.
    happens(FetchEvent::Diverged.into());
    leader.mirror(MirrorInput::Discard);
    happens(StoreEvent::Written { transition: 2 }.into());
    happens(LogEvent::Facts(super::mirror::own_log::facts(&view)).into());
    let facts = SourceFacts {
        leader_epoch: LeaderEpoch::NONE,
        last_mirror_epoch: LeaderEpoch::NONE,
        mirroring_from_us: None,
        last_stop: None,
        has_copied_topic: false,
        is_same_topic: true,
    };
    happens(SourceEvent::Facts(facts).into());
    let common = CommonPrefix::proven(Offset(2));
    happens(SourceEvent::Compared(common).into());
    permit_truncation(&mut nodes, id).await;
    eventually("the log is truncated", || view.log_end() == Offset(2)).await;
    // What was fetched above the truncation would leave a gap. And once the log is longer than
    // the follower's again, that might not notice that it has other records.
    for range in [5..8, 2..8] {
        assert!(copy(range).await.is_err());
    }
    // A fetch that was compared before the truncation, and one that found where the logs diverge.
    fetched(before, 5);
    assert!(copy(2..8).await.is_err());
    fetched(view.truncations(), 2);
    while copy(2..8).await.is_err() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(committed().await, 2);
    fetched(view.truncations(), 8);
    assert_eq!(committed().await, 8);
}

/// Does the controller's part of a truncation at offset 2, during which no consumer is served.
async fn permit_truncation(nodes: &mut TestNodes, id: TopicIdPartition) {
    let leader = nodes.node(1).partitions.get(&id).unwrap();
    eventually("a truncation is pending", || leader.shared().is_truncating()).await;
    let mut event = raft::MirrorEventKind::Truncation.event(id, TimestampMs(1));
    event.offset = 2;
    let request =
        protocol::messages::RecordMirrorEventsRequest { broker_id: 1, events: vec![event] };
    let decision = nodes.node(1).host.image().decide_record_mirror_events(&request);
    nodes.agree(&decision.records);
    elect(nodes, id, 1, 1).await;
    eventually("consumers are served again", || !leader.shared().is_truncating()).await;
}

/// The source was compacted further than the mirror has copied. If it then loses records, only a
/// new copy has the older ones of their keys. A new leader of the mirror must know that, too.
#[tokio::test]
async fn a_new_leader_of_a_mirror_knows_how_far_the_source_was_compacted() {
    for (epoch, is_kept) in [(0, true), (1, false)] {
        let mut nodes = TestNodes::start(2, "log.cleanup.policy=compact").await;
        let id = create_mirrored(&mut nodes).await;
        let first = nodes.node(1).partitions.get(&id).unwrap();
        begin_mirroring(&first, LeaderEpoch(0)).await;
        let source = SourceBounds { high_watermark: Offset(50), ..SOURCE };
        let batches = from_the_source(0, [0, 5, 10]);
        first
            .mirror_append(LeaderEpoch(0), Offset::ZERO, batches, source, WAIT_TIMEOUT)
            .await
            .unwrap();
        nodes.wait_for(2, id).await;
        let second = nodes.node(2).partitions.get(&id).unwrap();
        let view = second.shared().view().unwrap();
        eventually("the follower has all", || view.log_end() == Offset(11)).await;

        elect(&mut nodes, id, 2, 2).await;
        begin_mirroring(&second, LeaderEpoch(1)).await;
        let source = SourceBounds { leader_epoch: LeaderEpoch(epoch), ..source };
        let batches = from_the_source(epoch, [20]);
        let appended =
            second.mirror_append(LeaderEpoch(1), Offset(11), batches, source, WAIT_TIMEOUT).await;
        assert_eq!(appended.is_ok(), is_kept, "{appended:?}");
        // An outdated log stays as it is until it has a successor.
        assert_eq!(view.log_end(), Offset(if is_kept { 21 } else { 11 }));
    }
}

/// The operator fails over while consumer groups are prepared for a truncation: clients may write
/// soon, and what they wrote before stays.
#[tokio::test]
async fn a_stop_keeps_what_a_start_had_not_truncated_yet() {
    for stops in [false, true] {
        let mut nodes = TestNodes::start(1, "").await;
        let topic_id = nodes.create("t", 1, &[1, 2]);
        nodes.wait_for(1, at(topic_id, 0)).await;
        for offset in 0..5 {
            assert_eq!(nodes.produce(1, at(topic_id, 0), 1, WAIT_TIMEOUT).await, Ok(offset));
        }
        mirror(&mut nodes, topic_id);
        let leader = nodes.node(1).partitions.get(&at(topic_id, 0)).unwrap();
        let view = leader.shared().view().unwrap();
        let leader_epoch = LeaderEpoch(0);
        let append =
            || leader.mirror_append(leader_epoch, Offset(5), Bytes::new(), SOURCE, WAIT_TIMEOUT);
        while append().await.unwrap_err().code() == ErrorCode::NotLeaderOrFollower {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // Nothing is awaited from here on, so that no other reply comes between these.
        let shared = CommonPrefix::proven(Offset(2));
        let row = StoredState {
            state: MirroringState::Preparing,
            leader_epoch,
            transition: 1,
            ..StoredState::unknown()
        };
        let record = ControllerRecord {
            mirrored_before: true,
            nothing_mirrored: false,
            stop_leader_epoch: LeaderEpoch::NONE,
            is_same_source: true,
            is_known_copy: false,
            is_expendable: false,
            backfilled: None,
            stopped: false,
            last_mirror_epoch: LeaderEpoch::NONE,
            last_mirrored_offset: Offset::NONE,
            keeps_local_records: false,
        };
        let source = SourceFacts {
            leader_epoch,
            last_mirror_epoch: leader_epoch,
            last_stop: None,
            mirroring_from_us: None,
            has_copied_topic: false,
            is_same_topic: true,
        };
        let stop = LeadershipEvent::ControllerChanged { desired: DesiredState::Stopped, record };
        let events: [MirrorEvent; 5] = [
            StoreEvent::Read(Some(row)).into(),
            LogEvent::Facts(mirror::own_log::facts(&view)).into(),
            SourceEvent::Facts(source).into(),
            SourceEvent::Compared(shared).into(),
            stop.into(),
        ];
        for event in events.into_iter().take(if stops { 5 } else { 4 }) {
            leader.mirror(MirrorInput::Event { leader_epoch, event });
        }
        permit_truncation(&mut nodes, at(topic_id, 0)).await;
        if stops {
            assert_eq!(view.log_end(), Offset(5));
        } else {
            eventually("the log is truncated", || view.log_end() == Offset(2)).await;
        }
    }
}

/// The report of a partition's actor; `None` while it runs no mirror state machine.
async fn report_of(leader: &PartitionHandle) -> Option<mirror::MirrorReport> {
    let (sender, report) = oneshot::channel();
    leader.mirror(MirrorInput::Describe(RpcReplyPort::from(sender)));
    report.await.ok()
}

/// In a large failover, each message to a partition is multiplied by thousands.
#[tokio::test]
async fn stop_of_a_committed_log_needs_no_messages_from_the_partition_to_itself() {
    let mut nodes = TestNodes::start(1, "").await;
    // A stop would wait for a follower to say where its log ends.
    let id = at(nodes.create("t", 1, &[1]), 0);
    mirror(&mut nodes, id.topic_id);
    nodes.wait_for(1, id).await;

    let leader = nodes.node(1).partitions.get(&id).unwrap();
    while report_of(&leader).await.is_none() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let leader_epoch = LeaderEpoch(0);
    let row = StoredState {
        state: MirroringState::Stopping,
        previous: MirroringState::Mirroring,
        leader_epoch,
        transition: 1,
        ..StoredState::unknown()
    };
    // Nothing is awaited between these, so a message to itself would arrive after all of them.
    let events: [MirrorEvent; 5] = [
        StoreEvent::Read(Some(row)).into(),
        StopEvent::FetchingStopped.into(),
        StoreEvent::Written { transition: 2 }.into(),
        StopEvent::ResetAppended.into(),
        StoreEvent::Written { transition: 3 }.into(),
    ];
    for event in events {
        leader.mirror(MirrorInput::Event { leader_epoch, event });
    }
    let row = report_of(&leader).await.unwrap().row.unwrap();
    assert_eq!((row.state, row.transition), (MirroringState::Stopped, 3));
    assert!(!leader.shared().has_publication(), "the stop is not recorded");
}

/// The truncation empties the log. If the replica led meanwhile, everything would be lost.
#[tokio::test]
async fn a_follower_does_not_lead_while_its_log_is_being_emptied() {
    let mut nodes = TestNodes::start(1, "log.cleanup.policy=compact").await;
    let id = at(nodes.create("t", 1, &[1, 2]), 0);
    nodes.wait_for(1, id).await;
    elect(&mut nodes, id, 2, 1).await;
    let follower = nodes.node(1).partitions.get(&id).unwrap();
    let view = follower.shared().view().unwrap();
    let fetched = |offset: i64, end: i64, newer_epochs| ReplicaAppend {
        fetched_from: view.log_end(),
        leader_epoch: LeaderEpoch(1),
        batches: from_the_source(0, offset..end),
        high_watermark: Offset(end),
        log_start: Offset::ZERO,
        newer_epochs,
        compacted: vec![CompactionReach::in_this_cluster(Offset(50), LeaderEpoch(0))],
    };
    follower.replica_append(fetched(5, 10, Vec::new()), WAIT_TIMEOUT).await.unwrap();

    // The log's writer is busy.
    let (release, held) = std::sync::mpsc::channel::<()>();
    let log_dir = nodes.node(1).host.log_dir().unwrap();
    let busy = Box::new(move |_| {
        let _ = held.recv();
    });
    log_dir.tick(TimestampMs(0), storage::CleanupConfig::default(), busy);
    let newer = EpochStart { epoch: LeaderEpoch(1), start: Offset(20) };
    let outdated = ReplicaAppend { compacted: Vec::new(), ..fetched(0, 0, vec![newer]) };
    let emptying = tokio::spawn({
        let follower = follower.clone();
        async move { follower.replica_append(outdated, WAIT_TIMEOUT).await }
    });
    tokio::time::sleep(Duration::from_millis(50)).await;
    let mut change = PartitionChange::new(id.topic_id, id.partition);
    change.leader = Some(Some(NodeId(1)));
    nodes.agree(&[MetadataRecord::PartitionChange(change)]);
    tokio::time::sleep(Duration::from_millis(50)).await;
    let leads = || view.serving().role == storage::ServingRole::Leader;
    assert!(!leads() && view.log_end() == Offset(10));
    release.send(()).unwrap();
    assert_eq!(emptying.await.unwrap().unwrap().log_end, Offset(0));
    eventually("it declines", || view.serving().role == storage::ServingRole::Offline).await;
    assert_eq!(view.loss().unwrap().log_end, Offset(10));
}

fn without_epoch(start: Offset) -> EpochStart {
    EpochStart { epoch: LeaderEpoch::NONE, start }
}
