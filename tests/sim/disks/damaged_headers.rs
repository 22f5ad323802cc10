//! One bit flips in the part of a batch's header that its checksum does not cover, on a disk or on
//! the way to a follower. No intact replica may drop a committed record because of that, and
//! writes must resume without an operator.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actors::host::controller_client;
use bytes::Bytes;
use protocol::batch::{BatchBuilder, BatchHeader};
use protocol::control::TransactionEnd;
use protocol::ids::{LeaderEpoch, NodeId, Offset, TopicPartition};
use protocol::messages::bump_leader_epochs_request::{BumpPartition, BumpTopic};
use protocol::messages::{BumpLeaderEpochsRequest, ProduceRequest};
use storage::disk::Disk;
use storage::{ReadMode, ReadUpTo, ReadView};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::harness::check;
use crate::harness::clients::client::{Client, partition_id};
use crate::harness::clients::transactional_producer::Output;
use crate::harness::faults::bad_link::{BadLink, HeaderBit, batch_positions, pick};
use crate::harness::mirroring::operator::{Start, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{restart_leader, start_site, trace_level};
use crate::harness::mirroring::site::{Records, Site, TOPIC, accepted, records, retry};
use crate::harness::mirroring::site_client::{SiteClient, SiteProducer};
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::{self, Crash, Running, WAIT_TIMEOUT, log_directory};
use crate::harness::trace::Trace;

/// Long enough for a blocked link to lose what the leader has sent from its memory.
const MOMENT: Duration = Duration::from_millis(10);

/// Longer than a follower may lag before it leaves the ISR.
const OUT_OF_SYNC: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Ordinary,
    Compacted,
    Transactional,
    Mirrored,
    FormerlyMirrored,
}

const KINDS: [Kind; 5] =
    [Kind::Ordinary, Kind::Compacted, Kind::Transactional, Kind::Mirrored, Kind::FormerlyMirrored];

#[derive(Debug, Clone, Copy)]
enum Place {
    /// A batch that only the leader has.
    UncommittedBatch,
    /// A batch of the leader's that one follower has yet to copy, or any other.
    LeadersDisk,
    FollowersDisk,
    Link,
}

const PLACES: [Place; 4] =
    [Place::UncommittedBatch, Place::LeadersDisk, Place::FollowersDisk, Place::Link];

/// A batch in a node's files.
#[derive(Clone)]
struct StoredBatch {
    path: PathBuf,
    position: usize,
    header: BatchHeader,
}

struct Story {
    site: Site,
    source: Option<Site>,
    kind: Kind,
    transactions: Option<SiteProducer>,
    next_value: u64,
    /// The acknowledged records that compaction keeps.
    acknowledged: Records,
    links: Vec<Arc<BadLink>>,
}

fn run(seed: u64, kind: Kind, story: impl AsyncFnOnce(&mut Story)) {
    simulation::in_virtual_time(seed, trace_level(), async |trace: &Trace| {
        let mut started = Box::pin(Story::start(seed, kind, trace)).await;
        Box::pin(story(&mut started)).await;
        trace.end();
        for site in started.source.iter_mut().chain([&mut started.site]) {
            site.cluster.end().await;
        }
    });
}

/// Two of three records have the same key, so that compaction leaves gaps.
fn key_of(value: u64) -> u64 {
    if value.is_multiple_of(3) { value } else { 1 }
}

impl Story {
    async fn start(seed: u64, kind: Kind, trace: &Trace) -> Story {
        let site = start_site(seed, true, trace).await;
        let source = match kind {
            Kind::Mirrored | Kind::FormerlyMirrored => Some(start_site(!seed, false, trace).await),
            Kind::Ordinary | Kind::Compacted | Kind::Transactional => None,
        };
        let first = source.as_ref().unwrap_or(&site);
        let random = site.cluster.random.clone();
        let settings = [
            ("min.insync.replicas", "2"),
            ("cleanup.policy", if kind == Kind::Compacted { "compact" } else { "delete" }),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("segment.ms", pick(&random, &["60", "600"])),
            ("index.interval.bytes", pick(&random, &["1", "200", "4096"])),
        ];
        let admin = Client::new("admin", &first.cluster.running, random, trace);
        admin.create(TOPIC, 1, -1, &settings).await;
        admin.wait_for_topic(TOPIC, 1).await;
        if let Some(source) = &source {
            site.create_mirror(source).await;
            site.start(Start::Keep).await;
        }
        Story {
            site,
            source,
            kind,
            transactions: None,
            next_value: 0,
            acknowledged: Records::default(),
            links: Vec::new(),
        }
    }

