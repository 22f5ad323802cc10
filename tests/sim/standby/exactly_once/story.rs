//! What a seed does to the application. Each fault, and the disaster at the end, strikes while a
//! message of a transaction is held or just after, so that no seed misses its target.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::join;
use tokio::time::sleep;

use super::application::{Application, INSTANCES};
use super::clusters::{
    COPIES, COUNTS, Clusters, partitions, reader, reload_coordinators, stop_mirror,
};
use super::failback;
use super::history::Value;
use super::window::Window;
use crate::harness::faults::holds::Hold;
use crate::harness::faults::nemesis::one_of;
use crate::harness::mirroring::connection::{
    TRANSACTION_TIMEOUT, group_coordinator, transaction_coordinator,
};
use crate::harness::mirroring::site::{Site, batches, records_of};
use crate::harness::simulation::Crash;
use crate::standby::forwarding::break_node;

/// What happens while a message is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoryFault {
    LostMessage,
    /// A request arrives after its retry, in the middle of a later transaction.
    LateMessage,
    /// The application goes on as far as it can, and restarts just after the message arrives.
    SlowMessage,
    /// An instance sends its offsets after its session has expired, in an open transaction.
    Zombie,
    Timeout,
    KilledInstance,
    FenceAtSource,
    SourceNode,
    SourceCoordinators,
    StandbyNode,
    StandbyCoordinators,
    CutLink,
    /// Like `SlowMessage`, for offsets that the sync has read before the latest commits.
    StaleOffsets,
}

impl StoryFault {
    pub const ALL: [StoryFault; 13] = [
        StoryFault::LostMessage,
        StoryFault::LateMessage,
        StoryFault::SlowMessage,
        StoryFault::Zombie,
        StoryFault::Timeout,
        StoryFault::KilledInstance,
        StoryFault::FenceAtSource,
        StoryFault::SourceNode,
        StoryFault::SourceCoordinators,
        StoryFault::StandbyNode,
        StoryFault::StandbyCoordinators,
        StoryFault::CutLink,
        StoryFault::StaleOffsets,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    SourceLost,
    StandbyLost,
    Failback,
}

impl Ending {
    pub const ALL: [Ending; 3] = [Ending::SourceLost, Ending::StandbyLost, Ending::Failback];
}

/// Something that a run has been seen to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoryEvent {
    Fault(StoryFault),
    Window(Window),
    Ending(Ending),
    TaskMoved,
    ZombieRefused,
    ProducerFenced,
    EpochsExhausted,
    LeaderMoved,
    CoordinatorMoved,
    /// The source aborted a transaction by itself while the request to commit it was under way.
    TimeoutAtSource,
    /// The standby had a transaction's marker in only some of its partitions.
    DisasterBetweenMarkers,
    /// The standby committed records that the source has aborted.
    CommittedOnlyOnStandby,
    /// The application repeated that work at the source, and the failback left the records out.
    RepeatedAtSource,
}

pub struct Story<'a> {
    pub clusters: &'a mut Clusters,
    pub application: Application,
    /// Whether the application runs on the source, without a mirror.
    is_direct: bool,
}

