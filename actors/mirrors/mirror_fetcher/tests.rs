//! Tests of one fetcher whose source, partition and mirror are the test: it delivers the responses
//! and receives what the fetcher sends.

use ::mirror::{FetchEvent, SourceEvent};
use ::net::ClientOptions;
use protocol::batch::BatchBuilder;
use protocol::ids::{MirrorIncarnation, Offset, PartitionIndex, TopicId, TopicName};
use protocol::messages::FetchResponse;
use protocol::messages::fetch_response::{
    FetchableTopicResponse, LeaderIdAndEpoch, PartitionData,
};
use ractor::Actor;
use raft::MirrorName;
use storage::{CompactionReach, Lease};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::*;
use crate::mirrors::fake_source::{self, BROKER};
use crate::partition::mirror::MirrorInput;
use crate::partition::standby::message::PartitionStandbyMsg;
use crate::partition::{PartitionHandle, PartitionMsg, PartitionShared};
use crate::supervision::registry::ActorRegistry;
use crate::test_nodes::{TestNodes, WAIT_TIMEOUT, record, stored};

async fn next<M>(messages: &mut mpsc::UnboundedReceiver<M>) -> M {
    tokio::time::timeout(WAIT_TIMEOUT, messages.recv()).await.unwrap().unwrap()
}

struct Fetcher {
    actor: ActorRef<MirrorFetcherMsg>,
    partition: SourcePartition,
    rate: Arc<ThrottledRate>,
    appends: mpsc::UnboundedReceiver<PartitionMsg>,
    reports: mpsc::UnboundedReceiver<FetcherReport>,
    _nodes: TestNodes,
}

impl Fetcher {
    /// A fetcher with one partition, whose log is empty.
    async fn start() -> Fetcher {
        Fetcher::start_with(false, None).await
    }

    /// A throttled one has a rate of 0. The log may have a record at `copied`; then compaction at
    /// the source may have read the records below 50.
    async fn start_with(throttled: bool, copied: Option<i64>) -> Fetcher {
        let nodes = TestNodes::start(1, "log.cleanup.policy=compact").await;
        let host = Arc::clone(&nodes.node(1).host);
        let partition = SourcePartition::new(
            TopicName::from("t"),
            TopicId(Uuid::from_u128(9)),
            PartitionIndex(0),
        );
        let topic = partition.topic.clone();
        let none = MirrorIncarnation::NONE;
        let shared = PartitionShared::new(
            topic,
            partition.topic_id,
            partition.partition,
            none,
            Arc::default(),
        );
        let lease = shared.request_lease(&host, &host.image()).unwrap().receive().await.unwrap().0;
        shared.publish_view(&lease, || ());
        if let Some(offset) = copied {
            copy_compacted(&host, &lease, offset).await;
        }
        let (log, appends) = record().await;
        let running = ActorRegistry::default();
        running.insert(partition.id(), PartitionHandle::new(log, Arc::new(shared)));
        let (mirror, reports) = record::<FetcherReport>().await;
        let rate = Arc::new(ThrottledRate::new(0));
        let client = if throttled {
            // It knows no address of the source, so that each request fails at once.
            Client::new(ClientOptions::new(vec!["source:9092".to_owned()], "test", 1))
        } else {
            // The source responds to no fetch: the test does.
            let client = fake_source::start(|_| unreachable!(), |_| None).await;
            client.refresh(WAIT_TIMEOUT).await.unwrap();
            client
        };
        let args = MirrorFetcherArgs {
            running: running.running(),
            node_bytes: Arc::new(SharedBudget::new(1 << 20)),
            rate: Arc::clone(&rate),
            shared: Arc::new(MirrorShared::new(
                MirrorName::from("m"),
                host.clock.clone(),
                host.memory,
            )),
            mirror: mirror.get_derived(),
            client,
            id: FetcherId { broker: BROKER, index: 0, throttled },
            host,
        };
        let (actor, _join) = Actor::spawn(None, MirrorFetcher::default(), args).await.unwrap();
        let fetcher = Fetcher { actor, partition, rate, appends, reports, _nodes: nodes };
        fetcher.assign();
        fetcher
    }

    fn assign(&self) {
        let partition = self.partition.clone();
        let leader_epoch = LeaderEpoch(5);
        let source_epoch = LeaderEpoch(2);
        let assignment = Assignment { partition, leader_epoch, source_epoch };
        self.actor.cast(MirrorFetcherMsg::Assign(assignment)).unwrap();
    }

    /// Waits for an event for the partition.
    async fn event(&mut self, expected: FetchEvent) {
        loop {
            let message = next(&mut self.appends).await;
            if matches!(message, PartitionMsg::Standby(PartitionStandbyMsg::SourceEnd(_))) {
                continue;
            }
            let PartitionMsg::Mirror(MirrorInput::Event { event, .. }) = message else {
                panic!("another message: {message:?}");
            };
            if event == expected.into() {
                return;
            }
        }
    }

