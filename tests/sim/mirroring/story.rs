//! The steps of a run, chosen by its seed. They follow each other, so that the model knows the
//! result of each; copying, syncs, elections and cleanup continue in the background.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actors::runtime::clock::Clock;
use actors::runtime::entropy::Entropy;
use mirror::problem::{Item, Problem};
use protocol::ids::Offset;
use protocol::messages::describe_mirror_details_response::DescribedMirrorPartition as Row;
use storage::ReadView;
use storage::epochs::EpochStart;
use tokio::time::Instant;

use super::model::Model;
use crate::harness::clients::client::Client;
use crate::harness::faults::mover::Mover;
use crate::harness::mirroring::clients::{Consumer, Producer};
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start};
use crate::harness::mirroring::pair::SETTINGS;
use crate::harness::mirroring::site::{Records, Site, TOPIC, batches, records, retry};
use crate::harness::simulation::{Crash, Simulation};
use crate::harness::trace::Trace;

const STEPS: usize = 30;

/// From this seed on, partitions are also reassigned.
pub const REASSIGNING_SEEDS: u64 = 1_000_000_000_000;

/// Longer than any run: records expire only when the wall clock jumps.
const RETENTION_MS: i64 = 1_800_000;

/// The longest that a response of the source is under way.
const TRANSIT: Duration = Duration::from_millis(100);

/// What the standby does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Mirroring,
    Paused,
    Writable,
}

/// The model and the clients of one partition. Arrays have an element for each site.
#[derive(Default)]
struct Partition {
    index: i32,
    model: Model,
    /// Moves with each failover.
    producer: Producer,
    local_producers: [Producer; 2],
    consumers: [Consumer; 2],
    /// The values that the group has processed on the primary.
    processed: BTreeSet<u64>,
    /// Those that it has read on the standby since its offsets were last known to be copied.
    rehearsed: BTreeSet<u64>,
    /// The leader epochs in which each site has written.
    epochs: [BTreeSet<i32>; 2],
    /// When writes were acknowledged since a site's last stop, and the log end after each.
    acknowledged: [Vec<(Instant, i64)>; 2],
    /// The total that describe last showed.
    records_truncated: [i64; 2],
    /// Whether a start has failed and kept the standby's own records. The source may have them
    /// too, so the next stop does not count their offsets as lost.
    has_uncompared_records: bool,
}

/// A run.
pub struct Story {
    random: Entropy,
    trace: Trace,
    sites: [Site; 2],
    partitions: [Partition; 2],
    is_compacted: bool,
    reassigns: bool,
    primary: usize,
    phase: Phase,
    next_value: u64,
    /// All lower values are past the retention.
    first_unexpired: u64,
}

impl Story {
    /// Starts both clusters; site 1 mirrors site 0. One of them has three nodes in a quarter of
    /// the seeds, the topic is compacted in a fifth, and resets are deferred in two of seven.
    pub async fn begin(seed: u64, trace: &Trace) -> Story {
        let reassigns = seed >= REASSIGNING_SEEDS;
        let site = async |index: u64, retention_ms: i64| {
            let retention = retention_ms.to_string();
            let settings = [&SETTINGS[..], &[("log.retention.ms", retention.as_str())]].concat();
            let nodes = if seed % 8 == index || (reassigns && index == 1) { 3 } else { 1 };
            Site::new(Box::pin(Simulation::start(2 * seed + index, nodes, &settings, trace)).await)
        };
        // The second cluster's default must never apply to the topic.
        let sites = [site(0, RETENTION_MS).await, site(1, 1).await];
        let random = Entropy::seeded(seed);
        let is_compacted = seed.is_multiple_of(5);
        let configs = [
            ("cleanup.policy", if is_compacted { "compact" } else { "delete" }),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("segment.ms", "100"),
        ];
        let admin = Client::new("admin", &sites[0].cluster.running, Entropy::seeded(seed), trace);
        admin.create(TOPIC, 2, -1, &configs).await;
        let mut partitions = [0, 1].map(|index| Partition {
            index,
            model: Model::new(is_compacted),
            ..Partition::default()
        });
        for partition in &mut partitions {
            sites[0].commit(partition.index, 0).await;
            partition.model.start(1);
        }
        retry("the offsets topic", async || sites[1].coordinator().await).await;
        sites[0].create_mirror(&sites[1]).await;
        sites[1].create_mirror(&sites[0]).await;
        // A failback can leave a compacted copy outdated, which no dry run foresees.
        if is_compacted {
            for site in &sites {
                site.set(MIRROR_RESOURCE, MIRROR, "mirror.follow.truncation", "true").await;
            }
        }
        if [0, 5].contains(&(seed % 7)) {
            for site in &sites {
                site.set(MIRROR_RESOURCE, MIRROR, "mirror.pid.reset", "on-write").await;
            }
        }
        sites[1].start(Start::Keep).await;
        let trace = trace.clone();
        let phase = Phase::Mirroring;
        Story {
            random,
            trace,
            sites,
            partitions,
            is_compacted,
            reassigns,
            primary: 0,
            phase,
            next_value: 0,
            first_unexpired: 0,
        }
    }

