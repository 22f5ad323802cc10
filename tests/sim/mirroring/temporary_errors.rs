//! A source responds with temporary errors. Neither a mirror nor a tool takes them for facts.

use std::sync::Arc;
use std::time::Duration;

use client::admin::group::commits::{Commits, Committer, GroupCommit};
use client::topic::Topic;
use mirror::problem::Problem;
use operations::request::Deletions;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use tokio::time::{Instant, sleep};
use tracing::Level;

use crate::harness::faults::proxy::{Proxy, RequestFaults};
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{TOPIC, retry};
use crate::harness::mirroring::tool::Tool;
use crate::harness::simulation;
use crate::harness::trace::Trace;

/// An API, and the error that all its responses get.
type Fault = (ApiKey, ErrorCode);

const NO_LEADERS: Fault = (ApiKey::Metadata, ErrorCode::LeaderNotAvailable);

/// The requests of a running mirror.
const FAULTS: [Fault; 9] = [
    NO_LEADERS,
    (ApiKey::Metadata, ErrorCode::RequestTimedOut),
    (ApiKey::Fetch, ErrorCode::KafkaStorageError),
    (ApiKey::ListOffsets, ErrorCode::OffsetNotAvailable),
    (ApiKey::OffsetForLeaderEpoch, ErrorCode::NotLeaderOrFollower),
    (ApiKey::DescribeConfigs, ErrorCode::RequestTimedOut),
    (ApiKey::ListGroups, ErrorCode::CoordinatorLoadInProgress),
    (ApiKey::OffsetFetch, ErrorCode::CoordinatorLoadInProgress),
    (ApiKey::OffsetFetch, ErrorCode::UnstableOffsetCommit),
];

/// Long enough for two syncs, and for a missing topic to count as deleted.
const FAULT_TIME: Duration = Duration::from_secs(3);

/// A setting of the topic at the source.
const RETENTION: (&str, &str) = ("retention.ms", "999999999");

/// Runs a story with one node in each cluster, and a topic that has a record but is not started.
fn run(story: impl AsyncFnOnce(&mut Pair, &RequestFaults)) {
    simulation::in_virtual_time(1, Level::WARN, async |trace: &Trace| {
        let source = Box::pin(pair::start_site(2, false, trace)).await;
        let standby = Box::pin(pair::start_site(3, false, trace)).await;
        let mut pair = Pair::new(1, source, standby, 1);
        let faults = Arc::new(RequestFaults::new(pair.random.clone(), trace));
        Box::pin(prepare(&mut pair, &faults)).await;
        Box::pin(story(&mut pair, &faults)).await;
        pair.end(trace).await;
    });
}

async fn prepare(pair: &mut Pair, faults: &Arc<RequestFaults>) {
    pair.source.create_topic(TOPIC, 1).await;
    pair.write(1).await;
    let Pair { source, standby, .. } = &*pair;
    source.set(TOPIC_RESOURCE, TOPIC, RETENTION.0, RETENTION.1).await;
    source.commit(0, 0).await;
    retry("the offsets topic", async || standby.coordinator().await).await;
    let proxy = Proxy { poses_as_kafka: false, faults: Some(Arc::clone(faults)) };
    standby.cluster.to_source.pass_through(proxy);
    standby.create_mirror(source).await;
    standby.set(MIRROR_RESOURCE, MIRROR, "mirror.deletion.delay.ms", "86400000").await;
}

/// Checks for a while that the standby concludes nothing from a fault, and then ends the fault.
async fn endure(pair: &Pair, faults: &RequestFaults, fault: Fault) {
    let until = Instant::now() + FAULT_TIME;
    while Instant::now() < until {
        let row = pair.row("a description", |_| true).await;
        let reason = row.reason.as_ref().map(Problem::decode);
        assert_ne!(row.state, "FAILED", "{fault:?}: {reason:?}");
        assert_eq!(row.source_loss, 0, "{fault:?}");
        assert_eq!(pair.copied_setting(RETENTION.0).as_deref(), Some(RETENTION.1), "{fault:?}");
        sleep(Duration::from_millis(200)).await;
    }
    let has_vanished = |problem: &Problem| matches!(problem, Problem::GroupsVanished { .. });
    assert!(pair.standby.has_topic_problem(has_vanished).await.is_err(), "{fault:?}");
    assert!(faults.take_response_sizes().contains_key(&fault.0), "{fault:?} hit no response");
    faults.insert_error(None);
}

/// Waits until the standby has all records, and this offset of the group.
async fn converge(pair: &Pair, offset: i64) {
    pair.converge().await;
    let is_copied = async || match pair.standby.committed(0).await {
        Some(copied) if copied == offset => Ok(()),
        other => Err(format!("{other:?}")),
    };
    retry("the group's offset", is_copied).await;
}

