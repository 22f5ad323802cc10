//! A source refuses to say where its logs end, while it has records above its high watermark that
//! it has acknowledged with acks=1.

use std::sync::Arc;
use std::time::Duration;

use protocol::api::{ApiKey, Request, Response};
use protocol::batch::BatchBuilder;
use protocol::error_code::ErrorCode;
use protocol::messages::ProduceRequest;
use tokio::time::timeout;

use crate::harness::faults::bad_link::BadLink;
use crate::harness::faults::errors;
use crate::harness::faults::proxy::{Proxy, RequestFaults, Rewriter};
use crate::harness::mirroring::operator::Start;
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{TOPIC, accepted};
use crate::harness::mirroring::tool::{QUIET_PERIOD, Tool};

/// Its source has three nodes.
const SEED: u64 = 5;

/// Refuses ListOffsets with a replica id, as Kafka 4.5 does.
struct InspectorRefusal;

impl Rewriter for InspectorRefusal {
    fn concerns(&self, key: ApiKey) -> bool {
        key == ApiKey::ListOffsets
    }

    fn on_response(&self, request: &Request, response: &mut Response) -> Duration {
        if matches!(request, Request::ListOffsets(query) if query.replica_id != -1) {
            errors::insert(response, ErrorCode::TopicAuthorizationFailed);
        }
        Duration::ZERO
    }
}

async fn start(pair: &mut Pair) -> Arc<RequestFaults> {
    let faults = RequestFaults::new(pair.random.clone(), &pair.standby.cluster.trace);
    let faults = Arc::new(faults.with_rewriter(Arc::new(InspectorRefusal)));
    let proxy = Proxy { poses_as_kafka: true, faults: Some(Arc::clone(&faults)) };
    pair.standby.cluster.to_source.pass_through(proxy);
    pair.standby.cluster.to_source.close_connections();
    pair.standby.start(Start::Keep).await;
    pair.write(2).await;
    pair.converge().await;
    faults
}

/// Keeps the followers from fetching, and writes a record that only the leader has.
async fn write_past_followers(pair: &Pair) -> Arc<BadLink> {
    let source = &pair.source;
    let (leader, _) = source.leader(0).await;
    let broker = Arc::clone(&source.cluster.running.lock().unwrap()[&leader]);
    let now = broker.host.clock.wall_time();
    let link = BadLink::before(broker, pair.random.clone());
    let followers: Vec<_> =
        source.cluster.nodes().into_iter().filter(|node| *node != leader).collect();
    link.block(&followers);
    for follower in followers {
        // This ends the streams that were opened before.
        source.cluster.faults(follower, leader).cut();
        source.cluster.faults(follower, leader).mend();
    }

    let bytes = 7_u64.to_be_bytes();
    let batch = BatchBuilder::new().record(now, Some(&bytes[..]), Some(&bytes[..])).build();
    let request =
        ProduceRequest::for_partition(TOPIC, source.topic_id().unwrap(), 0, batch, 5_000);
    let response = source.call(leader, ProduceRequest { acks: 1, ..request }).await.unwrap();
    accepted(response.responses[0].partition_responses[0].error_code).unwrap();
    link
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn drain_waits_for_records_above_the_high_watermark() {
    pair::run_unstarted(SEED, async |pair| {
        start(pair).await;
        let link = write_past_followers(pair).await;
        let status = pair.standby.check_source().await.partitions.remove(0);
        assert_eq!((status.high_watermark, status.log_end_offset), (2, 3));

        let tool = Tool::new(pair);
        assert!(timeout(3 * QUIET_PERIOD, Box::pin(tool.drain())).await.is_err());
        link.block(&[]);
        assert!(Box::pin(tool.drain()).await.unwrap().outcome.failures.is_empty());
        assert_eq!(pair.standby.records(0).await.len(), 3);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn end_is_unknown_if_the_source_refuses_both_queries() {
    pair::run_unstarted(SEED, async |pair| {
        let faults = start(pair).await;
        let refusal = (ApiKey::OffsetForLeaderEpoch, ErrorCode::ClusterAuthorizationFailed);
        faults.insert_error(Some(refusal));
        let status = pair.standby.check_source().await.partitions.remove(0);
        assert_eq!(operations::stop::source::end(&status), -1);
    });
}
