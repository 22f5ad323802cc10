//! Checks the end of a run: every replica holds the acknowledged records, once and in order, and
//! all replicas are equal. Returns a sentence instead of asserting, because a test may expect a
//! loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actors::request::broker::Broker;
use protocol::ids::{Offset, TopicIdPartition};
use storage::{ReadMode, ReadUpTo};
use tokio::time::Instant;

use crate::harness::clients::client::{isr, partition_id};
use crate::harness::clients::reader::{ReadRecords, records_of};
use crate::harness::clients::writer::Acknowledged;
use crate::harness::simulation::{Simulation, WAIT_TIMEOUT};
use crate::harness::trace::Trace;

/// One replica's log, by offset.
pub type Log = BTreeMap<i64, String>;

/// The records that a run wrote and read in one partition.
#[derive(Debug, Default)]
pub struct History {
    /// The acknowledged records, a list for each writer.
    pub acknowledged: Vec<Acknowledged>,
    /// The records read, a list for each reader.
    pub read: Vec<ReadRecords>,
}

/// Waits until all replicas of a partition are in sync and equally long.
///
/// # Errors
/// They are not within [`WAIT_TIMEOUT`]; the text has the position of each.
pub async fn settle(simulation: &Simulation, topic: &str, partition: i32) -> Result<(), String> {
    let nodes: Vec<Arc<Broker>> = simulation.running.lock().unwrap().values().cloned().collect();
    let all_nodes: BTreeSet<_> = nodes.iter().map(|node| node.host.node_id()).collect();
    let until = Instant::now() + WAIT_TIMEOUT;
    loop {
        let id = partition_id(&nodes[0], topic, partition);
        let positions: Vec<_> = nodes.iter().map(|node| position(node, id)).collect();
        let level = positions.iter().all(|(end, watermark)| {
            *end == positions[0].0 && end == watermark && *end != Offset(-1)
        });
        if level && nodes.iter().all(|node| isr(node, id) == all_nodes) {
            return Ok(());
        }
        if Instant::now() > until {
            let isrs: Vec<_> = nodes.iter().map(|node| isr(node, id)).collect();
            return Err(format!("{topic}-{partition} does not settle: {positions:?} {isrs:?}"));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn position(node: &Broker, id: TopicIdPartition) -> (Offset, Offset) {
    let view = node.partitions.get(&id).and_then(|partition| partition.shared().view());
    view.map_or((Offset(-1), Offset(-1)), |view| (view.log_end(), view.high_watermark()))
}

/// Compares all replicas with each other and with the history of a run.
///
/// # Errors
/// A record is lost, duplicated, out of order, or different between replicas.
pub fn compare(
    simulation: &Simulation,
    topic: &str,
    partition: i32,
    history: &History,
) -> Result<(), String> {
    let nodes: Vec<Arc<Broker>> = simulation.running.lock().unwrap().values().cloned().collect();
    let logs: Vec<Log> = nodes.iter().map(|node| read(node, topic, partition)).collect();
    for (node, log) in nodes.iter().zip(&logs) {
        if *log != logs[0] {
            let one = nodes[0].host.node_id();
            let other = node.host.node_id();
            return Err(format!("{topic}-{partition}: nodes {one} and {other} differ"));
        }
        for acknowledged in &history.acknowledged {
            holds(log, acknowledged).map_err(|why| {
                format!("{topic}-{partition} on node {}: {why}", node.host.node_id())
            })?;
        }
        for (offset, value) in history.read.iter().flatten() {
            if log.get(offset) != Some(value) {
                let now = log.get(offset);
                return Err(format!("offset {offset} was read as {value:?} and is {now:?} now"));
            }
        }
    }
    Ok(())
}

/// Checks that a log has all values, each once and in their order.
pub fn holds(log: &Log, acknowledged: &Acknowledged) -> Result<(), String> {
    let mut last = -1;
    let mut places: BTreeMap<&str, Vec<i64>> = BTreeMap::new();
    for (offset, value) in log {
        places.entry(value).or_default().push(*offset);
    }
    for value in &acknowledged.values {
        match places.get(value.as_str()).map(Vec::as_slice) {
            None => return Err(format!("the acknowledged record {value:?} is lost")),
            Some([offset]) if *offset > last => last = *offset,
            Some([offset]) => {
                return Err(format!(
                    "{value:?} at {offset} lies before its predecessor at {last}"
                ));
            }
            Some(offsets) => return Err(format!("{value:?} is there twice, at {offsets:?}")),
        }
    }
    Ok(())
}

/// Checks that no follower took its leader for incomplete, in a run in which no disk lost
/// anything.
pub fn no_leader_was_reported(trace: &Trace) {
    let events = trace.tail(usize::MAX);
    assert_eq!(events.lines().find(|line| line.contains("lacks committed records")), None);
}

/// The whole log of one replica.
pub fn read(node: &Broker, topic: &str, partition: i32) -> Log {
    let id = partition_id(node, topic, partition);
    let view = node.partitions.get(&id).and_then(|partition| partition.shared().view());
    let view = view.expect("a settled partition has a view");
    let mut log = Log::new();
    let mut next = view.log_start();
    while next < view.log_end() {
        let read = view.read(next, 1 << 20, ReadUpTo::LogEnd, ReadMode::MayBlock).unwrap();
        log.extend(records_of(read.bytes));
        assert!(read.next_offset > next, "a read makes progress");
        next = read.next_offset;
    }
    log
}