    fn pick<T: Clone>(&self, choices: &[T]) -> T {
        pick(&self.site.cluster.random, choices)
    }

    /// The cluster that accepts writes.
    fn writable(&self) -> &Site {
        self.source.as_ref().unwrap_or(&self.site)
    }

    fn next_batch(&mut self, count: u64) -> Bytes {
        let now = self.site.brokers()[0].host.clock.wall_time();
        let mut batch = BatchBuilder::new();
        for value in self.next_value..self.next_value + count {
            let key = key_of(value).to_be_bytes();
            let value = value.to_be_bytes();
            batch = batch.record(now, Some(&key[..]), Some(&value[..]));
        }
        self.next_value += count;
        batch.build()
    }

    /// Writes one batch with acks=all.
    async fn write(&mut self, count: u64) {
        let values = self.next_value..self.next_value + count;
        let batch = self.next_batch(count);
        let write = async || {
            let (code, offset) = self.writable().produce(0, batch.clone(), None).await?;
            accepted(code.code()).map(|()| offset)
        };
        let written = (retry("a write with acks=all", write).await..).zip(values);
        let is_compacted = self.kind == Kind::Compacted;
        self.acknowledged
            .extend(written.filter(|(_, value)| !is_compacted || value.is_multiple_of(3)));
    }

    /// Writes several batches. In a transactional log, the last transaction may stay open.
    async fn write_some(&mut self) {
        for _ in 0..self.pick(&[2, 4, 7]) {
            self.write(self.pick(&[1, 1, 2, 5])).await;
            let end =
                self.pick(&[Some(TransactionEnd::Commit), Some(TransactionEnd::Abort), None]);
            if let Some(producer) = &mut self.transactions {
                Box::pin(producer.send(&[Output::new(TOPIC, 0, self.next_value)])).await.unwrap();
                self.next_value += 1;
                if let Some(end) = end {
                    Box::pin(producer.end(end)).await.unwrap();
                }
            }
            self.site.sleep_up_to(40).await;
        }
        self.wait_for_copy().await;
    }

    /// Waits until a mirror's leader has all that its source has.
    async fn wait_for_copy(&self) {
        let end = self.writable().leader(0).await.1.log_end();
        retry("the mirror", async || match self.site.leader(0).await.1.log_end() {
            copied if copied >= end => Ok(()),
            copied => Err(format!("it has copied {copied} of {end} records")),
        })
        .await;
    }

    /// Gives the log a history of its kind, perhaps with several leaders.
    async fn fill(&mut self) {
        if self.kind == Kind::Transactional {
            self.transactions =
                Some(Box::pin(SiteProducer::start(SiteClient::of(&self.site))).await);
        }
        self.write_some().await;
        if self.pick(&[true, false, false]) {
            restart_leader(&mut self.site).await;
            // The leadership returns to the preferred replica.
            sleep(OUT_OF_SYNC).await;
        }
        if self.kind == Kind::FormerlyMirrored {
            self.stop_mirroring().await;
        }
        self.write_some().await;
    }

    async fn stop_mirroring(&mut self) {
        self.settle().await;
        self.site.stop().await;
        self.site.wait_for("the stop", |row| row.state == "STOPPED").await;

        // A mirror does not copy this setting.
        self.site.set(TOPIC_RESOURCE, TOPIC, "min.insync.replicas", "2").await;
        self.source.take().unwrap().cluster.end().await;
    }

    async fn settle(&self) {
        check::settle(&self.site.cluster, TOPIC, 0).await.unwrap();
    }

