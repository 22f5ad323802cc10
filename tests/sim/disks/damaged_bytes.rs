//! Whole bytes change in the logs of one or more nodes, while they run or after all were killed or
//! stopped. Every batch that was committed and is still intact somewhere must stay in a log or in
//! a file that was set aside. Only an operator gives up records, and only those that were damaged.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use client::admin::Admin;
use protocol::batch::{self, RecordBatch};
use protocol::ids::{NodeId, TopicPartition};
use protocol::messages::{ElectLeadersRequest, RepairPartitionRequest};
use storage::disk::Disk;
use storage::{ReadMode, ReadUpTo, ReadView, ServingRole};
use tokio::time::sleep;

use crate::harness::clients::client::Client;
use crate::harness::faults::bad_link::pick;
use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::operator::Start;
use crate::harness::mirroring::pair::{start_site, trace_level};
use crate::harness::mirroring::site::{Site, TOPIC, batches, retry};
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::{self, Crash, WAIT_TIMEOUT, log_directory};
use crate::harness::trace::Trace;

/// What the cluster does when its disks are damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    Running,
    Killed,
    Stopped,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    nodes: usize,
    damaged_nodes: usize,
    moment: Moment,
    is_mirror: bool,
}

struct Story {
    site: Site,
    source: Option<Site>,
    producer: Producer,
    next_value: u64,
    /// The committed batches, as they were written.
    committed: Vec<RecordBatch>,
    /// For each damaged batch, by its first offset, the nodes that have the damage.
    damaged: BTreeMap<i64, BTreeSet<NodeId>>,
}

impl Story {
    async fn start(seed: u64, case: Case, trace: &Trace) -> Story {
        let site = start_site(seed, case.nodes == 3, trace).await;
        let mut source = None;
        if case.is_mirror {
            source = Some(start_site(!seed, false, trace).await);
        }
        let random = site.cluster.random.clone();
        let settings = [
            ("min.insync.replicas", "2"),
            ("segment.ms", pick(&random, &["30", "60000"])),
            ("index.interval.bytes", pick(&random, &["1", "4096"])),
        ];
        let first = source.as_ref().unwrap_or(&site);
        let admin = Client::new("admin", &first.cluster.running, random, trace);
        admin.create(TOPIC, 1, -1, &settings).await;
        admin.wait_for_topic(TOPIC, 1).await;
        if let Some(source) = &source {
            site.create_mirror(source).await;
            site.start(Start::Keep).await;
        }
        let producer = Producer::default();
        Story {
            site,
            source,
            producer,
            next_value: 0,
            committed: Vec::new(),
            damaged: BTreeMap::new(),
        }
    }

    fn below(&self, limit: usize) -> usize {
        usize::try_from(self.site.cluster.random.next_u64() % limit as u64).unwrap()
    }

    /// Writes batches with acks=all, and waits until all replicas have them.
    async fn write(&mut self, count: usize) {
        for _ in 0..count {
            let end = self.next_value + 1 + self.below(3) as u64;
            let values: Vec<u64> = (self.next_value..end).collect();
            self.next_value = end;
            self.producer.write(self.source.as_ref().unwrap_or(&self.site), 0, &values).await;
            self.site.sleep_up_to(20).await;
        }
        let end = self.source.as_ref().unwrap_or(&self.site).leader(0).await.1.log_end();
        retry("the replicas", async || {
            let replicas = self.site.replicas(0);
            let complete = replicas.iter().filter(|(_, log)| log.log_end() >= end);
            let is_complete = complete.count() == self.site.cluster.nodes().len();
            is_complete.then_some(()).ok_or_else(|| format!("{replicas:?}"))
        })
        .await;
    }

    /// The files of a node's replica, with their contents.
    fn files(&self, node: NodeId) -> Vec<(PathBuf, Vec<u8>)> {
        let disk = Disk::Memory(self.site.cluster.disk(node).clone());
        let directory = log_directory(node).join(TopicPartition::new(TOPIC, 0).to_string());
        let entries = disk.list(&directory).unwrap();
        let paths = entries.iter().map(|entry| directory.join(&entry.name));
        let paths = paths.filter(|path| !path.to_string_lossy().ends_with(".deleted"));
        paths.map(|path| (path.clone(), disk.read(&path).unwrap())).collect()
    }

