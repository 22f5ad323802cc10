//! Tests of one fetcher whose source, partition and mirror are the test: it delivers the responses
//! and receives what the fetcher sends.

use ::mirror::fetching::Continuation;
use ::mirror::{FetchEvent, SourceEvent};
use ::net::ClientOptions;
use protocol::batch::BatchBuilder;
use protocol::ids::{MirrorIncarnation, Offset, PartitionIndex, TopicId, TopicName};
use protocol::messages::FetchResponse;
use protocol::messages::fetch_response::{
    FetchableTopicResponse, LeaderIdAndEpoch, PartitionData,
};
use raft::MirrorName;
use storage::{CompactionReach, Lease};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::*;
use crate::mirrors::fake_source::{self, BROKER};
use crate::partition::mirror::MirrorInput;
use crate::partition::standby::message::PartitionStandbyMsg;
use crate::partition::{PartitionHandle, PartitionMsg, PartitionShared};
use crate::runtime::tasks::TaskScope;
use crate::supervision::registry::ActorRegistry;
use crate::test_nodes::{TestNodes, WAIT_TIMEOUT, record, stored};

/// The fetcher's state, which handles the results of its tasks only while a test waits.
struct Running {
    state: MirrorFetcherState,
    mailbox: mpsc::UnboundedReceiver<MirrorFetcherMsg>,
    _tasks: TaskScope,
}

impl Running {
    async fn until<T>(&mut self, awaited: impl Future<Output = T>) -> T {
        let mut awaited = std::pin::pin!(tokio::time::timeout(WAIT_TIMEOUT, awaited));
        loop {
            tokio::select! {
                biased;
                result = &mut awaited => return result.unwrap(),
                Some(message) = self.mailbox.recv() => self.state.on_message(message),
            }
        }
    }
}

