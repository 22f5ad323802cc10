//! An idle mirror of many topics reads little from its source, and still notices every change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use mirror::problem::Problem;
use operations::admin::MirrorAdmin;
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use protocol::api::ApiKey;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::{CreateTopicsRequest, DescribeConfigsRequest, MetadataRequest};
use tokio::time::sleep;
use tracing::Level;

use crate::harness::faults::proxy::{Proxy, RequestFaults};
use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::SETTINGS;
use crate::harness::mirroring::site::{Site, TOPIC, retry};
use crate::harness::simulation::{self, Simulation};
use crate::harness::trace::Trace;

/// Enough for comparisons to reuse the settings that the syncs have read.
const TOPICS: usize = 500;

/// The interval of syncs and of comparisons.
const INTERVAL: Duration = Duration::from_secs(10);

/// The time within which a sync runs, allowing for its jitter.
const ONE_SYNC: Duration = Duration::from_secs(13);

struct Story {
    source: Site,
    standby: Site,
    admin: MirrorAdmin,
    link: Arc<RequestFaults>,
    topics: Vec<String>,
}

/// Runs a story once the mirror has copied everything, and its early syncs are over.
fn run(topics: usize, partitions: i32, nodes: usize, story: impl AsyncFnOnce(&mut Story)) {
    simulation::in_virtual_time(0, Level::WARN, async |trace: &Trace| {
        let mut settings = BTreeMap::from(SETTINGS);
        settings.insert("mirror.metadata.refresh.interval.ms", "10000");
        let settings: Vec<_> = settings.into_iter().collect();
        let source = Site::new(Box::pin(Simulation::start(0, 1, &settings, trace)).await);
        let standby = Site::new(Box::pin(Simulation::start(1, nodes, &settings, trace)).await);
        let link = Arc::new(RequestFaults::new(Entropy::seeded(0), trace));
        let proxy = Proxy { poses_as_kafka: true, faults: Some(Arc::clone(&link)) };
        standby.cluster.to_source.pass_through(proxy);
        let others = (1..topics).map(|number| format!("{TOPIC}{number}"));
        let topics = others.chain([TOPIC.to_owned()]).collect();
        let admin = MirrorAdmin::new(standby.client.clone());
        let mut clusters = Story { source, standby, admin, link, topics };
        Box::pin(clusters.mirror_topics(partitions)).await;
        Box::pin(story(&mut clusters)).await;
        trace.end();
        clusters.source.cluster.end().await;
        clusters.standby.cluster.end().await;
    });
}

impl Story {
    async fn mirror_topics(&self, num_partitions: i32) {
        let topics: Vec<_> = self
            .topics
            .iter()
            .map(|name| CreatableTopic {
                name: name.clone(),
                num_partitions,
                replication_factor: 1,
                ..CreatableTopic::default()
            })
            .collect();
        let request = CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() };
        let response = self.source.call_any(request).await.unwrap();
        assert!(response.topics.iter().all(|topic| topic.error_code == 0));
        Producer::default().write(&self.source, 0, &[0, 1, 2]).await;
        self.source.commit(0, 1).await;
        retry("the offsets topic", async || self.standby.coordinator().await).await;
        self.standby.create_mirror(&self.source).await;
        for (key, value) in config::standby::recommended_settings().chain([
            ("mirror.writes", "forward"),
            ("mirror.replication.factor", "1"),
            ("mirror.topic.properties.exclude", "max.message.bytes"),
        ]) {
            self.standby.set(MIRROR_RESOURCE, MIRROR, key, value).await;
        }
        let topics = TopicSelector::names(self.topics.clone());
        let request = TopicRequest::new(MIRROR, &topics);
        self.admin.start(&request, LocalRecordsPolicy::Keep).await.unwrap();
        sleep(2 * INTERVAL).await;
        assert_eq!(self.standby.committed(0).await, Some(1));
    }

    /// How often the mirror has read the metadata and the settings of all topics during `time`.
    /// Also returns the sizes of all responses.
    async fn reads_during(&self, time: Duration) -> (usize, usize, BTreeMap<ApiKey, Vec<usize>>) {
        self.link.take_response_sizes();
        sleep(time).await;
        let sizes = self.link.take_response_sizes();
        let resources = self.topics.iter().map(|name| (TOPIC_RESOURCE, name.as_str()));
        let reads = async |key: ApiKey, request: protocol::api::Request| {
            let response = self.source.client.call_any(request, INTERVAL).await.unwrap();
            let all = protocol::frame::response_frame(&response, *key.versions().end(), 0);
            sizes[&key].iter().sum::<usize>() / all.unwrap().len()
        };
        let metadata = MetadataRequest { topics: None, ..MetadataRequest::default() };
        let settings = DescribeConfigsRequest::for_resources(resources, None);
        let metadata = reads(ApiKey::Metadata, metadata.into()).await;
        let settings = reads(ApiKey::DescribeConfigs, settings.into()).await;
        (metadata, settings, sizes)
    }

    /// Changes a setting of a sample of the source's topics, and checks the copies after `time`.
    async fn assert_copied_within(&self, time: Duration, key: &str, value: &str) {
        let sample = || self.topics.iter().step_by(50);
        for topic in sample() {
            self.source.set(TOPIC_RESOURCE, topic, key, value).await;
        }
        sleep(time).await;
        let image = self.standby.brokers()[0].host.image();
        for topic in sample() {
            let copied = image.configs.get(raft::ResourceKind::Topic, topic, key);
            assert_eq!(copied, Some(value), "{key} of {topic}");
        }
    }

    /// Without a `timeout`, this reports the result of the last comparison.
    async fn has_stricter_settings(&self, timeout: Duration) -> bool {
        let findings = self.admin.check(MIRROR, timeout).await.unwrap().findings;
        findings.iter().any(|finding| finding.problem == Problem::SettingsStricter)
    }
}

