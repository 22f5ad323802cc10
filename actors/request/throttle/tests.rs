//! Clients that ignore their throttle times, over streams in memory and in simulated time.

use net::ConnectionOptions;
use protocol::api::Request;
use protocol::batch::BatchBuilder;
use protocol::ids::{TimestampMs, TopicId};
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::{DescribeClusterRequest, FetchRequest, FetchResponse, ProduceRequest};
use raft::{ClientQuota, EntityName, MetadataRecord, QuotaEntity, QuotaValue};

use super::*;
use crate::connection::Connection;
use crate::request::listener_purpose::ListenerPurpose;
use crate::test_nodes::{TestNodes, WAIT_TIMEOUT, at};

const HOUR: Duration = Duration::from_secs(3600);

/// Sets the default for client ids.
fn set_quota(nodes: &mut TestNodes, key: QuotaKey, value: Option<f64>) {
    let entity = QuotaEntity { client_id: EntityName::Default, ..QuotaEntity::default() };
    let value = value.map(QuotaValue);
    nodes.agree(&[MetadataRecord::ClientQuota(ClientQuota { entity, key, value })]);
}

async fn connect(nodes: &TestNodes, client_id: &str) -> net::Connection {
    let (near, stream) = tokio::io::duplex(64 * 1024);
    let connection = Connection {
        broker: Arc::clone(nodes.node(1)),
        listener: ListenerPurpose::InterBroker,
        listener_name: Arc::from("PLAINTEXT"),
        stream,
        peer: ([127, 0, 0, 1], 1).into(),
        closed: Default::default(),
    };
    tokio::spawn(connection.run());
    let options = ConnectionOptions { client_id: client_id.to_owned(), ..Default::default() };
    net::Connection::open(near, "node:1", &options).await.unwrap()
}

async fn throttle_time_ms(client: &net::Connection, request: &Request) -> i32 {
    *client.call(request, HOUR).await.unwrap().throttle_time_ms(i16::MAX).unwrap()
}

/// The bytes count although the topic does not exist.
fn produce(bytes: usize) -> Request {
    let partition = PartitionProduceData { index: 0, records: Some(vec![0; bytes].into()) };
    let topic = TopicProduceData { partition_data: vec![partition], ..Default::default() };
    ProduceRequest { acks: 1, topic_data: vec![topic], ..Default::default() }.into()
}