    /// Overwrites one or two bytes of a batch, most often in its length or elsewhere in its
    /// header.
    fn damage(&mut self, node: NodeId) {
        let last = self.committed.len() - 1;
        let index = [last, self.below(last), self.below(last)][self.below(3)];
        let batch = self.committed[index].clone();
        let fields: [Range<usize>; 4] =
            [8..12, 0..17, 0..batch::HEADER_BYTES, 0..batch.bytes.len()];
        let mut files = self.files(node).into_iter();
        let (path, position) =
            files.find_map(|(path, bytes)| Some((path, position_of(&batch, &bytes)?))).unwrap();
        let file = Disk::Memory(self.site.cluster.disk(node).clone()).open(&path).unwrap();
        for _ in 0..1 + self.below(4) / 3 {
            let field = &fields[self.below(fields.len())];
            let byte = field.start + self.below(field.len());
            let value = batch.bytes[byte] ^ u8::try_from(1 + self.below(255)).unwrap();
            let offset = batch.header.base_offset;
            let note = format!("byte {byte} at offset {offset} of node {node} becomes {value}");
            self.site.cluster.trace.note(&note);
            file.write_at((position + byte) as u64, &[value]).unwrap();
        }
        self.damaged.entry(batch.header.base_offset.0).or_default().insert(node);
    }

    async fn damage_at(&mut self, case: Case) {
        let mut nodes = self.site.cluster.nodes();
        let (leader, _) = self.site.leader(0).await;
        // The leader's damage matters most.
        if self.below(4) > 0 {
            nodes.sort_by_key(|node| *node != leader);
        }
        match case.moment {
            Moment::Running => {}
            Moment::Killed => self.site.cluster.crash(&nodes, Crash::Kill).await,
            Moment::Stopped => {
                for node in nodes.iter().rev() {
                    self.site.cluster.stop(*node).await;
                }
            }
        }
        for node in &nodes[..case.damaged_nodes] {
            self.damage(*node);
        }
        self.site.cluster.heal().await;
    }

    /// Whether a leader serves, and all replicas can be read to the same end. Reading finds
    /// damage.
    fn check_repaired(&self) -> Result<(), String> {
        let replicas = self.site.replicas(0);
        let readable = replicas.iter().filter(|(_, log)| is_readable(log) && log.loss().is_none());
        let ends: Vec<_> = readable.map(|(_, log)| log.log_end()).collect();
        let has_leader = replicas.iter().any(|(_, log)| log.serving().role == ServingRole::Leader);
        let is_level = ends.len() == self.site.cluster.nodes().len()
            && ends.iter().all(|end| *end == ends[0]);
        (has_leader && is_level).then_some(()).ok_or_else(|| format!("{replicas:?}"))
    }

    /// Runs `repair-partition` and follows its advice, as long as the cluster does not recover.
    async fn repair_as_an_operator(&self) {
        let admin = Admin::new(self.site.client.clone(), WAIT_TIMEOUT);
        let topic_name = TOPIC.to_owned();
        let request =
            RepairPartitionRequest { topic_name, partition_index: 0, execute: true, force: true };
        retry("the operator's repair", async || {
            for _ in 0..10 {
                if self.check_repaired().is_ok() {
                    return Ok(());
                }
                sleep(Duration::from_millis(200)).await;
            }
            self.check_nothing_is_erased();
            let report = Box::pin(tools::repair_partition::repair(&admin, &request)).await;
            self.site.cluster.trace.note(&format!("repair-partition: {report:?}"));
            let advice = report.unwrap_or_else(|error| error.to_string());
            if advice.contains("--election-type unclean") {
                let election = ElectLeadersRequest {
                    election_type: 1,
                    topic_partitions: None,
                    timeout_ms: 5_000,
                };
                Box::pin(admin.elect_leaders(&election)).await.unwrap();
            }
            self.check_repaired()
        })
        .await;
    }