    /// Takes all steps, and ends with a complete copy.
    pub async fn run(&mut self) {
        for _ in 0..STEPS {
            Box::pin(self.step()).await;
            self.maybe_reassign(6).await;
            self.check_logs().await;
            self.sleep_up_to(100).await;
        }
        if self.phase == Phase::Writable {
            Box::pin(self.start()).await;
        }
        Box::pin(self.catch_up()).await;
        self.poll(0).await;
        self.poll(1).await;
    }

    /// Ends both clusters.
    pub async fn end(&mut self) {
        for site in &mut self.sites {
            site.cluster.end().await;
        }
    }

    async fn step(&mut self) {
        let site = usize::from(self.one_in(2));
        let writable = if self.phase == Phase::Writable { site } else { self.primary };
        // The second partition is often still empty at a failover.
        let partition = usize::from(self.one_in(4));
        match (self.below(24), self.phase) {
            (0..=2, _) | (17, Phase::Writable) if !self.is_compacted => {
                self.delete(writable, partition).await;
            }
            (3, _) if self.one_in(2) => self.expire().await,
            (4 | 5, _) => self.consume_as_group(writable, partition).await,
            (6, Phase::Writable) => self.poll(site).await,
            (6, Phase::Mirroring | Phase::Paused) => {
                self.poll(site).await;
                let rows = self.sites[1 - self.primary].wait_for("a description", |_| true).await;
                self.check_figures(&rows).await;
            }
            (7, _) => self.restart(site).await,
            (8, _) => self.toggle_node().await,
            (9..=11, Phase::Writable) => self.start().await,
            (12, Phase::Writable) => self.start_and_back_out().await,
            (9..=13, Phase::Mirroring | Phase::Paused) => self.fail_over().await,
            (14, Phase::Mirroring | Phase::Paused) => self.catch_up().await,
            (15, Phase::Mirroring) => {
                self.trace.note("pause");
                self.sites[1 - self.primary].cluster.to_source.heal();
                self.sites[1 - self.primary].pause().await;
                self.phase = Phase::Paused;
            }
            (16, Phase::Mirroring) => {
                self.trace.note("cut the mirror's connections");
                self.sites[1 - self.primary].cluster.to_source.cut();
            }
            _ => self.write(writable, partition).await,
        }
    }

    async fn write(&mut self, site: usize, partition: usize) {
        let values: Vec<u64> = (self.next_value..=self.next_value + self.below(4)).collect();
        self.next_value = values.last().unwrap() + 1;
        let is_local = self.one_in(4) || site != self.primary;
        let Partition { index, model, producer, local_producers, acknowledged, .. } =
            &mut self.partitions[partition];
        let producer = if is_local { &mut local_producers[site] } else { producer };
        let first = producer.write(&self.sites[site], *index, &values).await;
        self.trace.note(&format!("site {site}: wrote {values:?} to t-{index} at {first}"));
        acknowledged[site].push((Instant::now(), first + i64::try_from(values.len()).unwrap()));
        (first..).zip(values).for_each(|(offset, value)| model.write(site, offset, value));
    }

