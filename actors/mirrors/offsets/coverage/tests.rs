//! Checks lists of groups against a source that shows its coordinators only in part.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use coordinator::partition_for;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::messages::FindCoordinatorResponse;
use protocol::messages::find_coordinator_response::Coordinator;
use protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use raft::ExplicitSettings;

use super::*;
use crate::mirrors::fake_source::{self, BROKER};

const TIMEOUT: Duration = Duration::from_secs(10);
const PARTITIONS: i32 = 50;

/// A group that the source lists, behind many that the user may not look up.
const LISTED: &str = "shop-orders";

fn topic_error(code: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic { error_code: code.code(), ..Default::default() }
}

/// Looks up groups for a user who may describe some, while one partition may be offline.
fn look_up(request: &Request, allows: fn(&str) -> bool, offline: Option<i32>) -> Option<Response> {
    let Request::FindCoordinator(request) = request else { return None };
    let coordinators = request.coordinator_keys.iter().map(|key| {
        let code = if !allows(key) {
            ErrorCode::GroupAuthorizationFailed
        } else if Some(partition_for(key, PARTITIONS).0) == offline {
            ErrorCode::CoordinatorNotAvailable
        } else {
            ErrorCode::None
        };
        Coordinator { error_code: code.code(), node_id: BROKER, ..Default::default() }
    });
    let coordinators = coordinators.collect();
    Some(FindCoordinatorResponse { coordinators, ..Default::default() }.into())
}

/// A source that does not let the user describe its offsets topic.
async fn secured(allows: fn(&str) -> bool, offline: Option<i32>) -> Client {
    let denied = |_: &str| topic_error(ErrorCode::TopicAuthorizationFailed);
    fake_source::start(denied, move |request| look_up(request, allows, offline)).await
}

async fn coverage(client: &Client, settings: &[(&str, &str)]) -> Coverage {
    coverage_for(client, settings, NeededGroups::Copied).await
}

async fn coverage_for(
    client: &Client,
    settings: &[(&str, &str)],
    needed: NeededGroups,
) -> Coverage {
    let all = [("bootstrap.servers", "127.0.0.1:1")].iter().chain(settings);
    let all: ExplicitSettings =
        all.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let mut listing = CoordinatorListing::new(CoordinatorKind::Group);
    let denied: Vec<_> = (0..100).map(|number| format!("audit-{number}")).collect();
    listing.add(BROKER, denied.iter().map(String::as_str).chain([LISTED]));
    let config = MirrorConfig::from_settings(&all).unwrap();
    check(client, &config, &listing, needed, TIMEOUT).await.unwrap()
}

#[tokio::test]
async fn any_offline_coordinator_is_found_with_a_permission_for_all_groups_or_a_prefix() {
    let permissions: [fn(&str) -> bool; 2] = [|_| true, |group| group.starts_with("shop-")];
    for allows in permissions {
        assert_eq!(coverage(&secured(allows, None).await, &[]).await, Coverage::Complete);
        for partition in 0..PARTITIONS {
            let client = secured(allows, Some(partition)).await;
            assert_eq!(coverage(&client, &[]).await, Coverage::Partial, "{partition}");
        }
    }
}

#[tokio::test]
async fn permissions_for_single_groups_suffice_if_the_mirror_names_its_groups() {
    let allows = |group: &str| [LISTED, "billing"].contains(&group);
    let named = [("mirror.groups.include", "shop-orders,billing")];
    assert_eq!(coverage(&secured(allows, None).await, &named).await, Coverage::Complete);
    let client = secured(allows, Some(partition_for("billing", PARTITIONS).0)).await;
    assert_eq!(coverage(&client, &named).await, Coverage::Partial);
}

#[tokio::test]
async fn check_that_cannot_run_or_fails_passes_only_with_a_waiver() {
    let waiver = [("mirror.check.exclude", "__consumer_offsets")];
    let client = secured(|group| group == LISTED, None).await;
    assert_eq!(coverage(&client, &[]).await, Coverage::Unknown);
    assert_eq!(coverage(&client, &waiver).await, Coverage::Complete);
    assert_eq!(coverage(&secured(|_| true, Some(0)).await, &waiver).await, Coverage::Complete);
}

#[tokio::test]
async fn pattern_that_matches_the_offsets_topic_is_no_waiver() {
    let client = secured(|group| group == LISTED, None).await;
    assert_eq!(coverage(&client, &[("mirror.check.exclude", "_.*")]).await, Coverage::Unknown);
}

#[tokio::test]
async fn waiver_does_not_hide_a_known_outage_of_a_named_group() {
    let settings =
        [("mirror.check.exclude", "__consumer_offsets"), ("mirror.groups.include", "billing")];
    let offline = Some(partition_for("billing", PARTITIONS).0);
    assert_eq!(coverage(&secured(|_| true, offline).await, &settings).await, Coverage::Partial);
    assert_eq!(coverage(&secured(|_| true, None).await, &settings).await, Coverage::Complete);
    assert_eq!(coverage(&secured(|_| false, offline).await, &settings).await, Coverage::Complete);
}

#[tokio::test]
async fn offline_coordinator_of_other_groups_matters_only_to_a_drain() {
    let other = (partition_for("billing", PARTITIONS).0 + 1) % PARTITIONS;
    let client = secured(|_| true, Some(other)).await;
    for names in ["billing", ""] {
        let named = [("mirror.groups.include", names)];
        assert_eq!(coverage(&client, &named).await, Coverage::Complete);
        assert_eq!(coverage_for(&client, &named, NeededGroups::All).await, Coverage::Partial);
    }
}

#[test]
fn pattern_is_a_name_unless_it_has_an_operator() {
    assert_eq!(plain_name("app:prod").as_deref(), Some("app:prod"));
    assert_eq!(plain_name(r"a\.b").as_deref(), Some("a.b"));
    assert_eq!([plain_name("app.*"), plain_name(r"a\d")], [None, None]);
}

#[tokio::test]
async fn refused_requests_are_not_repeated_in_each_check() {
    let permissions: [fn(&str) -> bool; 2] = [|_| true, |group| group == LISTED];
    for allows in permissions {
        let refusals = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&refusals);
        let denied = move |_: &str| {
            counter.fetch_add(1, Ordering::Relaxed);
            topic_error(ErrorCode::TopicAuthorizationFailed)
        };
        let client = fake_source::start(denied, move |asked| look_up(asked, allows, None)).await;
        assert_eq!(coverage(&client, &[]).await, coverage(&client, &[]).await);
        assert_eq!(refusals.load(Ordering::Relaxed), 1);
    }
}

#[tokio::test]
async fn visible_offsets_topic_decides_without_lookups() {
    for (leader_id, expected) in [(BROKER, Coverage::Complete), (-1, Coverage::Partial)] {
        let partitions = vec![MetadataResponsePartition { leader_id, ..Default::default() }];
        let topic = MetadataResponseTopic { partitions, ..Default::default() };
        let client = fake_source::start(move |_| topic.clone(), |_| None).await;
        assert_eq!(coverage(&client, &[]).await, expected);
    }
}

#[tokio::test]
async fn listing_is_partial_if_a_coordinator_has_returned_since() {
    let listing = CoordinatorListing::new(CoordinatorKind::Group);
    let client = secured(|_| true, None).await;
    assert_eq!(client.coverage(&listing, TIMEOUT).await.unwrap(), Coverage::Partial);
}
