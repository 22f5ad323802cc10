//! Somebody deletes records at the source by mistake, and the standby has a deletion delay.

use std::time::Duration;

use mirror::problem::{Item, Problem};
use operations::note::Note;
use operations::request::Deletions;
use protocol::messages::DeleteGroupsRequest;
use protocol::messages::describe_mirror_details_response::LogGaps;
use storage::disk::Disk;
use tokio::time::{Instant, sleep, sleep_until};

use crate::harness::mirroring::clients::{Consumer, GROUP, Producer};
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair, restart};
use crate::harness::mirroring::site::{Records, TOPIC, retry};
use crate::harness::mirroring::tool::Tool;
use crate::harness::seeds::seeds;
use crate::harness::simulation::{Crash, log_directory};

const DELAY: Duration = Duration::from_secs(12);
/// Too short for a deletion to be due.
const ALMOST: Duration = Duration::from_secs(11);

/// Runs a story on a standby with the delay, which has copied the records at offsets 0 to 9.
/// The second seed has a standby of three nodes.
fn run(few: u64, story: impl AsyncFn(&mut Pair, Records)) {
    for seed in seeds(few).map(|seed| seed + 1) {
        pair::run(seed, async |pair| {
            let delay = DELAY.as_millis().to_string();
            pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.deletion.delay.ms", &delay).await;
            pair.write(10).await;
            let held = pair.converge().await;
            Box::pin(story(pair, held)).await;
        });
    }
}

/// Deletes at the source, and waits until the standby knows. Returns a time before it did.
async fn delete(pair: &Pair, below: i64, waiting: i64) -> Instant {
    let began = Instant::now();
    pair.source.delete_records(0, below).await;
    pair.row("the waiting deletion", |row| row.delayed_deletion.records == waiting).await;
    began
}

#[test]
fn log_start_follows_after_the_delay_which_a_restart_does_not_shorten() {
    run(2, async |pair, mut held| {
        let began = delete(pair, 3, 3).await;
        sleep(DELAY / 2).await;
        delete(pair, 6, 6).await;
        sleep_until(began + ALMOST).await;
        pair.standby_holds(&held).unwrap();
        held = held.split_off(&3);
        retry("the first deletion", async || pair.standby_holds(&held)).await;

        let restarted = Instant::now();
        restart(&mut pair.standby, Crash::Kill).await;
        sleep_until(restarted + ALMOST).await;
        pair.standby_holds(&held).unwrap();
        pair.converge().await;
        pair.row("the end of the wait", |row| row.delayed_deletion.records == 0).await;
    });
}

#[test]
fn pause_and_stop_keep_the_records_and_a_stop_drops_waiting_settings() {
    run(1, async |pair, held| {
        pair.source.set(TOPIC_RESOURCE, TOPIC, "max.message.bytes", "5000").await;
        pair.source.set(TOPIC_RESOURCE, TOPIC, "retention.ms", "1").await;
        pair.row("the source's retention", |row| row.delayed_deletion.records == 10).await;
        let copied = async || pair.copied_setting("max.message.bytes").ok_or(String::new());
        retry("a harmless setting", copied).await;
        let is_delayed = |problem: &Problem| {
            let Problem::SettingsDelayed { settings } = problem else { return false };
            settings.items.iter().any(|setting| {
                let Item::DelayedSetting { key, value, until } = setting else { return false };
                key == "retention.ms" && value == "1" && until.starts_with("20")
            })
        };
        retry("describe", async || pair.standby.has_topic_problem(is_delayed).await).await;
        pair.standby.pause().await;
        sleep(2 * DELAY).await;
        pair.standby.stop().await;
        pair.row("STOPPED", |row| row.state == "STOPPED").await;
        sleep(DELAY).await;
        pair.standby_holds(&held).unwrap();
        assert_eq!(pair.copied_setting("retention.ms"), None);
        let is_dropped =
            |problem: &Problem| matches!(problem, Problem::DelayedSettingsDropped { .. });
        pair.standby.has_topic_problem(is_dropped).await.unwrap();
    });
}

