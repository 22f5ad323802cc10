//! Tests of the assignments of a mirror, whose surveys are written by the test.

use protocol::ids::{PartitionIndex, TopicId};
use protocol::messages::MetadataResponse;
use protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use raft::{ConfigRecord, MetadataRecord, MirrorName, ResourceKind};
use uuid::Uuid;

use super::*;
use crate::limits::throttled_rate::ThrottledRate;
use crate::mirrors::mirror::MirrorArgs;
use crate::mirrors::shared::MirrorShared;
use crate::mirrors::shared_budget::SharedBudget;
use crate::mirrors::source::survey::Survey;
use crate::supervision::supervisor::Supervisor;
use crate::test_nodes::{TestNodes, record};

const TOPIC: Uuid = Uuid::from_u128(9);

/// The source says that this broker leads the only partition.
fn led_by(leader_id: i32) -> Survey {
    let partition = MetadataResponsePartition {
        leader_id,
        leader_epoch: leader_id,
        ..MetadataResponsePartition::default()
    };
    let topic = MetadataResponseTopic {
        name: Some("t".to_owned()),
        topic_id: TOPIC,
        partitions: vec![partition],
        ..MetadataResponseTopic::default()
    };
    Survey::new(MetadataResponse { topics: vec![topic], ..MetadataResponse::default() })
}

/// Otherwise the source would be surveyed every second for ever.
#[tokio::test]
async fn broker_without_fetched_partitions_is_not_reported_down() {
    let mut nodes = TestNodes::start(1, "").await;
    nodes.agree(&[MetadataRecord::Config(ConfigRecord {
        resource: ResourceKind::Mirror,
        name: "m".to_owned(),
        key: "bootstrap.servers".to_owned(),
        value: Some("127.0.0.1:1".to_owned()),
    })]);
    let host = Arc::clone(&nodes.node(1).host);
    let args = MirrorArgs {
        partitions: nodes.node(1).partitions.clone(),
        node_bytes: Arc::new(SharedBudget::new(1 << 20)),
        rate: Arc::new(ThrottledRate::new(0)),
        shared: Arc::new(MirrorShared::new(
            MirrorName::from("m"),
            host.clock.clone(),
            host.memory,
        )),
        host,
    };
    let (myself, _messages) = record().await;
    let mut mirror = MirrorState::start(myself, args).await.unwrap();
    mirror.surveys.latest = Some(led_by(7));
    let (topic, topic_id, partition) = (TopicName::from("t"), TopicId(TOPIC), PartitionIndex(0));
    mirror.on_start_fetching(SourcePartition { topic, topic_id, partition }, LeaderEpoch(0));
    let fetcher = FetcherId { broker: 7, index: 0, throttled: false };
    mirror.on_fetcher_reported(FetcherReport::LinkFailed(fetcher, TimestampMs(1)));
    mirror.reassign_all();
    assert_eq!(mirror.fetching.down.len(), 1, "it still leads");
    mirror.surveys.latest = Some(led_by(8));
    mirror.reassign_all();
    assert!(mirror.fetching.down.is_empty(), "{:?}", mirror.fetching.down);
}
