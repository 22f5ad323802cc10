//! A standby or one of its replicas misses tombstones, before or after a stop. Repairs
//! under faults are among the histories of `lifecycle`.

mod live_keys;
mod second_copy;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actors::request::broker::Broker;
use mirror::problem::Problem;
use protocol::batch::BatchBuilder;
use protocol::ids::{NodeId, PartitionIndex};
use raft::PartitionImage;
use storage::ReadView;
use tokio::time::{sleep, timeout};

use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{Site, TOPIC, accepted, batches, retry};
use crate::harness::mirroring::tool::Tool;
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::WAIT_TIMEOUT;

/// The key that keeps the source's segments rolling.
const FILLER: u8 = u8::MAX;

/// The offset of each key's newest record, and whether that has a value.
fn newest_records(log: &ReadView) -> BTreeMap<u8, (i64, bool)> {
    let data = batches(log).into_iter().filter(|batch| !batch.header.is_control());
    let records = data.flat_map(|batch| batch.records().unwrap()).map(Result::unwrap);
    records
        .map(|record| (record.key.unwrap()[0], (record.offset.0, record.value.is_some())))
        .collect()
}

/// The offset of each key's value.
pub(super) fn table(log: &ReadView) -> BTreeMap<u8, i64> {
    let values = newest_records(log).into_iter().filter(|(_, (_, has_value))| *has_value);
    values.map(|(key, (offset, _))| (key, offset)).collect()
}

pub(super) fn partition(site: &Site) -> PartitionImage {
    let newest = site.brokers().into_iter().max_by_key(|node| node.host.image_version());
    let image = newest.unwrap().host.image();
    PartitionImage::clone(&image.topics.by_name(TOPIC).unwrap().partitions[&PartitionIndex(0)])
}

/// Returns within a millisecond after `holds` has become true.
async fn watch(what: &str, holds: impl Fn() -> bool) {
    let watching = async {
        while !holds() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    assert!(timeout(WAIT_TIMEOUT, watching).await.is_ok(), "gave up on {what}");
}

pub(super) async fn write(site: &Site, keys: &[u8], value: Option<&[u8]>) {
    let now = site.brokers()[0].host.clock.wall_time();
    let add = |batch: BatchBuilder, key: &u8| batch.record(now, Some(&[*key]), value);
    let batch = keys.iter().fold(BatchBuilder::new(), add).build();
    retry("a write", async || accepted(site.produce(0, batch.clone(), None).await?.0.code()))
        .await;
}

/// Writes the keys 0 to 9 to a topic whose tombstones expire after a second, and copies them.
pub(super) async fn begin(pair: &Pair) {
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "500"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "1000"),
    ];
    for (key, value) in settings {
        pair.source.set(TOPIC_RESOURCE, TOPIC, key, value).await;
    }
    retry("the settings", async || {
        Ok(pair.copied_setting("delete.retention.ms").ok_or("not copied yet")?)
    })
    .await;

    for keys in [&[0, 1, 2, 3][..], &[1], &[4, 5, 6, 7, 8, 9]] {
        write(&pair.source, keys, Some(b"value")).await;
    }
    wait_until_repaired(pair).await;
}

/// Cuts the link, and has the source write and compact. It forgets the keys if `value` is `None`.
pub(super) async fn change_unseen(pair: &Pair, keys: &[u8], value: Option<&[u8]>) {
    pair.standby.cluster.to_source.cut();
    write(&pair.source, keys, value).await;

    for _ in 0..10 {
        sleep(Duration::from_millis(600)).await;
        write(&pair.source, &[FILLER], Some(b"value")).await;
    }
    for (_, log) in pair.source.replicas(0) {
        let newest = newest_records(&log);
        assert!(keys.iter().all(|key| newest.contains_key(key) == value.is_some()), "{newest:?}");
    }
}

