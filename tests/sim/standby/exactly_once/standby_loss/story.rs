//! What a seed does to the standby and its groups. Most faults strike while a message between the
//! clusters is held, and the others at a random moment.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::join;
use tokio::time::{sleep, timeout};

use super::group::{CONSUMERS, Group};
use crate::harness::faults::holds::Hold;
use crate::harness::faults::nemesis::one_of;
use crate::harness::mirroring::connection::group_coordinator;
use crate::harness::mirroring::site::{Site, retry};
use crate::harness::simulation::Crash;
use crate::standby::exactly_once::application::{Application, INSTANCES};
use crate::standby::exactly_once::clusters::{
    Clusters, STATUS, partitions, reader, reload_coordinators, wait_for_transactions,
};
use crate::standby::exactly_once::window::Window;
use crate::standby::forwarding::break_node;

/// The positions of the groups in [`Story::groups`].
const PLAIN: usize = 0;
const TRANSACTIONAL: usize = 1;

const WINDOWS: [Window; 9] = [
    Window::PlainCommitRequest,
    Window::PlainCommitResponse,
    Window::WriteResponse,
    Window::OffsetsRequest,
    Window::OffsetsResponse,
    Window::CommitRequest,
    Window::EndResponse,
    Window::BeforeMarkers,
    Window::SyncResponse,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    PowerCut,
    StandbyNode,
    StandbyCoordinators,
    SourceCoordinators,
    CutLink,
    /// One consumer of each group is replaced.
    Rebalance,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Incident {
    Fault(Fault),
    /// The operator resets one of the groups on the standby.
    Reset(usize),
    ResetAtSource,
    /// The applications run on the source for a while, and come back.
    Detour,
}

const INCIDENTS: [Incident; 10] = [
    Incident::Fault(Fault::PowerCut),
    Incident::Fault(Fault::StandbyNode),
    Incident::Fault(Fault::StandbyCoordinators),
    Incident::Fault(Fault::SourceCoordinators),
    Incident::Fault(Fault::CutLink),
    Incident::Fault(Fault::Rebalance),
    Incident::Reset(PLAIN),
    Incident::Reset(TRANSACTIONAL),
    Incident::ResetAtSource,
    Incident::Detour,
];

/// Something that a run has been seen to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossEvent {
    Incident(Incident),
    Window(Window),
    PowerCutLostOffsets,
    PowerCutLostOutputs,
    PowerCutAfterReset,
    StandbyLost,
    SourceLost,
}

impl LossEvent {
    pub fn all() -> impl Iterator<Item = LossEvent> {
        let others = [
            LossEvent::PowerCutLostOffsets,
            LossEvent::PowerCutLostOutputs,
            LossEvent::PowerCutAfterReset,
            LossEvent::StandbyLost,
            LossEvent::SourceLost,
        ];
        others
            .into_iter()
            .chain(INCIDENTS.map(LossEvent::Incident))
            .chain(WINDOWS.map(LossEvent::Window))
    }
}

pub struct Story<'a> {
    clusters: &'a mut Clusters,
    groups: [Group; 2],
    /// Some seeds also run an application with a changelog. It cannot be reset.
    counter: Option<Application>,
    /// Whether the applications use the source's address.
    is_direct: bool,
    events: BTreeSet<LossEvent>,
}

