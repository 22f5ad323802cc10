//! Requests to a source whose only broker learns late about a new topic.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use protocol::api::Request;
use protocol::messages::DescribeConfigsResponse;
use protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use protocol::messages::metadata_response::MetadataResponseTopic;

use super::topic_settings::TOPIC;
use super::*;
use crate::mirrors::fake_source;
use crate::test_nodes::WAIT_TIMEOUT;

const TOPIC_NAME: &str = "new";

/// A source that knows the topic once it has been queried for it `unknown` times.
async fn source(unknown: usize) -> Client {
    let requests = Arc::new(AtomicUsize::new(0));
    let code = move || {
        let is_known = requests.fetch_add(1, Ordering::Relaxed) >= unknown;
        let code = if is_known { ErrorCode::None } else { ErrorCode::UnknownTopicOrPartition };
        code.code()
    };
    let code_in_metadata = code.clone();
    let topics = move |name: &str| MetadataResponseTopic {
        error_code: code_in_metadata(),
        name: Some(name.to_owned()),
        ..MetadataResponseTopic::default()
    };
    let handler = move |request: &Request| {
        assert!(matches!(request, Request::DescribeConfigs(_)), "{request:?}");
        let result = DescribeConfigsResult {
            error_code: code(),
            resource_type: TOPIC,
            resource_name: TOPIC_NAME.to_owned(),
            ..DescribeConfigsResult::default()
        };
        Some(DescribeConfigsResponse { results: vec![result], ..Default::default() }.into())
    };
    fake_source::start(topics, handler).await
}

#[tokio::test]
async fn topic_counts_as_missing_only_after_a_delayed_recheck() {
    let topic = TopicName::from(TOPIC_NAME);
    // Each scan requests a missing topic twice: from any broker, then from each one.
    for (unknown, is_missing) in [(2, false), (4, true)] {
        let client = source(unknown).await;
        let found = scan_for_start(client, Some(vec![topic.clone()]), WAIT_TIMEOUT).await.unwrap();
        assert_eq!(found.missing(&topic).is_some(), is_missing, "{found:?}");
    }
    for (unknown, is_missing) in [(1, false), (2, true)] {
        let client = source(unknown).await;
        let found = topic_configs(client, vec![topic.clone()], None, WAIT_TIMEOUT).await.unwrap();
        assert_eq!(found[&topic].is_err(), is_missing, "{found:?}");
    }
}

#[tokio::test]
async fn unrequested_and_repeated_topics_are_dropped() {
    let other = |_: &str| MetadataResponseTopic {
        name: Some("other".to_owned()),
        ..MetadataResponseTopic::default()
    };
    let result = |(name, value): (&str, &str)| DescribeConfigsResult {
        resource_name: name.to_owned(),
        configs: vec![DescribeConfigsResourceResult {
            name: "retention.ms".to_owned(),
            value: Some(value.to_owned()),
            ..DescribeConfigsResourceResult::default()
        }],
        ..DescribeConfigsResult::default()
    };
    let handler = move |_: &Request| {
        let results = [("other", "1"), (TOPIC_NAME, "2"), (TOPIC_NAME, "3")].map(result).to_vec();
        Some(DescribeConfigsResponse { results, ..Default::default() }.into())
    };
    let client = fake_source::start(other, handler).await;
    let topic = TopicName::from(TOPIC_NAME);
    let found = scan_for_start(client.clone(), Some(vec![topic.clone()]), WAIT_TIMEOUT).await;
    assert_eq!(found.unwrap().topic_names().collect::<Vec<_>>(), [&topic]);
    let found = topic_configs(client, vec![topic.clone()], None, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(found.len(), 1);
    assert_eq!(found[&topic].as_ref().unwrap().effective["retention.ms"], "2");
}
