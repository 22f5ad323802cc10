//! Streams groups: topologies, the movement of tasks, status reports and commits.

use std::collections::BTreeSet;

use proptest::prelude::*;
use protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Endpoint, Subtopology, TaskIds, TopicInfo, Topology,
};
use protocol::messages::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response,
};

use super::shard::{Shard, client, code};
use crate::groups::modern::member::{AWAY_EPOCH, LEAVE_EPOCH};
use crate::groups::*;

// Status codes in the response to a heartbeat.
const SHUTDOWN_APPLICATION: i8 = 4;
const ASSIGNMENT_DELAYED: i8 = 5;

fn internal_topic(name: &str) -> Vec<TopicInfo> {
    vec![TopicInfo { name: name.into(), ..TopicInfo::default() }]
}

/// A stateful subtopology that reads the topic `t`, and has the changelog `log`.
fn stateful_subtopology() -> Subtopology {
    Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: internal_topic("log"),
        ..Subtopology::default()
    }
}

fn send(shard: &mut Shard, request: Request) -> GroupResponse {
    shard.send(GroupCommand::StreamsHeartbeat(Box::new(StreamsHeartbeat {
        request,
        api_version: 1,
        client: client(),
    })))
}

/// A simulated member that accepts every assignment immediately. The first letter of its member id
/// is its process id.
struct Member {
    request: Request,
    active: Vec<i32>,
    standby: Vec<i32>,
}

