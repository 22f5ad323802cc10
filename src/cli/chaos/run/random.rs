//! Generates steps from a seed, in rounds that each end with `undo --all`.
//!
//! Rounds are dealt like cards, so that even a short run meets every scenario. No scenario
//! destroys stored data or injects an error that clients do not retry: under all of them, a
//! correct cluster keeps every acknowledged record.

use anyhow::{Result, ensure};
use chaos_api::Status;
use clap::ValueEnum;
use net::Jitter;

use self::FaultKind::{Kill, Panic};
use super::plan::PlannedFault;

const HOLD_MS_MIN: u32 = 100;

/// Named after the commands that cause them.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    Kill,
    Panic,
    Pause,
    Crash,
    Stop,
    Restart,
    Freeze,
    Cut,
    Slow,
    Disk,
    Inject,
}

/// A round takes one variant of a scenario. A variant lists commands; `wait` lets half of the hold
/// pass, and `hold` all of it. `$A` and `$B` are different brokers, `$N` is any node, `$V` a
/// voter, `$M` a mirror and `$ACTOR` one of [`ACTORS`].
const SCENARIOS: &[&[&str]] = &[
    &["kill node/$A/partition/*; wait; kill node/controller/controller"],
    &["kill node/$A/$ACTOR", "kill node/*/$ACTOR"],
    &["kill node/*/mirror-fetcher/*", "kill node/$A/mirrors"],
    &["panic node/$A/$ACTOR; hold", "panic node/$V/controller; hold"],
    &["pause node/$A/$ACTOR; hold"],
    &["crash $N; hold", "crash controller; hold", "crash $A", "crash all"],
    // A replica that is far behind returns just when a leader is needed.
    &["crash $A; hold; crash $B; start $A; hold"],
    // A live broker has dropped out of the ISR, and must not be elected.
    &["pause node/$A/replica-fetcher/*; hold; wait; crash $B; hold"],
    &["stop $N; wait"],
    &["restart $N", "restart controller"],
    &["freeze $N; hold", "freeze controller; hold"],
    // Clients still reach a leader that is being replaced, and that must acknowledge nothing.
    &["cut $A all; hold", "cut $A all --reset; hold"],
    &["cut $A $B; hold", "cut $N all --one-way; hold", "cut $A $B --one-way; hold"],
    // Raft's calls still succeed, so the controller has to notice by itself.
    &["cut all controller --dial; hold", "cut all controller --dial --reset; hold"],
    &["cut $A clients; wait", "cut $A clients --reset; wait"],
    &["cut mirror:$M source; hold", "cut mirror:$M source --reset; hold"],
    &["slow $N all; wait", "slow $A clients; wait", "slow mirror:$M source; wait"],
    &["disk $A full; wait", "disk $A failing; wait", "disk $A slow --delay 20ms; wait"],
    // Producers repeat batches that are already in the log.
    &["inject Produce --lose-response --share 0.2; wait"],
    &[
        "inject Produce --error NOT_LEADER_OR_FOLLOWER --share 0.3; wait",
        "inject Produce --delay 300ms --share 0.3; wait",
        "inject Fetch --close --share 0.3; wait",
    ],
];

const ACTORS: [&str; 7] = [
    "partition/*",
    "replica-fetcher/*",
    "replicas",
    "coordinators",
    "lifecycle",
    "metadata-publisher",
    "edge",
];

pub struct Generator<'a> {
    random: Jitter,
    nodes: Vec<i32>,
    brokers: Vec<i32>,
    voters: Vec<i32>,
    mirrors: &'a [String],
    kinds: &'a [FaultKind],
    hold_ms: u32,
}