#[test]
fn drain_deletes_the_waiting_records_and_each_replica_keeps_them_in_a_file() {
    run(2, async |pair, mut held| {
        set_delay(pair, DAY_MS).await;
        delete(pair, 3, 3).await;
        let outcome = Tool::new(pair).drain().await.unwrap().outcome;
        assert!(outcome.failures.is_empty(), "{outcome:?}");
        let is_named =
            |note: &Note| matches!(note, Note::DelayedRecordsDeleted { records: 3, .. });
        assert!(outcome.notes.iter().any(is_named), "{outcome:?}");

        let held = held.split_off(&3);
        retry("the deletion", async || pair.standby_holds(&held)).await;
        for (node, _) in pair.standby.replicas(0) {
            let disk = Disk::Memory(pair.standby.cluster.disk(node).clone());
            let entries = disk.list(&log_directory(node).join(format!("{TOPIC}-0"))).unwrap();
            let is_kept =
                |name: &str| name.starts_with(&"0".repeat(20)) && name.ends_with(".delayed.log");
            assert!(entries.iter().any(|entry| is_kept(&entry.name)), "node {node}");
        }
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn drain_asks_about_a_deleted_group_even_after_a_restart() {
    for (choice, expected) in [(Deletions::Apply, None), (Deletions::Keep, Some(5))] {
        run(1, async |pair, _| {
            pair.source.commit(0, 5).await;
            retry("the offset", async || {
                pair.standby
                    .committed(0)
                    .await
                    .filter(|offset| *offset == 5)
                    .ok_or_else(String::new)
            })
            .await;
            let request = DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()] };
            assert_eq!(pair.source.call_any(request).await.unwrap().results[0].error_code, 0);
            restart(&mut pair.standby, Crash::Kill).await;

            assert!(Tool::new(pair).drain().await.unwrap().needs_choice());
            assert_eq!(pair.standby.committed(0).await, Some(5));
            let stopped = Tool::new(pair).drain_with(Some(choice)).await.unwrap();
            assert!(stopped.outcome.failures.is_empty(), "{:?}", stopped.outcome.failures);
            assert_eq!(pair.standby.committed(0).await, expected);
        });
    }
}

#[test]
fn delay_of_a_shorter_retention_restarts_with_each_value() {
    run(1, async |pair, _| {
        pair.source.set(TOPIC_RESOURCE, TOPIC, "retention.ms", "2000000").await;
        sleep(DELAY / 2).await;
        let began = Instant::now();
        pair.source.set(TOPIC_RESOURCE, TOPIC, "retention.ms", "1000000").await;
        sleep_until(began + ALMOST).await;
        assert_eq!(pair.copied_setting("retention.ms"), None);
        let copied = async || pair.copied_setting("retention.ms").ok_or(String::new());
        assert_eq!(retry("the setting", copied).await, "1000000");
    });
}

/// Longer than any story.
const DAY_MS: &str = "86400000";

async fn set_delay(pair: &Pair, delay_ms: &str) {
    pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.deletion.delay.ms", delay_ms).await;
}

/// Breaks the link, and waits until no response is under way.
async fn cut(pair: &Pair) {
    pair.standby.cluster.to_source.cut();
    sleep(Duration::from_millis(100)).await;
}

/// Mends the link, and waits until the standby has the source's records besides those it `held`.
async fn copy_across_the_gap(pair: &Pair, held: &mut Records) {
    held.extend(pair.source.records(0).await);
    pair.standby.cluster.to_source.heal();
    retry("the copy", async || pair.standby_holds(held)).await;
    let end = pair.source.leader(0).await.1.log_end().0;
    pair.row("the source's end", |row| row.high_watermark == end && row.lag == 0).await;
}

async fn expect_gaps(pair: &Pair, offsets: i64, first_offset: i64, end_offset: i64) {
    let expected = LogGaps { offsets, first_offset, end_offset };
    pair.row("the gaps", |row| row.gaps == expected).await;
}

#[test]
fn purge_during_a_break_leaves_a_gap_until_the_delay_ends() {
    run(2, async |pair, mut held| {
        set_delay(pair, DAY_MS).await;
        cut(pair).await;
        pair.write(5).await;
        pair.source.delete_records(0, 12).await;
        copy_across_the_gap(pair, &mut held).await;
        expect_gaps(pair, 2, 10, 12).await;

        // This purge leaves the source without a record.
        cut(pair).await;
        pair.write(3).await;
        pair.source.delete_records(0, -1).await;
        copy_across_the_gap(pair, &mut held).await;
        restart(&mut pair.standby, Crash::Kill).await;
        expect_gaps(pair, 5, 10, 18).await;
        pair.row("the waiting deletion", |row| row.delayed_deletion.records == 13).await;
        pair.write(2).await;
        copy_across_the_gap(pair, &mut held).await;
        let mut consumer = Consumer::default();
        retry("the consumer", async || {
            consumer.poll(&pair.standby, 0).await;
            let has_all = consumer.seen.iter().eq(held.values());
            has_all.then_some(()).ok_or_else(|| format!("it has read {:?}", consumer.seen))
        })
        .await;

        set_delay(pair, &DELAY.as_millis().to_string()).await;
        pair.converge().await;
        expect_gaps(pair, 0, 0, 0).await;
    });
}

#[test]
fn gap_ends_where_the_batch_with_the_sources_log_start_begins() {
    run(1, async |pair, mut held| {
        set_delay(pair, DAY_MS).await;
        // The first of these batches continues the copy, and the second follows a gap.
        for (missed, values) in [(0, [100, 101, 102]), (2, [103, 104, 105])] {
            cut(pair).await;
            pair.write(missed).await;
            let offset = Producer::default().write(&pair.source, 0, &values).await;
            pair.source.delete_records(0, offset + 2).await;
            held.extend((offset..).zip(values));
            copy_across_the_gap(pair, &mut held).await;
        }
        expect_gaps(pair, 2, 13, 15).await;
    });
}

#[test]
fn stop_at_a_gap_keeps_the_older_records_and_fails_back() {
    run(2, async |pair, mut held| {
        set_delay(pair, DAY_MS).await;
        cut(pair).await;
        pair.write(3).await;
        pair.source.delete_records(0, -1).await;
        copy_across_the_gap(pair, &mut held).await;
        pair.standby.stop().await;
        let row = pair.row("STOPPED", |row| row.state == "STOPPED").await;
        assert_eq!(row.last_mirrored_offset, 12);
        expect_gaps(pair, 3, 10, 13).await;
        let offset = Producer::default().write(&pair.standby, 0, &[100]).await;
        held.insert(offset, 100);
        retry("the write", async || pair.standby_holds(&held)).await;

        assert_eq!(pair.source.start(Start::DryRun).await, 0);
        pair.source.start(Start::Keep).await;
        retry("the failback", async || {
            let copied = pair.source.records(0).await;
            (copied.get(&offset) == Some(&100)).then_some(()).ok_or(format!("{copied:?}"))
        })
        .await;
    });
}

#[test]
fn full_standby_deletes_its_records_after_the_source_log_start_has_passed_them() {
    run(2, async |pair, held| {
        let set_free_bytes = |pair: &Pair, bytes| {
            let cluster = &pair.standby.cluster;
            cluster.nodes().into_iter().for_each(|node| cluster.disk(node).set_free_bytes(bytes));
        };
        set_delay(pair, DAY_MS).await;
        set_free_bytes(pair, 60 << 20);
        sleep(Duration::from_secs(3)).await;
        pair.write(10).await;
        delete(pair, 15, 10).await;
        pair.standby_holds(&held).unwrap();

        set_delay(pair, "1000").await;
        retry("the deletion", async || pair.standby_holds(&Records::new())).await;
        set_free_bytes(pair, 1 << 40);
        assert_eq!(pair.converge().await.len(), 5);
    });
}
