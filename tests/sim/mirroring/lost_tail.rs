//! The source loses acknowledged records in a power cut, before anybody fails over. The standby
//! has their last copy, and keeps it until an operator decides.

use std::time::Duration;

use mirror::problem::Problem;

use crate::harness::faults::nemesis;
use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair, restart};
use crate::harness::mirroring::site::{Records, TOPIC, retry};
use crate::harness::seeds::seeds;
use crate::harness::simulation::Crash;

/// Long enough for several syncs and retries.
const QUIET: Duration = Duration::from_secs(3);

/// Cuts the source's power until it has lost records that the standby has. Returns what the
/// standby held, and the first offset that was lost.
async fn lose_tail(pair: &mut Pair) -> (Records, i64) {
    loop {
        pair.write(3 + pair.below(6)).await;
        let held = pair.converge().await;
        let is_paused = pair.below(3) == 0;
        if is_paused {
            pair.standby.pause().await;
        } else if pair.below(2) == 0 {
            pair.standby.cluster.to_source.cut();
        }
        restart(&mut pair.source, Crash::PowerCut).await;
        // A follower with more committed records may replace the first leader.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let end = pair.source.leader(0).await.1.log_end().0;
        // The source may be shorter than the copy, or longer, when the standby next sees it.
        pair.write(pair.below(2) * pair.below(12)).await;
        pair.standby.cluster.to_source.heal();
        if is_paused {
            pair.standby.resume().await;
        }
        if held.range(end..).next().is_some() {
            return (held, end);
        }
    }
}

async fn assert_kept(pair: &Pair, held: &Records, from: i64) {
    tokio::time::sleep(QUIET).await;
    pair.standby_holds(held).expect("the standby dropped the last copy");
    let row = pair.row("FAILED", |row| row.state == "FAILED" && row.attempt < 0).await;
    let records = held.range(from..).count().try_into().unwrap();
    let expected = Problem::Diverged { offset: from, records, minimum: false };
    assert_eq!(row.reason.map(Problem::decode), Some(expected));
}

/// Nothing but consent makes the standby follow the source.
async fn keep_last_copy(pair: &mut Pair, round: i64) -> Records {
    let (held, from) = lose_tail(pair).await;
    assert_kept(pair, &held, from).await;
    let offset = pair.standby.committed(0).await;
    pair.source.commit(0, offset.unwrap_or(0) + 1).await;
    let retention = (1_000_000 + round).to_string();
    pair.source.set(TOPIC_RESOURCE, TOPIC, "retention.ms", &retention).await;
    match pair.below(4) {
        0 => _ = pair.standby.start(Start::Keep).await,
        1 => _ = pair.standby.start(Start::Untagged).await,
        2 => pair.standby.resume().await,
        _ => restart(&mut pair.standby, Crash::Kill).await,
    }
    assert_kept(pair, &held, from).await;
    assert_eq!(pair.standby.committed(0).await, offset, "an offset was copied");
    assert_ne!(pair.copied_setting("retention.ms"), Some(retention), "a setting was copied");
    let lost = i64::try_from(held.range(from..).count()).unwrap();
    assert_eq!(pair.standby.start(Start::DryRun).await, lost);
    held
}

async fn discard_then_fail_over(pair: &mut Pair) {
    keep_last_copy(pair, 0).await;
    pair.standby.start(Start::Discard).await;
    pair.converge().await;
    retry("the setting", async || pair.copied_setting("retention.ms").ok_or(String::new())).await;

    // That consent is used up. This time the source gets its records back.
    let held = keep_last_copy(pair, 1).await;
    pair.standby.stop().await;
    pair.row("STOPPED", |row| row.state == "STOPPED").await;
    std::mem::swap(&mut pair.source, &mut pair.standby);
    pair.standby.start(Start::Discard).await;
    pair.write(2).await;
    let copied = pair.converge().await;
    assert!(held.iter().all(|(offset, value)| copied.get(offset) == Some(value)), "{copied:?}");
}

#[test]
fn standby_keeps_the_records_that_its_source_lost() {
    seeds(2).for_each(|seed| pair::run(seed, discard_then_fail_over));
}

#[test]
#[ignore = "long: many seeds"]
fn many_seeds_of_sources_that_lose_records() {
    seeds(200).for_each(|seed| pair::run(seed, discard_then_fail_over));
}

#[test]
fn standby_that_follows_truncations_needs_no_operator() {
    for seed in seeds(3) {
        pair::run(seed, async |pair| {
            pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.follow.truncation", "true").await;
            for _ in 0..2 {
                let (_, from) = lose_tail(pair).await;
                pair.converge().await;
                pair.row("the truncation", |row| row.truncation_offset == from).await;
            }
        });
    }
}

/// The source loses three of six copied records, writes a batch with the offsets 3 to 10, and
/// deletes up to `log_start`.
async fn write_over_lost_records(pair: &mut Pair, log_start: i64) {
    pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.deletion.delay.ms", "86400000").await;
    pair.write(3).await;
    let backup = pair.source.cluster.snapshot(pair.source.leader(0).await.0);
    pair.write(3).await;
    let held = pair.converge().await;

    pair.standby.pause().await;
    pair.row("PAUSED", |row| row.state == "PAUSED").await;
    nemesis::restore(&mut pair.source.cluster, &backup).await;
    let values: Vec<u64> = (100..108).collect();
    assert_eq!(Producer::default().write(&pair.source, 0, &values).await, 3);
    pair.source.delete_records(0, log_start).await;
    pair.standby.resume().await;

    // Nothing is left at the source to prove that the first three records are common.
    assert_kept(pair, &held, 0).await;
    pair.standby.start(Start::Discard).await;
    pair.converge().await;
}

#[test]
fn batch_over_lost_records_shows_a_divergence_that_the_source_has_deleted() {
    for log_start in [6, 8] {
        pair::run(1, async |pair| write_over_lost_records(pair, log_start).await);
    }
}
