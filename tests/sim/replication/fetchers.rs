//! Followers with several fetchers for each leader, which copy their partitions independently.

use std::collections::BTreeSet;
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use chaos_api::Command;
use protocol::api::Response;
use protocol::batch::BatchBuilder;
use protocol::ids::{NodeId, TimestampMs};
use protocol::messages::ProduceRequest;
use tokio::time::sleep;

use crate::harness::clients::client::{Client, isr, partition_id};
use crate::harness::simulation::{self, Simulation};
use crate::harness::trace::Trace;

const TOPIC: &str = "t";
const PARTITIONS: i32 = 36;
const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);

/// Virtual time in which a waiting fetch ends, and a follower leaves or joins an ISR.
const SETTLED: Duration = Duration::from_secs(3);

/// Runs a story on three nodes with two fetchers for each leader.
fn run(story: impl AsyncFnOnce(&Simulation, &Client)) -> Trace {
    run_with_min_bytes("1", story)
}

fn run_with_min_bytes(min_bytes: &str, story: impl AsyncFnOnce(&Simulation, &Client)) -> Trace {
    let settings = [("num.replica.fetchers", "2"), ("replica.fetch.min.bytes", min_bytes)];
    let (trace, ()) = simulation::run_with_settings(1, 3, &settings, async |simulation| {
        let random = Entropy::seeded(simulation.random.next_u64());
        let client = Client::new("client", &simulation.running, random, &simulation.trace);
        client.create_topic(TOPIC, PARTITIONS, &[("retention.ms", "-1")]).await;
        client.wait_for_topic(TOPIC, PARTITIONS).await;
        sleep(SETTLED).await;
        Box::pin(story(simulation, &client)).await;
    });
    trace
}

/// Writes a record to each partition of the leader with acks=1, and returns those partitions.
async fn write(client: &Client) -> BTreeSet<i32> {
    let batch = BatchBuilder::new().record(TimestampMs(-1), None, Some(b"a record")).build();
    let mut written = BTreeSet::new();
    for index in 0..PARTITIONS {
        let leader = client.leader(TOPIC, index).await.unwrap();
        if leader.node != LEADER {
            continue;
        }
        let mut request =
            ProduceRequest::for_partition(TOPIC, leader.id.topic_id, index, batch.clone(), 100);
        request.acks = 1;
        let response = client.call(LEADER, request).await;
        let Some(Response::Produce(response)) = response else { panic!("no response") };
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        written.insert(index);
    }
    written
}

/// Whether the follower has all records of a partition. It must be in the ISR only then.
fn is_copied(client: &Client, index: i32) -> bool {
    let leader = client.node(LEADER).unwrap();
    let follower = client.node(FOLLOWER).unwrap();
    let id = partition_id(&leader, TOPIC, index);
    let [written, copied] = [&leader, &follower]
        .map(|node| node.partitions.get(&id).unwrap().shared().view().unwrap().log_end());
    assert_eq!(isr(&leader, id).contains(&FOLLOWER), written == copied, "partition {index}");
    written == copied
}

async fn pause_each_fetcher(simulation: &Simulation, client: &Client) {
    let mut delayed = Vec::new();
    for actors in ["node/2/replica-fetcher/1", "node/2/replica-fetcher/1-1"] {
        simulation.chaos().execute(Command::Pause { actors: actors.to_owned() }).await.unwrap();
        sleep(SETTLED).await;
        let written = write(client).await;
        sleep(SETTLED).await;
        let (copied, waiting): (BTreeSet<i32>, BTreeSet<i32>) =
            written.iter().copied().partition(|index| is_copied(client, *index));
        assert!(!copied.is_empty() && !waiting.is_empty(), "{actors} holds {waiting:?}");
        delayed.push((copied, waiting));

        simulation.chaos().execute(Command::Resume { actors: actors.to_owned() }).await.unwrap();
        sleep(SETTLED).await;
        assert!(written.iter().all(|index| is_copied(client, *index)));
    }
    assert_eq!(delayed[0].0, delayed[1].1, "each partition has exactly one fetcher");
}

#[test]
fn paused_fetcher_delays_only_its_own_partitions() {
    run(pause_each_fetcher);
    run_with_min_bytes("2", pause_each_fetcher);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn run_with_several_fetchers_repeats() {
    let one = run(pause_each_fetcher);
    let two = run(pause_each_fetcher);
    if let Some(difference) = one.difference(&two) {
        panic!("two runs diverge at {difference}");
    }
}

#[test]
fn fetchers_that_wait_for_more_bytes_keep_one_session_each_also_after_a_kill() {
    run_with_min_bytes("2", async |simulation, _| {
        for _ in 0..2 {
            let actors = "node/*/replica-fetcher/*".to_owned();
            let killed = simulation.chaos().execute(Command::Kill { actors }).await.unwrap().hit;
            assert_eq!(killed.len(), 3 * 2 * 2, "{killed:?}");
            sleep(SETTLED).await;
            for broker in simulation.running.lock().unwrap().values() {
                assert_eq!(broker.fetch_sessions.len(), 2 * 2);
            }
        }
    });
}
