//! The promises of transactions, whatever happens to nodes and links: a `read_committed` consumer
//! sees nothing of an aborted transaction, and all of a committed one, in every partition and with
//! its offset; and the last stable offset always catches up.

pub mod application;
mod consumer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actors::runtime::entropy::Entropy;
use tracing::Level;

use crate::harness::check;
use crate::harness::clients::client::Client;
use crate::harness::faults::nemesis::{self, Options};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{Simulation, in_virtual_time};
use application::{Application, AttemptOutcome, Transaction};
use consumer::Consumer;

const TOPIC: &str = crate::harness::mirroring::site::TOPIC;
pub const PARTITIONS: i32 = 3;
const APPLICATIONS: i32 = 3;

/// The longest pauses of applications, in milliseconds. With short ones, faults hit more
/// transactions that are ending, but a run takes several times as long.
const LONG_PAUSES: u64 = 200;
const SHORT_PAUSES: u64 = 10;

async fn story(simulation: &mut Simulation, pause_max: u64, reassigns: bool) {
    let client = |name: &str| {
        let random = Entropy::seeded(simulation.random.next_u64());
        Client::new(name, &simulation.running, random, &simulation.trace)
    };
    let admin = client("admin");
    admin.create_topic(TOPIC, PARTITIONS, &[]).await;
    admin.wait_for_topic(TOPIC, PARTITIONS).await;
    let [stops, has_ended] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let applications: Vec<_> = (0..APPLICATIONS)
        .map(|number| {
            let name = format!("application-{number}");
            let application = Application::new(client(&name), name, number > 0, pause_max);
            tokio::spawn(Box::pin(application.run(Arc::clone(&stops))))
        })
        .collect();
    let consumers: Vec<_> = (0..PARTITIONS)
        .map(|partition| {
            let consumer = Consumer::new(client(&format!("consumer {partition}")), partition);
            tokio::spawn(Box::pin(consumer.run(Arc::clone(&has_ended))))
        })
        .collect();
    let options = Options { faults: 8, power_cuts: false };
    if reassigns {
        nemesis::run_with_reassignments(simulation, options).await;
    } else {
        nemesis::run(simulation, options).await;
    }
    stops.store(true, Ordering::Relaxed);
    let mut histories = Vec::new();
    for application in applications {
        histories.push(application.await.expect("an application failed"));
    }
    has_ended.store(true, Ordering::Relaxed);
    let mut read = Vec::new();
    for (consumer, partition) in consumers.into_iter().zip(0..) {
        read.push(consumer.await.expect("a consumer failed"));
        check::settle(simulation, TOPIC, partition).await.unwrap();
        let again = Consumer::new(admin.clone(), partition).run(Arc::clone(&has_ended)).await;
        assert_eq!(read.last(), Some(&again), "partition {partition} reads differently now");
    }
    let committed = compare(&histories, &read).unwrap();
    simulation.trace.note(&format!("{committed} transactions committed"));
    assert!(committed > 10, "only {committed} transactions were committed");
}

/// Compares what was read from each partition with what the applications did. Returns the number
/// of committed transactions.
fn compare(histories: &[Vec<Transaction>], read: &[Vec<String>]) -> Result<usize, String> {
    let mut places = BTreeMap::new();
    for (values, partition) in read.iter().zip(0..) {
        for (position, value) in values.iter().enumerate() {
            if places.insert(value, (partition, position)).is_some() {
                return Err(format!("{value} was read twice"));
            }
        }
    }
    let mut committed = 0;
    for history in histories {
        let mut last_positions = BTreeMap::new();
        for transaction in history {
            let found: Vec<_> =
                transaction.values.iter().map(|record| places.remove(record)).collect();
            let seen: BTreeSet<_> = found.iter().map(Option::is_some).collect();
            match (transaction.outcome, seen.into_iter().collect::<Vec<_>>().as_slice()) {
                (_, [false, true]) => return Err(format!("torn: {transaction:?} at {found:?}")),
                (AttemptOutcome::Aborted, [true]) => {
                    return Err(format!("aborted read: {transaction:?}"));
                }
                (AttemptOutcome::Committed, [false]) => {
                    return Err(format!("lost: {transaction:?}"));
                }
                (AttemptOutcome::Committed, _) => committed += 1,
                (AttemptOutcome::Aborted, _) => {}
            }
            for (partition, position) in found.into_iter().flatten() {
                if last_positions.insert(partition, position) > Some(position) {
                    return Err(format!("out of order: {transaction:?}"));
                }
            }
        }
    }
    places.keys().next().map_or(Ok(committed), |value| Err(format!("nobody committed {value}")))
}

fn run(seed: u64, pause_max: u64) {
    let settings =
        [("offsets.topic.num.partitions", "2"), ("transaction.state.log.num.partitions", "2")];
    in_virtual_time(seed, Level::DEBUG, async |trace| {
        let mut simulation = Simulation::start(seed, 3, &settings, trace).await;
        Box::pin(story(&mut simulation, pause_max, seed % 2 == 1)).await;
        trace.end();
        simulation.end().await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn transactions_are_atomic_under_faults() {
    seeds(2).for_each(|seed| run(seed, LONG_PAUSES));
}

#[test]
#[ignore = "long: many seeds"]
fn transactions_are_atomic_under_faults_with_many_seeds() {
    for seed in seeds(40) {
        run(1_000 + seed, if seed % 4 == 0 { SHORT_PAUSES } else { LONG_PAUSES });
    }
}

#[test]
fn checker_detects_aborted_reads_and_lost_and_torn_transactions() {
    let check = |outcome, read: &[&str]| {
        let history = vec![Transaction { values: vec!["a".into(), "b".into()], outcome }];
        let read: Vec<_> = read.iter().map(|value| vec![(*value).to_owned()]).collect();
        compare(&[history], &read).map_err(|why| why.split(':').next().unwrap().to_owned())
    };
    assert_eq!(check(AttemptOutcome::Committed, &["a", "b"]), Ok(1));
    assert_eq!(check(AttemptOutcome::Committed, &["a"]), Err("torn".into()));
    assert_eq!(check(AttemptOutcome::Committed, &[]), Err("lost".into()));
    assert_eq!(check(AttemptOutcome::Aborted, &["a", "b"]), Err("aborted read".into()));
}
