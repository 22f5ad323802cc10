//! A failback has to copy a compacted log again, and cannot do so yet. The old log stays.

use std::path::PathBuf;
use std::time::Duration;

use mirror::problem::Problem;
use protocol::batch::BatchBuilder;
use protocol::ids::NodeId;
use protocol::messages::CreatePartitionsRequest;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use raft::{FeatureLevel, MetadataRecord};
use storage::{Disk, ReadMode, ReadUpTo};
use tokio::time::sleep;

use super::{begin, change_unseen, table, watch, write};
use crate::harness::mirroring::operator::Start;
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{Site, TOPIC, accepted, retry};

const NODE: NodeId = NodeId(1);

/// Enough for clients and mirrors, but not for a second copy.
const LITTLE_SPACE: u64 = 90 << 20;

/// The value that only the first cluster has.
const DISCARDED: &[u8] = b"discarded";

/// Stops the standby. The source then compacts the key 1 in favour of a record that is not copied.
async fn fail_over(pair: &Pair) {
    pair.standby.stop().await;
    pair.row("STOPPED", |row| row.state == "STOPPED").await;
    change_unseen(pair, &[1], Some(DISCARDED)).await;
    write(&pair.standby, &[2], Some(b"newer")).await;
}

/// Returns once the node has measured its free space again.
async fn fill_disk(site: &Site) {
    site.cluster.disk(NODE).set_free_bytes(LITTLE_SPACE);
    sleep(Duration::from_secs(3)).await;
}

/// Starts the way back, and checks that the first partition keeps its log and names the cause.
async fn assert_waits(site: &Site, cause: &str) {
    let (_, log) = site.leader(0).await;
    let offsets = log.log_start()..log.log_end();
    site.start(Start::Discard).await;

    site.wait_for(cause, |row| {
        let reason = row.reason.as_ref().map(|reason| Problem::decode(reason).to_string());
        row.partition_index > 0 || reason.is_some_and(|reason| reason.contains(cause))
    })
    .await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(log.log_start()..log.log_end(), offsets);
}

async fn assert_is_copied_back(pair: &Pair) {
    pair.source.wait_for("the copy", |row| row.state == "MIRRORING" && row.lag == 0).await;
    let (_, copy) = pair.source.leader(0).await;
    assert_eq!(table(&copy), table(&pair.standby.leader(0).await.1));
    assert_eq!(copy.repair_start(), None);
}

async fn add_partition(pair: &Pair) {
    let topic = CreatePartitionsTopic { name: TOPIC.to_owned(), count: 2, assignments: None };
    let request =
        CreatePartitionsRequest { topics: vec![topic], timeout_ms: 30_000, validate_only: false };
    accepted(pair.source.call_any(request).await.unwrap().results[0].error_code).unwrap();

    pair.standby.leader(1).await;
    pair.standby.wait_for("both partitions", |row| row.state == "MIRRORING").await;
}

#[test]
fn other_partitions_are_copied_while_one_waits_for_space() {
    pair::run(1, async |pair| {
        begin(pair).await;
        add_partition(pair).await;
        fail_over(pair).await;
        fill_disk(&pair.source).await;
        assert_waits(&pair.source, "space for a second copy").await;

        let now = pair.standby.brokers()[0].host.clock.wall_time();
        let batch = BatchBuilder::new().record(now, Some(&[0]), Some(b"value")).build();
        retry("a write", async || {
            accepted(pair.standby.produce(1, batch.clone(), None).await?.0.code())
        })
        .await;
        let (_, copy) = pair.source.leader(1).await;
        watch("the other partition", || table(&copy).contains_key(&0)).await;

        pair.source.cluster.disk(NODE).set_free_bytes(1 << 40);
        assert_is_copied_back(pair).await;
    });
}

/// Flips a bit of the discarded value, which the other cluster cannot repair.
async fn damage(site: &Site) {
    let disk = Disk::Memory(site.cluster.disk(NODE).clone());
    let dir = PathBuf::from(format!("/simulated/node-{NODE}/data/{TOPIC}-0"));
    for entry in disk.list(&dir).unwrap() {
        let path = dir.join(&entry.name);
        if path.extension().is_none_or(|extension| extension != "log") {
            continue;
        }
        let bytes = disk.read(&path).unwrap();
        if let Some(at) = bytes.windows(DISCARDED.len()).position(|found| found == DISCARDED) {
            disk.open(&path).unwrap().write_at(at as u64, &[bytes[at] ^ 1]).unwrap();
        }
    }

    let (_, log) = site.leader(0).await;
    let mut next = log.log_start();
    while let Ok(read) = log.read(next, 1, ReadUpTo::LogEnd, ReadMode::MayBlock) {
        assert!(read.next_offset > next, "no batch is damaged");
        next = read.next_offset;
    }
    watch("the damage", || log.repair_start().is_some()).await;
}

#[test]
fn damaged_log_stays_until_its_successor_is_whole() {
    pair::run(1, async |pair| {
        begin(pair).await;
        fail_over(pair).await;
        damage(&pair.source).await;
        fill_disk(&pair.source).await;
        assert_waits(&pair.source, "space for a second copy").await;

        pair.source.cluster.disk(NODE).set_free_bytes(1 << 40);
        assert_is_copied_back(pair).await;
    });
}

async fn set_level(site: &Site, level: i16) {
    let name = raft::HELIOGRAPH_VERSION.to_owned();
    let record = MetadataRecord::FeatureLevel(FeatureLevel { name, level });
    let consensus = site.brokers()[0].host.consensus().unwrap();
    consensus.propose(vec![record]).await.unwrap();
}

#[test]
fn log_stays_until_the_cluster_may_write_a_successor() {
    pair::run(1, async |pair| {
        set_level(&pair.source, 2).await;
        begin(pair).await;
        fail_over(pair).await;
        assert_waits(&pair.source, "heliograph.version=3").await;

        set_level(&pair.source, 3).await;
        assert_is_copied_back(pair).await;
    });
}