    /// Delivers the result of a query about the partition's history.
    fn compared(&self, query: u64, outdated: bool) {
        let partition = self.partition.id();
        let result = Ok(if outdated {
            Continuation::Impossible(FetchEvent::Outdated)
        } else {
            Continuation::Possible { forgotten_epoch: LeaderEpoch::NONE }
        });
        let message = MirrorFetcherMsg::HistoryCompared { partition, query, result };
        self.actor.cast(message).unwrap();
    }

    /// Releases the partition, which must not take long.
    async fn release(&self) {
        let handle = MirrorFetcherHandle::new(self.actor.clone());
        let released = handle.release(self.partition.id()).unwrap();
        tokio::time::timeout(WAIT_TIMEOUT, released).await.unwrap().unwrap();
    }

    /// Delivers the response to a request.
    fn respond(&self, number: u64, data: PartitionData) {
        self.respond_with(number, data, 0);
    }

    fn respond_with(&self, number: u64, data: PartitionData, throttle_time_ms: i32) {
        let topic = FetchableTopicResponse {
            topic_id: self.partition.topic_id.0,
            partitions: vec![data],
            ..FetchableTopicResponse::default()
        };
        let response = FetchResponse {
            session_id: 1,
            responses: vec![topic],
            throttle_time_ms,
            ..FetchResponse::default()
        };
        let outcome = Ok(SourceResponse { body: response, by_id: true, ..Default::default() });
        self.actor.cast(MirrorFetcherMsg::Responded { number, outcome }).unwrap();
    }

    /// Waits for an append: the first offset, and how to complete it.
    async fn append(&mut self) -> (Offset, RpcReplyPort<Result<FollowerPosition, Error>>) {
        loop {
            if let PartitionMsg::MirrorAppend { batches, reply, .. } =
                next(&mut self.appends).await
            {
                let first = protocol::batch::split(batches).next().unwrap().unwrap();
                return (first.header.base_offset, reply);
            }
        }
    }
}

/// Adds a record to a log. Compaction may have read the records below 50 at the source.
async fn copy_compacted(host: &Host, lease: &Lease, offset: i64) {
    let append = storage::LogAppend {
        batches: records(offset, 1).records.unwrap(),
        leader_epoch: LeaderEpoch(5),
        origin: storage::Origin::Mirror,
        log_end: None,
        now: TimestampMs(1),
        compacted: vec![CompactionReach::at_source(Offset(50), LeaderEpoch(2))],
        crc_verified: false,
        reset: None,
        guard: Default::default(),
    };
    let dir = host.log_dir().unwrap();
    stored(|reply| dir.append(lease, append, reply)).await;
}

fn records(offset: i64, count: i64) -> PartitionData {
    let mut batch = BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch(2));
    for _ in 0..count {
        batch.append(TimestampMs(1), None, Some(b"a record"), &[]);
    }
    PartitionData { records: Some(batch.build()), ..PartitionData::default() }
}

fn appended(log_end: i64) -> Result<FollowerPosition, Error> {
    Ok(FollowerPosition { log_end: Offset(log_end), last_epoch: LeaderEpoch(2) })
}

#[tokio::test]
async fn the_next_response_waits_for_the_appends_of_the_last_one() {
    let mut fetcher = Fetcher::start().await;
    fetcher.respond(1, records(0, 3));
    let (first, reply) = fetcher.append().await;
    fetcher.respond(2, records(3, 2));
    fetcher.respond(2, records(3, 2));
    tokio::task::yield_now().await;
    assert_eq!(first, Offset(0));
    assert!(fetcher.appends.try_recv().is_err(), "one append at a time");
    reply.send(appended(3)).unwrap();
    assert_eq!(fetcher.append().await.0, Offset(3));
}

#[tokio::test]
async fn a_response_from_before_an_assignment_is_ignored() {
    let mut fetcher = Fetcher::start().await;
    fetcher.assign();
    fetcher.respond(1, records(0, 3));
    fetcher.respond(2, records(0, 4));
    let (_, reply) = fetcher.append().await;
    reply.send(appended(4)).unwrap();
    fetcher.respond(3, records(4, 1));
    assert_eq!(fetcher.append().await.0, Offset(4));
}

