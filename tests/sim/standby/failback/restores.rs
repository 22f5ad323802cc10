//! A Kafka that has lost a topic, the ends of its logs or everything gets it all back at the same
//! offsets, by a failback or a restore, with the same incidents as any other failback.

use std::time::Duration;

use protocol::api::ApiKey;
use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd;
use protocol::ids::TopicPartition;
use tokio::time::{sleep, timeout};

use super::applications::{COMPACTED, IDLE, OUTPUT};
use super::losses::NOTICE_TIME;
use super::plan::{Disaster, Extent, Incident, Loss, Outage, PowerCut, Setup, StoryPlan, Trigger};
use super::story::{self, Story, create_internal_topics};
use super::{at_each_step, complete, run_plan};
use crate::harness::clients::transactional_producer::Output;
use crate::harness::faults::kill_plan::{Kills, Moment};
use crate::harness::mirroring::connection::Producer;
use crate::harness::mirroring::site::TOPIC;
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::trace::Trace;

/// The value of a record whose transaction does not end.
const IN_FLIGHT: u64 = 999;

const NEW_CLUSTER: Extent = Extent::Everything { keeps_cluster_id: false };
const EMPTIED: Extent = Extent::Everything { keeps_cluster_id: true };

/// One node, with every kind of topic and group.
const VARIED: Setup = Setup {
    has_three_nodes: false,
    has_two_partitions: false,
    has_compacted_topic: true,
    has_share_group: true,
    forwards: false,
    starts_above_zero: true,
};

fn run(seed: u64) -> Trace {
    run_plan(seed, &StoryPlan::with_losses(seed))
}

fn without_failover(extent: Extent) -> Loss {
    Loss { extent, recreates_topics: false, is_noticed: true, fails_over: false }
}

fn with_failover(extent: Extent) -> Loss {
    Loss { fails_over: true, ..without_failover(extent) }
}

fn outage(loss: Loss) -> Outage {
    Outage { disaster: Disaster::Loss(loss), steps: 4, ..Outage::default() }
}

