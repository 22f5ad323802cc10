//! What goes wrong, and how real sources behave.

use super::choices::{Choices, Phrase};
use super::{applications, operator};
use crate::lifecycle::names::Cluster::{A, B};
use crate::lifecycle::names::{Api, Feature};
use crate::lifecycle::quirks::Quirk;
use crate::lifecycle::steps::HistoryStep::{
    self, Age, Behave, Cut, Delay, Elect, Kill, LoseTail, Mend, Nemesis, PowerCut, Reassign,
    Rebuild, Reconnect, ReplaceDisk, Restart, Revert, Skew, SlowLink, Snapshot, StopNode, Wait,
};

const ACTORS: [&str; 5] = [
    "node/*/mirror-fetcher/*",
    "node/*/mirror-coordinator/*",
    "node/*/mirror/*",
    "node/*/partition/table-0",
    "controller",
];

/// A mirror loses its link while the applications and the operators go on.
pub fn break_link(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let mut steps = vec![Cut(choices.destination())];
    steps.extend(choices.activity());
    steps.extend(choices.maybe(2, || choices.phrase()));
    if !choices.one_in(6) {
        // Applications go on while the mirror is catching up.
        steps.extend([Reconnect, Wait(choices.below(4_000))]);
        steps.extend(choices.maybe(2, || choices.activity()));
    }
    steps
}

/// Lets A be another product from the start.
pub fn choose_source(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let is_possible = |quirk: &Quirk| {
        !quirk.is_obstacle()
            && (*quirk != Quirk::LimitsLogins || choices.setup.has(Feature::Logins))
    };
    let quirks: Vec<_> = Quirk::ALL.iter().copied().filter(is_possible).collect();
    let is_other = choices.setup.has(Feature::Kafka) && !choices.one_in(4);
    is_other.then(|| Behave(choices.pick(&quirks))).into_iter().collect()
}

/// A withholds something for a while, and the operator often reacts to that.
pub fn hinder_mirror(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let obstacles: Vec<_> =
        Quirk::ALL.iter().copied().filter(|quirk| quirk.is_obstacle()).collect();
    let reactions: [Phrase; 5] = [
        operator::stop,
        operator::stop,
        operator::drain,
        operator::inspect,
        operator::start_again,
    ];
    let reaction =
        if choices.one_in(4) { choices.phrase() } else { choices.pick(&reactions)(choices) };
    [vec![Behave(choices.pick(&obstacles))], choices.activity(), reaction, vec![Mend]].concat()
}

pub fn delay_response(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let delay = Delay(choices.destination(), choices.pick(Api::ALL), 200 + choices.below(1_300));
    vec![delay, Wait(choices.below(1_200))]
}

/// The messages within B are late, while its operator and its applications go on.
pub fn slow_down(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let node = || if choices.setup.is_large(B) { choices.pick(&[1, 2, 3]) } else { 1 };
    let fault = SlowLink(B, node(), node(), choices.pick(&[30, 100, 300]));
    let mut steps = [choices.activity(), vec![fault, Wait(choices.below(1_500))]].concat();
    steps.extend(if choices.one_in(2) { operator::stop(choices) } else { choices.phrase() });
    steps.extend(
        [applications::use_other_cluster(choices), choices.activity(), vec![Mend]].concat(),
    );
    steps
}

/// A cluster loses what was written during this phrase and perhaps earlier ones, or everything.
pub fn lose_data(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let mut steps = Vec::new();
    if !choices.one_in(4) {
        steps.push(Snapshot(A));
    }
    steps.extend(choices.activity());
    steps.extend(choices.maybe(2, || choices.phrase()));
    steps.push(Wait(choices.pick(&[0, 100, 1_500])));
    let is_unseen = choices.one_in(2);
    steps.extend(is_unseen.then_some(Cut(B)));
    let cut = PowerCut(choices.cluster());
    steps.push(choices.pick(&[Revert(A), Revert(A), LoseTail(A), LoseTail(A), Rebuild(A), cut]));
    steps.push(Snapshot(A));
    if is_unseen {
        steps.extend(choices.activity());
        steps.push(Reconnect);
    }
    steps
}

pub fn move_clocks(choices: &Choices<'_>) -> Vec<HistoryStep> {
    if choices.one_in(3) {
        return vec![Skew(A, choices.pick(&[-60, 60]))];
    }
    vec![Age(choices.pick(&[6, 6, 90, 25 * 60, 8 * 24 * 60])), Wait(choices.below(2_500))]
}

pub fn restart(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let cluster = choices.cluster();
    vec![match choices.below(3) {
        0 => Kill(choices.destination(), choices.pick(&ACTORS).to_owned()),
        1 => Elect(cluster, choices.partition()),
        _ => Restart(cluster),
    }]
}

/// A fault inside a cluster of three nodes.
pub fn break_node(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let large = [(A, Feature::LargeSource), (B, Feature::LargeDestination)];
    let (cluster, feature) = choices.pick(&large);
    if !choices.setup.has(feature) {
        return Vec::new();
    }
    let fault = match choices.below(7) {
        0 | 1 => return vec![Elect(cluster, choices.partition())],
        2 => return vec![Reassign(cluster)],
        3 => return vec![Nemesis(cluster)],
        4 => {
            return vec![
                choices.pick(&[Nemesis(cluster), ReplaceDisk(cluster, choices.pick(&[1, 2, 3]))]),
            ];
        }
        _ => StopNode(cluster, choices.pick(&[1, 2, 3])),
    };
    [vec![fault], choices.phrase(), choices.activity(), vec![Mend]].concat()
}
