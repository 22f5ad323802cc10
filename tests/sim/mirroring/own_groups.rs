//! Groups that belong to the destination, with what no history of the lifecycle has: share groups,
//! classic members, and the deletion of single offsets.

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use mirror::problem::Problem;
use protocol::batch::BatchBuilder;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::describe_share_group_offsets_request as describe;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::{
    AlterShareGroupOffsetsRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest,
    DeleteMirrorRequest, DescribeMirrorDetailsRequest, DescribeShareGroupOffsetsRequest,
    JoinGroupRequest, MoveMirrorGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest,
    ShareFetchRequest, ShareGroupHeartbeatRequest,
};
use tokio::time::sleep;

use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{Site, TOPIC, accepted, retry};
use crate::harness::simulation::{self, Crash, Simulation};
use crate::harness::trace::Trace;

/// Long enough for several copies of offsets.
const COPIES: Duration = Duration::from_secs(8);

/// Runs a story with two copied partitions, in which [`GROUP`] is at 1. A destination of several
/// nodes has coordinators on each.
fn run(is_large: bool, story: impl AsyncFnOnce(&mut Pair)) {
    simulation::in_virtual_time(0, pair::trace_level(), async |trace: &Trace| {
        let own = [
            ("offsets.topic.num.partitions", "3"),
            ("share.coordinator.state.topic.num.partitions", "3"),
        ];
        let settings = [&pair::SETTINGS[..], &own].concat();
        let nodes = if is_large { 3 } else { 1 };
        let source = Site::new(Box::pin(Simulation::start(0, 1, &settings, trace)).await);
        let standby = Site::new(Box::pin(Simulation::start(1, nodes, &settings, trace)).await);
        let mut pair = Pair::new(0, source, standby, 1);
        pair.source.create_topic(TOPIC, 2).await;
        pair.write(10).await;
        for partition in 0..2 {
            pair.source.commit(partition, 0).await;
        }
        pair.source.commit(0, 1).await;
        pair.standby.create_mirror(&pair.source).await;
        pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.groups.include", ".*").await;
        pair.standby.start(Start::Keep).await;
        sleep(COPIES).await;
        assert_eq!(pair.standby.committed(0).await, Some(1));

        Box::pin(story(&mut pair)).await;
        pair.end(trace).await;
    });
}

async fn move_here(site: &Site, group: &str) {
    let request = MoveMirrorGroupsRequest {
        mirror_name: MIRROR.into(),
        group_ids: vec![group.into()],
        ..Default::default()
    };
    retry("a move", async || accepted(site.call_any(request.clone()).await?.error_code)).await;
}

async fn has_clash(site: &Site) -> bool {
    let describe = async || site.call_any(DescribeMirrorDetailsRequest::default()).await;
    let mirrors = retry("a description", describe).await.mirrors;
    let mut problems = mirrors.into_iter().flat_map(|mirror| mirror.problems).map(Problem::decode);
    problems.any(|problem| matches!(problem, Problem::GroupsClash { .. }))
}

async fn reset_share(site: &Site, group: &str, topic: &str, start_offset: i64) {
    let partitions =
        vec![AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: topic.into(), partitions }];
    let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics };
    retry("a reset", async || {
        accepted(site.call(site.coordinator_of(group).await?, request.clone()).await?.error_code)
    })
    .await;
}

/// A share group's start offset in the first partition of a topic.
async fn share_start(site: &Site, group: &str, topic: &str) -> Option<i64> {
    let described =
        describe::DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None };
    let request =
        DescribeShareGroupOffsetsRequest { groups: vec![described], ..Default::default() };
    retry("a start offset", async || {
        let response = site.call(site.coordinator_of(group).await?, request.clone()).await?;
        accepted(response.groups[0].error_code)?;
        let found = response.groups[0].topics.iter().find(|found| found.topic_name == topic);
        Ok(found.map(|found| found.partitions[0].start_offset).filter(|offset| *offset >= 0))
    })
    .await
}