    async fn delete(&mut self, site: usize, partition: usize) {
        let kept = i64::try_from(self.below(5)).unwrap();
        let Partition { index, model, .. } = &mut self.partitions[partition];
        let offset = (self.sites[site].leader(*index).await.1.log_end().0 - kept).max(0);
        self.trace.note(&format!("site {site}: delete t-{index} below {offset}"));
        model.delete(site, offset);
        self.sites[site].delete_records(*index, offset).await;
    }

    /// Sets the clocks forward until all records are past their retention, and lets cleanup run.
    async fn expire(&mut self) {
        self.trace.note("the retention passes");
        self.first_unexpired = self.next_value;
        for site in 0..2 {
            self.sites[site].cluster.heal().await;
            self.partitions.iter_mut().for_each(|one| one.consumers[site].is_late = true);
            for node in self.sites[site].brokers() {
                if let Clock::Simulated { wall_offset_ms, .. } = &node.host.clock {
                    wall_offset_ms.fetch_add(RETENTION_MS, Ordering::Relaxed);
                }
            }
            if self.is_writable(site) && !self.is_compacted {
                for Partition { index, model, .. } in &mut self.partitions {
                    model.delete(site, self.sites[site].leader(*index).await.1.log_end().0);
                }
            }
        }
        self.sleep_up_to(2_000).await;
    }

    /// Reads from the group's offset to the end, and commits. On the standby that is a drill.
    async fn consume_as_group(&mut self, site: usize, partition: usize) {
        let Partition { index, model, processed, rehearsed, .. } = &mut self.partitions[partition];
        let from = self.sites[site].committed(*index).await.unwrap_or(0);
        let (_, log) = self.sites[site].leader(*index).await;
        let end = log.log_end().0;
        self.trace.note(&format!("site {site}: the group reads t-{index} from {from} to {end}"));
        assert!(from <= end, "the group is beyond the log end");
        let values = records(&log).split_off(&from).into_values();
        if site == self.primary {
            assert_eq!(model.skipped(site, from, processed), None, "the group skipped an offset");
            processed.extend(values);
        } else {
            rehearsed.extend(model.values(site));
        }
        self.sites[site].commit(*index, end).await;
    }

    async fn poll(&mut self, site: usize) {
        for Partition { index, model, consumers, epochs, .. } in &mut self.partitions {
            let consumer = &mut consumers[site];
            // A position in an epoch in which both clusters have written must be validated soon.
            if std::mem::take(&mut consumer.is_late) {
                consumer.position.take_if(|(_, at)| epochs.iter().all(|used| used.contains(at)));
            }
            let from = consumer.position;
            consumer.poll(&self.sites[site], *index).await;
            let to = consumer.position.map_or(0, |(offset, _)| offset);
            self.trace.note(&format!("site {site}: polled t-{index} from {from:?} to {to}"));
            let skipped = model.skipped(site, to, &consumer.seen);
            assert_eq!(skipped, None, "a consumer skipped an offset");
        }
    }

    async fn restart(&mut self, site: usize) {
        self.trace.note(&format!("site {site}: restart"));
        let cluster = &mut self.sites[site].cluster;
        let nodes: Vec<_> = cluster.running.lock().unwrap().keys().copied().collect();
        cluster.crash(&nodes, Crash::Kill).await;
        cluster.heal().await;
    }

    /// Crashes one of three nodes, or brings it back.
    async fn toggle_node(&mut self) {
        let victim = usize::try_from(self.below(3)).unwrap();
        for site in &mut self.sites {
            let nodes = site.cluster.nodes();
            if site.brokers().len() < nodes.len() {
                site.cluster.heal().await;
            } else if nodes.len() == 3 {
                site.cluster.wait_for_full_isrs().await;
                site.cluster.crash(&[nodes[victim]], Crash::Kill).await;
            }
        }
    }

    /// With one chance in `chances`, replaces every replica of every topic on the sites with three
    /// nodes. Returns whether it did.
    async fn maybe_reassign(&mut self, chances: u64) -> bool {
        if !self.reassigns || !self.one_in(chances) {
            return false;
        }
        let first = usize::try_from(self.below(3)).unwrap();
        for site in self.sites.iter_mut().filter(|site| site.cluster.nodes().len() == 3) {
            site.cluster.heal().await;
            let mover = Mover::new(&site.cluster);
            let mut nodes = site.cluster.nodes();
            nodes.rotate_left(first);
            for target in [&nodes[1..2], &nodes[..1], &nodes] {
                Box::pin(mover.move_everything(target)).await;
            }
        }
        true
    }

