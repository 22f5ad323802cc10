//! Starts against a cluster that has local records: which requests are sent, in which order, and
//! what becomes of the records.

use std::path::Path;
use std::sync::{Arc, Mutex};

use mirror::problem::Problem;
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use operations::start;
use protocol::api::{Request, Response};
use protocol::batch::BatchBuilder;
use protocol::error_code::ErrorCode;
use protocol::ids::{Offset, TimestampMs};
use protocol::messages::describe_mirror_details_response::{
    DescribedMirror, DescribedMirrorPartition, DescribedMirrorTopic,
};
use protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use protocol::messages::preview_mirror_start_response::{PartitionTruncation, StartPreview};
use protocol::messages::start_mirror_topics_response::MirrorTopicResult;
use protocol::messages::{
    CheckMirrorSourceResponse, DescribeMirrorDetailsResponse, FetchResponse, ListOffsetsResponse,
    PreviewMirrorStartResponse, StartMirroringResponse, StopMirrorTopicsResponse,
    stop_mirror_topics_response,
};
use wording::importance::Verbosity;

use crate::mirrors::fake_cluster::FakeCluster;
use crate::mirrors::printout::Printout;
use crate::mirrors::{export, wait};

/// Where the copy ends and the local records begin, and the end of the log.
const TRUNCATED_AT: i64 = 5;
const END: i64 = 8;
/// Stands for a topic that the mirror does not describe.
const NEVER_MIRRORED: &str = "";

/// A topic that was failed over and written to: three records are local, the first of them in the
/// middle of a batch.
#[derive(Clone)]
struct FailedOver {
    state: Arc<Mutex<&'static str>>,
    /// What Fetch returns.
    fetch: ErrorCode,
}

impl FailedOver {
    fn new(fetch: ErrorCode) -> FailedOver {
        FailedOver { state: Arc::new(Mutex::new("STOPPED")), fetch }
    }

    /// The same records in a topic that this mirror has never had.
    fn never_mirrored(fetch: ErrorCode) -> FailedOver {
        FailedOver { state: Arc::new(Mutex::new(NEVER_MIRRORED)), fetch }
    }

    fn respond(&self, request: &Request) -> Response {
        let mut state = self.state.lock().unwrap();
        let name = "orders".to_owned();
        if let Request::StartMirroring(request) = request {
            *state = if request.keep_local_records { "FAILED" } else { "MIRRORING" };
            let topics = vec![MirrorTopicResult { name, ..Default::default() }];
            return StartMirroringResponse { topics, ..Default::default() }.into();
        }
        if let Request::PreviewMirrorStart(_) = request {
            let truncation = PartitionTruncation {
                partition_index: 0,
                offset: TRUNCATED_AT,
                ..Default::default()
            };
            let preview = StartPreview {
                name,
                records_to_truncate: END - TRUNCATED_AT,
                truncations: vec![truncation],
                ..StartPreview::default()
            };
            return PreviewMirrorStartResponse { topics: vec![preview], ..Default::default() }
                .into();
        }
        if let Request::StopMirrorTopics(_) = request {
            *state = "STOPPED";
            let result =
                stop_mirror_topics_response::MirrorTopicResult { name, ..Default::default() };
            return StopMirrorTopicsResponse { topics: vec![result], ..Default::default() }.into();
        }
        if let Request::DescribeMirrorDetails(_) = request {
            return described(&state).into();
        }
        if let Request::CheckMirrorSource(_) = request {
            return CheckMirrorSourceResponse::default().into();
        }
        if let Request::ListOffsets(request) = request {
            let is_earliest = request.topics[0].partitions[0].timestamp == -2;
            return offset(if is_earliest { 0 } else { END }).into();
        }
        assert!(matches!(request, Request::Fetch(_)), "{request:?}");
        self.fetched().into()
    }