/// Whenever the copy is complete and not suspected, its in-sync replicas have the source's keys.
pub(super) async fn wait_until_repaired(pair: &Pair) {
    let (_, source) = pair.source.leader(0).await;
    let expected = table(&source);

    retry("the repair", async || {
        let (_, copy) = pair.standby.leader(0).await;
        let is_complete = copy.high_watermark() == source.log_end();
        let is_suspected = |node: &Arc<Broker>| {
            let image = node.host.image();
            let topic = image.topics.by_name(TOPIC);
            topic.is_none_or(|topic| topic.partitions[&PartitionIndex(0)].may_keep_deleted_keys())
        };
        let is_done = is_complete && !pair.standby.brokers().iter().any(is_suspected);
        if is_done { Ok(()) } else { Err(format!("{:?}", partition(&pair.standby))) }
    })
    .await;

    let known = partition(&pair.standby);
    for (node, log) in pair.standby.replicas(0) {
        if known.is_in_sync(node) && log.log_end() == source.log_end() {
            assert_eq!(table(&log), expected, "node {node}");
        }
    }
}

async fn stop_follower(pair: &mut Pair) -> NodeId {
    let (leader, _) = pair.standby.leader(0).await;
    let follower = pair.standby.cluster.nodes().into_iter().find(|node| *node != leader).unwrap();
    pair.standby.cluster.stop(follower).await;
    follower
}

/// Every third seed gives the standby three nodes.
fn seeds_with_three_nodes() -> impl Iterator<Item = u64> {
    seeds(2).map(|seed| 3 * (seed + 1))
}

async fn return_after_the_stop(pair: &mut Pair) {
    begin(pair).await;
    let follower = stop_follower(pair).await;
    change_unseen(pair, &[1, 7], None).await;
    pair.standby.cluster.to_source.heal();
    wait_until_repaired(pair).await;
    let expected = table(&pair.source.leader(0).await.1);

    pair.standby.cluster.to_source.cut();
    pair.standby.stop().await;
    pair.row("STOPPED", |row| row.state == "STOPPED").await;
    pair.standby.cluster.restart(follower).await;
    watch("the follower", || partition(&pair.standby).is_in_sync(follower)).await;

    for (node, log) in pair.standby.replicas(0) {
        assert_eq!(table(&log), expected, "node {node}");
    }
    assert!(!partition(&pair.standby).key_repair.is_running);
}

#[test]
fn replica_that_was_down_removes_the_keys_before_it_is_in_sync_even_after_a_stop() {
    check_seeds(seeds_with_three_nodes().take(1), |seed| pair::run(seed, return_after_the_stop));
}

pub(super) async fn stop_before_the_repair(pair: &mut Pair) {
    begin(pair).await;
    change_unseen(pair, &[1], None).await;
    pair.standby.cluster.to_source.heal();
    watch("the suspicion", || partition(&pair.standby).history.may_lack_tombstones).await;

    pair.standby.cluster.to_source.cut();
    pair.standby.stop().await;
    pair.row("STOPPED", |row| row.state == "STOPPED").await;

    assert!(table(&pair.standby.leader(0).await.1).contains_key(&1));
    let is_named = |problem: &Problem| *problem == Problem::MayLackTombstones;
    pair.standby.has_topic_problem(is_named).await.unwrap();
}

#[test]
fn stop_before_the_repair_keeps_the_copy_and_names_the_topic() {
    pair::run(1, stop_before_the_repair);
}

#[test]
fn superseded_records_clear_the_suspicion_without_a_repair() {
    pair::run(1, async |pair| {
        begin(pair).await;
        let before = partition(&pair.standby).key_repair;
        change_unseen(pair, &[1, 2], Some(b"newer")).await;
        pair.standby.cluster.to_source.heal();

        wait_until_repaired(pair).await;
        assert_eq!(partition(&pair.standby).key_repair, before);
    });
}