impl Story<'_> {
    pub async fn run(clusters: &mut Clusters) -> BTreeSet<LossEvent> {
        let groups = [false, true]
            .map(|is_transactional| Group::new(is_transactional, clusters.pair.below(3) > 0));
        let counter = (clusters.pair.below(4) == 0).then(|| Application::new(clusters));
        let events = BTreeSet::new();
        let mut story = Story { clusters, groups, counter, is_direct: false, events };
        story.catch_up().await;
        for _ in 0..story.pick(&[1, 2, 2, 3, 4]) {
            let is_cut = story.happens(3);
            let incident =
                if is_cut { Incident::Fault(Fault::PowerCut) } else { story.pick(&INCIDENTS) };
            Box::pin(story.go_through(incident)).await;
        }
        if story.happens(5) {
            Box::pin(story.lose_source()).await;
        } else {
            Box::pin(story.lose_standby()).await;
        }
        Box::pin(story.finish()).await;
        story.events
    }

    fn happens(&self, one_in: u64) -> bool {
        self.clusters.pair.below(one_in) == 0
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        let index = self.clusters.pair.below(choices.len().try_into().unwrap());
        choices[usize::try_from(index).unwrap()]
    }

    async fn pause(&self, limit_ms: u64) {
        self.clusters.pair.standby.sleep_up_to(limit_ms).await;
    }

    fn record(&mut self, event: LossEvent) {
        self.clusters.note(&format!("story: {event:?}"));
        self.events.insert(event);
    }

    /// Starts what does not run, and gives it more input.
    fn work(&mut self) {
        let site = site(self.clusters, self.is_direct);
        for group in &mut self.groups {
            group.start(site);
            group.supply();
        }
        if let Some(counter) = &mut self.counter {
            counter.start(site);
            counter.supply();
        }
    }

    fn kill_applications(&mut self) {
        self.clusters.note("story: kills the applications");
        self.groups.iter_mut().for_each(|group| group.kill(&CONSUMERS));
        self.counter.iter_mut().for_each(|counter| counter.kill(&INSTANCES));
    }

    async fn catch_up(&mut self) {
        self.work();
        for group in &mut self.groups {
            retry("a group's last input", async || {
                group.has_caught_up().then_some(()).ok_or_else(|| format!("{:?}", group.ledger()))
            })
            .await;
        }
    }

    /// Lets the applications work until the moment for a fault.
    async fn aim(&mut self) -> Option<Hold> {
        self.work();
        self.pause(300).await;
        if self.happens(3) {
            return None;
        }
        let window = self.pick(&WINDOWS);
        let hold = self.clusters.hold(window);
        self.work();
        while timeout(Duration::from_secs(1), hold.reached()).await.is_err() {
            self.work();
        }
        self.record(LossEvent::Window(window));
        self.pause(80).await;
        Some(hold)
    }

    async fn go_through(&mut self, incident: Incident) {
        self.record(LossEvent::Incident(incident));
        match incident {
            Incident::Fault(fault) => {
                let hold = self.aim().await;
                Box::pin(self.cause(fault)).await;
                self.pause(self.pick(&[1, 600])).await;
                hold.into_iter().filter(|_| self.happens(2)).for_each(Hold::lose);
            }
            Incident::Reset(group) => Box::pin(self.reset(group)).await,
            Incident::ResetAtSource => {
                self.catch_up().await;
                let offset = self.pick_offset();
                self.groups[PLAIN].reset(&self.clusters.pair.source, offset).await;
            }
            Incident::Detour => Box::pin(self.make_detour()).await,
        }
    }

    async fn cause(&mut self, fault: Fault) {
        let pair = &mut self.clusters.pair;
        match fault {
            Fault::PowerCut => Box::pin(self.cut_power()).await,
            Fault::StandbyNode => {
                let node = one_of(&pair.standby.cluster);
                break_node(&mut pair.standby, node).await;
            }
            Fault::StandbyCoordinators => reload_coordinators(&pair.standby).await,
            Fault::SourceCoordinators => reload_coordinators(&pair.source).await,
            Fault::CutLink => {
                pair.standby.cluster.to_source.cut();
                pair.standby.sleep_up_to(2_000).await;
                pair.standby.cluster.to_source.heal();
            }
            Fault::Rebalance => {
                let consumer = self.pick(&CONSUMERS);
                self.groups.iter_mut().for_each(|group| group.kill(&[consumer]));
                self.work();
            }
        }
    }

    /// Cuts the power of all nodes of the standby. Its logs may be slow to catch up afterwards.
    async fn cut_power(&mut self) {
        let reader = reader(&self.clusters.pair.standby);
        let mut ends = Vec::new();
        for (target, event) in [
            (group_coordinator(), LossEvent::PowerCutLostOffsets),
            (partitions(&[STATUS]).remove(1), LossEvent::PowerCutLostOutputs),
        ] {
            ends.push((reader.log(&target).await.high_watermark(), target, event));
        }
        let cluster = &mut self.clusters.pair.standby.cluster;
        cluster.crash(&cluster.nodes(), Crash::PowerCut).await;
        if self.happens(2) {
            self.kill_applications();
        }
        let lag = self.happens(2).then(|| self.clusters.hold(Window::LaggingPartition));
        self.clusters.pair.standby.cluster.heal().await;
        for (end, target, event) in ends {
            if reader.log(&target).await.log_end() < end {
                self.record(event);
            }
        }
        let delay = Duration::from_millis(self.clusters.pair.below(2_500));
        tokio::spawn(async move {
            sleep(delay).await;
            drop(lag);
        });
    }

    /// An offset before or behind the groups.
    fn pick_offset(&self) -> i64 {
        let end = self.groups[PLAIN].ledger().input_end;
        self.clusters.pair.below(end.unsigned_abs() + 1).cast_signed()
    }

    /// Resets a group while an earlier message is under way, and may then cut the power.
    async fn reset(&mut self, group: usize) {
        let hold = self.aim().await;
        let offset = self.pick_offset();
        let reset = self.groups[group].reset(&self.clusters.pair.standby, offset);
        let release = async {
            self.pause(2_500).await;
            drop(hold);
        };
        join!(Box::pin(reset), release);
        if self.happens(3) {
            self.record(LossEvent::PowerCutAfterReset);
            self.cut_power().await;
        }
    }

    async fn make_detour(&mut self) {
        let hold = self.aim().await;
        self.move_to_source(hold).await;
        self.catch_up().await;
        self.kill_applications();
        if self.counter.is_some() {
            // Only forwarded writes are acknowledged after their copy, so a changelog can lag.
            wait_for_transactions(&self.clusters.pair.source).await;
            self.clusters.wait_for_copy().await;
        }
        self.is_direct = false;
    }

    /// The standby's last requests arrive before or after those of the restarted applications.
    async fn move_to_source(&mut self, hold: Option<Hold>) {
        self.kill_applications();
        self.is_direct = true;
        self.work();
        self.pause(self.pick(&[1, 500])).await;
        drop(hold);
    }

    async fn lose_standby(&mut self) {
        if self.happens(2) {
            self.catch_up().await;
        }
        let hold = if self.happens(4) { None } else { self.aim().await };
        self.record(LossEvent::StandbyLost);
        let cluster = &mut self.clusters.pair.standby.cluster;
        cluster.crash(&cluster.nodes(), Crash::Kill).await;
        self.move_to_source(hold).await;
    }

    /// The standby must first have recovered, because nothing survives the loss of both copies.
    async fn lose_source(&mut self) {
        self.catch_up().await;
        if let Some(counter) = &mut self.counter {
            counter.catch_up(&self.clusters.pair.standby).await;
        }
        let _hold = self.aim().await;
        self.record(LossEvent::SourceLost);
        let cluster = &mut self.clusters.pair.source.cluster;
        cluster.crash(&cluster.nodes(), Crash::Kill).await;
        if self.happens(2) {
            self.kill_applications();
        }
        self.clusters.fail_over().await;
    }

    async fn finish(&mut self) {
        self.catch_up().await;
        let site = site(self.clusters, self.is_direct);
        for group in &mut self.groups {
            group.kill(&CONSUMERS);
            group.check(site).await;
        }
        if let Some(counter) = &mut self.counter {
            counter.finish(site).await;
        }
    }
}

fn site(clusters: &Clusters, is_direct: bool) -> &Site {
    if is_direct { &clusters.pair.source } else { &clusters.pair.standby }
}
