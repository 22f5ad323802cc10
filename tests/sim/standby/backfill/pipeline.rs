//! Backfills of many small transactions, whose batches and fillers are in flight together.

use std::time::Duration;

use protocol::api::ApiKey;
use protocol::batch::BatchBuilder;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TopicPartition};
use protocol::messages::update_backfill_request::BackfillUpdate;
use standby::backfill::{Error, Shift};
use standby::failback::phases::Phase;
use standby::requests::checkpoints;
use tokio::join;
use tokio::time::sleep;

use super::Story;
use super::command::Report;
use crate::harness::mirroring::operator::MIRROR;
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::TOPIC;
use crate::harness::seeds::{check_seeds, seeds};

/// A planned failover, after which the standby has got enough transactions to fill the pipeline.
async fn after_transactions(pair: &mut Pair) -> Story<'_> {
    let mut story = Box::pin(Story::after_planned_failover(pair)).await;
    let standby = &story.pair.standby;
    for _ in 0..16 {
        story.on_standby.begin_transaction(standby).await.unwrap();
        story.on_standby.end_transaction(standby).await;
    }
    story.on_standby.run(standby, 5, Duration::ZERO).await.unwrap();
    story.command.end_before_swap();
    story
}

async fn backfill_without_faults(story: &mut Story<'_>) -> Report {
    let report = Box::pin(story.command.repeat(0)).await;
    Box::pin(story.check(&report)).await;
    report
}

#[test]
fn five_batches_are_in_flight_and_offsets_stay_equal() {
    pair::run_with_kafka(1, async |pair| {
        let mut story = Box::pin(after_transactions(pair)).await;
        assert!(backfill_without_faults(&mut story).await.partitions[0].has_equal_offsets);
        assert_eq!(story.command.tool.faults.most_batches_in_flight(), 5);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn refused_writes_shift_offsets_only_if_a_later_write_is_accepted() {
    const WRITES: &[ApiKey] = &[ApiKey::Produce, ApiKey::WriteTxnMarkers];
    let cases: [(&[ApiKey], _, _); 4] = [
        // The source does not know the producer yet, and would accept the second batch.
        (&[ApiKey::Produce], 0..1, None),
        (&[ApiKey::Produce], 2..3, Some(Shift::Occupied)),
        (&[ApiKey::WriteTxnMarkers], 3..4, Some(Shift::Occupied)),
        // The source has too few replicas for a while.
        (WRITES, 6..18, None),
    ];
    for (keys, numbers, shift) in cases {
        pair::run_with_kafka(1, async |pair| {
            let mut story = Box::pin(after_transactions(pair)).await;
            story.command.tool.faults.refuse(keys, numbers.clone());
            let report = backfill_without_faults(&mut story).await;
            assert_eq!(report.partitions[0].shift, shift, "{keys:?} {numbers:?}");
        });
    }
}

/// A source that has just forgotten the producer accepts the batch that follows a refused one.
#[test]
#[ignore = "slow: seconds of processor time"]
fn batch_that_overtook_a_refused_one_fails_the_backfill() {
    pair::run_with_kafka(1, async |pair| {
        let story = Box::pin(after_transactions(pair)).await;
        let tool = &story.command.tool;
        tool.faults.refuse(&[ApiKey::Produce], 0..usize::MAX);
        Box::pin(story.command.run()).await.unwrap_err();
        tool.faults.refuse(&[], 0..0);

        let partition = TopicPartition::new(TOPIC, 0);
        let query = [(partition.clone(), BackfillUpdate::default())];
        let stored = checkpoints::update_backfill(&tool.standby(), MIRROR, &query).await.unwrap();
        let checkpoint: serde_json::Value = stored[&partition].checkpoint.parse().unwrap();
        let id = ProducerId(checkpoint["producer_ids"]["records"].as_i64().unwrap());
        let batch = BatchBuilder::new().producer(id, ProducerEpoch(0), Sequence(1));
        story.pair.source.write(&partition, batch, &[0]).await.unwrap();

        let cause = Box::pin(story.command.failure_in_partition()).await;
        assert!(matches!(cause, Error::RecordsOutOfOrder), "{cause:?}");
    });
}

/// Runs the command once while an application commits transactions. The application works until
/// the drain begins, or until all runs together have given `warnings_max` warnings.
async fn run_beside_application(story: &mut Story<'_>, warnings_max: u32) -> Report {
    let warnings = &story.command.backlog_warnings;
    let working = async {
        while story.command.phase.get() < Phase::Draining && warnings.get() < warnings_max {
            story.on_standby.begin_transaction(&story.pair.standby).await.unwrap();
            story.on_standby.end_transaction(&story.pair.standby).await;
            sleep(Duration::from_millis(250)).await;
        }
    };
    // A failure must end the test at once, or the application would work for ever.
    let running = async { story.command.run().await.unwrap() };
    let (report, ()) = join!(Box::pin(running), Box::pin(working));
    report
}

/// An application commits faster than the source takes fillers. The operator either runs the
/// command again with `--shift-offsets` after the first warning, or stops the application after
/// the second.
async fn outrun_the_backfill(pair: &mut Pair, shifts_offsets: bool) {
    let mut story = Box::pin(after_transactions(pair)).await;
    story.command.tool.faults.delay_markers(Duration::from_millis(600));
    // This also limits how long the backlog may grow between the two warnings.
    story.command.options.drain.timeout = Duration::from_secs(3_600);
    if shifts_offsets {
        story.command.ends_at_backlog_warning = true;
        Box::pin(run_beside_application(&mut story, 1)).await;
        assert_eq!(story.command.phase.get(), Phase::Copying, "the first run ends in the copy");
        story.command.ends_at_backlog_warning = false;
        story.command.options.shifts_offsets = true;
    }
    let report = Box::pin(run_beside_application(&mut story, 2)).await;
    assert_eq!(story.command.backlog_warnings.get(), if shifts_offsets { 1 } else { 2 });
    assert_eq!(report.partitions[0].shift, shifts_offsets.then_some(Shift::Requested));
    Box::pin(story.check(&report)).await;
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn growing_backlog_delays_the_drain_until_offsets_shift() {
    pair::run_with_kafka(1, async |pair| Box::pin(outrun_the_backfill(pair, true)).await);
}

#[test]
#[ignore = "long: the backlog grows for simulated minutes"]
fn growing_backlog_keeps_equal_offsets_if_applications_stop_early() {
    pair::run_with_kafka(1, async |pair| Box::pin(outrun_the_backfill(pair, false)).await);
}

fn run_with_faults(seed: u64) {
    pair::run_with_kafka(seed, async |pair| {
        let mut story = Box::pin(after_transactions(pair)).await;
        if story.pair.below(3) == 0 {
            let below = |limit| usize::try_from(story.pair.below(limit)).unwrap();
            let first = below(20);
            let numbers = first..first + 1 + below(4);
            story.command.tool.faults.refuse(&[ApiKey::Produce, ApiKey::WriteTxnMarkers], numbers);
        }
        let report = Box::pin(story.backfill_and_drain()).await;
        Box::pin(story.check(&report)).await;
        Box::pin(story.mirror_again()).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn faults_in_a_full_pipeline_move_every_record_once() {
    check_seeds(1..4, run_with_faults);
}

#[test]
#[ignore = "long: 200 seeds take minutes"]
fn many_seeds_of_full_pipelines() {
    check_seeds(seeds(200), run_with_faults);
}