#[tokio::test(start_paused = true)]
async fn pipelining_producers_share_their_byte_rate() {
    let mut nodes = TestNodes::start(1, "").await;
    set_quota(&mut nodes, QuotaKey::ProducerByteRate, Some(10_000.0));
    let clients = [connect(&nodes, "a").await, connect(&nodes, "a").await];
    let started = Instant::now();
    let request = produce(10_000);
    let calls = clients.iter().cycle().take(100).map(|client| throttle_time_ms(client, &request));
    let times = futures_util::future::join_all(calls).await;
    assert!(times.iter().all(|time| (1..3_000).contains(time)), "{times:?}");
    assert!((95..=105).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
    assert_eq!(throttle_time_ms(&connect(&nodes, "b").await, &produce(100)).await, 0);
    let node = connect(&nodes, "broker-2").await;
    assert_eq!(throttle_time_ms(&node, &produce(50_000)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn reconnecting_producer_keeps_its_debt() {
    let mut nodes = TestNodes::start(1, "").await;
    set_quota(&mut nodes, QuotaKey::ProducerByteRate, Some(10_000.0));
    let started = Instant::now();
    for _ in 0..100 {
        throttle_time_ms(&connect(&nodes, "a").await, &produce(10_000)).await;
    }
    assert!((85..=100).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn deep_debt_delays_no_response_of_a_connected_producer_and_refuses_a_new_one() {
    let mut nodes = TestNodes::start(1, "").await;
    set_quota(&mut nodes, QuotaKey::ProducerByteRate, Some(10_000.0));
    let client = connect(&nodes, "a").await;
    let started = Instant::now();
    throttle_time_ms(&client, &produce(100)).await;
    throttle_time_ms(&connect(&nodes, "a").await, &produce(900_000)).await;
    assert!(throttle_time_ms(&client, &produce(100)).await > 80_000);
    assert_eq!(started.elapsed().as_secs(), 0);
    assert!(connect(&nodes, "a").await.call(&produce(100), HOUR).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn debt_of_connected_producers_does_not_keep_a_new_one_out() {
    let mut nodes = TestNodes::start(1, "").await;
    set_quota(&mut nodes, QuotaKey::ProducerByteRate, Some(10_000.0));
    let client = connect(&nodes, "a").await;
    throttle_time_ms(&client, &produce(100)).await;
    throttle_time_ms(&client, &produce(900_000)).await;
    assert!(throttle_time_ms(&connect(&nodes, "a").await, &produce(100)).await > 80_000);
}

#[tokio::test(start_paused = true)]
async fn first_write_without_acks_waits_instead_of_being_dropped() {
    let mut nodes = TestNodes::start(1, "").await;
    set_quota(&mut nodes, QuotaKey::ProducerByteRate, Some(10_000.0));
    let node = Arc::clone(nodes.node(1));
    let listener = ListenerPurpose::InterBroker;
    let context = RequestContext::of_client(node, listener, "L".into(), [127, 0, 0, 1].into());
    let context = RequestContext { version: 9, ..context };
    for (acks, is_admitted) in [(1, true), (1, false), (0, true)] {
        let admitted = admit_first_write(&context, 900_000, &Reader::new(vec![0, 0, acks])).await;
        assert_eq!(admitted.is_ok(), is_admitted);
    }
}

/// A node with a topic of `count` batches, each of about `bytes`, and a quota of 10,000 bytes/s.
async fn with_batches(count: usize, bytes: usize) -> (TestNodes, TopicId) {
    let mut nodes = TestNodes::start(1, "").await;
    let topic_id = nodes.create("t", 1, &[1]);
    nodes.wait_for(1, at(topic_id, 0)).await;
    for _ in 0..count {
        let mut batch = BatchBuilder::new();
        batch.append(TimestampMs(1), None, Some(&vec![0; bytes]), &[]);
        nodes.produce_batch(1, at(topic_id, 0), batch.build(), -1, WAIT_TIMEOUT).await.unwrap();
    }
    set_quota(&mut nodes, QuotaKey::ConsumerByteRate, Some(10_000.0));
    tokio::time::pause();
    (nodes, topic_id)
}

fn fetch_from(topic_id: TopicId, fetch_offset: i64) -> FetchRequest {
    let partition =
        FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic =
        FetchTopic { topic_id: topic_id.0, partitions: vec![partition], ..Default::default() };
    FetchRequest { topics: vec![topic], ..FetchRequest::default() }
}

/// The response and its bytes of records.
async fn fetch(client: &net::Connection, request: FetchRequest) -> (FetchResponse, usize) {
    let response =
        FetchResponse::try_from(client.call(&request.into(), HOUR).await.unwrap()).unwrap();
    assert_eq!(response.error_code, 0);
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let bytes = partitions.flat_map(|data| &data.records).map(|records| records.len()).sum();
    (response, bytes)
}

#[tokio::test]
async fn consumer_reads_at_its_byte_rate() {
    let (nodes, topic_id) = with_batches(10, 3_000).await;
    let client = connect(&nodes, "a").await;
    let started = Instant::now();
    let mut total = 0;
    for _ in 0..100 {
        let (_, bytes) = fetch(&client, fetch_from(topic_id, 0)).await;
        assert!((1..=10_000).contains(&bytes), "{bytes}");
        total += bytes;
    }
    let rate = total as f64 / started.elapsed().as_secs_f64();
    assert!((9_500.0..10_500.0).contains(&rate), "{rate}");
}

#[tokio::test]
async fn throttled_consumer_gets_no_records_but_keeps_its_session() {
    let (mut nodes, topic_id) = with_batches(2, 900_000).await;
    let client = connect(&nodes, "a").await;
    let full = FetchRequest { session_epoch: 0, ..fetch_from(topic_id, 0) };
    let (first, bytes) = fetch(&client, full.clone()).await;
    assert!(bytes > 900_000, "a batch is sent whole");
    assert_eq!(first.throttle_time_ms, 11_000);
    let empty = FetchResponse { throttle_time_ms: 11_000, ..FetchResponse::default() };
    assert_eq!(fetch(&connect(&nodes, "a").await, full).await.0, empty);

    let session_id = first.session_id;
    let next = FetchRequest { session_id, session_epoch: 1, ..fetch_from(topic_id, 1) };
    assert_eq!(fetch(&client, next).await.0, FetchResponse { session_id, ..empty });
    set_quota(&mut nodes, QuotaKey::ConsumerByteRate, None);
    let unchanged = FetchRequest { session_id, session_epoch: 2, ..FetchRequest::default() };
    let (last, last_bytes) = fetch(&client, unchanged).await;
    assert_eq!((last.throttle_time_ms, last_bytes), (0, bytes));
}

/// In real time: no simulated time passes while a thread works.
#[tokio::test]
async fn request_time_above_the_quota_throttles_for_at_most_a_window() {
    let mut nodes = TestNodes::start(1, "").await;
    let client = connect(&nodes, "a").await;
    let request = DescribeClusterRequest::default().into();
    set_quota(&mut nodes, QuotaKey::RequestPercentage, Some(200.0));
    for _ in 0..3 {
        assert_eq!(throttle_time_ms(&client, &request).await, 0);
    }
    set_quota(&mut nodes, QuotaKey::RequestPercentage, Some(1e-9));
    assert!((1..=1000).contains(&throttle_time_ms(&client, &request).await));
}

#[tokio::test]
async fn reconnecting_client_keeps_its_debt_of_request_time() {
    let mut nodes = TestNodes::start(1, "").await;
    set_quota(&mut nodes, QuotaKey::RequestPercentage, Some(1e-9));
    let request = DescribeClusterRequest::default().into();
    assert!(throttle_time_ms(&connect(&nodes, "a").await, &request).await > 0);
    tokio::time::pause();
    let started = Instant::now();
    throttle_time_ms(&connect(&nodes, "a").await, &request).await;
    assert_eq!(started.elapsed().as_secs(), 1);
}
