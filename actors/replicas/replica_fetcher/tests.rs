//! Tests of one fetcher against a leader whose responses the test writes.

use futures_util::future::BoxFuture;
use protocol::batch::{BatchBuilder, prefix_checksum};
use protocol::ids::TimestampMs;
use protocol::messages::FetchResponse;
use protocol::messages::fetch_response::{
    CompactionReach, EpochEndOffset, EpochStart, FetchableTopicResponse, PartitionData,
};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::host::peers::PeerService;
use crate::runtime::runtimes::RuntimeHandles;
use crate::test_nodes::{TestNodes, WAIT_TIMEOUT, at, eventually, mirrored};

/// The session that the leader opens.
const SESSION: i32 = 5;

struct Leader {
    runtimes: RuntimeHandles,
    stopped: CancellationToken,
    fetches: mpsc::UnboundedSender<(FetchRequest, oneshot::Sender<FetchResponse>)>,
}

impl PeerService for Leader {
    fn runtimes(&self) -> &RuntimeHandles {
        &self.runtimes
    }

    fn stopped(&self) -> &CancellationToken {
        &self.stopped
    }

    fn serve(
        self: Arc<Self>,
        _from: NodeId,
        request: Request,
        superseded: CancellationToken,
    ) -> BoxFuture<'static, Option<Response>> {
        Box::pin(async move {
            let Request::Fetch(request) = request else { return None };
            if request.session_epoch == -1 && request.topics.is_empty() {
                return Some(FetchResponse::default().into());
            }
            let (sender, response) = oneshot::channel();
            self.fetches.send((request, sender)).ok()?;
            tokio::select! {
                response = response => response.ok().map(Response::from),
                () = superseded.cancelled() => Some(nothing().into()),
            }
        })
    }

    /// Closes the stream, so that the follower keeps fetching.
    fn serve_stream(self: Arc<Self>, _: NodeId, _: net::BoxedStream) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

fn nothing() -> FetchResponse {
    FetchResponse { session_id: SESSION, ..FetchResponse::default() }
}

/// A response with one partition.
fn with(id: TopicIdPartition, data: PartitionData) -> FetchResponse {
    let prefix_checksum = prefix_checksum(data.records.as_slice());
    let data = PartitionData { partition_index: id.partition.0, prefix_checksum, ..data };
    let topic = FetchableTopicResponse {
        topic_id: id.topic_id.0,
        partitions: vec![data],
        ..FetchableTopicResponse::default()
    };
    FetchResponse { responses: vec![topic], ..nothing() }
}

/// Records that the leader has from `offset` on.
fn records(offset: i64, count: i64) -> PartitionData {
    batch_of(b"a record", offset, count, 0)
}

/// Records that differ from those.
fn other_records(offset: i64, count: i64, epoch: i32) -> PartitionData {
    batch_of(b"another record", offset, count, epoch)
}

fn batch_of(value: &[u8], offset: i64, count: i64, epoch: i32) -> PartitionData {
    let mut batch =
        BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch(epoch));
    for _ in 0..count {
        batch.append(TimestampMs(1), None, Some(value), &[]);
    }
    PartitionData { records: Some(batch.build()), ..PartitionData::default() }
}

/// Node 1 with partitions that node 2 leads.
struct Follower {
    nodes: TestNodes,
    _leader: Arc<Leader>,
    fetches: mpsc::UnboundedReceiver<(FetchRequest, oneshot::Sender<FetchResponse>)>,
}

impl Follower {
    async fn start() -> Follower {
        let (sender, fetches) = mpsc::unbounded_channel();
        let leader = Arc::new(Leader {
            runtimes: RuntimeHandles::shared_current(),
            stopped: CancellationToken::new(),
            fetches: sender,
        });
        let nodes = TestNodes::start(1, "log.cleanup.policy=compact").await;
        nodes.stand_in(2, &leader);
        Follower { nodes, _leader: leader, fetches }
    }

    async fn next_fetch(&mut self) -> (FetchRequest, oneshot::Sender<FetchResponse>) {
        tokio::time::timeout(WAIT_TIMEOUT, self.fetches.recv()).await.unwrap().unwrap()
    }

    /// Serves the next fetch. Returns its session epoch and the partitions it added, with
    /// offsets, including those from fetches abandoned for it.
    async fn respond(&mut self, response: FetchResponse) -> (i32, Vec<(i32, i64)>) {
        let mut added = Vec::new();
        loop {
            let (request, sender) = self.next_fetch().await;
            let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
            added.extend(partitions.map(|one| (one.partition, one.fetch_offset)));
            if sender.send(response.clone()).is_ok() {
                return (request.session_epoch, added);
            }
        }
    }
}