    /// Stops the mirror. The clients move, unless it is only a drill.
    async fn fail_over(&mut self) {
        self.stop().await;
        if !self.one_in(3) {
            self.primary = 1 - self.primary;
            self.trace.note(&format!("site {} is the primary", self.primary));
            for Partition { processed, rehearsed, .. } in &mut self.partitions {
                processed.append(rehearsed);
            }
        }
    }

    async fn stop(&mut self) {
        let standby = 1 - self.primary;
        self.trace.note(&format!("site {standby}: stop"));
        self.sites[standby].stop().await;
        self.maybe_reassign(4).await;
        if self.one_in(12) {
            self.restart(standby).await;
        }
        let rows = self.sites[standby].wait_for("STOPPED", |row| row.state == "STOPPED").await;
        self.check_figures(&rows).await;
        for (partition, row) in self.partitions.iter_mut().zip(rows) {
            let index = partition.index;
            let end = row.last_mirrored_offset + 1;
            self.trace.note(&format!("site {standby}: t-{index} stopped at {end}"));
            partition.model.stop(end, &self.sites[standby].records(index).await);
            partition.records_truncated[standby] = row.records_truncated;
            partition.has_uncompared_records = false;
            partition.consumers[standby].is_late = true;
            partition.acknowledged[standby].clear();
        }
        for found in self.sites[standby].check_source().await.partitions {
            let end = self.sites[self.primary].leader(found.partition_index).await.1.log_end().0;
            assert!([-1, end].contains(&found.high_watermark), "it ends at {end}: {found:?}");
        }
        self.phase = Phase::Writable;
    }

    /// The records in one of the standby's logs that a start may count as local: those that only
    /// the standby has had, and the common ones from `provable_end` on.
    fn local_records(&self, model: &Model, log: &ReadView, provable_end: i64) -> Records {
        let held = records(log);
        let mut local = model.local(1 - self.primary, held.clone());
        local.extend(held.range(provable_end..model.fork()));
        local
    }

    /// How far a start must recognise one of the standby's logs as common with the source's.
    ///
    /// That is the fork, unless the source has forgotten the last leader epochs before it. A
    /// replica learns epochs from batches, so a new one lacks those that compaction has emptied.
    /// The source then looks as if it had other records there, and a start has to assume so.
    async fn provable_end(&self, partition: &Partition, log: &ReadView) -> i64 {
        let fork = partition.model.fork();
        let (_, source) = self.sites[self.primary].leader(partition.index).await;
        let is_forgotten = |entry: &EpochStart| {
            self.is_compacted
                && source.epoch_start(entry.epoch).is_none()
                && source.epoch_at(entry.start).is_some_and(|epoch| epoch < entry.epoch)
        };

        let common = log.epochs_from(Offset::ZERO).into_iter().filter(|one| one.start.0 < fork);
        common.rev().take_while(is_forgotten).last().map_or(fork, |first| first.start.0)
    }

    /// For each partition, the values that a start may count as local.
    async fn local_values(&self) -> Vec<Vec<u64>> {
        let mut local = Vec::new();
        for partition in &self.partitions {
            let (_, log) = self.sites[1 - self.primary].leader(partition.index).await;
            let end = self.provable_end(partition, &log).await;
            local.push(self.local_records(&partition.model, &log, end).into_values().collect());
        }
        local
    }

    /// For each partition, the most records that a start may count as local in any replica.
    async fn most_local_records(&self) -> [usize; 2] {
        let mut most = [0; 2];
        for (most, partition) in most.iter_mut().zip(&self.partitions) {
            for (_, log) in self.sites[1 - self.primary].replicas(partition.index) {
                let end = self.provable_end(partition, &log).await;
                *most = self.local_records(&partition.model, &log, end).len().max(*most);
            }
        }
        most
    }

