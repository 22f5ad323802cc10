//! How a cluster treats the directories it finds: those of another cluster, and damaged ones.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use actors::host::peers::LinkMode;
use actors::process::ProcessHandle;
use actors::process::dev::DevCluster;
use protocol::ids::{NodeId, TopicName};

use crate::fixture::{Fixture, eventually, spec};

/// Copies a directory with its contents.
pub fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
    assert!(status.success());
}

/// The partitions' directories of a node, with their names from before they were set aside.
fn logs(data: &Path) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(data)
        .unwrap()
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .map(|name| name.split('.').next().unwrap().to_owned())
        .collect();
    names.sort();
    names
}

async fn start(name: &str, nodes: usize, dir: &Path) -> Result<DevCluster, String> {
    let process = ProcessHandle::start().await.unwrap();
    let spec = spec(name, nodes, LinkMode::Local, dir);
    DevCluster::start(&process, &spec).await.map_err(|error| error.to_string())
}

/// sled drops its log from the first damaged entry on, and an older copy of the store looks
/// intact: nodes that trusted either used to delete the logs of forgotten topics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_or_older_metadata_store_deletes_no_log() {
    const TOPICS: usize = 8;
    let mut fixture = Fixture::start("forgetful", 1, LinkMode::Local, &[]).await;
    let node = fixture.dir.path().join("node-1");
    let metadata = node.join("metadata");
    let data = node.join("data");
    for topic in 0..TOPICS {
        let name = format!("t{topic}");
        fixture.create(&name, 1, 1).await;
        fixture.produce(fixture.id(&name, 0), "kept").await;
        if topic == TOPICS / 2 {
            fixture.cluster.stop().await;
            copy(&metadata, &node.join("older"));
            fixture = Fixture::open("forgetful", 1, LinkMode::Local, fixture.dir, &[]).await;
        }
    }
    fixture.cluster.stop().await;
    let before = logs(&data);
    assert_eq!(before.len(), TOPICS);
    copy(&metadata, &node.join("whole"));
    let database = metadata.join("raft").join("db");
    let bytes = std::fs::read(&database).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let mut refused = 0;
    for part in 0..8 {
        std::fs::remove_dir_all(&metadata).unwrap();
        if part == 0 {
            copy(&node.join("older"), &metadata);
        } else {
            copy(&node.join("whole"), &metadata);
            let mut damaged = bytes.clone();
            damaged[used * part / 8] ^= 1;
            std::fs::write(&database, damaged).unwrap();
        }
        match start("forgetful", 1, fixture.dir.path()).await {
            Ok(mut cluster) => {
                cluster.wait_until_ready(crate::fixture::WAIT_TIMEOUT).await.unwrap();
                let image = cluster.brokers()[&NodeId(1)].host.image();
                for topic in 0..TOPICS {
                    let name = TopicName::from(format!("t{topic}").as_str());
                    assert!(image.topics.by_name(&name).is_some(), "part {part} lost {name}");
                }
                cluster.stop().await;
            }
            Err(why) => {
                refused += 1;
                assert!(why.contains("metadata"), "{why}");
                assert!(part > 0 || why.contains("Bring the newest copy"), "{why}");
            }
        }
        assert_eq!(logs(&data), before, "after damage {part}");
    }
    assert!(refused > 1, "no damage was found");
}

/// A node of a larger cluster has lost topics from its metadata, and gets them back from the
/// others. Until then, it must not treat any of its logs as a stray.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_older_metadata_keeps_its_logs() {
    let mut fixture = Fixture::start("older", 3, LinkMode::Local, &[]).await;
    let node = fixture.dir.path().join("node-3");
    let metadata = node.join("metadata");
    let kept = node.join("kept");
    fixture.create("before", 1, 3).await;
    fixture.cluster.stop().await;
    copy(&metadata, &kept);
    fixture = Fixture::open("older", 3, LinkMode::Local, fixture.dir, &[]).await;
    fixture.create("after", 4, 3).await;
    fixture.produce(fixture.id("after", 0), "kept").await;
    fixture.cluster.stop().await;
    let before = logs(&node.join("data"));
    std::fs::remove_dir_all(&metadata).unwrap();
    copy(&kept, &metadata);
    fixture = Fixture::open("older", 3, LinkMode::Local, fixture.dir, &[]).await;
    let id = fixture.id("after", 0);
    fixture.wait_for_isr(id, &[1, 2, 3]).await;
    assert_eq!(fixture.read(id).await.into_values().collect::<Vec<_>>(), ["kept"]);
    assert_eq!(logs(&node.join("data")), before);
    fixture.cluster.stop().await;
}

/// A broker without a vote used to trust any cluster, and deleted the logs unknown to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_of_another_cluster_is_left_untouched() {
    let mut directories: BTreeMap<&str, PathBuf> = BTreeMap::new();
    let mut fixtures = Vec::new();
    for name in ["own", "other"] {
        let mut fixture = Fixture::start(name, 2, LinkMode::Local, &[]).await;
        fixture.create("t", 4, 2).await;
        fixture.cluster.stop().await;
        directories.insert(name, fixture.dir.path().join("node-2"));
        fixtures.push(fixture);
    }
    std::fs::remove_dir_all(&directories["own"]).unwrap();
    std::fs::create_dir(&directories["own"]).unwrap();
    let data = directories["own"].join("data");
    copy(&directories["other"].join("data"), &data);
    let before = logs(&data);
    let mut cluster = start("own", 2, fixtures[0].dir.path()).await.unwrap();
    let mut why = None;
    eventually("node 2 ends", async || {
        why = cluster.handle().why_ended(NodeId(2)).await;
        why.is_some()
    })
    .await;
    let why = why.unwrap();
    assert!(why.contains("meta.properties belongs to cluster"), "{why}");
    assert_eq!(logs(&data), before);
    assert!(data.join(".kafka_cleanshutdown").exists());
    cluster.stop().await;
}