/// Joins a new share group and fetches, until the leader has let it begin at the log's end.
async fn begin_sharing(site: &Site, group: &str) {
    let join = ShareGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "worker".into(),
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        ..Default::default()
    };
    let partitions = vec![FetchPartition::default()];
    let fetch = ShareFetchRequest {
        group_id: Some(group.into()),
        member_id: Some("worker".into()),
        max_wait_ms: 200,
        max_records: 1,
        topics: vec![FetchTopic { topic_id: site.topic_id().unwrap().0, partitions }],
        ..Default::default()
    };
    retry("a share fetch", async || {
        accepted(site.call(site.coordinator_of(group).await?, join.clone()).await?.error_code)?;
        accepted(site.call(site.leader(0).await.0, fetch.clone()).await?.error_code)?;
        share_start(site, group, TOPIC).await.ok_or_else(|| "no start offset".to_owned())
    })
    .await;
}

#[test]
fn namesakes_overwrite_no_share_group_that_has_begun_here() {
    run(true, async |Pair { source, standby, .. }: &mut Pair| {
        // With so many groups, some have their state on another node than the one that serves
        // them.
        let groups: Vec<_> = (0..8).map(|index| format!("workers-{index}")).collect();
        for group in &groups[..4] {
            reset_share(standby, group, TOPIC, 10).await;
        }
        for group in &groups[4..] {
            begin_sharing(standby, group).await;
        }

        for group in &groups {
            reset_share(source, group, TOPIC, 3).await;
        }
        sleep(COPIES).await;

        for group in &groups {
            assert_eq!(share_start(standby, group, TOPIC).await, Some(10), "{group}");
        }
        assert!(has_clash(standby).await);
    });
}

#[test]
fn moved_share_group_gets_its_offset_in_a_topic_that_is_copied_later() {
    run(false, async |Pair { source, standby, .. }: &mut Pair| {
        let later = TopicPartition::new("later", 0);
        source.create_topic("later", 1).await;
        source.write(&later, BatchBuilder::new(), &[1, 2, 3]).await.unwrap();
        reset_share(source, "workers", TOPIC, 1).await;
        reset_share(source, "workers", "later", 2).await;
        sleep(COPIES).await;
        move_here(standby, "workers").await;
        reset_share(standby, "workers", TOPIC, 7).await;

        standby.start_topic("later", Start::Keep).await;
        sleep(COPIES).await;

        assert_eq!(share_start(standby, "workers", "later").await, Some(2));
        assert_eq!(share_start(standby, "workers", TOPIC).await, Some(7));
    });
}

#[test]
fn moved_share_group_clashes_if_it_runs_at_the_source_but_not_by_retention() {
    run(false, async |Pair { source, standby, .. }: &mut Pair| {
        source
            .write(&TopicPartition::new(TOPIC, 0), BatchBuilder::new(), &[901, 902, 903, 904])
            .await
            .unwrap();
        reset_share(source, "workers", TOPIC, 1).await;
        sleep(COPIES).await;
        move_here(standby, "workers").await;
        reset_share(standby, "workers", TOPIC, 4).await;
        sleep(COPIES).await;

        source.delete_records(0, 2).await;
        reset_share(source, "workers", TOPIC, 2).await;
        sleep(COPIES).await;
        assert!(!has_clash(standby).await, "at the log start");

        reset_share(source, "workers", TOPIC, 3).await;
        sleep(COPIES).await;
        assert!(has_clash(standby).await);
        source.delete_records(0, 3).await;
        sleep(COPIES).await;
        assert!(has_clash(standby).await, "after retention");
        assert_eq!(share_start(standby, "workers", TOPIC).await, Some(4));

        move_here(standby, "workers").await;
        sleep(COPIES).await;
        assert!(!has_clash(standby).await, "after a move");
    });
}

#[test]
fn deleted_offset_of_a_moved_group_is_not_copied_again() {
    run(false, async |Pair { standby, .. }: &mut Pair| {
        // The mirror does not see the source between the move and the deletion.
        standby.cluster.to_source.cut();
        move_here(standby, GROUP).await;
        let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
        let topics = vec![OffsetDeleteRequestTopic { name: TOPIC.into(), partitions }];
        let request = OffsetDeleteRequest { group_id: GROUP.into(), topics };
        accepted(standby.call_any(request).await.unwrap().error_code).unwrap();
        standby.cluster.to_source.heal();
        sleep(3 * COPIES).await;
        assert_eq!(standby.committed(0).await, None);

        move_here(standby, GROUP).await;
        pair::restart(standby, Crash::Kill).await;
        sleep(COPIES).await;
        assert_eq!([standby.committed(0).await, standby.committed(1).await], [None, Some(0)]);
    });
}