#[tokio::test]
async fn a_leader_that_moved_is_reported_to_the_mirror() {
    let mut fetcher = Fetcher::start().await;
    let current_leader = LeaderIdAndEpoch { leader_id: 8, leader_epoch: 3 };
    let error_code = ErrorCode::NotLeaderOrFollower.code();
    let moved = PartitionData { error_code, current_leader, ..PartitionData::default() };
    fetcher.respond(1, moved);
    let report = next(&mut fetcher.reports).await;
    let FetcherReport::Moved { partition, leader, .. } = report else {
        panic!("another report: {report:?}");
    };
    assert_eq!(partition, fetcher.partition.id());
    assert_eq!(leader.unwrap().broker, Some(8));
}

#[tokio::test]
async fn error_that_may_pass_is_retried_while_the_mirror_checks_the_leader() {
    for code in [ErrorCode::UnknownServerError, ErrorCode::KafkaStorageError] {
        let mut fetcher = Fetcher::start().await;
        fetcher.respond(1, PartitionData { error_code: code.code(), ..Default::default() });
        let report = next(&mut fetcher.reports).await;
        assert!(matches!(report, FetcherReport::FetchFailed), "{report:?}");

        let pause_over = MirrorFetcherMsg::PartitionTimeout(fetcher.partition.id(), 1);
        fetcher.actor.cast(pause_over).unwrap();
        fetcher.respond(2, records(0, 3));
        assert_eq!(fetcher.append().await.0, Offset(0));
    }
}

#[tokio::test]
async fn records_fetched_by_name_are_refused_if_the_topic_has_another_id_by_then() {
    let mut fetcher = Fetcher::start().await;
    let respond = |fetcher: &Fetcher, number, present_id| {
        let topic = "t".to_owned();
        let topic_ids = Some([(topic.clone(), present_id)].into());
        let partitions = vec![records(0, 3)];
        let responses = vec![FetchableTopicResponse { topic, partitions, ..Default::default() }];
        let body = FetchResponse { responses, ..FetchResponse::default() };
        let outcome = Ok(SourceResponse { body, topic_ids, ..Default::default() });
        fetcher.actor.cast(MirrorFetcherMsg::Responded { number, outcome }).unwrap();
    };

    respond(&fetcher, 1, TopicId(Uuid::from_u128(10)));
    assert!(matches!(next(&mut fetcher.reports).await, FetcherReport::Moved { .. }));
    assert!(fetcher.appends.try_recv().is_err());

    fetcher.assign();
    respond(&fetcher, 2, fetcher.partition.source_id);
    assert_eq!(fetcher.append().await.0, Offset(0));
}