    /// Puts a bad link before the leader. Returns it, the leader and its followers.
    async fn intercept(&mut self) -> (Arc<BadLink>, NodeId, [NodeId; 2]) {
        self.settle().await;
        let cluster = &self.site.cluster;
        let (leader, _) = self.site.leader(0).await;
        let broker = Arc::clone(&cluster.running.lock().unwrap()[&leader]);
        let link = BadLink::before(broker, cluster.random.clone());
        self.links.push(Arc::clone(&link));
        let followers: Vec<_> = cluster.nodes().into_iter().filter(|id| *id != leader).collect();
        for follower in &followers {
            // This ends the streams that were opened before.
            cluster.faults(*follower, leader).cut();
            cluster.faults(*follower, leader).mend();
        }
        sleep(Duration::from_millis(100)).await;
        (link, leader, followers.try_into().unwrap())
    }

    /// Appends a batch that the leader does not wait to commit.
    async fn append(&mut self, count: u64) {
        let (leader, _) = self.site.leader(0).await;
        if self.source.is_some() {
            self.write(count).await;
            return self.wait_for_copy().await;
        }
        let topic_id = self.site.topic_id().unwrap();
        let batch = self.next_batch(count);
        let request = ProduceRequest::for_partition(TOPIC, topic_id, 0, batch, 5_000);
        let response =
            self.site.call(leader, ProduceRequest { acks: 1, ..request }).await.unwrap();
        accepted(response.responses[0].partition_responses[0].error_code).unwrap();
    }

    /// Waits, and checks that the leader's last batch is neither copied nor committed.
    async fn check_uncommitted_after(&self, pause: Duration) {
        sleep(pause).await;
        let replicas = self.site.replicas(0);
        let (_, leader) = self.site.leader(0).await;
        let end = leader.log_end();
        assert_eq!(replicas.iter().filter(|(_, log)| log.log_end() == end).count(), 1);
        assert!(leader.high_watermark() < end);
    }

    fn files(&self, node: NodeId) -> (Disk, Vec<PathBuf>) {
        let disk = Disk::Memory(self.site.cluster.disk(node).clone());
        let directory = log_directory(node).join(TopicPartition::new(TOPIC, 0).to_string());
        let entries = disk.list(&directory).unwrap();
        (disk, entries.iter().map(|entry| directory.join(&entry.name)).collect())
    }

    fn stored_batches(&self, node: NodeId) -> Vec<StoredBatch> {
        let (disk, paths) = self.files(node);
        let mut batches = Vec::new();
        for path in paths.iter().filter(|path| path.extension() == Some("log".as_ref())) {
            let bytes = Bytes::from(disk.read(path).unwrap());
            batches.extend(batch_positions(&bytes).into_iter().map(|position| {
                let header = BatchHeader::parse(&bytes[position..]).unwrap();
                StoredBatch { path: path.clone(), position, header }
            }));
        }
        batches
    }

    fn flip(&self, node: NodeId, batch: &StoredBatch, bit: HeaderBit) {
        let offset = batch.header.base_offset;
        // A consumer has read up to the batch, so the next read there passes no other.
        let (_, log) = self.site.replicas(0).into_iter().find(|(id, _)| *id == node).unwrap();
        let before = Offset(offset.0 - 1).max(log.log_start());
        log.read(before, 1, ReadUpTo::HighWatermark, ReadMode::MayBlock).unwrap();
        self.site.cluster.trace.note(&format!("{bit:?} flips at offset {offset} of node {node}"));
        let file = self.files(node).0.open(&batch.path).unwrap();
        let flipped = batch.header.to_bytes()[bit.byte] ^ bit.mask;
        file.write_at((batch.position + bit.byte) as u64, &[flipped]).unwrap();
    }

    /// Damages a batch from `offset` on, most often the first.
    fn damage(&self, node: NodeId, offset: Offset) {
        let batches = self.stored_batches(node);
        let first = batches.partition_point(|batch| batch.header.next_offset() <= offset);
        let index = self.pick(&[first, self.pick(&(first..batches.len()).collect::<Vec<_>>())]);
        let mut bits = std::iter::repeat_with(|| HeaderBit::random(&self.site.cluster.random));
        let bit = bits.find(|bit| !moves_within_gap(&batches, index, *bit));
        self.flip(node, &batches[index], bit.unwrap());
    }