#[test]
fn group_that_has_moved_before_its_first_copy_gets_its_offsets_once() {
    run(false, async |Pair { source, standby, .. }: &mut Pair| {
        standby.cluster.to_source.cut();
        source.commit_for("late", 0, 4).await;
        move_here(standby, "late").await;
        assert_eq!(standby.committed_by("late", 0).await, None);

        standby.cluster.to_source.heal();
        sleep(3 * COPIES).await;
        assert_eq!(standby.committed_by("late", 0).await, Some(4));

        source.commit_for("late", 0, 6).await;
        sleep(COPIES).await;
        assert_eq!(standby.committed_by("late", 0).await, Some(4));
        assert!(has_clash(standby).await);
    });
}

#[test]
fn deleted_group_that_has_moved_is_not_copied_again() {
    run(false, async |Pair { source, standby, .. }: &mut Pair| {
        source.commit_for("retired", 0, 4).await;
        sleep(COPIES).await;
        assert_eq!(standby.committed_by("retired", 0).await, Some(4));

        // The mirror sees neither the move, nor the second offset, before the deletion.
        standby.cluster.to_source.cut();
        source.commit_for("retired", 1, 0).await;
        move_here(standby, "retired").await;
        let request = DeleteGroupsRequest { groups_names: vec!["retired".into()] };
        accepted(standby.call_any(request).await.unwrap().results[0].error_code).unwrap();
        standby.cluster.to_source.heal();
        sleep(3 * COPIES).await;

        for partition in 0..2 {
            assert_eq!(standby.committed_by("retired", partition).await, None);
        }
    });
}

#[test]
fn new_group_gets_the_log_start_in_a_paused_topic_that_no_round_examines() {
    let settings =
        [("mirror.groups.sync.after.records", "false"), ("mirror.offset.topics", TOPIC)];
    for (key, value) in settings {
        run(false, async |Pair { source, standby, .. }: &mut Pair| {
            standby.set(MIRROR_RESOURCE, MIRROR, key, value).await;
            standby.pause().await;
            sleep(COPIES).await;
            source.commit(0, 5).await;
            source.commit_for("new", 0, 4).await;
            sleep(COPIES).await;
            assert_eq!(standby.committed_by("new", 0).await, Some(0), "{key}");
            assert_eq!(standby.committed(0).await, Some(1), "{key}");

            standby.resume().await;
            sleep(3 * COPIES).await;
            assert_eq!(standby.committed_by("new", 0).await, Some(4), "{key}");
            assert_eq!(standby.committed(0).await, Some(5), "{key}");
        });
    }
}

#[test]
fn clash_of_a_moved_group_outlasts_restarts_until_a_move_settles_it() {
    run(false, async |Pair { source, standby, .. }: &mut Pair| {
        move_here(standby, GROUP).await;
        sleep(COPIES).await;
        assert!(!has_clash(standby).await);
        source.commit(0, 5).await;
        sleep(COPIES).await;
        assert!(has_clash(standby).await);

        standby.cluster.to_source.cut();
        pair::restart(standby, Crash::Kill).await;
        sleep(COPIES).await;
        assert!(has_clash(standby).await, "without the source");
        standby.cluster.to_source.heal();
        sleep(3 * COPIES).await;
        assert!(has_clash(standby).await, "with the source");

        move_here(standby, GROUP).await;
        sleep(COPIES).await;
        assert!(!has_clash(standby).await);
    });
}

/// Joins [`GROUP`] as a classic consumer, and returns the code and the member id of the response.
async fn join(site: &Site, member_id: &str) -> (ErrorCode, String) {
    join_as(site, member_id, None).await
}

async fn join_as(site: &Site, member_id: &str, instance: Option<&str>) -> (ErrorCode, String) {
    // One topic and no user data, as kafka-go sends them: version 1, without its owned partitions.
    let mut subscription = BytesMut::new();
    subscription.put_i16(1);
    subscription.put_i32(1);
    subscription.put_i16(TOPIC.len().try_into().unwrap());
    subscription.put_slice(TOPIC.as_bytes());
    subscription.put_i32(-1);
    let metadata = subscription.freeze();
    let request = JoinGroupRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        group_instance_id: instance.map(str::to_owned),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
        ..Default::default()
    };
    retry("a join", async || {
        let response = site.call_any(request.clone()).await?;
        let code = ErrorCode::from_code(response.error_code);
        if code.is_retriable() { Err(format!("{code:?}")) } else { Ok((code, response.member_id)) }
    })
    .await
}

