//! Collects what histories have reached, in order to show what they have not: steps, and the
//! states, effects and problem codes of the mirror.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use mirror::MirroringState;
use regex::Regex;
use tracing::field::{Field, Visit};
use tracing::{Level, Subscriber};
use tracing_subscriber::Registry;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer};

use super::ledger::Event;
use super::observation::{Outcome, codes_in};
use super::steps::HistoryStep;

const EFFECTS: &str = include_str!("../../../src/broker/mirror/machine/effects.rs");
const PROBLEMS: &str = include_str!("../../../src/broker/mirror/problem/sentences.txt");

/// The module that logs each effect of a mirror partition's state machine.
const EFFECT_TARGET: &str = "actors::partition::mirror::effects";

/// The partition's engine turns these into appends before they could be logged.
const UNLOGGED_EFFECTS: [&str; 2] = ["AppendAborts", "AppendReset"];

#[derive(Default)]
pub struct Coverage {
    steps: BTreeSet<String>,
    states: BTreeSet<String>,
    effects: BTreeSet<String>,
    codes: BTreeSet<String>,
}

impl Coverage {
    pub fn add_event(&mut self, event: &Event<'_>) {
        match event.outcome {
            Outcome::Refused(_) => return,
            Outcome::Ran(result) => self.codes.extend(codes_in(&result.json)),
            Outcome::Checked(reports) => {
                self.codes.extend(reports.values().flat_map(|report| report.codes.clone()));
            }
            _ => {}
        }
        self.steps.extend(event.step.to_string().split(' ').next().map(str::to_owned));
    }

    pub fn add_effects(&mut self, listener: &EffectListener) {
        for effect in listener.0.lock().unwrap().iter() {
            let mut words = effect.split(|letter: char| !letter.is_alphanumeric());
            self.effects.extend(words.next().map(str::to_owned));
            let states = words.filter(|_| effect.starts_with("Announce"));
            self.states.extend(states.map(str::to_owned));
        }
    }

    pub fn has_code(&self, code: &str) -> bool {
        self.codes.contains(code)
    }

    pub fn merge(&mut self, mut other: Coverage) {
        self.steps.append(&mut other.steps);
        self.states.append(&mut other.states);
        self.effects.append(&mut other.effects);
        self.codes.append(&mut other.codes);
    }

    /// A paragraph for each of the four lists, with the names that were not reached.
    pub fn gaps(&self) -> String {
        let find = |pattern: &str, text: &str| -> Vec<String> {
            let pattern = Regex::new(pattern).unwrap();
            pattern.captures_iter(text).map(|found| found[1].to_owned()).collect()
        };
        let words = HistoryStep::WORDS
            .iter()
            .filter(|word| !["seed", "with", "meanwhile", "calm"].contains(word));
        let mut effects = find(r"(?m)^    ([A-Z]\w+)", EFFECTS);
        effects.retain(|effect| !UNLOGGED_EFFECTS.contains(&effect.as_str()));
        let lists = [
            ("steps", words.map(ToString::to_string).collect(), &self.steps),
            ("states", MirroringState::ALL.map(|state| format!("{state:?}")).into(), &self.states),
            ("effects", effects, &self.effects),
            ("problem codes", find(r"(?m)^([a-z0-9-]+)$", PROBLEMS), &self.codes),
        ];
        let paragraph = |(title, all, reached): (&str, Vec<String>, &BTreeSet<String>)| {
            assert!(!all.is_empty(), "the list of {title} is no longer found");
            let missed: Vec<_> =
                all.iter().filter(|name| !reached.contains(*name)).cloned().collect();
            format!(
                "Not reached: {} of {} {title}. {}\n",
                missed.len(),
                all.len(),
                missed.join(" ")
            )
        };
        lists.map(paragraph).concat()
    }
}

/// Keeps the effects that the brokers log.
#[derive(Clone, Default)]
pub struct EffectListener(Arc<Mutex<BTreeSet<String>>>);

impl EffectListener {
    pub fn layer(&self) -> impl Layer<Registry> + Send + Sync + use<> {
        self.clone().with_filter(Targets::new().with_target(EFFECT_TARGET, Level::TRACE))
    }
}

impl<S: Subscriber> Layer<S> for EffectListener {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        event.record(&mut self.clone());
    }
}

impl Visit for EffectListener {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "effect" {
            self.0.lock().unwrap().insert(format!("{value:?}"));
        }
    }
}