#[tokio::test]
async fn a_follower_continues_where_its_log_ends() {
    let mut follower = Follower::start().await;
    let id = at(follower.nodes.create("t", 1, &[2, 1]), 0);
    assert_eq!(follower.respond(with(id, records(0, 3))).await, (0, vec![(0, 0)]));
    assert_eq!(follower.respond(with(id, records(3, 1))).await, (1, vec![(0, 3)]));
    assert_eq!(follower.respond(nothing()).await, (2, vec![(0, 4)]));
    assert_eq!(follower.respond(nothing()).await, (3, vec![]), "the leader knows the position");
    let view = follower.nodes.node(1).partitions.get(&id).unwrap().shared().view().unwrap();
    assert_eq!(view.log_end(), Offset(4));
}

#[tokio::test]
async fn a_session_that_the_leader_forgot_starts_over_with_every_partition() {
    let mut follower = Follower::start().await;
    let id = at(follower.nodes.create("t", 1, &[2, 1]), 0);
    follower.respond(with(id, records(0, 2))).await;
    follower.respond(nothing()).await;
    let error_code = ErrorCode::FetchSessionIdNotFound.code();
    let forgotten = FetchResponse { error_code, ..FetchResponse::default() };
    assert_eq!(follower.respond(forgotten).await, (2, vec![]));
    assert_eq!(follower.respond(nothing()).await, (0, vec![(0, 2)]));
}

#[tokio::test]
async fn a_log_with_other_records_in_the_same_epoch_is_copied_again() {
    let mut follower = Follower::start().await;
    let id = at(follower.nodes.create("t", 1, &[2, 1]), 0);
    follower.respond(with(id, records(0, 3))).await;
    // In a new session, the leader may send the last records once more, to compare them.
    let error_code = ErrorCode::FetchSessionIdNotFound.code();
    let forgotten = FetchResponse { error_code, ..FetchResponse::default() };
    follower.respond(forgotten.clone()).await;
    let both = [records(0, 3), records(3, 1)].map(|part| part.records.unwrap()).concat();
    let same =
        PartitionData { records: Some(both.into()), is_comparison: true, ..Default::default() };
    assert_eq!(follower.respond(with(id, same)).await, (0, vec![(0, 3)]));
    assert_eq!(follower.respond(forgotten).await, (1, vec![(0, 4)]));
    let other = PartitionData { is_comparison: true, ..other_records(2, 1, 0) };
    assert_eq!(follower.respond(with(id, other)).await, (0, vec![(0, 4)]));
    assert_eq!(follower.respond(nothing()).await, (1, vec![(0, 0)]), "where the epoch begins");
}

/// A follower that knows its six records to be committed.
async fn with_committed_records() -> (Follower, TopicIdPartition, Arc<storage::ReadView>) {
    let mut follower = Follower::start().await;
    let id = at(follower.nodes.create("t", 1, &[2, 1]), 0);
    follower.respond(with(id, PartitionData { high_watermark: 6, ..records(0, 6) })).await;
    let view = follower.nodes.node(1).partitions.get(&id).unwrap().shared().view().unwrap();
    (follower, id, view)
}

#[tokio::test]
async fn batch_that_does_not_fit_drops_nothing_and_has_the_leader_reported() {
    for (offset, count, epoch) in [(4, 5, 0), (2, 1, 0), (6, 1, 4)] {
        let (mut follower, id, view) = with_committed_records().await;
        let damaged = PartitionData { high_watermark: 6, ..other_records(offset, count, epoch) };
        follower.respond(with(id, damaged)).await;
        if offset < 6 {
            assert_eq!(follower.respond(with(id, records(0, 6))).await, (-1, vec![(0, 0)]));
        }
        let reports = &follower.nodes.node(1).host.replica_reports;
        eventually("a report", || !reports.take_incomplete_leaders().is_empty()).await;
        assert_eq!((view.log_end(), view.loss()), (Offset(6), None));
    }
}

#[tokio::test]
async fn follower_gives_way_with_a_loss_if_the_leader_has_committed_another_history() {
    let (mut follower, id, view) = with_committed_records().await;
    let committed = |data| with(id, PartitionData { high_watermark: 9, ..data });
    follower.respond(committed(other_records(4, 5, 0))).await;
    assert_eq!(follower.respond(committed(other_records(4, 5, 0))).await, (-1, vec![(0, 5)]));
    assert_eq!(follower.respond(committed(other_records(0, 4, 0))).await.1, [(0, 0)]);
    follower.respond(nothing()).await;
    assert_eq!(view.loss().unwrap().log_end, Offset(6), "it has not caught up");
    follower.respond(committed(other_records(4, 5, 0))).await;
    follower.respond(nothing()).await;
    assert_eq!((view.log_end(), view.loss()), (Offset(9), None));
}

