//! A group of two consumers, which a story starts, kills and resets, and the record of what they
//! have read and committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::FutureExt;
use protocol::ids::TopicPartition;
use tokio::task::JoinHandle;

use super::consumer::Consumer;
use crate::harness::clients::transactional_producer::Member;
use crate::harness::mirroring::connection::Connection;
use crate::harness::mirroring::site::{Site, TOPIC};
use crate::standby::exactly_once::clusters::{INPUTS, STATUS, partitions, reader};

/// The numbers of a group's consumers.
pub const CONSUMERS: [i32; 2] = [0, 1];

/// What a group has done in one partition since its last reset.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The offset of the first record that no consumer has read.
    unread: i64,
    /// The last commit or reset that has succeeded.
    pub acknowledged: i64,
    /// The highest offset that a consumer has committed or resumed at.
    pub reached: i64,
    /// Plain commits that have failed or have no response yet. The source cannot fence them, so
    /// they may take effect after later ones.
    pub in_doubt: BTreeSet<i64>,
}

impl Progress {
    pub fn note_read(&mut self, next: i64) {
        self.unread = self.unread.max(next);
    }

    pub fn note_acknowledged(&mut self, offset: i64) {
        self.acknowledged = offset;
        self.reached = self.reached.max(offset);
    }

    /// Checks the offset that a consumer has got. It asked when `earlier` was the last commit.
    pub fn check_resumption(&self, consumer: &str, offset: i64, earlier: i64) {
        assert!(offset <= self.unread, "{consumer} skips to {offset} after {self:?}");
        let is_current = offset >= earlier.min(self.acknowledged);
        assert!(
            is_current || self.in_doubt.contains(&offset),
            "{consumer} falls back to {offset} after {self:?}"
        );
    }
}

/// What the consumers share with the story.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The inputs from this offset on count as not yet written, so that the story sets the pace.
    pub input_end: i64,
    /// The offset that each reset has set in all partitions.
    resets: Vec<i64>,
    partitions: BTreeMap<TopicPartition, Progress>,
}

impl Ledger {
    pub fn of(&mut self, input: &TopicPartition) -> &mut Progress {
        self.partitions.entry(input.clone()).or_default()
    }

    /// An output shows the offset of its input, and the number of resets before it.
    pub fn output_for(&self, offset: i64) -> u64 {
        u64::try_from(self.resets.len()).unwrap() * INPUTS + offset.unsigned_abs()
    }

    /// After each reset, the inputs from its offset on have one output each, in their order.
    fn check_outputs(&self, outputs: &[u64]) {
        let mut end = 0;
        for (&start, resets) in [0].iter().chain(&self.resets).zip(0..) {
            let own = outputs.iter().filter(|output| **output / INPUTS == resets);
            let inputs: Vec<_> = own.map(|output| (output % INPUTS).cast_signed()).collect();
            end = start + i64::try_from(inputs.len()).unwrap();
            assert_eq!(
                inputs,
                (start..end).collect::<Vec<_>>(),
                "the copies after {resets} resets"
            );
        }
        assert_eq!(end, self.input_end, "the last inputs have no copies");
    }
}

pub struct Group {
    name: &'static str,
    is_transactional: bool,
    has_members: bool,
    ledger: Arc<Mutex<Ledger>>,
    running: BTreeMap<i32, JoinHandle<()>>,
}

impl Group {
    pub fn new(is_transactional: bool, has_members: bool) -> Group {
        let name = if is_transactional { "exact" } else { "plain" };
        Group {
            name,
            is_transactional,
            has_members,
            ledger: Arc::default(),
            running: BTreeMap::new(),
        }
    }

    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap()
    }

    /// Starts the consumers that do not run.
    pub fn start(&mut self, site: &Site) {
        for index in CONSUMERS {
            let name = format!("{}-{index}", self.name);
            let random = site.cluster.random.clone();
            let id = format!("{name}-{:x}", random.next_u64());
            let fixed = (!self.has_members).then(|| TopicPartition::new(TOPIC, index));
            let consumer = Consumer {
                connection: Connection::new(site, &name, None).in_group(self.name),
                random,
                ledger: Arc::clone(&self.ledger),
                member: self.has_members.then_some(Member { id, epoch: 0 }),
                assigned: fixed.into_iter().collect(),
                positions: BTreeMap::new(),
            };
            let run = Box::pin(consumer.run(self.is_transactional));
            self.running.entry(index).or_insert_with(|| tokio::spawn(run));
        }
    }

    pub fn kill(&mut self, consumers: &[i32]) {
        self.check_alive();
        let tasks = consumers.iter().filter_map(|index| self.running.remove(index));
        tasks.for_each(|task| task.abort());
    }

    fn check_alive(&mut self) {
        for task in self.running.values_mut().filter(|task| task.is_finished()) {
            task.now_or_never().expect("a consumer has failed").unwrap();
        }
    }

    /// Adds an input to each partition.
    pub fn supply(&mut self) {
        self.check_alive();
        let mut ledger = self.ledger();
        ledger.input_end += 1;
        assert!(ledger.input_end.unsigned_abs() < INPUTS, "the inputs are used up");
    }

    pub fn has_caught_up(&mut self) -> bool {
        self.check_alive();
        let mut ledger = self.ledger();
        let end = ledger.input_end;
        partitions(&[TOPIC]).iter().all(|input| ledger.of(input).reached == end)
    }

    /// Kills the consumers, and returns the reset, which first waits for their sessions to expire.
    pub fn reset(&mut self, site: &Site, offset: i64) -> impl Future<Output = ()> + use<> {
        self.kill(&CONSUMERS);
        let mut ledger = self.ledger();
        ledger.resets.push(offset);
        for input in partitions(&[TOPIC]) {
            let progress = Progress { unread: offset, acknowledged: offset, ..Default::default() };
            *ledger.of(&input) = progress;
        }
        let operator = Connection::new(site, "operator", None).in_group(self.name);
        async move {
            for input in partitions(&[TOPIC]) {
                operator.reset(&input, offset).await;
            }
        }
    }

    /// Checks the offsets and outputs that a site has of a group that has caught up.
    pub async fn check(&self, site: &Site) {
        let reader = reader(site);
        for (input, output) in partitions(&[TOPIC]).iter().zip(partitions(&[STATUS])) {
            let offset = reader.stable_offset(self.name, input).await;
            let progress = self.ledger().of(input).clone();
            progress.check_resumption(self.name, offset, progress.acknowledged);
            if self.is_transactional {
                let outputs: Vec<_> = reader.read_all(&output).await.into_values().collect();
                self.ledger().check_outputs(&outputs);
            }
        }
    }
}
