//! The promise of acks=all: acknowledged records are in every replica, once and in order, and
//! records that were read stay readable, whatever happens to nodes and links. Also the promise of
//! the simulation itself: the same seed gives the same run.

use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;

use crate::harness::check::{self, History};
use crate::harness::clients::client::Client;
use crate::harness::clients::reader::Reader;
use crate::harness::clients::writer::Writer;
use crate::harness::faults::nemesis::{self, Options};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{self, Simulation};
use crate::harness::trace::Trace;

const TOPIC: &str = "kept";
const PARTITIONS: i32 = 2;
const WRITERS: i32 = 3;

/// Runs writers, and a reader per partition, while faults happen; then checks. One of
/// `may_lose_disk`, if there are any, loses its disk.
async fn story(simulation: &mut Simulation, options: Options, may_lose_disk: &[NodeId]) {
    let faults = async |simulation: &mut Simulation| match may_lose_disk {
        [] => nemesis::run(simulation, options).await,
        victims => nemesis::run_with_lost_disk(simulation, options, victims).await,
    };
    Box::pin(story_with(simulation, options, faults)).await;
}

async fn story_with(
    simulation: &mut Simulation,
    options: Options,
    faults: impl AsyncFnOnce(&mut Simulation),
) {
    let client = |name: &str| {
        let random = Entropy::seeded(simulation.random.next_u64());
        Client::new(name, &simulation.running, random, &simulation.trace)
    };
    let admin = client("admin");
    let synced: &[_] = if options.power_cuts { &[("flush.messages", "1")] } else { &[] };
    let configs = [&[("min.insync.replicas", "2")], synced].concat();
    let on_all_nodes = i16::try_from(simulation.nodes().len()).unwrap();
    admin.create(TOPIC, PARTITIONS, on_all_nodes, &configs).await;
    admin.wait_for_topic(TOPIC, PARTITIONS).await;
    let writers: Vec<Writer> = (0..WRITERS)
        .map(|n| Writer::start(client(&format!("writer {n}")), TOPIC, n % PARTITIONS))
        .collect();
    let readers: Vec<Reader> =
        (0..PARTITIONS).map(|n| Reader::start(client(&format!("reader {n}")), TOPIC, n)).collect();
    Box::pin(faults(simulation)).await;
    let mut histories: Vec<History> = (0..PARTITIONS).map(|_| History::default()).collect();
    for writer in writers {
        let partition = usize::try_from(writer.partition).unwrap();
        histories[partition].acknowledged.push(writer.finish().await);
    }
    for (partition, reader) in readers.into_iter().enumerate() {
        histories[partition].read.push(reader.finish().await);
    }
    for (partition, history) in histories.iter().enumerate() {
        let partition = i32::try_from(partition).unwrap();
        check::settle(simulation, TOPIC, partition).await.unwrap();
        check::compare(simulation, TOPIC, partition, history).unwrap();
        let records: usize = history.acknowledged.iter().map(|writer| writer.values.len()).sum();
        simulation.trace.note(&format!("partition {partition}: {records} records kept"));
        assert!(records > 20, "only {records} records were written");
    }
}

/// Runs a story on nodes that have one, two or three fetchers for each leader, by the seed.
fn simulate(seed: u64, nodes: usize, story: impl AsyncFnOnce(&mut Simulation)) -> Trace {
    let fetchers = (1 + seed % 3).to_string();
    let settings = [("num.replica.fetchers", fetchers.as_str())];
    simulation::run_with_settings(seed, nodes, &settings, story).0
}

fn run(seed: u64, options: Options) -> Trace {
    let trace =
        simulate(seed, 3, async |simulation| Box::pin(story(simulation, options, &[])).await);
    println!("seed {seed}: {} events, hash {:016x}", trace.len(), trace.hash());
    trace
}

#[test]
#[ignore = "long: three runs; the gate repeats a run with mirrors"]
fn same_seed_gives_the_same_run() {
    let options = Options { faults: 4, power_cuts: true };
    for seed in seeds(1) {
        let one = run(seed, options);
        let two = run(seed, options);
        if let Some(difference) = one.difference(&two) {
            panic!("two runs of seed {seed} diverge at {difference}");
        }
        let other = run(seed + 1, options);
        assert_ne!(one.hash(), other.hash(), "two seeds gave the same run");
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn kills_and_bad_links_lose_nothing() {
    for seed in seeds(5) {
        check::no_leader_was_reported(&run(seed, Options { faults: 8, power_cuts: false }));
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn power_losses_keep_all_synced_records() {
    for seed in seeds(3) {
        run(1_000 + seed, Options { faults: 8, power_cuts: true });
    }
}

/// Two of five nodes do not vote: they fetch the metadata, and have none after a restart.
#[test]
#[ignore = "long: five nodes, like the test with a lost disk"]
fn faults_lose_nothing_with_brokers_that_do_not_vote() {
    let options = Options { faults: 8, power_cuts: true };
    for seed in seeds(2) {
        simulate(2_000 + seed, 5, async |cluster| Box::pin(story(cluster, options, &[])).await);
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn a_lost_disk_among_other_faults_loses_nothing() {
    let options = Options { faults: 6, power_cuts: true };
    let brokers = [NodeId(4), NodeId(5)];
    for seed in seeds(1) {
        simulate(5_000 + seed, 5, async |cluster| {
            Box::pin(story(cluster, options, &brokers)).await;
        });
    }
}

fn run_with_reassignments(seed: u64) {
    let options = Options { faults: 8, power_cuts: seed % 2 == 1 };
    let faults = async |simulation: &mut Simulation| {
        nemesis::run_with_reassignments(simulation, options).await
    };
    simulate(3_000 + seed, 4, async |simulation| {
        Box::pin(story_with(simulation, options, faults)).await
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn reassignments_under_faults_lose_nothing() {
    seeds(1).for_each(run_with_reassignments);
}

#[test]
#[ignore = "long: many seeds"]
fn reassignments_under_faults_lose_nothing_with_many_seeds() {
    seeds(60).for_each(run_with_reassignments);
}