    fn check_nothing_is_erased(&self) {
        let nodes = self.site.cluster.nodes();
        let files: Vec<_> = nodes.iter().flat_map(|node| self.files(*node)).collect();
        for batch in &self.committed {
            let offset = batch.header.base_offset;
            let copies = nodes.len() - self.damaged.get(&offset.0).map_or(0, BTreeSet::len);
            let is_kept = files.iter().any(|(_, bytes)| position_of(batch, bytes).is_some());
            assert!(is_kept || copies == 0, "the intact batch at offset {offset} is in no file");
        }
    }

    /// Checks that each replica has all committed batches at their offsets, but for `excused`
    /// ones.
    fn check_logs(&self, excused: impl Fn(i64) -> bool) {
        for (node, log) in self.site.replicas(0) {
            let held = batches(&log);
            for batch in self.committed.iter().filter(|batch| !held.contains(batch)) {
                let offset = batch.header.base_offset.0;
                assert!(excused(offset), "node {node} lacks the batch at offset {offset}");
            }
        }
    }
}

fn position_of(batch: &RecordBatch, bytes: &[u8]) -> Option<usize> {
    bytes.windows(batch.bytes.len()).position(|window| window == batch.bytes)
}

fn is_readable(log: &ReadView) -> bool {
    let mut next = log.log_start();
    while next < log.log_end() {
        match log.read(next, 1 << 20, ReadUpTo::LogEnd, ReadMode::MayBlock) {
            Ok(read) if read.next_offset > next => next = read.next_offset,
            Ok(_) | Err(_) => return false,
        }
    }
    log.repair_start().is_none()
}

fn run(seed: u64, case: Case) {
    simulation::in_virtual_time(seed, trace_level(), async |trace: &Trace| {
        trace.note(&format!("{case:?}"));
        let mut story = Box::pin(Story::start(seed, case, trace)).await;
        Box::pin(story.write(6)).await;
        story.committed = batches(&story.site.leader(0).await.1);
        Box::pin(story.damage_at(case)).await;
        // The node that stops first is no longer eligible to lead.
        let eligible_nodes =
            if case.moment == Moment::Stopped { case.nodes.min(2) } else { case.nodes };
        let needs_operator = case.damaged_nodes >= eligible_nodes && !case.is_mirror;
        if needs_operator {
            Box::pin(story.repair_as_an_operator()).await;
            // Its last batch may be gone, so a real producer would begin a new epoch.
            story.producer = Producer::default();
        } else {
            retry("the repair", async || story.check_repaired()).await;
        }
        Box::pin(story.write(1)).await;
        // The first minutes after a start review the files that were set aside.
        let nodes = story.site.cluster.nodes();
        story.site.cluster.crash(&nodes, Crash::Kill).await;
        story.site.cluster.heal().await;
        Box::pin(story.write(1)).await;
        story.check_nothing_is_erased();
        story.check_logs(|offset| needs_operator && story.damaged.contains_key(&offset));
        trace.end();
        for site in story.source.iter_mut().chain([&mut story.site]) {
            site.cluster.end().await;
        }
    });
}

#[test]
fn damaged_leader_is_repaired_after_a_kill_of_all_nodes() {
    run(1, Case { nodes: 3, damaged_nodes: 1, moment: Moment::Killed, is_mirror: false });
}

#[test]
fn operator_gives_up_only_the_damaged_batch_of_a_single_node() {
    for moment in [Moment::Running, Moment::Killed] {
        run(2, Case { nodes: 1, damaged_nodes: 1, moment, is_mirror: false });
    }
}

#[test]
fn mirror_of_a_single_node_fetches_its_damaged_batch_again() {
    run(3, Case { nodes: 1, damaged_nodes: 1, moment: Moment::Running, is_mirror: true });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn damaged_bytes_erase_no_intact_batch() {
    check_seeds(seeds(1_000), |seed| {
        let index = usize::try_from(seed).unwrap();
        let (nodes, damaged_nodes) = [(1, 1), (3, 1), (1, 1), (3, 2), (3, 3)][index % 5];
        let moments = [Moment::Killed, Moment::Running, Moment::Killed, Moment::Stopped];
        run(
            seed,
            Case { nodes, damaged_nodes, moment: moments[index % 4], is_mirror: index % 3 == 1 },
        );
    });
}
