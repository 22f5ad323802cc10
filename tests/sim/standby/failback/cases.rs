//! Failbacks that are given up or followed by a crash, and the bytes that a failback moves.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use protocol::api::{ApiKey, Request, Response};
use protocol::ids::TopicPartition;
use storage::disk::Disk;
use tokio::time::sleep;

use super::applications::{ACTIVE, COMPACTED, LAGGING, OUTPUT};
use super::incidents::{START_APPLICATIONS, STOP_APPLICATIONS};
use super::plan::{Incident, Outage, Setup, Trigger};
use super::story::{self, Story};
use super::{after_outage, complete};
use crate::harness::faults::holds::Message;
use crate::harness::faults::kill_plan::Moment;
use crate::harness::mirroring::site::TOPIC;
use crate::harness::simulation::{Crash, log_directory};

/// Longer than the controller keeps the staging topics of a run that has fallen silent.
const AFTER_THE_LEASE: Duration = Duration::from_secs(11 * 60);

/// Leaves the standby read-only and sealed, with complete staging logs.
async fn kill_before_swap(story: &mut Story) {
    let at = Trigger::at(Moment::Before, ApiKey::SwapMirrorTopics);
    assert!(story.attempt(Incident::ToolIsKilled(at), "").await);
    assert!(!story.spare_directories().is_empty(), "the run has staged nothing");
}

#[test]
#[ignore = "long: the clusters idle for eleven simulated minutes"]
fn abandoned_failback_frees_its_disk_space_and_blocks_nothing() {
    after_outage(Setup::default(), async |story| {
        kill_before_swap(story).await;
        sleep(AFTER_THE_LEASE).await;
        assert_eq!(story.spare_directories(), Vec::<String>::new());
        story.check_standby().await;
        story.work_on_standby(4).await;
        complete(story, "").await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn cancelled_failback_frees_its_disk_space_and_the_next_one_doubles_nothing() {
    after_outage(Setup::default(), async |story| {
        kill_before_swap(story).await;
        story.fail_over("--force").await;
        story.check_disks().await;
        story.work_on_standby(4).await;
        complete(story, "").await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn failback_that_is_repeated_with_an_earlier_goal_drops_the_staging_logs() {
    after_outage(Setup::default(), async |story| {
        kill_before_swap(story).await;
        story.attempt(Incident::UntilCopied, "--shift-offsets").await;
        story.check_disks().await;
        story.check_standby().await;
        story.work_on_standby(8).await;
        complete(story, "").await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn failback_that_is_repeated_with_fewer_topics_releases_the_others() {
    after_outage(Setup { has_compacted_topic: true, ..Setup::default() }, async |story| {
        kill_before_swap(story).await;
        let selection = format!("--topics {TOPIC},{OUTPUT} --leave-behind {COMPACTED}");
        story.succeed(&format!("failback --quiet-period 500ms {selection}")).await;
        story.check_disks().await;
        story.check_standby().await;
        story.applications.write(&TopicPartition::new(COMPACTED, 0)).await;
        complete(story, "").await;
    });
}

/// A start would ask for consent again, because the log still has a record that Kafka has deleted.
#[test]
#[ignore = "slow: seconds of processor time"]
fn swapped_log_keeps_mirroring_after_losing_its_topic_id_and_its_state() {
    after_outage(Setup::default(), async |story| {
        let (offset, value) = story.pair.source.records(0).await.pop_first().unwrap();
        story.pair.source.delete_records(0, offset + 1).await;
        story.applications.ledger.expired.insert(value);
        let node = story.pair.standby.cluster.nodes()[0];
        let older = story.pair.standby.cluster.snapshot(node);
        story.fail_back("").await;
        story.check_disks().await;

        let cluster = &mut story.pair.standby.cluster;
        cluster.crash(&[node], Crash::Kill).await;
        // Only the swapped logs have reached the disk.
        let older = older.without_topics(&format!("{TOPIC}-")).without_topics(OUTPUT);
        cluster.restore(&older.completed_from(cluster.snapshot(node)));
        let file = log_directory(node).join(format!("{TOPIC}-0/partition.metadata"));
        Disk::Memory(cluster.disk(node).clone()).write_atomically(&file, &[0; 8]).unwrap();
        cluster.heal().await;
        story.work_while_mirrored().await;
        story.wait_for_copy().await;
    });
}

/// [`write_bulk`] writes at least this much, which is several times the size of one fetch.
const BULK_BYTES: usize = 8 << 20;

async fn write_bulk(story: &mut Story) {
    let id = TopicPartition::new(TOPIC, 0);
    let applications = &mut story.applications;
    applications.padding_bytes = 32 << 10;
    let records =
        applications.ledger.promised[&id].len() + BULK_BYTES / applications.padding_bytes;
    while applications.ledger.promised[&id].len() < records {
        applications.write(&id).await;
    }
    applications.padding_bytes = 0;
}

/// The bytes of records that the tool and the standby's brokers have moved in a failback.
#[derive(Debug, Default)]
struct Traffic {
    total: AtomicUsize,
    during_pause: AtomicUsize,
}

async fn measure_failback(story: &mut Story) -> Arc<Traffic> {
    let traffic = Arc::<Traffic>::default();
    let run = story.command("failback --quiet-period 500ms");
    let laptop = Arc::clone(story.laptops.last().unwrap());
    let meters = [&story.link, &story.tool.faults].map(|proxy| {
        let traffic = Arc::clone(&traffic);
        let laptop = Arc::clone(&laptop);
        proxy.holds.add(move |message| {
            let bytes = record_bytes(message);
            traffic.total.fetch_add(bytes, Ordering::Relaxed);
            if bytes > 0 && laptop.has_shown(STOP_APPLICATIONS) {
                traffic.during_pause.fetch_add(bytes, Ordering::Relaxed);
            }
            false
        })
    });
    let result = run.await;
    drop(meters);
    assert_eq!(result["result"], "done", "{}", result["message"]);
    assert!(laptop.has_shown(STOP_APPLICATIONS) && laptop.has_shown(START_APPLICATIONS));
    story.check_kafka().await;
    story.check_standby().await;
    traffic
}

fn record_bytes(message: Message<'_>) -> usize {
    if let Message::Request(Request::Produce(request)) = message {
        let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
        partitions.filter_map(|partition| Some(partition.records.as_ref()?.len())).sum()
    } else if let Message::Response(Response::Fetch(response)) = message {
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.filter_map(|partition| Some(partition.records.as_ref()?.len())).sum()
    } else {
        0
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn records_from_before_the_outage_are_not_fetched_again() {
    story::run(1, Setup::default(), async |story| {
        write_bulk(story).await;
        story.go_through(Outage { steps: 4, ..Outage::default() }).await;
        let traffic = measure_failback(story).await;
        assert!(traffic.total.load(Ordering::Relaxed) < BULK_BYTES / 4, "{traffic:?}");
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn records_of_the_outage_are_moved_before_the_pause() {
    after_outage(Setup { forwards: true, ..Setup::default() }, async |story| {
        let id = TopicPartition::new(TOPIC, 0);
        // Offsets shift, so this group's place must be found in front of the whole backlog.
        story.applications.write(&id).await;
        story.applications.consume(&id, ACTIVE).await;
        write_bulk(story).await;
        story.applications.consume(&id, LAGGING).await;
        let traffic = measure_failback(story).await;
        assert!(traffic.total.load(Ordering::Relaxed) > 3 * BULK_BYTES, "{traffic:?}");
        assert!(traffic.during_pause.load(Ordering::Relaxed) < BULK_BYTES / 4, "{traffic:?}");
    });
}