    fn fetched(&self) -> FetchResponse {
        let mut batch = BatchBuilder::new().base_offset(Offset(4));
        for value in ["copied", "first", "second", "third"] {
            batch = batch.record(TimestampMs(9), None, Some(value.as_bytes()));
        }
        let partition = PartitionData {
            error_code: self.fetch.code(),
            high_watermark: END,
            last_stable_offset: END,
            records: Some(batch.build()),
            ..PartitionData::default()
        };
        let topic = FetchableTopicResponse { partitions: vec![partition], ..Default::default() };
        FetchResponse { responses: vec![topic], ..FetchResponse::default() }
    }
}

fn described(state: &str) -> DescribeMirrorDetailsResponse {
    let partition = DescribedMirrorPartition {
        state: state.to_owned(),
        destination_offset: END,
        attempt: -1,
        reason: Some(Problem::other("it would have to truncate").encode()),
        ..DescribedMirrorPartition::default()
    };
    let topic = DescribedMirrorTopic {
        topic_name: "orders".to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    let mirror = DescribedMirror {
        mirror_name: "m".to_owned(),
        topics: if state == NEVER_MIRRORED { Vec::new() } else { vec![topic] },
        ..DescribedMirror::default()
    };
    DescribeMirrorDetailsResponse {
        mirrors: vec![mirror],
        ..DescribeMirrorDetailsResponse::default()
    }
}

fn offset(offset: i64) -> ListOffsetsResponse {
    let partition = ListOffsetsPartitionResponse { offset, ..Default::default() };
    let topic = ListOffsetsTopicResponse { partitions: vec![partition], ..Default::default() };
    ListOffsetsResponse { topics: vec![topic], ..ListOffsetsResponse::default() }
}

async fn cluster(failed_over: &FailedOver) -> FakeCluster {
    let failed_over = failed_over.clone();
    FakeCluster::start(move |request| failed_over.respond(request)).await
}

/// What each start and stop requested: `validate`, `keep`, `discard`, `stop`.
fn orders(cluster: &FakeCluster) -> Vec<&'static str> {
    cluster.requests(|request| {
        if let Request::PreviewMirrorStart(_) = request {
            return Some("validate");
        }
        if let Request::StartMirroring(request) = request {
            return Some(if request.keep_local_records { "keep" } else { "discard" });
        }
        matches!(request, Request::StopMirrorTopics(_)).then_some("stop")
    })
}

async fn exported(cluster: &FakeCluster, path: &Path) -> anyhow::Result<Printout> {
    let topics = TopicSelector::parse("orders");
    let request = TopicRequest::new("m", &topics);
    let interrupt = crate::interrupt::Interrupt::never();
    export::start(&cluster.admin(), &request, path, interrupt, Verbosity::Normal).await
}

#[tokio::test]
async fn nothing_starts_while_local_records_would_be_discarded() {
    let cluster = cluster(&FailedOver::new(ErrorCode::None)).await;
    let topics = TopicSelector::parse("orders");
    let request = TopicRequest::new("m", &topics);
    let outcome = start::run(&cluster.admin(), &request, LocalRecordsPolicy::Keep).await;
    let outcome = Printout::new("m", outcome.unwrap());
    assert!(outcome.failures[0].starts_with("Topic orders has 3 records"));
    assert_eq!(outcome.output, "");
    assert_eq!(orders(&cluster), ["validate"]);
}

#[tokio::test]
async fn records_are_exported_while_writes_and_truncation_are_blocked() {
    let none = ErrorCode::None;
    for topic in [FailedOver::new(none), FailedOver::never_mirrored(none)] {
        let cluster = cluster(&topic).await;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("orders.jsonl");
        let outcome = exported(&cluster, &path).await.unwrap();
        assert!(outcome.failures.is_empty(), "{:?}", outcome.failures);
        assert!(outcome.output.starts_with("Saved 3 records to "), "{}", outcome.output);
        assert_eq!(orders(&cluster), ["validate", "keep", "discard"]);
        let saved = std::fs::read_to_string(&path).unwrap();
        let offsets: Vec<i64> = saved
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap())
            .map(|record| record["offset"].as_i64().unwrap())
            .collect();
        assert_eq!(offsets, [5, 6, 7]);
    }
}