    /// Causes the damage, and returns the node whose disk has it.
    async fn cause_damage(&mut self, place: Place) -> Option<NodeId> {
        let (link, leader, followers) = self.intercept().await;
        let follower = self.pick(&followers);
        let end = self.site.leader(0).await.1.log_end();
        let victim = match place {
            Place::UncommittedBatch => {
                link.block(&followers);
                for _ in 0..self.pick(&[1, 1, 3]) {
                    self.append(self.pick(&[1, 5, 9])).await;
                }
                self.check_uncommitted_after(MOMENT).await;
                self.damage(leader, end);
                // A mirror's leader would commit the batch alone.
                if self.kind != Kind::Mirrored && self.pick(&[true, false]) {
                    self.check_uncommitted_after(OUT_OF_SYNC).await;
                }
                Some(leader)
            }
            Place::LeadersDisk | Place::FollowersDisk => {
                link.block(&[follower]);
                self.write_some().await;
                sleep(OUT_OF_SYNC).await;
                let (victim, from) = match place {
                    Place::LeadersDisk => (leader, self.pick(&[end, end, Offset::ZERO])),
                    Place::UncommittedBatch | Place::FollowersDisk | Place::Link => {
                        (self.pick(&followers), Offset::ZERO)
                    }
                };
                self.damage(victim, from);
                Some(victim)
            }
            Place::Link => {
                link.block(&[follower]);
                self.write_some().await;
                sleep(OUT_OF_SYNC).await;
                (0..4).for_each(|_| link.flip(HeaderBit::random(&self.site.cluster.random)));
                link.block(&[]);
                while link.has_flips() {
                    self.write(2).await;
                    self.site.sleep_up_to(400).await;
                }
                None
            }
        };
        link.block(&[]);
        victim
    }

    /// Kills nodes a moment after the damage, and checks how the cluster recovers.
    async fn recover(&mut self, victim: Option<NodeId>, killed: &[NodeId]) {
        let watch = watch_intact_replicas(Arc::clone(&self.site.cluster.running), victim);
        let _watch = AbortOnDropHandle::new(tokio::spawn(watch));
        if killed.is_empty() {
            // The followers fetch first: a later batch would help the leader to notice the damage.
            sleep(Duration::from_millis(600)).await;
        } else {
            self.site.sleep_up_to(self.pick(&[50, 700])).await;
            self.site.cluster.crash(killed, Crash::Kill).await;
            self.site.sleep_up_to(2_500).await;
            self.site.cluster.heal().await;
        }
        self.write(3).await;
        retry("equal and undamaged replicas", async || self.compare_replicas()).await;
        self.settle().await;
        for node in self.site.cluster.nodes().into_iter().filter(|node| Some(*node) != victim) {
            let names = format!("{:?}", self.files(node).1);
            assert!(!names.contains(".truncated") && !names.contains(".damaged"), "{names}");
        }
    }

    /// Reads all replicas, which also finds damage that no follower has come across.
    fn compare_replicas(&self) -> Result<(), String> {
        let replicas = self.site.replicas(0);
        let reads: Vec<_> = replicas.iter().map(|(_, log)| read_all(log)).collect();
        reads.into_iter().collect::<Result<(), _>>()?;
        let held: Vec<_> = replicas.iter().map(|(_, log)| records(log)).collect();
        let has_all = |held: &Records| {
            self.acknowledged.iter().all(|(offset, value)| held.get(offset) == Some(value))
        };
        // Each replica compacts its log by itself.
        let is_equal = |other: &Records| self.kind == Kind::Compacted || *other == held[0];
        if held.len() == 3 && held.iter().all(|held| has_all(held) && is_equal(held)) {
            Ok(())
        } else {
            Err(format!("acknowledged: {:?}, held: {held:?}", self.acknowledged))
        }
    }
}

