//! Makes a history from a seed. Each seed turns on only some of the ingredients, so that rare
//! combinations get long runs ("swarm testing"). No ingredient replays a known fault, but the
//! ingredients and their weights were chosen with those faults in mind.

mod applications;
mod choices;
mod faults;
mod operator;

use std::collections::VecDeque;

use actors::runtime::entropy::Entropy;

use self::choices::{Choices, Phrase};
use super::names::{Cluster, Feature, Partition};
use super::observation::Observation;
use super::runner::Script;
use super::steps::{HistoryStep, Setup};

/// A phrase, the percentage of the seeds that turn it on, and its weight in those.
type Ingredient = (Phrase, u64, u64);

const APPLICATIONS: &[Ingredient] = &[
    (applications::write, 100, 4),
    (applications::consume, 65, 8),
    (applications::change_table, 45, 14),
    (applications::transact, 20, 3),
    (applications::purge, 25, 3),
    (applications::use_other_cluster, 30, 5),
    (applications::stay_in_group, 20, 3),
    (applications::run_trial, 15, 6),
];

const OTHERS: &[Ingredient] = &[
    (operator::check, 100, 3),
    (operator::fail_over, 55, 5),
    (operator::drain, 30, 4),
    (operator::fail_back, 50, 8),
    (operator::start_again, 30, 5),
    (operator::pause_or_resume, 25, 5),
    (operator::inspect, 25, 3),
    (operator::use_rare_command, 15, 3),
    (operator::migrate_in_stages, 25, 6),
    (operator::exclude, 15, 4),
    (operator::configure_mirror, 10, 3),
    (operator::change_topic_setting, 20, 4),
    (operator::change_groups, 15, 4),
    (operator::create_or_delete_topic, 20, 5),
    (operator::change_acls, 100, 10),
    (faults::break_link, 55, 8),
    (faults::hinder_mirror, 30, 6),
    (faults::delay_response, 15, 4),
    (faults::slow_down, 12, 6),
    (faults::lose_data, 30, 5),
    (faults::move_clocks, 20, 3),
    (faults::restart, 40, 4),
    (faults::break_node, 100, 10),
];

/// The chance of each feature, in percent. Large clusters cost several times as much.
const FEATURES: [(Feature, u64); 11] = [
    (Feature::Standby, 45),
    (Feature::Kafka, 25),
    (Feature::Chain, 10),
    (Feature::LargeSource, 10),
    (Feature::LargeDestination, 12),
    (Feature::LazyCleaners, 60),
    (Feature::OldTimestamps, 30),
    (Feature::Logins, 25),
    (Feature::NoWaiver, 8),
    (Feature::SourceAuthorizer, 85),
    (Feature::DestinationAuthorizer, 85),
];

pub struct Generator {
    random: Entropy,
    prelude: Vec<HistoryStep>,
    setup: Setup,
    phrases: Vec<(Phrase, u64)>,
    activities: Vec<(Phrase, u64)>,
    planned: VecDeque<HistoryStep>,
    /// The phrases that are left, counting the opening and `calm`.
    remaining: u64,
    has_opened: bool,
    /// Where the applications of each partition belonged before the last phrase.
    homes: Vec<Cluster>,
}

impl Generator {
    pub fn new(seed: u64) -> Generator {
        let random = Entropy::seeded(seed ^ 0x11fe);
        let is_on = |percent: u64| random.next_u64() % 100 < percent;
        let mut features: Vec<_> =
            FEATURES.iter().filter(|(_, percent)| is_on(*percent)).map(|(one, _)| *one).collect();
        let chosen = features.clone();
        features.retain(|feature| needs(*feature).is_none_or(|other| chosen.contains(&other)));
        if features.contains(&Feature::Standby) && !features.contains(&Feature::Kafka) {
            features.push(Feature::Kafka);
        }

        let mut prelude = vec![HistoryStep::Seed(seed)];
        prelude.extend(features.into_iter().map(HistoryStep::With));
        let turn_on = |ingredients: &[Ingredient]| -> Vec<_> {
            let chosen = ingredients.iter().filter(|(_, percent, _)| is_on(*percent));
            chosen.map(|(phrase, _, weight)| (*phrase, *weight)).collect()
        };
        let activities = turn_on(APPLICATIONS);
        Generator {
            setup: Setup::of(&prelude),
            prelude,
            phrases: [&activities[..], &turn_on(OTHERS)].concat(),
            activities,
            planned: VecDeque::new(),
            remaining: 8 + random.next_u64() % 12,
            has_opened: false,
            homes: vec![Cluster::A; Partition::ALL.len()],
            random,
        }
    }

    fn plan(&mut self, view: &Observation) -> Vec<HistoryStep> {
        let Generator { random, setup, phrases, activities, .. } = self;
        let choices = Choices { random, setup, view, phrases, activities };
        let homes: Vec<_> =
            Partition::ALL.iter().map(|partition| choices.home(*partition)).collect();
        if std::mem::replace(&mut self.homes, homes) != self.homes && !choices.one_in(4) {
            // The applications follow their topics, and an outage often ends soon after.
            let mut steps = choices.activity();
            steps.extend((!choices.one_in(3)).then_some(HistoryStep::Reconnect));
            return steps;
        }

        self.remaining -= 1;
        if !std::mem::replace(&mut self.has_opened, true) {
            let mut steps = faults::choose_source(&choices);
            steps.extend(applications::begin(&choices));
            steps.extend(operator::create_mirror(&choices, Cluster::B));
            if choices.setup.has(Feature::Chain) {
                steps.extend(operator::create_mirror(&choices, Cluster::C));
            }
            steps
        } else if self.remaining == 0 {
            vec![HistoryStep::Calm]
        } else {
            // In some seeds, the syncs get their turn between most phrases.
            let is_pause = choices.below(3) < choices.setup.seed % 3;
            let mut steps = choices.phrase();
            if is_pause && !steps.is_empty() {
                steps.push(HistoryStep::Wait(choices.below(2_000)));
            }
            steps
        }
    }
}

/// The feature without which this one has no effect.
fn needs(feature: Feature) -> Option<Feature> {
    match feature {
        Feature::LazyCleaners => Some(Feature::LargeSource),
        Feature::NoWaiver | Feature::SourceAuthorizer | Feature::DestinationAuthorizer => {
            Some(Feature::Logins)
        }
        _ => None,
    }
}

impl Script for Generator {
    fn prelude(&mut self) -> Vec<HistoryStep> {
        self.prelude.clone()
    }

    fn next_step(&mut self, view: &Observation) -> Option<HistoryStep> {
        while self.planned.is_empty() && self.remaining > 0 {
            let steps = self.plan(view);
            self.planned.extend(steps);
        }
        self.planned.pop_front()
    }
}