#[tokio::test]
async fn export_discards_nothing_if_the_source_loses_more_meanwhile() {
    let topic = FailedOver::new(ErrorCode::None);
    *topic.state.lock().unwrap() = "FAILED";
    let previews = Mutex::new(0);
    let cluster = FakeCluster::start(move |request| {
        let mut response = topic.respond(request);
        if let Response::PreviewMirrorStart(started) = &mut response
            && let Some(truncation) = started.topics[0].truncations.first_mut()
        {
            truncation.offset -= std::mem::replace(&mut *previews.lock().unwrap(), 1);
        }
        response
    })
    .await;
    let directory = tempfile::tempdir().unwrap();
    let outcome = exported(&cluster, &directory.path().join("orders.jsonl")).await.unwrap();
    assert!(outcome.failures[0].starts_with("Nothing was discarded"), "{:?}", outcome.failures);
    assert_eq!(orders(&cluster), ["validate", "keep", "validate"]);
}

#[tokio::test]
async fn wait_ends_with_the_failure_reason() {
    let cluster = cluster(&FailedOver::new(ErrorCode::None)).await;
    let topics = TopicSelector::parse("orders");
    let request = TopicRequest::new("m", &topics);
    let admin = cluster.admin();
    admin.start(&request, LocalRecordsPolicy::Keep).await.unwrap();
    let started = Printout { started: vec!["orders".to_owned()], ..Printout::default() };
    let outcome = wait::until_caught_up(&admin, "m", started, Verbosity::Normal).await.unwrap();
    assert!(outcome.output.ends_with("orders 1          0         1      ?\n"));
    let reason =
        "Mirror m, orders 0: FAILED: it would have to truncate (not retried automatically)";
    assert_eq!(*outcome.failures, [reason]);
}

#[tokio::test]
async fn failed_export_discards_no_records() {
    let refused = ErrorCode::TopicAuthorizationFailed;
    for topic in [FailedOver::new(refused), FailedOver::never_mirrored(refused)] {
        let cluster = cluster(&topic).await;
        let directory = tempfile::tempdir().unwrap();
        let error =
            exported(&cluster, &directory.path().join("orders.jsonl")).await.err().unwrap();
        assert!(error.to_string().contains("stopped [orders]"), "{error:#}");
        assert_eq!(orders(&cluster), ["validate", "keep", "stop"]);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}

/// A cluster that refuses every start of `orders`.
async fn refusing(code: ErrorCode) -> FakeCluster {
    FakeCluster::start(move |request| {
        if let Request::DescribeMirrorDetails(_) = request {
            return described(NEVER_MIRRORED).into();
        }
        let result = MirrorTopicResult {
            name: "orders".to_owned(),
            error_code: code.code(),
            ..MirrorTopicResult::default()
        };
        if let Request::PreviewMirrorStart(_) = request {
            let topics = vec![result.into()];
            return PreviewMirrorStartResponse { topics, ..Default::default() }.into();
        }
        assert!(matches!(request, Request::StartMirroring(_)), "{request:?}");
        StartMirroringResponse { topics: vec![result], ..Default::default() }.into()
    })
    .await
}

#[tokio::test]
async fn topic_that_would_fail_permanently_is_not_started_even_with_discard() {
    let cluster = refusing(ErrorCode::InvalidRequest).await;
    let topics = TopicSelector::parse("orders");
    let request = TopicRequest::new("m", &topics);
    let outcome = start::run(&cluster.admin(), &request, LocalRecordsPolicy::Discard).await;
    let outcome = Printout::new("m", outcome.unwrap());
    assert!(outcome.failures.concat().ends_with("Nothing was started."), "{:?}", outcome.failures);
    assert_eq!((outcome.output.as_str(), orders(&cluster)), ("", vec!["validate"]));
}

#[tokio::test]
async fn refused_start_exports_nothing() {
    let cluster = refusing(ErrorCode::UnknownTopicOrPartition).await;
    let directory = tempfile::tempdir().unwrap();
    let outcome = exported(&cluster, &directory.path().join("orders.jsonl")).await.unwrap();
    assert_eq!((outcome.output.as_str(), outcome.failures.len()), ("", 1));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}
