//! The choices of a seed. They are made before its story begins, so a failure can print them.

use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::api::ApiKey;

use crate::harness::faults::kill_plan::{KillPoint, Kills, Moment};

/// What stays the same in a whole story.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setup {
    pub has_three_nodes: bool,
    pub has_two_partitions: bool,
    pub has_compacted_topic: bool,
    pub has_share_group: bool,
    pub forwards: bool,
    /// Whether Kafka has deleted its first records before the standby is created.
    pub starts_above_zero: bool,
}

/// From a disaster to the moment at which Kafka is back.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outage {
    pub disaster: Disaster,
    /// The number of steps that the applications take on the standby.
    pub steps: u64,
    pub creates_topic: bool,
    pub deletes_on_kafka: bool,
    pub deletes_on_standby: bool,
    /// Whether one of three nodes goes down, and stays so during all failbacks and failovers.
    pub loses_node: bool,
}

/// Kafka stays within reach, or is back soon, but lacks data that the standby has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    pub extent: Extent,
    /// Whether a tool such as Terraform creates the missing topics again, empty.
    pub recreates_topics: bool,
    /// Whether the standby has time to notice the loss before the operator acts.
    pub is_noticed: bool,
    /// Whether the operator fails over and back, instead of running `standby restore`.
    pub fails_over: bool,
}

/// What Kafka loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    Everything {
        keeps_cluster_id: bool,
    },
    /// All since a snapshot, which includes a whole topic.
    SinceSnapshot,
    DeletedTopic,
    /// The ends of its logs, but nothing of its coordinators.
    Tails,
}

/// How Kafka differs from its copy when it is back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Disaster {
    EqualLogs,
    /// Kafka has records and commits that were not copied.
    #[default]
    UncopiedTail,
    /// Kafka has a batch whose producer has sent it to the standby again.
    RetriedWrite,
    /// Its logs have lost records that were copied, but its coordinators have lost nothing.
    LostTail,
    /// The same, and the loss begins with a commit marker.
    HangingTransaction,
    /// All of Kafka is back at an earlier time, and writes other records in the same leader epoch.
    Snapshot,
    Loss(Loss),
}

/// What keeps one run of the failback from simply succeeding.
#[derive(Clone, Copy, Debug)]
pub enum Incident {
    /// The operator fails over, and the tool may still be running then.
    KafkaIsLost {
        at: Trigger,
        tool_survives: bool,
    },
    ToolIsKilled(Trigger),
    /// The operator ends the tool, and stays on the standby although Kafka works.
    Cancelled(Trigger),
    /// Kafka restarts without some or all of the records that this run has copied.
    KafkaLosesTail(Trigger),
    RetentionOnKafka(Trigger),
    /// Kafka comes back empty.
    KafkaIsRebuilt {
        at: Trigger,
        keeps_cluster_id: bool,
        tool_survives: bool,
    },
    PowerCut(PowerCut),
    /// Requests and responses of the tool are lost or late.
    BadNetwork,
    /// The run ends early, because it has the option `--until copied`.
    UntilCopied,
}

/// A moment in a run. If the run never gets there, it is the end of the run.
#[derive(Clone, Copy, Debug)]
pub enum Trigger {
    Request(Kills),
    AfterStart(Duration),
    /// Counted from when the first node of the standby learns of it.
    AfterSeal(Duration),
    AfterSwap(Duration),
}

impl Trigger {
    /// At the first request of an API.
    pub fn at(moment: Moment, api: ApiKey) -> Trigger {
        Trigger::Request(Kills::At(KillPoint { moment, api, occurrence: 1 }))
    }
}

/// The standby loses power when one of its nodes renames something.
#[derive(Clone, Copy, Debug)]
pub struct PowerCut {
    /// The number of earlier renames on all nodes.
    pub renames: u64,
    pub counts_only_directories: bool,
    /// At most this many more changes reach the disk. The first of them is the rename.
    pub changes: u64,
    pub hits_all_nodes: bool,
    /// Whether Kafka is lost at the same moment, so that nothing can be fetched again.
    pub loses_kafka: bool,
}

/// An outage, and the runs of the failback that follow it.
#[derive(Debug)]
pub struct Trip {
    pub outage: Outage,
    pub incidents: Vec<Incident>,
    pub shifts_offsets: bool,
}

#[derive(Debug)]
pub struct StoryPlan {
    pub setup: Setup,
    pub trips: Vec<Trip>,
    /// Whether the story ends as soon as Kafka is lost. Otherwise Kafka returns each time.
    pub is_loss_final: bool,
}