/// Whether a batch only moves to offsets that compaction has emptied. That is a documented limit.
fn moves_within_gap(batches: &[StoredBatch], index: usize, bit: HeaderBit) -> bool {
    let header = batches[index].header;
    let mut bytes = header.to_bytes();
    bytes[bit.byte] ^= bit.mask;
    let start = batches[..index].last().map_or(Offset::ZERO, |batch| batch.header.next_offset());
    let end = batches.get(index + 1).map_or(header.next_offset(), |next| next.header.base_offset);
    BatchHeader::parse(&bytes).is_ok_and(|moved| {
        moved.base_offset != header.base_offset
            && start <= moved.base_offset
            && moved.next_offset() <= end
    })
}

fn read_all(log: &ReadView) -> Result<(), String> {
    let mut next = log.log_start();
    while next < log.log_end() {
        let read = log.read(next, 1 << 20, ReadUpTo::LogEnd, ReadMode::MayBlock);
        match read.map_err(|error| error.to_string())?.next_offset {
            end if end > next => next = end,
            _ => return Err(format!("a read at offset {next} returns nothing")),
        }
    }
    Ok(())
}

/// Panics if a replica other than `victim` ends below a high watermark that it has had.
async fn watch_intact_replicas(running: Running, victim: Option<NodeId>) {
    let mut committed = BTreeMap::new();
    loop {
        let brokers = running.lock().unwrap().clone();
        for (node, broker) in brokers.into_iter().filter(|(node, _)| Some(*node) != victim) {
            let id =
                broker.host.image().topics.id_of(TOPIC).map(|_| partition_id(&broker, TOPIC, 0));
            if let Some(log) = id.and_then(|id| broker.partitions.get(&id)?.shared().view()) {
                let highest = committed.entry(node).or_insert(Offset::ZERO);
                *highest = log.high_watermark().max(*highest);
                assert!(log.log_end() >= *highest, "node {node} has dropped committed records");
            }
        }
        sleep(Duration::from_millis(5)).await;
    }
}

/// The leader's last batch moves from offset 1100 to 1096 before its followers have copied it.
/// With an `outage`, they have left the ISR by then.
async fn lower_the_last_batch(story: &mut Story, outage: Duration, is_leader_killed: bool) {
    for _ in 0..11 {
        story.write(100).await;
    }
    let (link, leader, followers) = story.intercept().await;
    link.block(&followers);
    story.append(100).await;
    story.check_uncommitted_after(MOMENT).await;
    let last = story.stored_batches(leader).pop().unwrap();
    assert_eq!(last.header.base_offset, Offset(1_100));
    story.flip(leader, &last, HeaderBit { byte: 7, mask: 4 });
    sleep(outage).await;
    link.block(&[]);
    story.recover(Some(leader), is_leader_killed.then_some(leader).as_slice()).await;
}

#[test]
fn lowered_offset_on_the_leaders_disk_costs_only_that_batch() {
    run(2, Kind::Ordinary, async |story| lower_the_last_batch(story, Duration::ZERO, false).await);
}

#[test]
fn followers_outside_the_isr_take_over_from_a_leader_that_cannot_read_its_last_batch() {
    run(2, Kind::Ordinary, async |story| lower_the_last_batch(story, OUT_OF_SYNC, false).await);
}

/// Otherwise, a follower joins the ISR only once it has reached the leader's epoch.
#[test]
fn eligible_follower_takes_over_at_a_damaged_batch_from_before_the_leaders_epoch() {
    run(2, Kind::Ordinary, async |story| {
        story.write(5).await;
        let (link, leader, followers) = story.intercept().await;
        link.block(&followers);
        story.append(5).await;
        story.check_uncommitted_after(OUT_OF_SYNC).await;
        let partitions = vec![BumpPartition { partition_index: 0, min_leader_epoch: 5 }];
        let topics = vec![BumpTopic { topic_id: story.site.topic_id().unwrap().0, partitions }];
        let host = Arc::clone(&story.site.brokers()[0].host);
        let bump = controller_client::call(
            &host,
            BumpLeaderEpochsRequest { topics }.into(),
            WAIT_TIMEOUT,
        );
        Box::pin(bump).await.unwrap();
        story.check_uncommitted_after(MOMENT).await;
        assert_eq!(story.site.leader(0).await.1.epoch_start(LeaderEpoch(6)), Some(Offset(10)));
        story.damage(leader, Offset(5));
        link.block(&[]);
        story.recover(Some(leader), &[]).await;
    });
}