#[tokio::test]
async fn release_waits_for_the_append_in_flight() {
    let mut fetcher = Fetcher::start().await;
    fetcher.respond(1, records(0, 3));
    let (_, reply) = fetcher.append().await;
    let handle = MirrorFetcherHandle::new(fetcher.actor.clone());
    let mut released = handle.release(fetcher.partition.id()).unwrap();
    tokio::task::yield_now().await;
    assert!(released.try_recv().is_err());
    reply.send(appended(3)).unwrap();
    tokio::time::timeout(WAIT_TIMEOUT, released).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_refused_login_fails_the_partitions_until_they_are_assigned_again() {
    let mut fetcher = Fetcher::start().await;
    let error = SourceError::NotAuthenticated { reason: "no such user".to_owned() };
    let outcome = Err(CallError::Source(error.clone()));
    fetcher.actor.cast(MirrorFetcherMsg::Responded { number: 1, outcome }).unwrap();
    let message = next(&mut fetcher.appends).await;
    let PartitionMsg::Mirror(MirrorInput::Event { event, .. }) = message else {
        panic!("another message: {message:?}");
    };
    assert_eq!(event, SourceEvent::Failed(error).into());
    fetcher.assign();
    fetcher.respond(2, records(0, 3));
    assert_eq!(fetcher.append().await.0, Offset(0));
}

#[tokio::test]
async fn no_request_is_sent_while_the_source_throttles() {
    let mut fetcher = Fetcher::start().await;
    fetcher.respond_with(1, records(0, 3), i32::MAX);
    fetcher.append().await.1.send(appended(3)).unwrap();
    // There is no second request. If there were, its append would delay the release.
    fetcher.respond(2, records(3, 1));
    fetcher.release().await;
}

#[tokio::test]
async fn throttle_delays_fetches_but_not_a_release() {
    let mut fetcher = Fetcher::start_with(true, None).await;
    fetcher.release().await;
    fetcher.assign();
    fetcher.release().await;
    assert!(fetcher.reports.try_recv().is_err(), "nothing was sent");
    fetcher.assign();
    fetcher.rate.set(1);
    // The client knows no address of the source, so a request fails as soon as it is sent.
    let report = next(&mut fetcher.reports).await;
    assert!(matches!(report, FetcherReport::LinkFailed(..)));
}

/// A new leader of the source may have replaced what is still missing here, and even if it has
/// written nothing since, this copy may lack older records.
#[tokio::test]
async fn compaction_history_is_checked_with_each_new_leader_before_copying() {
    let mut fetcher = Fetcher::start_with(false, Some(5)).await;
    fetcher.compared(1, false);
    fetcher.respond(1, records(6, 1));
    let (first, reply) = fetcher.append().await;
    assert_eq!(first, Offset(6));
    reply.send(appended(7)).unwrap();
    let current_leader = LeaderIdAndEpoch { leader_id: BROKER, leader_epoch: 3 };
    let error_code = ErrorCode::FencedLeaderEpoch.code();
    let refused = PartitionData { error_code, current_leader, ..PartitionData::default() };
    fetcher.respond(2, refused);
    fetcher.event(FetchEvent::EpochSeen { epoch: LeaderEpoch(3) }).await;
    // The earlier leader's response arrives late.
    fetcher.compared(1, false);
    fetcher.compared(2, true);
    fetcher.event(FetchEvent::Outdated).await;
}

#[tokio::test]
async fn unresponsive_broker_is_reported_again_for_the_next_partition() {
    let mut fetcher = Fetcher::start().await;
    let failed = || Err(CallError::Link("no response".to_owned()));
    fetcher.actor.cast(MirrorFetcherMsg::Responded { number: 1, outcome: failed() }).unwrap();
    fetcher.release().await;
    fetcher.assign();
    for _ in 0..2 {
        let report = next(&mut fetcher.reports).await;
        assert!(matches!(report, FetcherReport::LinkFailed(..)));
    }
}

#[tokio::test]
async fn logs_are_compared_again_after_a_lost_connection() {
    let mut fetcher = Fetcher::start_with(false, Some(5)).await;
    fetcher.compared(1, false);
    let outcome = Err(CallError::Link("reset".to_owned()));
    fetcher.actor.cast(MirrorFetcherMsg::Responded { number: 1, outcome }).unwrap();
    fetcher.actor.cast(MirrorFetcherMsg::BackoffTimeout(1)).unwrap();
    fetcher.respond(2, records(6, 1));
    fetcher.compared(2, true);
    // Fails if the record was appended first.
    fetcher.event(FetchEvent::Outdated).await;
}

/// Loses the request after `idle_responses` that followed a record, and finds its session again.
async fn resume_session_after(idle_responses: u64) -> Fetcher {
    let mut fetcher = Fetcher::start_with(false, Some(5)).await;
    fetcher.compared(1, false);
    fetcher.respond(1, records(6, 1));
    fetcher.append().await.1.send(appended(7)).unwrap();
    fetcher.event(FetchEvent::Succeeded).await;
    let lost = 2 + idle_responses;
    (2..lost).for_each(|number| fetcher.respond(number, PartitionData::default()));
    let outcome = Err(CallError::Link("reset".to_owned()));
    fetcher.actor.cast(MirrorFetcherMsg::Responded { number: lost, outcome }).unwrap();
    fetcher.actor.cast(MirrorFetcherMsg::BackoffTimeout(lost)).unwrap();
    let outcome = Ok(SourceResponse { has_session_survived: true, ..Default::default() });
    fetcher.actor.cast(MirrorFetcherMsg::Responded { number: lost + 1, outcome }).unwrap();
    fetcher.respond(lost + 2, records(7, 1));
    fetcher
}

#[tokio::test]
async fn surviving_session_spares_the_comparison_except_for_the_last_response() {
    assert_eq!(resume_session_after(1).await.append().await.0, Offset(7));
    let mut fetcher = resume_session_after(0).await;
    fetcher.compared(2, true);
    // Fails if the record was appended first.
    fetcher.event(FetchEvent::Outdated).await;
}

#[tokio::test]
async fn large_response_is_appended_in_steps_that_keep_the_gaps_of_compaction() {
    let mut fetcher = Fetcher::start().await;
    let batches = [(0, 400_000), (5, 400_000), (9, 2_000_000), (12, 1)].map(|(offset, size)| {
        let batch = BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch(2));
        batch.record(TimestampMs(1), None, Some(&vec![0; size])).build()
    });
    let records = Some(batches.concat().into());
    fetcher.respond(1, PartitionData { records, ..PartitionData::default() });
    for (from, expected, end) in [(0, 0..2, 6), (6, 2..3, 10), (10, 3..4, 13)] {
        let message = next(&mut fetcher.appends).await;
        let PartitionMsg::MirrorAppend { fetched_from, batches: step, reply, .. } = message else {
            panic!("another message: {message:?}");
        };
        assert!(fetched_from == Offset(from) && step == batches[expected].concat(), "at {from}");
        reply.send(appended(end)).unwrap();
    }
    fetcher.event(FetchEvent::Succeeded).await;
}