impl StoryPlan {
    pub fn of_seed(seed: u64) -> StoryPlan {
        let dice = Dice(Entropy::seeded(!seed));
        let setup = Setup {
            // Three nodes cost several times as much.
            has_three_nodes: dice.one_in(6),
            has_two_partitions: dice.one_in(4),
            has_compacted_topic: dice.one_in(4),
            has_share_group: dice.one_in(4),
            forwards: dice.one_in(5),
            starts_above_zero: false,
        };
        let trips = (0..=u64::from(dice.one_in(5))).map(|_| dice.trip(setup)).collect();
        StoryPlan { setup, trips, is_loss_final: dice.one_in(2) }
    }

    /// The same plan, in which every disaster is a [`Loss`].
    pub fn with_losses(seed: u64) -> StoryPlan {
        let mut plan = StoryPlan::of_seed(seed);
        let dice = Dice(Entropy::seeded(seed.rotate_left(32)));
        plan.setup.starts_above_zero = dice.one_in(2);
        for trip in &mut plan.trips {
            trip.outage.disaster = Disaster::Loss(dice.loss());
            for incident in &mut trip.incidents {
                if dice.one_in(8) {
                    *incident = Incident::KafkaIsRebuilt {
                        at: dice.trigger(),
                        keeps_cluster_id: dice.one_in(2),
                        tool_survives: dice.one_in(2),
                    };
                }
            }
        }
        plan
    }
}

struct Dice(Entropy);

impl Dice {
    fn below(&self, limit: u64) -> u64 {
        self.0.next_u64() % limit
    }

    fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(840)).unwrap() % choices.len()]
    }

    fn trip(&self, setup: Setup) -> Trip {
        let outage = Outage {
            disaster: self.pick(&[
                Disaster::EqualLogs,
                Disaster::UncopiedTail,
                Disaster::UncopiedTail,
                Disaster::RetriedWrite,
                Disaster::LostTail,
                Disaster::HangingTransaction,
                Disaster::Snapshot,
            ]),
            steps: self.below(8),
            creates_topic: self.one_in(6),
            deletes_on_kafka: self.one_in(8),
            deletes_on_standby: self.one_in(8),
            loses_node: setup.has_three_nodes && self.one_in(2),
        };
        let incidents = (0..self.pick(&[1, 1, 1, 2, 2, 3])).map(|_| self.incident()).collect();
        Trip { outage, incidents, shifts_offsets: self.one_in(6) }
    }

    fn loss(&self) -> Loss {
        let extent = self.pick(&[
            Extent::Everything { keeps_cluster_id: false },
            Extent::Everything { keeps_cluster_id: true },
            Extent::SinceSnapshot,
            Extent::DeletedTopic,
            Extent::Tails,
        ]);
        Loss {
            extent,
            recreates_topics: self.one_in(3),
            is_noticed: !self.one_in(4),
            fails_over: extent != Extent::Tails && self.one_in(2),
        }
    }

    fn incident(&self) -> Incident {
        let at = self.trigger();
        match self.below(20) {
            0..7 => Incident::KafkaIsLost { at, tool_survives: self.one_in(3) },
            7..9 => Incident::ToolIsKilled(at),
            9 => Incident::Cancelled(at),
            10..13 => Incident::KafkaLosesTail(at),
            13 => Incident::RetentionOnKafka(at),
            14 => Incident::BadNetwork,
            15 if self.one_in(2) => Incident::UntilCopied,
            15 => Incident::ToolIsKilled(Trigger::at(Moment::Before, ApiKey::SwapMirrorTopics)),
            _ => {
                let counts_only_directories = self.one_in(2);
                Incident::PowerCut(PowerCut {
                    renames: self.below(if counts_only_directories { 8 } else { 40 }),
                    counts_only_directories,
                    changes: self.below(5),
                    hits_all_nodes: self.one_in(2),
                    loses_kafka: self.one_in(2),
                })
            }
        }
    }

    fn trigger(&self) -> Trigger {
        let soon = Duration::from_millis(self.below(200) >> self.below(8));
        let moment = self.pick(&[Moment::Before, Moment::After]);
        match self.below(10) {
            0 | 1 => Trigger::AfterStart(Duration::from_millis(self.below(3_000))),
            2 => Trigger::AfterSeal(soon),
            3 | 4 => Trigger::AfterSwap(soon),
            5 => Trigger::at(moment, self.pick(&[ApiKey::OffsetCommit, ApiKey::SwapMirrorTopics])),
            _ => Trigger::Request(Kills::AfterPoints(self.below(76).try_into().unwrap())),
        }
    }
}