#[test]
fn classic_consumer_is_made_to_join_again_and_again_during_an_outage() {
    run(false, async |Pair { standby, .. }: &mut Pair| {
        standby.cluster.to_source.cut();
        sleep(COPIES).await;
        for _ in 0..3 {
            assert_eq!(join(standby, "").await, (ErrorCode::UnknownMemberId, String::new()));
        }

        stop(standby).await;
        let (code, member_id) = join(standby, "").await;
        assert_eq!(code, ErrorCode::MemberIdRequired);
        assert_eq!(join(standby, &member_id).await.0, ErrorCode::None);
    });
}

#[test]
fn trial_stays_refused_by_a_new_coordinator_until_its_group_moves() {
    run(false, async |Pair { standby, .. }: &mut Pair| {
        let (code, trial) = join(standby, "").await;
        assert_eq!(code, ErrorCode::MemberIdRequired);
        assert_eq!(join(standby, &trial).await.0, ErrorCode::GroupAuthorizationFailed);

        stop(standby).await;
        pair::restart(standby, Crash::Kill).await;
        assert_eq!(join(standby, &trial).await.0, ErrorCode::GroupAuthorizationFailed);

        move_here(standby, GROUP).await;
        // A consumer then asks for a new id.
        assert_eq!(join(standby, &trial).await.0, ErrorCode::UnknownMemberId);

        let request = DeleteMirrorRequest { mirror_name: MIRROR.into() };
        let delete = async || accepted(standby.call_any(request.clone()).await?.error_code);
        retry("the mirror's deletion", delete).await;
        assert_eq!(join(standby, &trial).await.0, ErrorCode::UnknownMemberId);
    });
}

async fn stop(site: &Site) {
    site.stop().await;
    site.wait_for("STOPPED", |row| row.state == "STOPPED").await;
}

#[test]
fn static_trial_stays_refused_by_a_new_coordinator_but_its_successor_is_not() {
    run(false, async |Pair { standby, .. }: &mut Pair| {
        let instance = Some("instance");
        let (code, trial) = join_as(standby, "", instance).await;
        assert_eq!(code, ErrorCode::MemberIdRequired);
        let refused = ErrorCode::GroupAuthorizationFailed;
        assert_eq!(join_as(standby, &trial, instance).await.0, refused);

        stop(standby).await;
        pair::restart(standby, Crash::Kill).await;
        assert_eq!(join_as(standby, &trial, instance).await.0, refused);
        assert_eq!(join_as(standby, "", instance).await.0, ErrorCode::None);

        move_here(standby, GROUP).await;
        assert_eq!(join_as(standby, &trial, instance).await.0, ErrorCode::UnknownMemberId);
    });
}