impl Member {
    fn new(id: &str) -> Member {
        let request = Request {
            group_id: "g".into(),
            member_id: id.into(),
            process_id: Some(id[..1].into()),
            rebalance_timeout_ms: 1_000,
            topology: Some(Topology { epoch: 0, subtopologies: vec![stateful_subtopology()] }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Request::default()
        };
        Member { request, active: Vec::new(), standby: Vec::new() }
    }

    fn heartbeat(&mut self, shard: &mut Shard) -> Response {
        let Member { request, active, standby } = self;
        let response = send(shard, request.clone());
        let GroupResponse::StreamsHeartbeat(response, _) = response else {
            panic!("{response:?}")
        };
        request.member_epoch = response.member_epoch;
        request.topology = None;
        request.endpoint_information_epoch = response.endpoint_information_epoch;
        for (assigned, own, reported) in [
            (&response.active_tasks, active, &mut request.active_tasks),
            (&response.standby_tasks, standby, &mut request.standby_tasks),
        ] {
            if let Some(tasks) = assigned {
                *own = tasks.iter().flat_map(|ids| ids.partitions.clone()).collect();
            }
            *reported =
                Some(vec![TaskIds { subtopology_id: "0".into(), partitions: own.clone() }]);
        }
        *response
    }

    fn leave(mut self, shard: &mut Shard, epoch: i32) {
        self.request.member_epoch = epoch;
        self.heartbeat(shard);
    }
}

fn status(response: &Response) -> Vec<i8> {
    response.status.iter().flatten().map(|status| status.status_code).collect()
}

/// Lets all members reach their targets, and checks after each step that no task runs twice.
fn settle(shard: &mut Shard, members: &mut [Member]) {
    for index in (0..members.len()).cycle().take(members.len() * 4) {
        members[index].heartbeat(shard);
        let mut active = BTreeSet::new();
        let mut in_process = BTreeSet::new();
        for member in &*members {
            assert!(member.active.iter().all(|task| active.insert(task)));
            for task in member.active.iter().chain(&member.standby) {
                assert!(in_process.insert((&member.request.process_id, task)));
            }
        }
    }
}

#[test]
fn topology_with_duplicate_source_topics_or_too_many_partitions_is_refused() {
    let mut shard = Shard::new(&[("t", 40_000), ("u", 40_000), ("v", 40_000)]);
    let member_reading = |names: [&str; 3]| {
        let subtopologies = vec![Subtopology {
            source_topics: names.map(String::from).into(),
            ..stateful_subtopology()
        }];
        let mut member = Member::new("a");
        member.request.topology = Some(Topology { epoch: 0, subtopologies });
        member
    };
    let repeated = send(&mut shard, member_reading(["t", "u", "t"]).request);
    assert_eq!(code(&repeated), ErrorCode::StreamsInvalidTopology);
    let status = member_reading(["t", "u", "v"]).heartbeat(&mut shard).status.unwrap();
    assert!(status[0].status_detail.contains("reads 120000 partitions"), "{status:?}");
}

#[test]
fn internal_topic_partition_counts_follow_source_topics_and_copartitioning() {
    let writer = Subtopology {
        repartition_sink_topics: vec!["joined".into(), "free".into()],
        ..stateful_subtopology()
    };
    let join = CopartitionGroup {
        source_topics: vec![0, 1],
        repartition_source_topics: vec![0],
        ..Default::default()
    };
    let reader = Subtopology {
        subtopology_id: "1".into(),
        source_topics: vec!["u".into(), "v".into()],
        repartition_source_topics: [internal_topic("joined"), internal_topic("free")].concat(),
        state_changelog_topics: internal_topic("store"),
        copartition_groups: vec![join],
        ..Subtopology::default()
    };
    let join_request = |subtopologies| Request {
        topology: Some(Topology { epoch: 0, subtopologies }),
        ..Member::new("a").request
    };
    let mut shard = Shard::new(&[("t", 5)]);
    assert_eq!(
        code(&send(&mut shard, join_request(vec![reader.clone()]))),
        ErrorCode::StreamsInvalidTopology
    );
    assert_eq!(shard.log, []);
    // Sets a topic's size, and returns the status codes and the topics to create. Status 1 means
    // missing source topics, 2 wrong numbers of partitions, and 3 missing internal topics.
    let mut after = |name, size| {
        shard.set_topic(name, size);
        let response = send(&mut shard, join_request(vec![reader.clone(), writer.clone()]));
        let GroupResponse::StreamsHeartbeat(response, missing) = response else {
            panic!("{response:?}")
        };
        let missing =
            missing.iter().map(|topic| format!(" {}:{}", topic.name, topic.num_partitions));
        format!("{:?}{}", status(&response), missing.collect::<String>())
    };
    assert_eq!(after("u", 2), "[1]");
    assert_eq!(after("v", 3), "[2]");
    assert_eq!(after("u", 3), "[3] log:5 joined:3 free:5 store:5");
    assert_eq!(after("log", 4), "[2]");
    assert_eq!(
        code(&send(&mut shard, join_request(vec![stateful_subtopology()]))),
        ErrorCode::InvalidRequest
    );
}

#[test]
fn group_keeps_earlier_offsets_and_refuses_stale_commits_for_moved_tasks() {
    let mut shard = Shard::new(&[("t", 2), ("log", 2)]);
    shard.commit("", -1, 1);
    let mut members = ["a", "b"].map(Member::new);
    settle(&mut shard, &mut members);
    shard.reload();
    assert_eq!(shard.machine.committed("g").len(), 1);
    assert_eq!(shard.commit("a", 2, members[0].active[0]), ErrorCode::None);
    assert_eq!(shard.commit("a", 2, members[1].active[0]), ErrorCode::StaleMemberEpoch);
    assert_eq!(shard.commit("", -1, 0), ErrorCode::UnknownMemberId);
    assert_eq!(code(&shard.send(super::share::heartbeat(0))), ErrorCode::GroupIdNotFound);
    shard.send(GroupCommand::DeleteAll);
    assert_eq!(shard.log, []);
    assert_eq!(code(&send(&mut shard, members[0].request.clone())), ErrorCode::UnknownMemberId);
}

#[test]
fn standby_takes_over_the_task_of_a_member_that_leaves() {
    let mut shard = Shard::new(&[("t", 4), ("log", 4)]);
    shard.cluster.streams.standby_replicas = 1;
    let mut members = Vec::from(["a", "b", "c", "d"].map(Member::new));
    settle(&mut shard, &mut members);
    let leaver = members.remove(0);
    let task = leaver.active[0];
    let successor = members.iter().position(|member| member.standby.contains(&task)).unwrap();
    leaver.leave(&mut shard, LEAVE_EPOCH);
    settle(&mut shard, &mut members);
    assert!(members[successor].active.contains(&task));
}

#[test]
fn static_member_rejoins_with_its_tasks_and_its_epoch() {
    let mut shard = Shard::new(&[("t", 2), ("log", 2)]);
    let [mut old, mut new] = ["a1", "a2"].map(Member::new);
    old.request.instance_id = Some("i".into());
    new.request.instance_id = Some("i".into());
    let epoch = old.heartbeat(&mut shard).member_epoch;
    assert_eq!(code(&send(&mut shard, new.request.clone())), ErrorCode::UnreleasedInstanceId);
    old.leave(&mut shard, AWAY_EPOCH);
    shard.reload();
    assert_eq!(new.heartbeat(&mut shard).member_epoch, epoch);
    assert_eq!(new.active, [0, 1]);
}

#[test]
fn heartbeat_reports_assignment_delay_endpoints_and_shutdown() {
    let mut shard = Shard::new(&[("t", 2), ("log", 2)]);
    shard.cluster.streams.initial_rebalance_delay_ms = 3_000;
    let [mut first, mut second] = ["a", "b"].map(Member::new);
    first.request.user_endpoint = Some(Endpoint { host: "h".into(), port: 1 });
    assert_eq!(status(&first.heartbeat(&mut shard)), [ASSIGNMENT_DELAYED]);
    assert_eq!(status(&second.heartbeat(&mut shard)), [ASSIGNMENT_DELAYED]);
    shard.now += 3_000;
    first.heartbeat(&mut shard);
    let endpoints = second.heartbeat(&mut shard).partitions_by_user_endpoint.unwrap();
    assert_eq!(endpoints[0].active_partitions[0].partitions, first.active);
    shard.reload();
    assert_eq!(second.heartbeat(&mut shard).partitions_by_user_endpoint, None);
    first.request.shutdown_application = true;
    first.leave(&mut shard, LEAVE_EPOCH);
    let response = second.heartbeat(&mut shard);
    assert_eq!(status(&response), [SHUTDOWN_APPLICATION]);
    assert_eq!(response.partitions_by_user_endpoint, Some(vec![]));
    second.leave(&mut shard, LEAVE_EPOCH);
    assert_eq!(status(&Member::new("c").heartbeat(&mut shard)), [ASSIGNMENT_DELAYED]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 50,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn tasks_stay_balanced_sticky_and_replicated_as_members_come_and_go(
        tasks in 1..10_u8,
        standbys in 0..3_usize,
        toggled in proptest::collection::vec("[a-d][12]", 1..12),
    ) {
        let mut shard = Shard::new(&[("t", tasks.into()), ("log", tasks.into())]);
        shard.cluster.streams.standby_replicas = standbys;
        let tasks = usize::from(tasks);
        let mut members = vec![Member::new("a0")];
        for id in toggled {
            match members.iter().position(|member| member.request.member_id == id) {
                Some(index) => members.remove(index).leave(&mut shard, LEAVE_EPOCH),
                None => members.push(Member::new(&id)),
            }
            let before: Vec<_> = members.iter().map(|member| member.active.clone()).collect();
            shard.reload();
            settle(&mut shard, &mut members);
            let quota = tasks / members.len();
            for (member, before) in members.iter().zip(before) {
                prop_assert!((quota..=quota + 1).contains(&member.active.len()));
                let kept = before.iter().filter(|task| member.active.contains(task)).count();
                prop_assert_eq!(kept, before.len().min(member.active.len()));
            }
            let processes: BTreeSet<_> =
                members.iter().map(|member| &member.request.process_id).collect();
            let copies: usize =
                members.iter().map(|member| member.active.len() + member.standby.len()).sum();
            prop_assert_eq!(copies, tasks * processes.len().min(1 + standbys));
        }
    }
}