/// Writes until the leader's log no longer has the key's tombstone.
async fn outlast_tombstone(writable: &Site, site: &Site, key: u8) {
    for _ in 0..40 {
        sleep(Duration::from_millis(600)).await;
        write(writable, &[FILLER], Some(b"value")).await;
        if !newest_records(&site.leader(0).await.1).contains_key(&key) {
            return;
        }
    }
    panic!("an absent replica holds back compaction");
}

async fn miss_a_tombstone_after_the_stop(pair: &mut Pair) {
    begin(pair).await;
    pair.standby.stop().await;
    pair.row("STOPPED", |row| row.state == "STOPPED").await;
    pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.keep.tombstones", "false").await;
    let follower = stop_follower(pair).await;
    write(&pair.standby, &[7], None).await;
    outlast_tombstone(&pair.standby, &pair.standby, 7).await;

    pair.standby.cluster.restart(follower).await;
    watch("the follower", || partition(&pair.standby).is_in_sync(follower)).await;
    for (node, log) in pair.standby.replicas(0) {
        assert!(!table(&log).contains_key(&7), "node {node}");
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn replica_that_was_away_from_a_stopped_topic_brings_back_no_key() {
    let run = |seed| pair::run(seed, miss_a_tombstone_after_the_stop);
    check_seeds(seeds_with_three_nodes().take(1), run);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn verdict_shows_kept_tombstones_until_the_source_has_mirrored_them_back() {
    pair::run(1, async |pair| {
        begin(pair).await;
        pair.standby.stop().await;
        pair.row("STOPPED", |row| row.state == "STOPPED").await;
        write(&pair.standby, &[7], None).await;
        let kept = Problem::TombstonesKept { bytes: 1 };
        let compact_until = async |is_shown: bool| {
            retry("the verdict", async || {
                sleep(Duration::from_millis(600)).await;
                write(&pair.standby, &[FILLER], Some(b"")).await;
                let readiness = Tool::new(pair).standby().check(MIRROR, Duration::ZERO).await;
                let readiness = readiness.map_err(|error| error.to_string())?;
                let is_found = readiness.warnings().any(|finding| finding.problem == kept);
                (is_found == is_shown).then_some(()).ok_or_else(|| format!("{readiness:?}"))
            })
            .await;
        };
        compact_until(true).await;

        pair.source.start(Start::Discard).await;
        compact_until(false).await;
        outlast_tombstone(&pair.standby, &pair.standby, 7).await;
    });
}

async fn return_soon(pair: &mut Pair) {
    begin(pair).await;
    // The copy gets a tombstone that has used up most of its 60 seconds.
    pair.source.set(TOPIC_RESOURCE, TOPIC, "delete.retention.ms", "60000").await;
    retry("the setting", async || {
        let copied = pair.copied_setting("delete.retention.ms");
        Ok(copied.filter(|value| value == "60000").ok_or("not copied yet")?)
    })
    .await;
    pair.standby.cluster.to_source.cut();
    write(&pair.source, &[7], None).await;
    let keep_writing = async |pair: &Pair, seconds| {
        for _ in 0..seconds {
            sleep(Duration::from_secs(1)).await;
            write(&pair.source, &[FILLER], Some(b"value")).await;
        }
    };
    keep_writing(pair, 45).await;

    let follower = stop_follower(pair).await;
    pair.standby.cluster.to_source.heal();
    keep_writing(pair, 30).await;
    pair.standby.cluster.restart(follower).await;
    watch("the follower", || partition(&pair.standby).is_in_sync(follower)).await;

    for (node, log) in pair.standby.replicas(0) {
        assert!(!table(&log).contains_key(&7), "node {node}");
    }
    assert_eq!(partition(&pair.standby).key_repair.removed, 0);
    outlast_tombstone(&pair.source, &pair.standby, 7).await;
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn copied_tombstone_waits_for_a_replica_that_returns_soon() {
    check_seeds(seeds_with_three_nodes().take(1), |seed| pair::run(seed, return_soon));
}