/// Outside the ISR, a follower of such a log first compares its last batch with the leader's.
#[test]
#[ignore = "slow: seconds of processor time"]
fn eligible_follower_takes_over_from_a_leader_whose_last_mirrored_batch_is_damaged() {
    run(2, Kind::FormerlyMirrored, async |story| {
        story.write_some().await;
        Box::pin(story.stop_mirroring()).await;
        let (link, leader, followers) = story.intercept().await;
        let last = story.stored_batches(leader).pop().unwrap();
        story.flip(leader, &last, HeaderBit { byte: 15, mask: 4 });

        // Only the second one stays eligible.
        link.block(&followers);
        for follower in followers {
            story.site.cluster.crash(&[follower], Crash::Kill).await;
            sleep(2 * OUT_OF_SYNC).await;
            story.site.cluster.heal().await;
            sleep(OUT_OF_SYNC).await;
        }

        link.block(&[]);
        Box::pin(story.recover(Some(leader), &[])).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn follower_that_was_down_repairs_the_last_mirrored_batch() {
    run(2, Kind::FormerlyMirrored, async |story| {
        story.write_some().await;
        // With this minimum, no follower stays eligible.
        story.site.set(TOPIC_RESOURCE, TOPIC, "min.insync.replicas", "1").await;
        let (link, leader, followers) = story.intercept().await;
        let last = story.stored_batches(leader).pop().unwrap();
        link.block(&followers);
        for follower in followers {
            story.site.cluster.crash(&[follower], Crash::Kill).await;
            sleep(2 * OUT_OF_SYNC).await;
            story.site.cluster.heal().await;
            sleep(OUT_OF_SYNC).await;
        }

        story.site.stop().await;
        story.site.wait_for("the stop", |row| row.state == "STOPPED").await;
        story.source.take().unwrap().cluster.end().await;
        story.flip(leader, &last, HeaderBit { byte: 18, mask: 4 });
        link.block(&[]);
        Box::pin(story.recover(Some(leader), &[])).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn lowered_offset_and_a_crash_of_the_leader_lose_no_committed_record() {
    check_seeds(seeds(20), |seed| {
        run(seed, Kind::Ordinary, async |story| {
            lower_the_last_batch(story, Duration::ZERO, true).await;
        });
    });
}

/// Twenty consecutive seeds have every place in every kind of log.
fn damage_a_header(seed: u64) {
    let number = usize::try_from(seed).unwrap();
    let kind = KINDS[number % KINDS.len()];
    let place = PLACES[number % PLACES.len()];
    run(seed, kind, async |story| {
        story.site.cluster.trace.note(&format!("{kind:?} log, {place:?}"));
        Box::pin(story.fill()).await;
        let victim = Box::pin(story.cause_damage(place)).await;
        let all = story.site.cluster.nodes();
        let (leader, _) = story.site.leader(0).await;
        let killed = story.pick(&[vec![], vec![leader], vec![story.pick(&all)], all]);
        Box::pin(story.recover(victim, &killed)).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn damaged_header_in_each_kind_of_log_costs_no_committed_record() {
    check_seeds(0..5, damage_a_header);
}

/// A truncation removes the damaged batch, and compaction its segment, while the repair pauses.
#[test]
#[ignore = "slow: seconds of processor time"]
fn replica_rejoins_the_isr_once_compaction_has_replaced_its_damaged_segment() {
    check_seeds(500_656..500_657, damage_a_header);
}

/// The log was mirrored earlier, and the only complete follower ends with the damaged batch.
#[test]
#[ignore = "slow: seconds of processor time"]
fn follower_takes_over_although_the_batch_to_compare_is_damaged_on_its_leader() {
    check_seeds(500_694..500_695, damage_a_header);
}

#[test]
#[ignore = "long: hundreds of seeds"]
fn many_seeds_of_damaged_headers_cost_no_committed_record() {
    check_seeds(seeds(200), damage_a_header);
}
