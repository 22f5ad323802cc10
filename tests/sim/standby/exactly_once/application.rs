//! The two instances of the application, which a story starts, kills and supplies with input.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::clusters::{COPIES, Clusters, INPUTS, partitions, reader};
use super::history::Contents;
use super::instance::{Instance, Shared};
use crate::harness::clients::transactional_producer::Member;
use crate::harness::faults::proxy::RequestFaults;
use crate::harness::mirroring::connection::Connection;
use crate::harness::mirroring::site::{Site, TOPIC};
use crate::harness::simulation::WAIT_TIMEOUT;

/// The transactional ids of the instances. They have different coordinators.
pub const INSTANCES: [&str; 2] = ["a", "b"];

const POLL_PAUSE: Duration = Duration::from_millis(50);

pub struct Application {
    shared: Arc<Mutex<Shared>>,
    faults: Arc<RequestFaults>,
    joins_group: bool,
    running: BTreeMap<&'static str, JoinHandle<()>>,
}

impl Application {
    /// In a third of the runs the group has no members, which would keep copied offsets out.
    pub fn new(clusters: &Clusters) -> Application {
        Application {
            shared: Arc::default(),
            faults: Arc::clone(&clusters.clients),
            joins_group: clusters.pair.below(3) > 0,
            running: BTreeMap::new(),
        }
    }

    pub fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap()
    }

    /// Starts the instances that do not run.
    pub fn start(&mut self, site: &Site) {
        for (name, index) in INSTANCES.into_iter().zip(0..) {
            let random = site.cluster.random.clone();
            let id = format!("{name}-{:x}", random.next_u64());
            let mut assigned = partitions(&[TOPIC, COPIES]);
            assigned.retain(|input| !self.joins_group && input.partition.0 == index);
            let instance = Instance {
                connection: Connection::new(site, name, Some(Arc::clone(&self.faults))),
                random,
                shared: Arc::clone(&self.shared),
                member: self.joins_group.then_some(Member { id, epoch: 0 }),
                assigned: assigned.into_iter().collect(),
                tasks: BTreeMap::new(),
            };
            self.running.entry(name).or_insert_with(|| tokio::spawn(Box::pin(instance.run())));
        }
    }

    pub fn kill(&mut self, names: &[&'static str]) {
        self.check_alive();
        names.iter().filter_map(|name| self.running.remove(name)).for_each(|task| task.abort());
        self.shared().progress.clear();
    }

    fn check_alive(&mut self) {
        for task in self.running.values_mut().filter(|task| task.is_finished()) {
            task.now_or_never().expect("an instance has failed").unwrap();
        }
    }

    /// Gives each copying task an input for each partition of its output.
    pub fn supply(&self) {
        let mut shared = self.shared();
        shared.input_end += 2;
        assert!(shared.input_end.unsigned_abs() <= INPUTS, "the inputs are used up");
    }

    /// Keeps the application busy until something has happened.
    pub async fn work_until(&mut self, event: impl Future<Output = ()>) {
        let mut event = Box::pin(event);
        self.supply();
        while timeout(POLL_PAUSE * 8, &mut event).await.is_err() {
            self.check_alive();
            if self.has_copied_all() {
                self.supply();
            }
        }
    }

    fn has_copied_all(&self) -> bool {
        let shared = self.shared();
        partitions(&[TOPIC])
            .iter()
            .all(|partition| shared.progress.get(partition) == Some(&shared.input_end))
    }

    /// Supplies more input, and waits until all input has been copied and counted.
    pub async fn catch_up(&mut self, site: &Site) {
        self.supply();
        let reader = reader(site);
        let began = Instant::now();
        loop {
            self.check_alive();
            let mut is_done = self.has_copied_all();
            for input in partitions(&[COPIES]) {
                let end = reader.log(&input).await.log_end().0;
                is_done &= self.shared().progress.get(&input) == Some(&end);
            }
            if is_done {
                return;
            }
            assert!(began.elapsed() < WAIT_TIMEOUT, "stuck at {:?}", self.shared().progress);
            sleep(POLL_PAUSE).await;
        }
    }

    /// Lets the application catch up on a site and ends it. Each input must then be counted once.
    pub async fn finish(&mut self, site: &Site) {
        self.start(site);
        self.catch_up(site).await;
        self.kill(&INSTANCES);
        let outputs: usize = self.check(site).await.records.values().map(BTreeMap::len).sum();
        let inputs = 2 * usize::try_from(self.shared().input_end).unwrap();
        assert_eq!(outputs, 2 * inputs, "each input has one copy and one count");
    }

    /// Checks a site while no instance runs.
    pub async fn check(&self, site: &Site) -> Contents {
        let contents = Box::pin(Contents::of(site)).await;
        contents.check_transactions(&self.shared().history);
        contents.check_outputs();
        contents
    }
}