    /// The records that only the standby has, in the replica of each partition with the fewest.
    fn fewest_local_records(&self) -> i64 {
        let standby = 1 - self.primary;
        let fewest = |Partition { index, model, .. }: &Partition| {
            let replicas = self.sites[standby].replicas(*index).into_iter();
            replicas.map(|(_, log)| model.local(standby, records(&log)).len()).min()
        };
        self.partitions.iter().filter_map(fewest).sum::<usize>().try_into().unwrap()
    }

    /// For each partition, how many of the standby's other records are not past the retention and
    /// below the source's log start, and how many are not below it.
    async fn common_records(&self) -> Vec<(i64, i64)> {
        let standby = 1 - self.primary;
        let mut counts = Vec::new();
        for Partition { index, model, .. } in &self.partitions {
            let mut held = self.sites[standby].records(*index).await;
            let local = model.local(standby, held.clone());
            held.retain(|offset, _| !local.contains_key(offset));
            let start = self.sites[self.primary].leader(*index).await.1.log_start();
            let others = held.split_off(&start.0).len();
            let deleted = held.values().filter(|value| **value >= self.first_unexpired).count();
            counts.push((deleted.try_into().unwrap(), others.try_into().unwrap()));
        }
        counts
    }

    /// The records that a dry run counts as local, deleted and copied again: if it recognises all
    /// common records, and if it recognises only those that it must.
    async fn start_figures(&self) -> [[i64; 3]; 2] {
        let standby = 1 - self.primary;
        let count = |records: Records| i64::try_from(records.len()).unwrap();

        let mut figures = [[0; 3]; 2];
        for (partition, (deleted, others)) in
            self.partitions.iter().zip(self.common_records().await)
        {
            let model = &partition.model;
            let (_, log) = self.sites[standby].leader(partition.index).await;
            let local = count(model.local(standby, records(&log)));
            let provable_end = self.provable_end(partition, &log).await;
            let unproven = i64::try_from(records(&log).range(provable_end..model.fork()).count());

            let cases = [(model.fork(), 0), (provable_end, unproven.unwrap())];
            for (figures, (end, unproven)) in figures.iter_mut().zip(cases) {
                let reaches = log.compaction_above(Offset(end));
                let starts_over = reaches.iter().any(|reach| !reach.at_source);
                figures[0] += local + unproven;
                figures[1] += deleted;
                figures[2] += if starts_over { others - unproven } else { 0 };
            }
        }
        figures
    }

    /// Checks the figures of a dry run of a start, and returns whether it asks for consent.
    async fn preview_start(&self) -> bool {
        let standby = &self.sites[1 - self.primary];

        // Cleanup may remove records during the dry run.
        let (possible, found) = loop {
            let leaders = self.leaders(1 - self.primary).await;
            let before = self.start_figures().await;
            let it = standby.preview_start().await;
            let after = self.start_figures().await;
            let found =
                [it.records_to_truncate, it.records_deleted_at_source, it.records_copied_again];
            if leaders == self.leaders(1 - self.primary).await {
                break ([before, after].concat(), found);
            }

            // Each replica cleans its log at its own time, and any of them may have counted.
            let least = self.fewest_local_records();
            assert!(found[0] >= least, "at least {least} local records are counted as {found:?}");
        };

        for (at, kind) in ["local", "deleted", "copied again"].into_iter().enumerate() {
            let counts = possible.iter().map(|figures| figures[at]);
            let expected = counts.clone().min().unwrap()..=counts.max().unwrap();
            assert!(
                expected.contains(&found[at]),
                "{kind}: {expected:?} are counted as {found:?}"
            );
        }

        found != [0; 3]
    }

    async fn leaders(&self, site: usize) -> Vec<i32> {
        let mut leaders = Vec::new();
        for partition in &self.partitions {
            leaders.push(self.sites[site].leader(partition.index).await.0.0);
        }
        leaders
    }

