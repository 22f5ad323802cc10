//! A node ends, and says why, if its cluster writes formats that it cannot read.

use std::sync::Arc;
use std::time::Duration;

use protocol::ids::NodeId;
use raft::{FeatureLevel, MetadataImage, MetadataRecord};

use crate::harness::simulation::{self, Simulation, WAIT_TIMEOUT};

fn level_of_a_newer_release() -> Vec<MetadataRecord> {
    let name = raft::HELIOGRAPH_VERSION.to_owned();
    vec![MetadataRecord::FeatureLevel(FeatureLevel { name, level: 99 })]
}

async fn assert_ends(simulation: &Simulation, node: NodeId) {
    let ended = async {
        loop {
            match simulation.why_ended(node).await {
                Some(why) => return why,
                None => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    let why = tokio::time::timeout(WAIT_TIMEOUT, ended).await.expect("the node ends");
    assert!(why.contains("writes the formats of heliograph.version 99"), "{why}");
}

#[test]
fn node_ends_when_its_log_has_an_unsupported_level() {
    simulation::run(1, 1, async |simulation| {
        let consensus = simulation.running.lock().unwrap()[&NodeId(1)].host.consensus().unwrap();
        // The node may end before the proposal completes.
        drop(consensus.propose(level_of_a_newer_release()).await);
        drop(consensus);
        assert_ends(simulation, NodeId(1)).await;
    });
}

/// Node 1 stands for a newer release: the level is in its image, but in no log that others read.
#[test]
fn voter_ends_when_another_reports_an_unsupported_level() {
    simulation::run(1, 3, async |simulation| {
        let newer = Arc::clone(&simulation.running.lock().unwrap()[&NodeId(1)].host);
        let mut image = MetadataImage::clone(&newer.image());
        let delta = Arc::new(image.replay_batch(&level_of_a_newer_release()).unwrap());
        newer.publish(Arc::new(image), &delta, newer.image_version());
        assert_ends(simulation, NodeId(2)).await;
    });
}