#[tokio::test]
async fn a_log_that_diverged_is_truncated_before_it_is_fetched_again() {
    let mut follower = Follower::start().await;
    let id = at(follower.nodes.create("t", 1, &[2, 1]), 0);
    follower.respond(with(id, records(0, 1))).await;
    follower.respond(with(id, records(1, 4))).await;
    let diverging_epoch = EpochEndOffset { epoch: 0, end_offset: 1 };
    let diverged = PartitionData { diverging_epoch, ..PartitionData::default() };
    assert_eq!(follower.respond(with(id, diverged)).await, (2, vec![(0, 5)]));
    assert_eq!(follower.respond(nothing()).await, (3, vec![(0, 1)]));
}

#[tokio::test]
async fn a_log_that_diverges_below_its_start_begins_again_at_the_leaders() {
    let mut follower = Follower::start().await;
    let id = at(follower.nodes.create("t", 1, &[2, 1]), 0);
    let error_code = ErrorCode::OffsetOutOfRange.code();
    let deleted = PartitionData { error_code, log_start_offset: 11, ..PartitionData::default() };
    follower.respond(with(id, deleted)).await;
    let diverging_epoch = EpochEndOffset { epoch: 0, end_offset: 7 };
    let diverged = PartitionData { diverging_epoch, log_start_offset: 5, ..Default::default() };
    assert_eq!(follower.respond(with(id, diverged)).await.1, [(0, 11)]);
    assert_eq!(follower.respond(nothing()).await.1, [(0, 5)]);
}

/// The new leader lacks records because of which an earlier one's compaction has removed others.
#[tokio::test]
async fn a_copy_that_will_never_be_complete_starts_over() {
    let mut follower = Follower::start().await;
    let id = at(follower.nodes.create("t", 1, &[2, 1]), 0);
    for (at, expected) in [(0, (0, vec![(0, 0)])), (5, (1, vec![(0, 1)]))] {
        let reach = CompactionReach { end_offset: 50, leader_epoch: 0, at_source: false };
        let data = PartitionData { compaction_reaches: vec![reach], ..records(at, 1) };
        assert_eq!(follower.respond(with(id, data)).await, expected);
    }
    // The leader of the new epoch has not written anything yet.
    let begins = |start_offset| PartitionData {
        newer_epochs: vec![EpochStart { leader_epoch: 1, start_offset }],
        log_start_offset: 0,
        ..PartitionData::default()
    };
    assert_eq!(follower.respond(with(id, begins(50))).await, (2, vec![(0, 6)]));
    assert_eq!(follower.respond(with(id, begins(20))).await, (3, vec![]));
    assert_eq!(follower.respond(with(id, begins(20))).await, (4, vec![(0, 0)]));
    assert_eq!(follower.respond(nothing()).await, (5, vec![]), "once is enough");

    // The controller may still count it as in sync, so it must not lead before it has caught up.
    let view = follower.nodes.node(1).partitions.get(&id).unwrap().shared().view().unwrap();
    let lacks = || view.loss().map(|loss| loss.log_end);
    assert_eq!(lacks(), Some(Offset(6)));
    follower.respond(with(id, records(0, 3))).await;
    // There was no room for this partition, and the new leader's high watermark lags behind.
    follower.respond(with(id, begins(20))).await;
    follower.respond(nothing()).await;
    assert_eq!(lacks(), Some(Offset(6)));
    follower.respond(with(id, records(3, 3))).await;
    follower.respond(nothing()).await;
    assert_eq!(lacks(), None);
}

#[tokio::test]
async fn fetch_error_delays_only_its_own_partition() {
    let mut follower = Follower::start().await;
    let topic = follower.nodes.create("t", 2, &[2, 1]);
    let mut known = std::collections::BTreeSet::new();
    while known.len() < 2 {
        known.extend(follower.respond(nothing()).await.1.into_iter().map(|one| one.0));
    }
    let error_code = ErrorCode::NotLeaderOrFollower.code();
    let refused = PartitionData { error_code, ..PartitionData::default() };
    follower.respond(with(at(topic, 0), refused)).await;
    follower.respond(with(at(topic, 1), records(0, 1))).await;
    let mut requested = Vec::new();
    while !requested.contains(&(0, 0)) {
        requested.extend(follower.respond(nothing()).await.1);
    }
    let other = follower.nodes.node(1).partitions.get(&at(topic, 1)).unwrap();
    eventually("the other partition has its record", || {
        other.shared().view().unwrap().log_end() == Offset(1)
    })
    .await;
}

#[tokio::test]
async fn follower_sends_a_mirror_leader_epoch_only_for_a_mirror_topic() {
    let mut follower = Follower::start().await;
    let id = at(follower.nodes.create("t", 1, &[2, 1]), 0);
    let (request, sender) = follower.next_fetch().await;
    assert_eq!(request.topics[0].partitions[0].mirror_leader_epoch, -1);
    follower.nodes.agree(&[mirrored(id.topic_id, "m")]);
    sender.send(with(id, records(0, 1))).unwrap();
    let (request, _sender) = follower.next_fetch().await;
    assert_eq!(request.topics[0].partitions[0].mirror_leader_epoch, 0);
}