#[test]
#[ignore = "long: mirrors 500 topics"]
fn idle_mirror_reads_little_but_still_holds_back_a_new_offset() {
    run(TOPICS, 1, 1, async |story| {
        let (metadata, settings, sizes) = story.reads_during(4 * INTERVAL).await;
        let requests = |key| sizes.get(&key).map_or(0, Vec::len);
        // Each interval has a sync, a comparison, a scan for leaders and four probes.
        assert!((24..=32).contains(&metadata), "{metadata} reads of all metadata");
        assert!((3..=5).contains(&settings), "{settings} reads of all settings");
        assert!(requests(ApiKey::OffsetFetch) >= 40, "{sizes:?}");
        assert!(requests(ApiKey::ListOffsets) <= 2, "{sizes:?}");

        // The source seems idle until the mirror reads its watermarks again.
        story.link.corrupt_fetches(true);
        Producer::default().write(&story.source, 0, &[3]).await;
        story.source.commit(0, 2).await;
        sleep(Duration::from_secs(3)).await;
        assert_eq!(story.standby.committed(0).await, Some(1));
        story.link.corrupt_fetches(false);
        sleep(INTERVAL).await;
        assert_eq!(story.standby.committed(0).await, Some(2));
    });
}

#[test]
#[ignore = "long: mirrors 500 topics"]
fn changed_settings_of_many_topics_are_copied_and_compared_within_one_sync() {
    run(TOPICS, 1, 1, async |story| {
        story
            .standby
            .set(MIRROR_RESOURCE, MIRROR, "mirror.groups.sync.interval.ms", "60000")
            .await;
        story.assert_copied_within(ONE_SYNC, "retention.ms", "-1").await;
        story.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.deletion.delay.ms", "0").await;
        story.assert_copied_within(ONE_SYNC, "cleanup.policy", "compact").await;
        story.assert_copied_within(ONE_SYNC, "cleanup.policy", "delete").await;

        // An operator's check reads everything at once. Periodic ones follow the syncs.
        story.source.set(TOPIC_RESOURCE, TOPIC, "max.message.bytes", "9000000").await;
        assert!(story.has_stricter_settings(INTERVAL).await);
        story.source.set(TOPIC_RESOURCE, TOPIC, "max.message.bytes", "9000").await;
        sleep(ONE_SYNC + Duration::from_secs(1)).await;
        assert!(!story.has_stricter_settings(Duration::ZERO).await);
    });
}

#[test]
#[ignore = "long: mirrors 1,200 partitions to three nodes"]
fn brokers_probe_a_healthy_source_as_often_as_their_own_partitions_allow() {
    run(10, 120, 3, async |story| {
        let (metadata, ..) = story.reads_during(3 * INTERVAL).await;
        // Only a probe shows that an ISR has shrunk. Each broker sends one every two seconds.
        assert!((45..=60).contains(&metadata), "{metadata} reads of all metadata");
    });
}