impl Story<'_> {
    /// The application runs through the standby.
    pub async fn run(clusters: &mut Clusters, ending: Ending) -> BTreeSet<StoryEvent> {
        let mut story = Box::pin(Story::begin(clusters, false)).await;
        for _ in 0..=story.clusters.pair.below(3) {
            let window = story.pick_window();
            let fault = story.pick_fault();
            Box::pin(story.cause(fault, window)).await;
        }
        story.application.shared().writes_status = ending == Ending::Failback;
        Box::pin(story.end(ending)).await;
        if ending == Ending::Failback && story.happens(4) {
            story.start_instances();
            Box::pin(story.end(story.pick(&Ending::ALL))).await;
        }
        story.application.shared().history.events.clone()
    }

    /// The application runs on one cluster, which tests the application and the checks themselves.
    pub async fn run_directly(clusters: &mut Clusters) {
        let mut story = Box::pin(Story::begin(clusters, true)).await;
        for fault in
            StoryFault::ALL.into_iter().take_while(|fault| *fault != StoryFault::StandbyNode)
        {
            Box::pin(story.cause(fault, story.pick(&Window::OF_CLIENTS))).await;
        }
        story.application.finish(&story.clusters.pair.source).await;
    }

    async fn begin(clusters: &mut Clusters, is_direct: bool) -> Story<'_> {
        let mut story = Story { application: Application::new(clusters), clusters, is_direct };
        if story.happens(3) {
            for id in INSTANCES {
                story.clusters.use_up_epochs(id, story.pick(&[1, 2, 3, 4, 5, 7])).await;
            }
        }
        story.start_instances();
        story
    }

    fn start_instances(&mut self) {
        let pair = &self.clusters.pair;
        self.application.start(if self.is_direct { &pair.source } else { &pair.standby });
    }

    fn restart_instance(&mut self) {
        let name = self.pick(&INSTANCES);
        self.clusters.note(&format!("{name} is killed"));
        self.application.kill(&[name]);
        self.start_instances();
    }

    pub fn happens(&self, one_in: u64) -> bool {
        self.clusters.pair.below(one_in) == 0
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        let index = self.clusters.pair.below(choices.len().try_into().unwrap());
        choices[usize::try_from(index).unwrap()]
    }

    fn pick_window(&self) -> Window {
        if self.happens(3) { self.pick(&Window::OF_COMMITS) } else { self.pick(&Window::all()) }
    }

    /// A cluster of three nodes is costly, so it should also have an election.
    fn pick_fault(&self) -> StoryFault {
        let is_due = |site: &Site| site.cluster.nodes().len() > 1 && self.happens(2);
        if is_due(&self.clusters.pair.standby) {
            StoryFault::StandbyNode
        } else if is_due(&self.clusters.pair.source) {
            StoryFault::SourceNode
        } else {
            self.pick(&StoryFault::ALL)
        }
    }

    /// Sometimes delivers the held messages, so that a fault hits the steps that follow them.
    async fn maybe_release(&self, hold: Hold) -> Option<Hold> {
        if !self.happens(3) {
            return Some(hold);
        }
        drop(hold);
        self.pause(self.pick(&[10, 60])).await;
        None
    }

    async fn pause(&self, limit_ms: u64) {
        self.clusters.pair.standby.sleep_up_to(limit_ms).await;
    }

    pub fn record(&self, event: StoryEvent) {
        self.clusters.note(&format!("story: {event:?}"));
        self.application.shared().history.events.insert(event);
    }

    /// Lets the application work until it is held in a window.
    async fn reach(&mut self, window: Window) -> Hold {
        // Without a delay, no fault could fall between an append and its replication.
        for site in [&self.clusters.pair.source, &self.clusters.pair.standby] {
            for (from, to) in site.cluster.pairs() {
                site.cluster.faults(from, to).delay(Duration::ZERO, Duration::from_millis(8));
            }
        }
        self.application.supply();
        self.pause(300).await;
        self.clusters.note(&format!("story: aims at {window:?}"));
        let hold = self.clusters.hold(window);
        if matches!(window, Window::InitRequest | Window::InitResponse) {
            self.restart_instance();
        }
        self.application.shared().aborts_all = window == Window::AbortRequest;
        self.application.work_until(hold.reached()).await;
        self.application.shared().aborts_all = false;
        self.record(StoryEvent::Window(window));
        self.pause(80).await;
        hold
    }

    async fn cause(&mut self, fault: StoryFault, window: Window) {
        let window = match fault {
            StoryFault::Zombie => Window::ClientOffsetsRequest,
            StoryFault::StaleOffsets => Window::SyncResponse,
            _ => window,
        };
        let hold = self.reach(window).await;
        self.record(StoryEvent::Fault(fault));
        match fault {
            StoryFault::LostMessage => hold.lose(),
            StoryFault::LateMessage => {
                hold.disconnect();
                let later = self.reach(self.pick(&Window::OF_CLIENTS)).await;
                drop(hold);
                self.pause(60).await;
                drop(later);
            }
            StoryFault::SlowMessage | StoryFault::StaleOffsets => {
                self.application.supply();
                self.pause(2_000).await;
                drop(hold);
                self.pause(200).await;
                self.restart_instance();
            }
            StoryFault::Timeout => self.wait_for_timeout(window).await,
            StoryFault::Zombie => sleep(TRANSACTION_TIMEOUT * 2 / 3).await,
            _ => Box::pin(self.break_part(fault, hold)).await,
        }
    }

    async fn break_part(&mut self, fault: StoryFault, hold: Hold) {
        let hold = self.maybe_release(hold).await;
        match fault {
            StoryFault::KilledInstance => self.restart_instance(),
            StoryFault::FenceAtSource => {
                self.clusters.fence_at_source(self.pick(&INSTANCES)).await
            }
            StoryFault::SourceNode | StoryFault::StandbyNode => {
                let pair = &mut self.clusters.pair;
                let site = if fault == StoryFault::SourceNode {
                    &mut pair.source
                } else {
                    &mut pair.standby
                };
                for event in Box::pin(break_any_node(site)).await {
                    self.record(event);
                }
            }
            StoryFault::SourceCoordinators => {
                reload_coordinators(&self.clusters.pair.source).await
            }
            StoryFault::StandbyCoordinators => {
                reload_coordinators(&self.clusters.pair.standby).await
            }
            StoryFault::CutLink => {
                self.clusters.pair.standby.cluster.to_source.cut();
                self.pause(1_000).await;
                self.clusters.pair.standby.cluster.to_source.heal();
            }
            _ => unreachable!("{fault:?} only concerns the held message"),
        }
        self.pause(200).await;
        if let Some(hold) = hold.filter(|_| self.happens(2)) {
            hold.lose();
        }
    }

    async fn wait_for_timeout(&self, window: Window) {
        let before = Markers::of(&self.clusters.pair.source).await;
        sleep(TRANSACTION_TIMEOUT + Duration::from_millis(100)).await;
        let after = Markers::of(&self.clusters.pair.source).await;
        if window == Window::CommitRequest && !before.missing.is_subset(&after.missing) {
            self.record(StoryEvent::TimeoutAtSource);
        }
    }

    /// Holds the application for the disaster. The source may abort, which only partition 0 shows.
    async fn aim_disaster(&mut self, ending: Ending) -> Vec<Hold> {
        let critical =
            [Window::CommitRequest, Window::BetweenMarkers, Window::ClientCommitRequest];
        let window = if ending == Ending::Failback && self.happens(3) {
            Window::CommitRequest
        } else if self.happens(2) {
            self.pick(&critical)
        } else {
            self.pick_window()
        };
        let mut holds = vec![self.reach(window).await];
        if self.happens(3) {
            holds.push(self.clusters.hold(Window::LaggingPartition));
            if self.happens(3) {
                self.wait_for_timeout(window).await;
            } else {
                self.clusters.fence_at_source(self.pick(&INSTANCES)).await;
            }
            self.pause(100).await;
        }
        let markers = Markers::of(&self.clusters.pair.standby).await;
        if !markers.missing.is_disjoint(&markers.written) {
            self.record(StoryEvent::DisasterBetweenMarkers);
        }
        if Window::OF_CLIENTS.contains(&window) {
            // The client's request races with the disaster and the stop.
            let hold = holds.remove(0);
            let delay = Duration::from_millis(self.clusters.pair.below(30));
            tokio::spawn(async move {
                sleep(delay).await;
                drop(hold);
            });
        } else if self.happens(2) {
            let hold = self.maybe_release(holds.remove(0)).await;
            holds.extend(hold);
        }
        holds
    }

    async fn end(&mut self, ending: Ending) {
        let holds = Box::pin(self.aim_disaster(ending)).await;
        self.record(StoryEvent::Ending(ending));
        match ending {
            Ending::SourceLost => {
                lose(&mut self.clusters.pair.source).await;
                Box::pin(self.fail_over()).await;
                drop(holds);
                self.application.finish(&self.clusters.pair.standby).await;
            }
            Ending::StandbyLost => {
                self.application.kill(&INSTANCES);
                lose(&mut self.clusters.pair.standby).await;
                self.application.start(&self.clusters.pair.source);
                // The standby's last requests arrive before or after those of the new instances.
                self.pause(self.pick(&[1, 300])).await;
                drop(holds);
                self.application.finish(&self.clusters.pair.source).await;
            }
            Ending::Failback => Box::pin(self.break_link_and_return(holds)).await,
        }
    }

    async fn break_link_and_return(&mut self, mut holds: Vec<Hold>) {
        if self.happens(2) {
            Box::pin(failback::replace_status(self)).await;
        }
        match self.clusters.pair.below(5) {
            0 | 1 => self.clusters.pair.standby.cluster.to_source.cut(),
            // The link falls silent, and delivers its messages after the failover.
            2 | 3 => holds.push(self.clusters.link.holds.add(|_| true)),
            // It fails only for the connections that are held already.
            _ => {}
        }
        let keeps_running = !self.happens(2);
        if !keeps_running {
            self.application.kill(&INSTANCES);
        }
        Box::pin(self.fail_over()).await;
        if keeps_running {
            self.application.finish(&self.clusters.pair.standby).await;
        }
        holds.into_iter().filter(|_| self.happens(2)).for_each(Hold::lose);
        self.clusters.pair.standby.cluster.to_source.heal();
        if !keeps_running && self.happens(2) {
            self.application.finish(&self.clusters.pair.source).await;
            Box::pin(failback::run_after_work_at_source(self)).await;
        } else {
            Box::pin(failback::run(self)).await;
        }
        self.application.finish(&self.clusters.pair.standby).await;
        self.application.check(&self.clusters.pair.source).await;
        self.clusters.wait_for_copy().await;
    }

    /// Stops the mirror at once or after the timeouts, and may break the standby meanwhile.
    async fn fail_over(&mut self) {
        self.pause(self.pick(&[30, 30, 300, 4_000])).await;
        self.clusters.note("story: stops the mirror");
        let stopping = stop_mirror(self.clusters.admin());
        let is_large = self.clusters.pair.standby.cluster.nodes().len() > 1;
        let choice = self.clusters.pair.below(if is_large { 3 } else { 6 });
        let standby = &mut self.clusters.pair.standby;
        let fault = async {
            standby.sleep_up_to(if is_large { 200 } else { 20 }).await;
            match choice {
                0 => drop(break_any_node(standby).await),
                1 => reload_coordinators(standby).await,
                _ => {}
            }
        };
        join!(Box::pin(stopping), Box::pin(fault));
        self.clusters.wait_for_state("STOPPED").await;
        self.clusters.note("story: the mirror has stopped");
    }
}

