//! Where groups resume after a failback: on Kafka, and on a standby that loses Kafka again at the
//! moment of the swap, before any sync of offsets.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use client::admin::group::GroupClient;
use client::admin::group::commits::{Commits, Committer, GroupCommit};
use client::admin::{Admin, TIMEOUT};
use protocol::ids::TopicPartition;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::{CreatePartitionsRequest, JoinGroupRequest};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::harness::mirroring::clients::{Consumer, Producer};
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::operator::MIRROR_RESOURCE;
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{Site, TOPIC, batches, retry};
use crate::harness::mirroring::tool::Tool;

/// The only share group.
const WORKERS: &str = "workers";

/// Long enough for several syncs of the offsets.
const SOME_SYNCS: Duration = Duration::from_secs(12);

/// One of the clusters. Positions are given as the values of records, which a failback keeps.
struct Side<'a> {
    site: &'a Site,
    admin: Admin,
}

impl Side<'_> {
    async fn write(&self, values: Range<u64>) {
        Producer::default().write(self.site, 0, &values.collect::<Vec<_>>()).await;
    }

    fn group(&self, id: &str) -> GroupClient {
        self.admin.group(id).of_type(if id == WORKERS { "share" } else { "classic" })
    }

    /// Commits the offset after the record with this value.
    async fn consume(&self, group: &str, last: u64) {
        let records = self.site.records(0).await;
        let offset = records.iter().find(|(_, value)| **value == last).unwrap().0 + 1;
        self.commit(group, GroupCommit { offset, leader_epoch: -1 }).await;
    }

    async fn commit(&self, group: &str, commit: GroupCommit) {
        let commits = Commits::from([(TopicPartition::new(TOPIC, 0), commit)]);
        self.group(group).commit(&Committer::OUTSIDER, &commits).await.unwrap();
    }

    /// Gives the group a member that expires after 20 seconds.
    async fn add_dead_member(&self, group: &str) {
        let protocol = JoinGroupRequestProtocol { name: "range".into(), ..Default::default() };
        let join = JoinGroupRequest {
            group_id: group.into(),
            group_instance_id: Some("dead".into()),
            session_timeout_ms: 20_000,
            rebalance_timeout_ms: 20_000,
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        let joined = self.group(group).call(join).await.unwrap();
        assert_eq!(joined.error_code, 0);
    }

    /// Checks the value of the record that each group reads next.
    async fn expect(&self, expected: &[(&str, u64)]) {
        let records = self.site.records(0).await;
        for (group, next) in expected {
            let commits = self.group(group).committed_stable().await.unwrap();
            let offset = commits[&TopicPartition::new(TOPIC, 0)].offset;
            let found = records.range(offset..).next().map(|(_, value)| value);
            assert_eq!(found, Some(next), "{group} is at {offset}");
        }
    }
}

struct Trip<'a> {
    kafka: Side<'a>,
    standby: Side<'a>,
    laptop: Arc<Laptop>,
}