    /// Makes the standby a copy again. The operator agrees to discard what a dry run reports.
    async fn start(&mut self) {
        let standby = 1 - self.primary;
        self.poll(standby).await;
        self.sites[1 - self.primary].cluster.to_source.heal();
        let needs_consent = self.preview_start().await;
        let local = self.local_values().await;
        self.trace.note(&format!("site {standby}: start, discarding {local:?}"));
        let leaders = self.leaders(standby).await;
        // A new leader may have cleaned its log less.
        let in_any_replica = self.most_local_records().await;

        self.sites[standby].start(if needs_consent { Start::Discard } else { Start::Keep }).await;
        let is_interrupted = self.one_in(8);
        if is_interrupted {
            self.sleep_up_to(150).await;
            self.restart(usize::from(self.one_in(2))).await;
        }
        let is_interrupted = self.maybe_reassign(4).await || is_interrupted;
        let rows = self.sites[standby].wait_for("MIRRORING", |row| row.state == "MIRRORING").await;
        let is_interrupted = is_interrupted || leaders != self.leaders(standby).await;

        for ((partition, row), local) in self.partitions.iter_mut().zip(rows).zip(local) {
            partition.model.start(standby);
            let cut =
                usize::try_from(row.records_truncated - partition.records_truncated[standby])
                    .unwrap();
            let kept = local.iter().filter(|value| !partition.model.is_removable(**value));
            // A compacted log that is emptied to be copied again counts all that it held.
            let is_emptied = row.reason.map(Problem::decode) == Some(Problem::CopiedAgain);
            let most = if is_emptied { partition.model.values(standby).count() } else { 0 };
            // A crash or an election before the next stored state loses the count.
            let expected = if is_interrupted {
                0..=in_any_replica[usize::try_from(partition.index).unwrap()] + most
            } else {
                kept.count()..=local.len() + most
            };
            assert!(expected.contains(&cut), "describe counts {cut} discarded, not {expected:?}");
        }
        self.phase = Phase::Mirroring;
    }

    /// Starts without consent to discard anything, and stops again.
    async fn start_and_back_out(&mut self) {
        let standby = 1 - self.primary;
        self.poll(standby).await;
        self.trace.note(&format!("site {standby}: start, keeping local records"));
        self.sites[1 - self.primary].cluster.to_source.heal();
        let local = self.local_values().await.into_iter().zip(self.common_records().await);
        self.sites[standby].start(Start::Keep).await;
        let is_decided = |row: &Row| row.state == "MIRRORING" || row.attempt < 0;
        let rows = self.sites[standby].wait_for("the comparison", is_decided).await;
        self.maybe_reassign(2).await;
        for ((partition, row), (local, (deleted, _))) in
            self.partitions.iter_mut().zip(rows).zip(local)
        {
            let reason = row.reason.map(Problem::decode);
            if row.state == "MIRRORING" {
                assert_eq!(deleted, 0, "a start deletes old records unasked");
                assert!(
                    !reason.as_ref().is_some_and(has_emptied),
                    "a start emptied a log unasked"
                );
                let is_harmless = local.iter().all(|value| partition.model.is_removable(*value));
                assert!(is_harmless, "a start discarded records unasked: {local:?}");
                partition.model.start(standby);
            } else {
                partition.has_uncompared_records = true;
                let is_emptied = self.is_compacted && reason.as_ref().is_some_and(would_empty);
                assert!(
                    !local.is_empty() || deleted > 0 || is_emptied,
                    "a start failed: {reason:?}"
                );
            }
        }
        self.stop().await;
    }

    /// Ends all faults, and waits until every replica and the group's offsets are copied.
    async fn catch_up(&mut self) {
        self.trace.note("catch up");
        for site in &mut self.sites {
            site.cluster.to_source.heal();
            site.cluster.heal().await;
        }
        let standby = 1 - self.primary;
        let source = &self.sites[self.primary];
        let copy = &self.sites[standby];
        if std::mem::replace(&mut self.phase, Phase::Mirroring) == Phase::Paused {
            copy.resume().await;
        }
        copy.cluster.wait_for_full_isrs().await;
        let mut ends = Vec::new();
        for Partition { index, model, rehearsed, .. } in &mut self.partitions {
            let offset = source.committed(*index).await;
            retry("the copy", async || {
                let (_, original) = source.leader(*index).await;
                for (_, log) in copy.replicas(*index) {
                    compare(&original, &log, self.is_compacted)?;
                    model.check(standby, &records(&log), log.log_end().0)?;
                }
                let Some(offset) = offset else { return Ok(()) };
                let start = copy.leader(*index).await.1.log_start().0;
                let copied = copy.committed(*index).await.ok_or("the group has no offset")?;
                let is_equal = copied.max(start) == offset.max(start);
                if is_equal { Ok(()) } else { Err(format!("group at {copied}, not {offset}")) }
            })
            .await;
            if offset.is_some() {
                rehearsed.clear();
            }
            ends.push(source.leader(*index).await.1.log_end().0);
        }
        let is_true = |row: &Row| {
            let end = ends[usize::try_from(row.partition_index).unwrap()];
            (row.source_offset, row.destination_offset, row.lag) == (end, end, 0)
        };
        copy.wait_for("the offsets in describe", is_true).await;
    }