#[test]
fn running_mirror_outlasts_a_temporary_error_of_each_request() {
    run(async |pair, faults| {
        pair.standby.start(Start::Keep).await;
        Box::pin(converge(pair, 0)).await;
        for (offset, fault) in (1..).zip(FAULTS) {
            faults.take_response_sizes();
            faults.insert_error(Some(fault));
            pair.write(1).await;
            pair.source.commit(0, offset).await;
            // The leader is looked up again, and the logs are compared.
            pair.standby.pause().await;
            pair.standby.resume().await;
            Box::pin(endure(pair, faults, fault)).await;
            Box::pin(converge(pair, offset)).await;
        }
    });
}

#[test]
fn new_partition_waits_while_the_source_cannot_list_its_mirrors() {
    run(async |pair, faults| {
        let fault = (ApiKey::ListMirrors, ErrorCode::CoordinatorLoadInProgress);
        faults.insert_error(Some(fault));
        pair.standby.start(Start::Keep).await;
        pair.row("the reason for the wait", |row| row.reason.is_some()).await;
        Box::pin(endure(pair, faults, fault)).await;
        Box::pin(converge(pair, 0)).await;
        pair.row("no more reason", |row| row.reason.is_none()).await;
    });
}

#[test]
fn resumed_partition_says_why_it_waits_for_a_topic_without_leaders() {
    run(async |pair, faults| {
        pair.standby.start(Start::Keep).await;
        Box::pin(converge(pair, 0)).await;
        pair.standby.pause().await;
        faults.insert_error(Some(NO_LEADERS));
        // The next periodic scan replaces the leaders that the mirror knows.
        sleep(FAULT_TIME).await;
        pair.standby.resume().await;
        pair.row("the reason for the wait", |row| row.reason.is_some()).await;
        faults.insert_error(None);
        pair.row("no more reason", |row| row.reason.is_none()).await;
    });
}

#[test]
fn drain_waits_until_it_has_copied_the_last_change_of_a_setting() {
    run(async |pair, faults| {
        let key = "max.message.bytes";
        pair.standby.start(Start::Keep).await;
        Box::pin(converge(pair, 0)).await;
        faults.insert_error(Some((ApiKey::DescribeConfigs, ErrorCode::RequestTimedOut)));
        pair.source.set(TOPIC_RESOURCE, TOPIC, key, "2000000").await;

        let tool = Tool::new(pair);
        let recovery = async {
            sleep(FAULT_TIME * 4).await;
            faults.insert_error(None);
        };
        let (stopped, ()) =
            tokio::join!(Box::pin(tool.drain_with(Some(Deletions::Keep))), recovery);
        let failures = stopped.unwrap().outcome.failures;
        assert!(failures.is_empty(), "{failures:?}");
        assert_eq!(pair.copied_setting(key).as_deref(), Some("2000000"));
    });
}

/// The topic may hold the output that the group wrote before its commit.
#[test]
fn offsets_wait_for_a_topic_that_the_source_cannot_describe() {
    run(async |pair, faults| {
        pair.standby.start(Start::Keep).await;
        Box::pin(converge(pair, 0)).await;
        faults.insert_error(Some(NO_LEADERS));
        pair.source.commit(0, 1).await;
        sleep(FAULT_TIME).await;
        assert_eq!(pair.standby.committed(0).await, Some(0));
        assert!(!pair.standby.check_source().await.errors.is_empty());
        faults.insert_error(None);
        Box::pin(converge(pair, 1)).await;
    });
}

/// A failback would restore a missing topic from its first record, and leave out its commits.
#[test]
fn tools_do_not_take_a_topic_without_leaders_for_a_missing_one() {
    run(async |pair, _| {
        let tool = Tool::new(pair);
        tool.faults.insert_error(Some(NO_LEADERS));
        let source = tool.source().with_timeout(Duration::from_secs(1));
        let commit = GroupCommit { offset: 1, leader_epoch: -1 };
        let commits = Commits::from([(TopicPartition::new(TOPIC, 0), commit)]);
        let group = source.group(GROUP);
        let committer = Committer::OUTSIDER;
        let listed = Box::pin(source.all_topics()).await.map(drop);
        let opened = Box::pin(Topic::open(source.client(), TOPIC)).await.map(drop);
        let committed = Box::pin(group.commit(&committer, &commits)).await;
        for result in [listed, opened, committed] {
            assert_eq!(result.unwrap_err().code(), Some(ErrorCode::LeaderNotAvailable));
        }
    });
}