impl<'a> Trip<'a> {
    /// Both clusters have the values 0 to 9, and the group `idle` has read those up to 5.
    async fn begin(pair: &'a Pair) -> Trip<'a> {
        let tool = Arc::new(Tool::new(pair));
        let link = &pair.standby.cluster.to_source;
        link.lead_to(&pair.source.cluster.running, Duration::from_millis(40));
        let admin = Admin::new(tool.standby().client().clone(), TIMEOUT);
        let trip = Trip {
            kafka: Side { site: &pair.source, admin: tool.source() },
            standby: Side { site: &pair.standby, admin },
            laptop: Laptop::new(pair, &tool),
        };
        trip.kafka.write(0..10).await;
        trip.kafka.consume("idle", 5).await;
        trip.run(&format!("create --from {}", pair.source.bootstrap[0])).await;
        retry("the copied offset", async || {
            let found = pair.standby.committed_by("idle", 0).await;
            found.filter(|offset| *offset == 6).ok_or(format!("{found:?}"))
        })
        .await;
        trip
    }

    async fn set(&self, key: &str, value: &str) {
        self.standby.site.set(MIRROR_RESOURCE, "main", key, value).await;
    }

    async fn run(&self, command: &str) -> Value {
        let result = Box::pin(self.laptop.run(&format!("{command} --yes --on {STANDBY}"))).await;
        assert_eq!(result["result"], "done", "{command}: {}", result["message"]);
        result
    }

    fn lose_kafka(&self) {
        self.standby.site.cluster.to_source.cut();
    }

    async fn fail_over(&self) {
        self.lose_kafka();
        self.run("failover").await;
        self.standby.site.cluster.to_source.heal();
    }

    /// Runs a failback up to its swap, and then cuts the standby off from Kafka.
    async fn swap(&self, options: &str) {
        let host = Arc::clone(&self.standby.site.brokers()[0].host);
        let is_swapped = || {
            let topic = host.image().topics.by_name(TOPIC).cloned().unwrap();
            topic.partitions.values().all(|partition| partition.history.is_swapped)
        };
        let swapped = async {
            while !is_swapped() {
                sleep(Duration::from_millis(2)).await;
            }
        };
        let command = format!("failback {options}");
        tokio::select! {
            biased;
            () = swapped => self.lose_kafka(),
            _ = self.run(&command) => panic!("the failback has swapped nothing"),
        }
    }

    async fn expect_on_both(&self, expected: &[(&str, u64)]) {
        self.kafka.expect(expected).await;
        self.standby.expect(expected).await;
    }
}

fn run(story: impl AsyncFnOnce(&Trip<'_>)) {
    pair::run_without_mirror(1, async |pair| {
        let trip = Box::pin(Trip::begin(pair)).await;
        Box::pin(story(&trip)).await;
    });
}

/// The groups that the note with this code names.
fn named_by(result: &Value, code: &str) -> Value {
    let note = result["notes"].as_array().unwrap().iter().find(|note| note["code"] == code);
    note.map_or(json!([]), |note| note["fields"]["groups"].clone())
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn groups_of_every_kind_keep_their_positions_through_two_swaps_and_a_full_failback() {
    run(async |trip| {
        let Trip { kafka, standby, .. } = trip;
        trip.set("mirror.groups.exclude", "local").await;
        trip.fail_over().await;
        for base in [100, 200] {
            kafka.write(base + 50..base + 53).await;
            standby.write(base..base + 10).await;
            if base == 100 {
                standby.consume("once", 101).await;
            }
            let moved = [("g", base + 4), (WORKERS, base + 6), ("local", base + 8)];
            for (group, next) in moved {
                standby.consume(group, next - 1).await;
            }
            trip.swap("").await;
            trip.fail_over().await;
            standby.expect(&moved).await;
            kafka.expect(&moved[..2]).await;
            trip.expect_on_both(&[("idle", 6), ("once", 102)]).await;
        }
        // Each group has committed on only one cluster since the last swap.
        kafka.consume("once", 105).await;
        standby.consume("g", 206).await;
        let result = trip.run("failback").await;
        assert_eq!(result["offsetConflicts"], json!([]));
        assert_eq!(named_by(&result, "groups-restored"), json!([]));
        sleep(SOME_SYNCS).await;
        trip.expect_on_both(&[("idle", 6), ("once", 106), ("g", 207), (WORKERS, 206)]).await;
        standby.expect(&[("local", 208)]).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn offset_that_kafka_has_forgotten_is_restored_without_any_record_unless_kafkas_is_kept() {
    for (options, next, named) in [("", 6, json!(["idle"])), ("--offsets kafka", 3, json!([]))] {
        run(async |trip| {
            trip.fail_over().await;
            trip.kafka.consume("idle", 2).await;
            let result = trip.run(&format!("failback {options}")).await;
            assert_eq!(named_by(&result, "groups-restored"), named);
            assert_eq!(trip.laptop.has_shown("earlier, or none: idle."), options.is_empty());
            sleep(SOME_SYNCS).await;
            trip.expect_on_both(&[("idle", next)]).await;
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn group_resumes_on_a_forwarding_standby_before_any_sync_and_no_sync_rewinds_it() {
    run(async |trip| {
        let Trip { kafka, standby, .. } = trip;
        trip.set("mirror.writes", "forward").await;
        standby.consume("g", 7).await;
        trip.fail_over().await;
        kafka.write(50..53).await;
        standby.write(100..110).await;
        standby.consume("g", 103).await;
        trip.swap("").await;
        sleep(SOME_SYNCS).await;
        trip.expect_on_both(&[("g", 104)]).await;
        standby.site.cluster.to_source.heal();
        standby.consume("g", 106).await;
        kafka.consume("idle", 7).await;
        sleep(3 * SOME_SYNCS).await;
        standby.expect(&[("g", 107), ("idle", 8)]).await;
    });
}

#[test]
fn groups_skip_no_retried_write_and_those_that_repeat_a_record_are_named() {
    run(async |trip| {
        let Trip { kafka, standby, .. } = trip;
        trip.fail_over().await;
        kafka.write(50..52).await;
        standby.write(100..102).await;
        let mut retried = batches(&kafka.site.leader(0).await.1).pop().unwrap().bytes.to_vec();
        // A producer sends its batch without a base offset.
        retried[..size_of::<i64>()].fill(0);
        let (code, _) = standby.site.produce(0, retried.into(), None).await.unwrap();
        assert_eq!(code.code(), 0);
        standby.write(102..105).await;
        for (group, last) in [("before", 9), ("between", 100), ("inside", 50), ("after", 102)] {
            standby.consume(group, last).await;
        }
        let result = trip.run("failback").await;
        assert!(trip.laptop.has_shown("a second time: before, between, inside."));
        assert_eq!(
            named_by(&result, "groups-repeat-around-retries"),
            json!(["between", "inside"])
        );
        assert_eq!(kafka.site.records(0).await.len(), 17);
        trip.expect_on_both(&[("before", 50), ("between", 50), ("inside", 51), ("after", 103)])
            .await;
    });
}

#[test]
fn lagging_groups_that_go_on_during_the_drain_resume_at_their_next_records() {
    run(async |trip| {
        let Trip { kafka, standby, .. } = trip;
        trip.fail_over().await;
        kafka.write(50..53).await;
        for thousand in 1..4 {
            standby.write(thousand * 1_000..(thousand + 1) * 1_000).await;
        }
        standby.consume("g", 1_700).await;
        standby.consume("h", 2_500).await;
        let applications = async {
            while !trip.laptop.has_shown("Stop your applications") {
                sleep(Duration::from_millis(10)).await;
            }
            standby.write(4_000..5_000).await;
            standby.consume("g", 3_333).await;
        };
        tokio::join!(trip.swap(""), applications);
        trip.fail_over().await;
        trip.expect_on_both(&[("g", 3_334), ("h", 2_501)]).await;
    });
}

#[test]
fn reset_on_kafka_is_copied_right_after_a_failback_and_the_next_one_keeps_it() {
    run(async |trip| {
        let Trip { kafka, standby, .. } = trip;
        trip.fail_over().await;
        standby.write(100..110).await;
        standby.consume("g", 103).await;
        trip.run("failback").await;

        kafka.consume("g", 2).await;
        sleep(SOME_SYNCS).await;
        standby.expect(&[("g", 3)]).await;

        trip.fail_over().await;
        assert_eq!(named_by(&trip.run("failback").await, "groups-restored"), json!([]));
        trip.expect_on_both(&[("g", 3)]).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn standby_keeps_a_swapped_offset_that_kafka_forgets_and_the_next_failback_restores_it() {
    run(async |trip| {
        let Trip { kafka, standby, .. } = trip;
        let forget_in_a_crash = async || {
            trip.lose_kafka();
            kafka.consume("g", 2).await;
            standby.site.cluster.to_source.heal();
            sleep(SOME_SYNCS).await;
        };
        trip.fail_over().await;
        standby.write(100..110).await;
        standby.consume("g", 103).await;
        trip.run("failback").await;

        forget_in_a_crash().await;
        trip.fail_over().await;
        standby.expect(&[("g", 104)]).await;
        assert_eq!(named_by(&trip.run("failback").await, "groups-restored"), json!(["g"]));
        trip.expect_on_both(&[("g", 104)]).await;

        // Minutes later, Kafka has flushed the failback's commits.
        sleep(Duration::from_secs(320)).await;
        forget_in_a_crash().await;
        standby.expect(&[("g", 3)]).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn group_that_a_failback_has_left_out_is_not_rewound_when_it_is_included_again() {
    run(async |trip| {
        let Trip { kafka, standby, .. } = trip;
        trip.set("mirror.groups.exclude", "idle").await;
        standby.consume("idle", 7).await;
        trip.fail_over().await;
        standby.write(100..110).await;
        trip.run("failback").await;
        sleep(SOME_SYNCS).await;

        trip.set("mirror.groups.exclude", "other").await;
        sleep(SOME_SYNCS).await;

        kafka.expect(&[("idle", 6)]).await;
        standby.expect(&[("idle", 8)]).await;
    });
}

#[test]
fn offset_beyond_kafkas_end_is_replaced_despite_dead_members_or_else_lowered() {
    run(async |trip| {
        trip.fail_over().await;
        trip.standby.write(100..110).await;
        for group in ["idle", "unknown"] {
            trip.kafka.site.commit_for(group, 0, 15).await;
        }
        trip.kafka.add_dead_member("idle").await;
        let result = trip.run("failback").await;
        assert_eq!(named_by(&result, "groups-moved-to-end"), json!(["idle", "unknown"]));
        trip.expect_on_both(&[("idle", 6)]).await;
        trip.kafka.expect(&[("unknown", 100)]).await;
    });
}

#[test]
fn offset_beyond_kafkas_end_is_lowered_before_other_records_take_its_place() {
    run(async |trip| {
        trip.fail_over().await;
        trip.standby.write(100..110).await;
        trip.standby.consume("g", 101).await;
        trip.standby.add_dead_member("g").await;
        trip.kafka.site.commit_for("g", 0, 15).await;
        let copied = trip.run("failback --until copied").await;
        trip.kafka.expect(&[("g", 100)]).await;
        assert_eq!(named_by(&copied, "groups-moved-to-end"), json!(["g"]));
        // The lowered offset is not one of Kafka's own.
        trip.run("failback --offsets kafka").await;
        trip.expect_on_both(&[("g", 102)]).await;
    });
}

#[test]
fn no_record_is_copied_while_kafka_refuses_to_lower_an_offset() {
    run(async |trip| {
        trip.fail_over().await;
        trip.standby.write(100..110).await;
        trip.standby.consume("g", 101).await;
        trip.kafka.write(50..53).await;
        trip.kafka.site.commit_for("g", 0, 15).await;
        // Before its export, the command would wait for the member to leave.
        let late_member = async {
            while trip.laptop.exported().is_empty() {
                sleep(Duration::from_millis(1)).await;
            }
            trip.kafka.add_dead_member("g").await;
        };
        let command = format!("failback --until copied --timeout 10s --yes --on {STANDBY}");
        let (refused, ()) = tokio::join!(Box::pin(trip.laptop.run(&command)), late_member);
        assert_eq!(refused["errors"][0]["code"], "consumers-at-source", "{refused}");
        assert_eq!(trip.kafka.site.records(0).await.len(), 13);
        trip.run("failback").await;
        trip.expect_on_both(&[("g", 102)]).await;
    });
}

#[test]
fn commit_of_a_position_in_the_old_log_is_translated_even_after_the_swap() {
    run(async |trip| {
        let Trip { kafka, standby, .. } = trip;
        trip.fail_over().await;
        kafka.write(50..53).await;
        standby.write(100..104).await;
        let mut consumer = Consumer::default();
        consumer.poll(standby.site, 0).await;
        let (offset, leader_epoch) = consumer.position.unwrap();
        standby.commit("g", GroupCommit { offset, leader_epoch }).await;
        standby.site.commit_for("h", 0, offset).await;
        standby.write(104..110).await;
        trip.swap("").await;
        // Otherwise Kafka owns these offsets now.
        trip.set("mirror.groups.exclude", "g,h").await;
        standby.site.commit_for("h", 0, offset).await;
        standby.expect(&[("h", 104)]).await;
        standby.commit("g", GroupCommit { offset, leader_epoch }).await;
        standby.expect(&[("g", 104)]).await;
        let commits = standby.group("g").committed_stable().await.unwrap();
        assert!(commits.values().all(|commit| commit.leader_epoch == -1));
    });
}

#[test]
fn consumer_of_a_partition_from_the_outage_is_not_sent_back_after_the_swap() {
    run(async |trip| {
        let site = trip.standby.site;
        trip.fail_over().await;
        let topic = CreatePartitionsTopic { name: TOPIC.into(), count: 2, assignments: None };
        let request = CreatePartitionsRequest {
            topics: vec![topic],
            timeout_ms: 5_000,
            ..Default::default()
        };
        let response = site.call_any(request).await.unwrap();
        assert_eq!(response.results[0].error_code, 0);
        Producer::default().write(site, 1, &[100, 101]).await;
        trip.run("failback").await;
        let mut first = Consumer::default();
        let mut second = Consumer::default();
        first.poll(site, 1).await;
        second.position = first.position;
        second.poll(site, 1).await;
        assert_eq!((first.seen.len(), second.seen.len()), (2, 0));
    });
}