struct Fetcher {
    running: Running,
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
        let (actor, mailbox) = record().await;
        let (tasks, scope) = Tasks::new(&actor);
        let state = MirrorFetcherState::start(actor, tasks, args).await.unwrap();
        let running = Running { state, mailbox, _tasks: scope };
        let mut fetcher = Fetcher { running, partition, rate, appends, reports, _nodes: nodes };
        fetcher.assign();
        fetcher
    }

    fn send(&mut self, message: MirrorFetcherMsg) {
        self.running.state.on_message(message);
    }

    async fn message(&mut self) -> PartitionMsg {
        self.running.until(self.appends.recv()).await.unwrap()
    }

    async fn report(&mut self) -> FetcherReport {
        self.running.until(self.reports.recv()).await.unwrap()
    }

    fn assign(&mut self) {
        let partition = self.partition.clone();
        let leader_epoch = LeaderEpoch(5);
        let source_epoch = LeaderEpoch(2);
        let assignment = Assignment { partition, leader_epoch, source_epoch };
        self.send(MirrorFetcherMsg::Assign(assignment));
    }

    /// Waits for an event for the partition.
    async fn event(&mut self, expected: FetchEvent) {
        loop {
            let message = self.message().await;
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

    /// Ends the query or the timer that the partition waits for.
    fn answer(&mut self, answer: Answer) {
        let id = self.partition.id();
        let ticket = self.running.state.engine.partition(id).unwrap().ticket();
        self.send(MirrorFetcherMsg::Answered(id, ticket, answer));
    }

    fn compared(&mut self, outdated: bool) {
        self.answer(Answer::Compared(if outdated {
            Continuation::Impossible(FetchEvent::Outdated)
        } else {
            Continuation::Possible { forgotten_epoch: LeaderEpoch::NONE }
        }));
    }

    fn begin_release(&mut self) -> oneshot::Receiver<()> {
        let (reply, released) = oneshot::channel();
        self.send(MirrorFetcherMsg::Release(self.partition.id(), reply.into()));
        released
    }

    /// Releases the partition, which must not take long.
    async fn release(&mut self) {
        let released = self.begin_release();
        self.running.until(released).await.unwrap();
    }

    /// Ends the last request.
    fn finish(&mut self, outcome: Result<SourceResponse, CallError>) {
        let ticket = self.running.state.ticket;
        self.send(MirrorFetcherMsg::Responded { ticket, outcome });
    }

    /// Loses the last request, and ends the pause before the next.
    fn lose_request(&mut self) {
        self.finish(Err(CallError::Link("reset".to_owned())));
        self.send(MirrorFetcherMsg::BackoffTimeout(self.running.state.ticket));
    }

    fn respond(&mut self, data: PartitionData) {
        self.respond_with(data, 0);
    }

    fn respond_with(&mut self, data: PartitionData, throttle_time_ms: i32) {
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
        self.finish(Ok(SourceResponse { body: response, by_id: true, ..Default::default() }));
    }

    /// Waits for an append: the first offset, and how to complete it.
    async fn append(&mut self) -> (Offset, RpcReplyPort<Result<FollowerPosition, Error>>) {
        loop {
            if let PartitionMsg::MirrorAppend { batches, reply, .. } = self.message().await {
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
    fetcher.respond(records(0, 3));
    let (first, reply) = fetcher.append().await;
    fetcher.respond(records(3, 2));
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
    fetcher.respond(records(0, 3));
    fetcher.respond(records(0, 4));
    let (_, reply) = fetcher.append().await;
    reply.send(appended(4)).unwrap();
    fetcher.respond(records(4, 1));
    assert_eq!(fetcher.append().await.0, Offset(4));
}

#[tokio::test]
async fn a_leader_that_moved_is_reported_to_the_mirror() {
    let mut fetcher = Fetcher::start().await;
    let current_leader = LeaderIdAndEpoch { leader_id: 8, leader_epoch: 3 };
    let error_code = ErrorCode::NotLeaderOrFollower.code();
    let moved = PartitionData { error_code, current_leader, ..PartitionData::default() };
    fetcher.respond(moved);
    let report = fetcher.report().await;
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
        fetcher.respond(PartitionData { error_code: code.code(), ..Default::default() });
        let report = fetcher.report().await;
        assert!(matches!(report, FetcherReport::FetchFailed), "{report:?}");

        fetcher.answer(Answer::PauseOver);
        fetcher.respond(records(0, 3));
        assert_eq!(fetcher.append().await.0, Offset(0));
    }
}

#[tokio::test]
async fn records_fetched_by_name_are_refused_if_the_topic_has_another_id_by_then() {
    let mut fetcher = Fetcher::start().await;
    let respond = |fetcher: &mut Fetcher, present_id| {
        let topic = "t".to_owned();
        let topic_ids = Some([(topic.clone(), present_id)].into());
        let partitions = vec![records(0, 3)];
        let responses = vec![FetchableTopicResponse { topic, partitions, ..Default::default() }];
        let body = FetchResponse { responses, ..FetchResponse::default() };
        let outcome = Ok(SourceResponse { body, topic_ids, ..Default::default() });
        fetcher.finish(outcome);
    };

    respond(&mut fetcher, TopicId(Uuid::from_u128(10)));
    assert!(matches!(fetcher.report().await, FetcherReport::Moved { .. }));
    assert!(fetcher.appends.try_recv().is_err());

    fetcher.assign();
    let source_id = fetcher.partition.source_id;
    respond(&mut fetcher, source_id);
    assert_eq!(fetcher.append().await.0, Offset(0));
}

#[tokio::test]
async fn release_waits_for_the_append_in_flight() {
    let mut fetcher = Fetcher::start().await;
    fetcher.respond(records(0, 3));
    let (_, reply) = fetcher.append().await;
    let mut released = fetcher.begin_release();
    assert!(released.try_recv().is_err());
    reply.send(appended(3)).unwrap();
    fetcher.running.until(released).await.unwrap();
}

#[tokio::test]
async fn a_refused_login_fails_the_partitions_until_they_are_assigned_again() {
    let mut fetcher = Fetcher::start().await;
    let error = SourceError::NotAuthenticated { reason: "no such user".to_owned() };
    let outcome = Err(CallError::Source(error.clone()));
    fetcher.finish(outcome);
    let message = fetcher.message().await;
    let PartitionMsg::Mirror(MirrorInput::Event { event, .. }) = message else {
        panic!("another message: {message:?}");
    };
    assert_eq!(event, SourceEvent::Failed(error).into());
    fetcher.assign();
    fetcher.respond(records(0, 3));
    assert_eq!(fetcher.append().await.0, Offset(0));
}

#[tokio::test]
async fn no_request_is_sent_while_the_source_throttles() {
    let mut fetcher = Fetcher::start().await;
    fetcher.respond_with(records(0, 3), i32::MAX);
    fetcher.append().await.1.send(appended(3)).unwrap();
    assert_eq!(fetcher.running.state.requests, 1);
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
    let report = fetcher.report().await;
    assert!(matches!(report, FetcherReport::LinkFailed(..)));
}

/// A new leader of the source may have replaced what is still missing here, and even if it has
/// written nothing since, this copy may lack older records.
#[tokio::test]
async fn compaction_history_is_checked_with_each_new_leader_before_copying() {
    let mut fetcher = Fetcher::start_with(false, Some(5)).await;
    fetcher.compared(false);
    fetcher.respond(records(6, 1));
    let (first, reply) = fetcher.append().await;
    assert_eq!(first, Offset(6));
    reply.send(appended(7)).unwrap();
    let current_leader = LeaderIdAndEpoch { leader_id: BROKER, leader_epoch: 3 };
    let error_code = ErrorCode::FencedLeaderEpoch.code();
    let refused = PartitionData { error_code, current_leader, ..PartitionData::default() };
    fetcher.respond(refused);
    fetcher.event(FetchEvent::EpochSeen { epoch: LeaderEpoch(3) }).await;
    fetcher.compared(true);
    fetcher.event(FetchEvent::Outdated).await;
}

#[tokio::test]
async fn unresponsive_broker_is_reported_again_for_the_next_partition() {
    let mut fetcher = Fetcher::start().await;
    fetcher.finish(Err(CallError::Link("no response".to_owned())));
    fetcher.release().await;
    fetcher.assign();
    for _ in 0..2 {
        let report = fetcher.report().await;
        assert!(matches!(report, FetcherReport::LinkFailed(..)));
    }
}

#[tokio::test]
async fn logs_are_compared_again_after_a_lost_connection() {
    let mut fetcher = Fetcher::start_with(false, Some(5)).await;
    fetcher.compared(false);
    fetcher.lose_request();
    fetcher.respond(records(6, 1));
    fetcher.compared(true);
    // Fails if the record was appended first.
    fetcher.event(FetchEvent::Outdated).await;
}

#[tokio::test]
async fn logs_are_compared_again_if_neither_session_nor_connection_continues() {
    let mut fetcher = Fetcher::start_with(false, Some(5)).await;
    fetcher.compared(false);
    // Without a session. The test has not yielded, so no connection is open either.
    fetcher.finish(Ok(SourceResponse::default()));
    while !fetcher.running.state.link.was_interrupted {
        let next = tokio::time::timeout(WAIT_TIMEOUT, fetcher.running.mailbox.recv());
        let message = next.await.unwrap().unwrap();
        fetcher.send(message);
    }

    fetcher.respond(records(6, 1));
    fetcher.compared(true);
    // Fails if the record was appended first.
    fetcher.event(FetchEvent::Outdated).await;
}

/// Loses the request after `idle_responses` that followed a record, and finds its session again.
async fn resume_session_after(idle_responses: u64) -> Fetcher {
    let mut fetcher = Fetcher::start_with(false, Some(5)).await;
    fetcher.compared(false);
    fetcher.respond(records(6, 1));
    fetcher.append().await.1.send(appended(7)).unwrap();
    fetcher.event(FetchEvent::Succeeded).await;
    (0..idle_responses).for_each(|_| fetcher.respond(PartitionData::default()));
    fetcher.lose_request();
    let outcome = Ok(SourceResponse { has_session_survived: true, ..Default::default() });
    fetcher.finish(outcome);
    fetcher.respond(records(7, 1));
    fetcher
}

#[tokio::test]
async fn surviving_session_spares_the_comparison_except_for_the_last_response() {
    assert_eq!(resume_session_after(1).await.append().await.0, Offset(7));
    let mut fetcher = resume_session_after(0).await;
    fetcher.compared(true);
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
    fetcher.respond(PartitionData { records, ..PartitionData::default() });
    for (from, expected, end) in [(0, 0..2, 6), (6, 2..3, 10), (10, 3..4, 13)] {
        let message = fetcher.message().await;
        let PartitionMsg::MirrorAppend { fetched_from, batches: step, reply, .. } = message else {
            panic!("another message: {message:?}");
        };
        assert!(fetched_from == Offset(from) && step == batches[expected].concat(), "at {from}");
        reply.send(appended(end)).unwrap();
    }
    fetcher.event(FetchEvent::Succeeded).await;
}