fn after_loss(setup: Setup, loss: Loss, rest: impl AsyncFnOnce(&mut Story)) {
    eprintln!("{setup:?}, {loss:?}");
    story::run(1, setup, async |story| {
        Box::pin(story.go_through(outage(loss))).await;
        Box::pin(rest(story)).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn failback_fills_a_new_cluster_and_the_standby_forwards_again() {
    after_loss(Setup { forwards: true, ..VARIED }, with_failover(NEW_CLUSTER), async |story| {
        let refused = story.command("failback").await;
        assert_eq!(refused["errors"][0]["code"], "new-cluster", "{refused}");
        assert!(story.pair.source.topic_id().is_err());
        complete(story, "").await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn restore_puts_back_every_kind_of_loss() {
    for extent in
        [Extent::DeletedTopic, Extent::Tails, Extent::SinceSnapshot, EMPTIED, NEW_CLUSTER]
    {
        after_loss(VARIED, without_failover(extent), async |story| complete(story, "").await);
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn interrupted_restore_keeps_its_topic_read_only_and_the_others_mirrored() {
    after_loss(VARIED, without_failover(Extent::DeletedTopic), async |story| {
        let deleted = TopicPartition::new(TOPIC, 0);
        let other = TopicPartition::new(COMPACTED, 0);
        for api in [ApiKey::Produce, ApiKey::DeleteRecords, ApiKey::OffsetCommit] {
            let at = Trigger::at(Moment::After, api);
            assert!(story.attempt(Incident::ToolIsKilled(at), "").await, "{api:?}");
            story.pair.standby.write(&deleted, BatchBuilder::new(), &[0]).await.unwrap_err();
            story.applications.write(&other).await;
            sleep(NOTICE_TIME).await;
            story.check_standby().await;
            assert_ne!(story.command("status").await["verdict"], "ready");
            assert!(story.laptops.last().unwrap().has_shown("standby restore"));
        }
        complete(story, "").await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn restore_deletes_no_record_that_a_producer_has_written_beside_the_padding() {
    for api in [ApiKey::UpdateBackfill, ApiKey::Produce, ApiKey::DeleteRecords] {
        let loss = Loss { recreates_topics: true, ..without_failover(Extent::DeletedTopic) };
        after_loss(VARIED, loss, async |story| {
            let id = TopicPartition::new(TOPIC, 0);
            let (run, is_reached) =
                story.run_until(Trigger::at(Moment::Before, api), "", false).await;
            assert!(is_reached, "{api:?}");
            story.applications.restart_on(&story.kafka);
            let batch = story.applications.next_batch(&id).await;
            let offset = story.kafka.send(&batch).await;
            assert_ne!(run.await["result"], "done", "{api:?}");
            let refused = story.command("restore").await;
            assert_eq!(refused["errors"][0]["code"], "topics-exist-at-source", "{refused}");
            assert!(story.kafka.connection.log(&id).await.log_start().0 <= offset, "{api:?}");

            story.delete_on_kafka(TOPIC).await;
            complete(story, "").await;
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn write_behind_a_restored_log_neither_rewinds_a_group_nor_is_skipped() {
    for options in ["", "--shift-offsets"] {
        after_loss(VARIED, without_failover(Extent::DeletedTopic), async |story| {
            let id = TopicPartition::new(TOPIC, 0);
            let position = story.standby.position(&id, IDLE).await;
            let read = story.standby.records(&id).await.range(..position).count();
            assert!(read > 0);
            let at = Trigger::at(Moment::Before, ApiKey::OffsetCommit);
            assert!(story.attempt(Incident::ToolIsKilled(at), options).await);
            story.applications.restart_on(&story.kafka);
            story.applications.write(&id).await;

            story.succeed(&format!("restore {options}")).await;
            for cluster in [&story.kafka, &story.standby] {
                let position = cluster.position(&id, IDLE).await;
                assert_eq!(cluster.records(&id).await.range(..position).count(), read);
            }
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn commit_in_a_half_restored_topic_does_not_count_after_a_kill() {
    after_loss(VARIED, without_failover(Extent::DeletedTopic), async |story| {
        let id = TopicPartition::new(TOPIC, 0);
        let position = story.standby.position(&id, IDLE).await;
        let at = Trigger::at(Moment::Before, ApiKey::OffsetCommit);
        assert!(story.attempt(Incident::ToolIsKilled(at), "").await);
        // A consumer without an offset has jumped to the end.
        let end = story.kafka.end(&id).await;
        assert!(position < end);
        story.kafka.commit(&id, IDLE, end).await;
        story.succeed("restore").await;
        assert_eq!(story.kafka.position(&id, IDLE).await, position);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn lost_value_does_not_replace_one_that_was_written_after_the_plan() {
    story::run(1, VARIED, async |story| {
        let id = TopicPartition::new(COMPACTED, 0);
        let (logs, _) = Box::pin(story.back_up_for(Disaster::LostTail)).await.unwrap();
        story.applications.write(&id).await;
        Box::pin(story.wait_for_copy()).await;
        story.restore_kafka(logs, None).await;
        (story.follows_loss, story.is_restoring, story.is_paused) = (true, true, true);
        sleep(NOTICE_TIME).await;
        story.applications.restart_on(&story.kafka);
        let batch = story.applications.next_batch(&id).await;

        let at = Trigger::at(Moment::Before, ApiKey::StageMirrorTopics);
        let (run, is_reached) = story.run_until(at, "", false).await;
        assert!(is_reached);
        story.kafka.send(&batch).await;
        let newest = story.kafka.records(&id).await;
        assert_eq!(run.await["errors"][0]["code"], "foreign-writer");
        assert_eq!(story.kafka.records(&id).await, newest);
        assert_eq!(story.command("restore").await["errors"][0]["code"], "lost-values-overtaken");
    });
}

/// Leaves a forwarded commit in flight, whose group reads `input`. The link stays cut.
async fn leave_commit_in_flight(story: &Story, group: &str, input: &TopicPartition) {
    story.standby.commit(input, group, 0).await;
    let mut connection = story.standby.connection.clone();
    (connection.name, connection.group) = (group.to_owned(), group.to_owned());
    let mut producer = Box::pin(Producer::start(connection)).await;
    let output = Output::without_key(TopicPartition::new(OUTPUT, 0), IN_FLIGHT);
    producer.send(&[output]).await.unwrap();
    producer.send_offsets(None, &[(input.clone(), 1)]).await.unwrap();
    story.pair.standby.cluster.to_source.cut();
    let commit = timeout(Duration::from_secs(1), producer.end(TransactionEnd::Commit));
    assert!(Box::pin(commit).await.is_err());
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn restore_is_refused_and_not_offered_while_a_forwarded_commit_cannot_end() {
    story::run(1, Setup { forwards: true, ..Setup::default() }, async |story| {
        let input = TopicPartition::new(TOPIC, 0);
        let output = TopicPartition::new(OUTPUT, 0);
        story.start_applications();
        story.applications.write(&input).await;
        Box::pin(leave_commit_in_flight(story, "billing", &input)).await;
        story.rebuild_kafka(true).await;
        story.pair.standby.cluster.to_source.heal();
        sleep(2 * NOTICE_TIME).await;
        assert_eq!(story.command("status").await["verdict"], "kafka-lost-data");
        let status = story.laptops.last().unwrap();
        assert!(status.has_shown("standby failover") && !status.has_shown("standby restore"));
        // The transaction has written to one topic, and its group reads the other.
        for topics in ["", "--topics output", &format!("--topics {TOPIC}")] {
            let refused = story.command(&format!("restore {topics}")).await;
            assert_eq!(refused["errors"][0]["code"], "commit-in-flight", "{refused}");
            assert!(story.pair.source.topic_id().is_err());
        }
        story.succeed("failover").await;
        story.succeed("failback").await;
        create_internal_topics(&story.pair.source).await;
        assert!(story.kafka.records(&output).await.values().any(|value| *value == IN_FLIGHT));
        assert_eq!(story.kafka.position(&input, "billing").await, 1);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn stuck_commit_of_another_application_does_not_block_the_restore_of_a_topic() {
    let setup = Setup { forwards: true, has_compacted_topic: true, ..Setup::default() };
    story::run(1, setup, async |story| {
        let input = TopicPartition::new(TOPIC, 0);
        let other = TopicPartition::new(COMPACTED, 0);
        story.start_applications();
        for id in [&input, &other] {
            story.applications.write(id).await;
        }
        let records = story.standby.records(&input).await;
        Box::pin(leave_commit_in_flight(story, "other", &other)).await;
        story.rebuild_kafka(true).await;
        story.pair.standby.cluster.to_source.heal();
        sleep(2 * NOTICE_TIME).await;
        story.succeed(&format!("restore --topics {TOPIC}")).await;
        assert_eq!(story.kafka.records(&input).await, records);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn restores_with_incidents_keep_every_record_offset_and_position() {
    check_seeds(1..5, |seed| drop(run(seed)));
}

#[test]
#[ignore = "long: a minute of processor time in a debug build"]
fn seeds_that_have_found_faults_in_restores_pass() {
    // In 59, the restore begins before the standby has noticed the loss. In 542 and 525, a crash
    // of Kafka brings the padding back, before and after the swap. In 1229 and 905, Kafka loses
    // only the restored commits, also before and after the swap. In 501107, the restore freezes
    // the topics while a sync checks for a loss, in order to rewind a group.
    check_seeds([59, 542, 525, 1229, 905, 501_107], |seed| drop(run(seed)));
}

#[test]
#[ignore = "long: 2,000 seeds take minutes"]
fn many_seeds_of_restores() {
    check_seeds(seeds(2_000), |seed| drop(run(seed)));
}

/// Causes an incident before and after each request, on new clusters each time. The next run must
/// then complete the work.
fn at_each_request(incident: impl Fn(Trigger) -> Incident) {
    for loss in [
        with_failover(NEW_CLUSTER),
        without_failover(Extent::SinceSnapshot),
        without_failover(Extent::DeletedTopic),
    ] {
        let mut step = 0;
        let mut is_reached = true;
        while is_reached {
            after_loss(VARIED, loss, async |story| {
                let incident = incident(Trigger::Request(Kills::AfterPoints(step)));
                eprintln!("{incident:?}");
                is_reached = story.attempt(incident, "").await;
                story.pair.source.cluster.heal().await;
                complete(story, "").await;
            });
            step += 1;
        }
        assert!(step > 1, "the run has sent no request");
    }
}

#[test]
#[ignore = "long: new clusters for each request"]
fn tool_is_killed_at_each_request_of_a_restore() {
    at_each_request(Incident::ToolIsKilled);
}

#[test]
#[ignore = "long: new clusters for each request"]
fn kafka_is_lost_at_each_request_of_a_restore() {
    at_each_request(|at| Incident::KafkaIsLost { at, tool_survives: false });
}

#[test]
#[ignore = "long: new clusters for each request"]
fn kafka_is_emptied_again_at_each_request_of_a_restore() {
    at_each_request(|at| Incident::KafkaIsRebuilt {
        at,
        keeps_cluster_id: true,
        tool_survives: true,
    });
}

#[test]
#[ignore = "long: new clusters for each rename"]
fn standby_loses_power_and_kafka_at_each_rename_of_a_restore() {
    at_each_step(VARIED, outage(without_failover(Extent::DeletedTopic)), |step| {
        Incident::PowerCut(PowerCut {
            renames: u64::from(step / 2),
            counts_only_directories: false,
            changes: u64::from(step % 2 * 2),
            hits_all_nodes: true,
            loses_kafka: true,
        })
    });
}

#[test]
#[ignore = "long: runs each seed twice"]
fn same_seed_repeats_a_restore() {
    check_seeds(seeds(5), |seed| assert_eq!(run(seed).difference(&run(seed)), None));
}
