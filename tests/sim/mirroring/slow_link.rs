//! Logs with large batches are compared over a link that needs minutes for them.

use std::time::Duration;

use operations::admin::MirrorAdmin;
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use protocol::batch::BatchBuilder;
use protocol::ids::TopicPartition;
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use tokio::time::sleep;

use crate::harness::mirroring::operator::MIRROR;
use crate::harness::mirroring::pair;

const TOPIC: &str = "large";
const PARTITIONS: i32 = 16;
const BATCH_BYTES: usize = 700_000;

/// For each 16 KiB on a connection, so a single batch takes longer than a request's timeout.
const LATENCY: Duration = Duration::from_millis(800);

#[test]
fn bulk_call_times_out_if_no_byte_arrives() {
    pair::run_without_mirror(1, async |pair| {
        let site = &pair.source;
        let partitions = vec![FetchPartition::default()];
        let topic_id = site.topic_id().unwrap().0;
        let topics = vec![FetchTopic { topic_id, partitions, ..Default::default() }];
        let long_poll =
            FetchRequest { topics, min_bytes: 1, max_wait_ms: 20_000, ..Default::default() };
        let (leader, _) = site.leader(0).await;
        let result = site.client.call_bulk(leader.0, long_poll, Duration::from_secs(3)).await;
        assert!(matches!(result, Err(net::Error::TimedOut { .. })), "{result:?}");
    });
}

#[test]
fn comparisons_wait_for_as_long_as_the_source_sends_bytes() {
    pair::run_with_kafka(1, async |pair| {
        let primary = &pair.source;
        let standby = &pair.standby;
        primary.create_topic(TOPIC, PARTITIONS).await;
        let now = primary.brokers()[0].host.clock.wall_time();
        let value = vec![7; BATCH_BYTES];
        for index in 0..PARTITIONS {
            let batch = BatchBuilder::new().record(now, None, Some(&value[..]));
            primary.write(&TopicPartition::new(TOPIC, index), batch, &[]).await.unwrap();
        }
        let topics = TopicSelector::names(vec![TOPIC.to_owned()]);
        let request = TopicRequest::new(MIRROR, &topics);
        let admin = MirrorAdmin::new(standby.client.clone());
        admin.start(&request, LocalRecordsPolicy::Keep).await.unwrap();
        standby.wait_for("the copy", |row| row.high_watermark == 1).await;
        admin.stop(&request).await.unwrap();
        standby.wait_for("STOPPED", |row| row.state == "STOPPED").await;

        // Only the way back is slow.
        primary.cluster.to_source.lead_to(&standby.cluster.running, LATENCY);
        primary.create_mirror(standby).await;
        primary.write(&TopicPartition::new(TOPIC, 0), BatchBuilder::new(), &[1]).await.unwrap();
        let admin = MirrorAdmin::new(primary.client.clone());
        let preview = admin.preview_start(&request).await.unwrap().remove(0);
        assert_eq!(preview.outcome.failure_line(), None);
        assert_eq!(preview.truncations, [(0, 1)].into());

        admin.start(&request, LocalRecordsPolicy::Discard).await.unwrap();
        sleep(Duration::from_secs(140)).await;
        // The second offset is the control record of the standby's stop.
        primary
            .wait_for("the copy", |row| row.state == "MIRRORING" && row.high_watermark == 2)
            .await;
    });
}