    /// Checks rows that the standby has just described: a lag is never too high, and the source's
    /// end includes all that was written before the source was last heard.
    async fn check_figures(&self, rows: &[Row]) {
        let nodes = self.sites[1 - self.primary].brokers();
        let wall_time = nodes.iter().map(|node| node.host.clock.wall_time().0).max().unwrap();
        let now = Instant::now();
        for (partition, row) in self.partitions.iter().zip(rows) {
            let end = self.sites[self.primary].leader(partition.index).await.1.log_end().0;
            let copied = match row.state.as_str() {
                "STOPPED" => row.last_mirrored_offset + 1,
                _ => row.destination_offset,
            };
            let is_possible = row.source_offset <= end && row.lag <= (end - copied).max(0);
            assert!(is_possible, "the source ends at {end}: {row:?}");
            if row.source_offset < 0 || row.source_heard_ms < 0 {
                continue;
            }
            let age = Duration::from_millis(wall_time.abs_diff(row.source_heard_ms)) + TRANSIT;
            let mut writes = partition.acknowledged[self.primary].iter();
            let then = writes.rfind(|(at, _)| *at + age < now).map_or(0, |(_, end)| *end);
            let at_destination =
                if partition.has_uncompared_records { row.destination_offset } else { copied };
            let is_complete =
                row.source_offset >= then && (row.lag < 0 || at_destination + row.lag >= then);
            assert!(is_complete, "the source had reached {then} when last heard: {row:?}");
        }
    }

    async fn check_logs(&mut self) {
        for site in 0..2 {
            let is_writable = self.is_writable(site);
            for Partition { index, model, epochs, .. } in &mut self.partitions {
                let (_, log) = self.sites[site].leader(*index).await;
                if let Err(fault) = model.check(site, &records(&log), log.log_end().0) {
                    panic!("{fault} of t-{index}");
                }
                if is_writable {
                    epochs[site].insert(log.last_epoch().0);
                }
            }
        }
    }

    fn is_writable(&self, site: usize) -> bool {
        site == self.primary || self.phase == Phase::Writable
    }

    fn below(&self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn one_in(&self, chances: u64) -> bool {
        self.below(chances) == 0
    }

    async fn sleep_up_to(&self, millis: u64) {
        tokio::time::sleep(Duration::from_millis(self.below(millis))).await;
    }
}

/// Checks that two logs end alike and, unless compacted, have equal bytes where both have any.
fn compare(original: &ReadView, copy: &ReadView, is_compacted: bool) -> Result<(), String> {
    if copy.log_end() != original.log_end() {
        return Err(format!("it ends at {}, not {}", copy.log_end(), original.log_end()));
    }
    let original = batches(original);
    let copy = batches(copy);
    let mut pairs = original.iter().rev().zip(copy.iter().rev());
    match pairs.find(|(one, other)| !is_compacted && one.bytes != other.bytes) {
        Some((batch, _)) => Err(format!("the bytes differ at {}", batch.header.base_offset)),
        None => Ok(()),
    }
}

/// Whether a partition's reason says that a start has emptied its compacted log.
fn has_emptied(reason: &Problem) -> bool {
    match reason {
        Problem::Several { problems } => problems.items.iter().any(has_emptied),
        other => *other == Problem::TruncatedBelowCompaction,
    }
}

/// Whether it says that a start was refused because it would do so.
fn would_empty(reason: &Problem) -> bool {
    let Problem::StartWouldRemoveRecords { removals, .. } = reason else { return false };
    removals.items.iter().any(|item| matches!(item, Item::RecopiedRecords { .. }))
}