async fn lose(site: &mut Site) {
    site.cluster.crash(&site.cluster.nodes(), Crash::Kill).await;
}

/// Breaks a node for a while, and returns which roles have moved to another one.
async fn break_any_node(site: &mut Site) -> Vec<StoryEvent> {
    let reader = reader(site);
    let node = one_of(&site.cluster);
    let coordinators =
        INSTANCES.map(transaction_coordinator).into_iter().chain([group_coordinator()]);
    let mut roles: Vec<_> =
        coordinators.map(|target| (target, StoryEvent::CoordinatorMoved)).collect();
    roles.extend(
        partitions(&[COPIES, COUNTS])
            .into_iter()
            .map(|partition| (partition, StoryEvent::LeaderMoved)),
    );
    roles.retain(|(target, _)| reader.leader(target).is_some_and(|(_, leader)| leader == node));
    break_node(site, node).await;
    roles.retain(|(target, _)| reader.leader(target).is_some_and(|(_, leader)| leader != node));
    roles.into_iter().map(|(_, event)| event).collect()
}

/// The numbers of the transactions that have a marker in some partition, and that lack one.
#[derive(Default)]
struct Markers {
    written: BTreeSet<u64>,
    missing: BTreeSet<u64>,
}

impl Markers {
    async fn of(site: &Site) -> Markers {
        let mut markers = Markers::default();
        for target in partitions(&[COPIES, COUNTS]) {
            let log = reader(site).log(&target).await;
            let mut open = BTreeMap::new();
            for batch in batches(&log).iter().filter(|batch| batch.header.is_transactional()) {
                let producer = batch.header.producer_id;
                match records_of(batch).first() {
                    Some((_, value)) => {
                        _ = open.insert(producer, Value::decode(*value).transaction)
                    }
                    None => markers.written.extend(open.remove(&producer)),
                }
            }
            markers.missing.extend(open.values());
        }
        markers
    }
}
