//! The names of topics that a mirror's patterns take, or leave out.

use client::admin::topics::new_topic;
use mirror::problem::Item;
use protocol::error_code::ErrorCode;
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::{CreateTopicsRequest, MetadataRequest};

use super::desk::{self, MIRROR, Setup};
use crate::harness::mirroring::operator::MIRROR_RESOURCE;
use crate::harness::mirroring::site::{TOPIC, accepted, retry};

#[test]
fn creation_of_a_topic_that_the_source_has_starts_its_copy() {
    desk::run(Setup::Plain, async |desk| {
        desk.create("").await;
        desk.pair.source.create_topic("late", 1).await;
        let standby = desk.tool.standby();

        let refusal = standby.admin.create_topic(new_topic("late", 1, 1, &[])).await.unwrap_err();

        assert_eq!(refusal.code(), Some(ErrorCode::TopicAlreadyExists));
        let rows = standby.describe(Some(MIRROR)).await.unwrap();
        assert!(rows.iter().any(|row| row.topic == "late"));
        standby.admin.create_topic(new_topic("own", 1, 1, &[])).await.unwrap();
    });
}

#[test]
fn every_broker_creates_topics_while_the_source_is_down() {
    desk::run(Setup::ThreeNodes, async |desk| {
        // With one partition, at least one broker neither fetches nor coordinates.
        desk.create(&format!("--topics {TOPIC}.*")).await;
        desk.pair.standby.cluster.to_source.cut();

        let admin = desk.tool.standby().admin;
        for broker in admin.brokers().await.unwrap() {
            let topics = vec![new_topic(&format!("{TOPIC}-{broker}"), 1, 1, &[])];
            let request = CreateTopicsRequest { topics, timeout_ms: 30_000, validate_only: false };
            retry("the creation", async || {
                let response = admin.client().ask(broker, request.clone(), admin.timeout()).await;
                accepted(response.unwrap().topics[0].error_code)
            })
            .await;
        }
    });
}

#[test]
fn verdict_names_what_any_broker_has_refused_to_create_and_what_a_dot_excludes() {
    desk::run(Setup::ThreeNodes, async |desk| {
        desk.create("").await;
        desk.pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.topics.exclude", "pii.raw").await;
        for topic in ["pii.raw", "pii-raw"] {
            desk.pair.source.create_topic(topic, 1).await;
        }
        desk.pair.source.create_topic("new-3", 1).await;
        let admin = desk.tool.standby().admin;
        for broker in admin.brokers().await.unwrap() {
            let request = MetadataRequest {
                topics: Some(vec![MetadataRequestTopic {
                    name: Some(format!("new-{broker}")),
                    ..Default::default()
                }]),
                allow_auto_topic_creation: true,
                ..Default::default()
            };
            admin.client().ask(broker, request, admin.timeout()).await.unwrap();
        }

        let status = desk.standby("status --all").await;

        let items = |code| status.finding(code).expect(code).items;
        assert_eq!(items("topic-names-reserved"), ["new-1", "new-2"].map(Item::topic));
        assert_eq!(items("exclusions-match-others"), [Item::topic("pii-raw")]);
    });
}