impl<'a> Generator<'a> {
    /// Without `kinds` it uses all but panics, which would hide real ones in the log.
    pub fn new(
        seed: u64,
        status: &'a Status,
        kinds: &'a [FaultKind],
        hold_ms: u32,
    ) -> Result<Generator<'a>> {
        ensure!(hold_ms >= HOLD_MS_MIN, "--hold must be at least {HOLD_MS_MIN}ms");
        let nodes = || status.nodes.iter();
        Ok(Generator {
            random: Jitter::new(seed),
            nodes: nodes().map(|node| node.id).collect(),
            brokers: nodes().filter(|node| node.address.is_some()).map(|node| node.id).collect(),
            voters: nodes().filter(|node| node.voter).map(|node| node.id).collect(),
            mirrors: &status.mirrors,
            kinds,
            hold_ms,
        })
    }

    /// A longer run begins with the steps of a shorter one.
    pub fn steps(mut self, duration_ms: u32) -> Result<Vec<PlannedFault>> {
        let mut steps = Vec::new();
        let mut deck = Vec::new();
        let mut now = self.hold_ms / 10;
        ensure!(now < duration_ms, "--duration is too short for a single fault");
        while now < duration_ms {
            if deck.is_empty() {
                deck = self.deck();
            }
            ensure!(!deck.is_empty(), "none of these faults applies to these nodes");
            let variants = deck.swap_remove(self.below(deck.len()));
            for command in self.round(&variants).split("; ").chain(["undo --all"]) {
                match command {
                    "hold" => now += self.around(self.hold_ms),
                    "wait" => now += self.around(self.hold_ms / 2),
                    _ if now < duration_ms => {
                        steps.push(PlannedFault::new(now, command.to_owned())?)
                    }
                    _ => {}
                }
            }
            now += self.around(self.hold_ms / 3);
        }
        steps.push(PlannedFault::new(duration_ms, "undo --all".to_owned())?);
        Ok(steps)
    }

    /// The variants of each scenario that are possible in this cluster.
    fn deck(&self) -> Vec<Vec<&'static str>> {
        let needs = [
            ("$A", !self.brokers.is_empty()),
            ("$B", self.brokers.len() > 1),
            ("$V", !self.voters.is_empty()),
            (" all", self.nodes.len() > 1),
            ("mirror", !self.mirrors.is_empty()),
        ];
        let possible = |text: &&str| {
            let words = text.split("; ").filter_map(|command| command.split(' ').next());
            let mut kinds = words.filter_map(|word| FaultKind::from_str(word, false).ok());
            kinds.all(|kind| self.allows(kind))
                && needs.iter().all(|(word, met)| *met || !text.contains(word))
        };
        SCENARIOS
            .iter()
            .map(|variants| variants.iter().copied().filter(possible).collect::<Vec<_>>())
            .filter(|variants| !variants.is_empty())
            .collect()
    }

    fn allows(&self, kind: FaultKind) -> bool {
        self.kinds.contains(&kind) || (self.kinds.is_empty() && kind != Panic)
    }

    fn round(&mut self, variants: &[&str]) -> String {
        let mut round = self.draw(&mut variants.to_vec());
        let mut brokers = self.brokers.clone();
        // Sometimes a second fault hits while the cluster deals with the first.
        if self.allows(Kill) && brokers.len() > 1 && self.below(3) == 0 {
            round = round.replacen("hold", "wait; kill node/$B/partition/*; wait", 1);
        }
        round
            .replace("$ACTOR", &self.draw(&mut ACTORS.to_vec()))
            .replace("$A", &self.draw(&mut brokers))
            .replace("$B", &self.draw(&mut brokers))
            .replace("$N", &self.draw(&mut self.nodes.clone()))
            .replace("$V", &self.draw(&mut self.voters.clone()))
            .replace("$M", &self.draw(&mut self.mirrors.to_vec()))
    }

    /// Removes one of the choices at random; empty if there is none.
    fn draw(&mut self, choices: &mut Vec<impl ToString>) -> String {
        match choices.len() {
            0 => String::new(),
            count => choices.swap_remove(self.below(count)).to_string(),
        }
    }

    /// Longer or shorter by up to a fifth.
    fn around(&mut self, millis: u32) -> u32 {
        millis / 10 * [8, 9, 10, 11, 12][self.below(5)]
    }

    fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.random.next_u64() >> 32).expect("32 bits are left") % limit
    }
}

#[cfg(test)]
mod tests {
    use chaos_api::{NodeInfo, NodeState};

    use super::*;

    fn minute(seed: u64, nodes: i32, kinds: &[FaultKind]) -> Vec<PlannedFault> {
        let node = |id| NodeInfo {
            id,
            state: NodeState::Running,
            address: Some(String::new()),
            voter: true,
            failure: None,
        };
        let status = Status {
            cluster_id: None,
            nodes: (1..=nodes).map(node).collect(),
            mirrors: if nodes > 1 { vec!["standby".to_owned()] } else { Vec::new() },
            faults: Vec::new(),
            rules: Vec::new(),
        };
        Generator::new(seed, &status, kinds, 2000).unwrap().steps(60_000).unwrap()
    }

    #[test]
    fn same_seed_gives_the_same_steps() {
        assert_eq!(minute(1, 3, &[]), minute(1, 3, &[]));
        assert_ne!(minute(1, 3, &[]), minute(2, 3, &[]));
    }

    #[test]
    fn every_minute_has_every_default_kind_of_fault() {
        for seed in 0..10 {
            let steps = minute(seed, 3, &[]);
            assert!(steps.is_sorted_by_key(|step| step.at_ms));
            for kind in FaultKind::value_variants() {
                let name = format!("{kind:?}").to_lowercase();
                let occurs = steps.iter().any(|step| step.text.starts_with(&name));
                assert_eq!(occurs, *kind != Panic, "{name}, seed {seed}");
            }
        }
    }

    #[test]
    fn a_single_node_is_cut_only_from_its_clients() {
        for PlannedFault { text, .. } in minute(1, 1, &[FaultKind::Cut]) {
            assert!(text.starts_with("cut 1 clients") || text == "undo --all", "{text}");
        }
    }
}