/// Commits offset 3 as a consumer, until the code is final. Without a member id, it is one that
/// uses `assign()`.
async fn commit_as(site: &Site, member_id: &str, epoch: i32) -> ErrorCode {
    let partitions = vec![OffsetCommitRequestPartition {
        committed_offset: 3,
        committed_leader_epoch: 0,
        ..Default::default()
    }];
    retry("a commit", async || {
        let topic_id = site.topic_id()?.0;
        let partitions = partitions.clone();
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            member_id: member_id.into(),
            generation_id_or_member_epoch: epoch,
            topics: vec![OffsetCommitRequestTopic { topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };
        let response = site.call_any(request).await?;
        let code = ErrorCode::from_code(response.topics[0].partitions[0].error_code);
        if code.is_retriable() { Err(format!("{code:?}")) } else { Ok(code) }
    })
    .await
}

/// Joins [`GROUP`] in the consumer protocol, and returns the code and the member's epoch.
async fn subscribe(site: &Site, member_id: &str, topics: &[&str]) -> (ErrorCode, i32) {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics.iter().map(ToString::to_string).collect()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let response = retry("a join", async || site.call_any(request.clone()).await).await;
    (ErrorCode::from_code(response.error_code), response.member_epoch)
}

#[test]
fn trial_with_assign_stays_refused_by_a_new_coordinator_until_it_reads_its_offsets() {
    run(false, async |Pair { standby, .. }: &mut Pair| {
        assert_eq!(commit_as(standby, "", -1).await, ErrorCode::GroupAuthorizationFailed);
        stop(standby).await;
        pair::restart(standby, Crash::Kill).await;
        assert_eq!(commit_as(standby, "", -1).await, ErrorCode::GroupAuthorizationFailed);

        pair::restart(standby, Crash::Kill).await;
        assert_eq!(standby.committed(0).await, Some(1));
        pair::restart(standby, Crash::Kill).await;
        assert_eq!(commit_as(standby, "", -1).await, ErrorCode::None);
    });
}

#[test]
fn refused_consumer_that_seeks_by_itself_can_commit_after_its_restart() {
    run(false, async |Pair { standby, .. }: &mut Pair| {
        assert_eq!(commit_as(standby, "", -1).await, ErrorCode::GroupAuthorizationFailed);
        stop(standby).await;
        sleep(4 * COPIES).await;
        assert_eq!(commit_as(standby, "", -1).await, ErrorCode::GroupAuthorizationFailed);
        standby.client.disconnect();
        assert_eq!(commit_as(standby, "", -1).await, ErrorCode::None);

        pair::restart(standby, Crash::Kill).await;
        assert_eq!(commit_as(standby, "", -1).await, ErrorCode::None);
    });
}

#[test]
fn refused_consumer_needs_only_one_restart_long_after_that_of_its_coordinator() {
    run(false, async |Pair { standby, .. }: &mut Pair| {
        assert_eq!(commit_as(standby, "", -1).await, ErrorCode::GroupAuthorizationFailed);
        stop(standby).await;
        pair::restart(standby, Crash::Kill).await;
        sleep(8 * COPIES).await;

        assert_eq!(commit_as(standby, "", -1).await, ErrorCode::None);
    });
}

#[test]
fn trial_that_also_reads_an_own_topic_is_removed_by_a_new_coordinator_after_the_stop() {
    run(false, async |Pair { standby, .. }: &mut Pair| {
        standby.create_topic("own", 1).await;
        let (code, epoch) = subscribe(standby, "trial", &[TOPIC, "own"]).await;
        assert_eq!(code, ErrorCode::None);
        assert_eq!(commit_as(standby, "trial", epoch).await, ErrorCode::GroupAuthorizationFailed);

        stop(standby).await;
        pair::restart(standby, Crash::Kill).await;
        assert_eq!(commit_as(standby, "trial", epoch).await, ErrorCode::UnknownMemberId);
        assert_eq!(standby.committed(0).await, Some(1));

        let (_, epoch) = subscribe(standby, "trial", &[TOPIC, "own"]).await;
        pair::restart(standby, Crash::Kill).await;
        assert_eq!(commit_as(standby, "trial", epoch).await, ErrorCode::None);
    });
}

#[test]
fn member_that_runs_through_a_start_is_removed_and_waits_for_the_next_stop() {
    run(false, async |Pair { standby, .. }: &mut Pair| {
        stop(standby).await;
        let (_, epoch) = subscribe(standby, "real", &[TOPIC]).await;
        assert_eq!(commit_as(standby, "real", epoch).await, ErrorCode::None);
        standby.start(Start::Keep).await;
        sleep(COPIES).await;
        assert_eq!(standby.committed(0).await, Some(1), "it repeats records, and skips none");
        assert_eq!(commit_as(standby, "real", epoch).await, ErrorCode::UnknownMemberId);

        // Longer than a consumer waits after an outage. Some clients take a new member id.
        pair::restart(standby, Crash::Kill).await;
        for member_id in ["real", "renamed"] {
            sleep(10 * COPIES).await;
            let (code, _) = subscribe(standby, member_id, &[TOPIC]).await;
            assert_eq!(code, ErrorCode::CoordinatorLoadInProgress);
        }

        stop(standby).await;
        let (_, epoch) = subscribe(standby, "renamed", &[TOPIC]).await;
        assert_eq!(commit_as(standby, "renamed", epoch).await, ErrorCode::None);

        // Once it has worked again, the same client can be a trial.
        standby.start(Start::Keep).await;
        sleep(20 * COPIES).await;
        let (code, _) = subscribe(standby, "trial", &[TOPIC]).await;
        assert_eq!(code, ErrorCode::GroupAuthorizationFailed);
    });
}
