//! Decides which stories to print while a run goes on. Each bug gets one story, as soon as it is
//! known. A result that comes later can refute that story, which then gets a correction.

use std::collections::BTreeSet;

use wording::text::printable;

use super::{details, wrapped};
use crate::judge::findings::TestFinding;
use crate::judge::outcome::{ScenarioOutcome, ScenarioResult, Violation};

/// A violation, and the scenario that has found it.
#[derive(Clone, Copy)]
pub(super) struct Failure<'a> {
    /// The scenario's place in the run. A random mix repeats names.
    pub index: usize,
    pub result: &'a ScenarioResult,
    pub violation: &'a Violation,
}

/// The failures that have one cause. Without a cause, they have one scenario and one finding.
pub(super) struct Bug<'a> {
    pub first: Failure<'a>,
    pub repeats: Vec<Failure<'a>>,
}

/// The stories that stand on the screen, as they were printed or last corrected.
#[derive(Debug, Default)]
pub(super) struct PrintedStories {
    stories: Vec<PrintedStory>,
}

#[derive(Debug, PartialEq, Eq)]
struct PrintedStory {
    index: usize,
    finding: TestFinding,
    ending: String,
    cause: Option<&'static str>,
}

pub(super) fn failures(outcome: &ScenarioOutcome) -> impl Iterator<Item = Failure<'_>> {
    outcome.scenarios.iter().enumerate().flat_map(|(index, result)| {
        result.failures.iter().map(move |violation| Failure { index, result, violation })
    })
}

/// In the order in which they were found, but those that are accepted last.
pub(super) fn bugs(outcome: &ScenarioOutcome) -> Vec<Bug<'_>> {
    let mut bugs: Vec<Bug<'_>> = Vec::new();
    for failure in failures(outcome) {
        match bugs.iter_mut().find(|bug| bug.first.is_same_bug(failure)) {
            Some(bug) => bug.repeats.push(failure),
            None => bugs.push(Bug { first: failure, repeats: Vec::new() }),
        }
    }
    bugs.sort_by_key(Bug::is_accepted);
    bugs
}

impl<'a> Failure<'a> {
    pub fn scenario(self) -> &'a str {
        &self.result.scenario.name
    }

    fn cause(self) -> Option<&'static str> {
        self.violation.cause.as_ref().map(|cause| cause.name)
    }

    fn is_same_bug(self, other: Failure<'_>) -> bool {
        let is_same_finding = self.scenario() == other.scenario()
            && self.violation.finding.kind == other.violation.finding.kind;
        self.violation.is_accepted == other.violation.is_accepted
            && self.cause() == other.cause()
            && (self.cause().is_some() || is_same_finding)
    }

    fn as_printed(self) -> PrintedStory {
        PrintedStory {
            index: self.index,
            finding: self.violation.finding.clone(),
            ending: self.violation.story.ending.clone(),
            cause: self.cause(),
        }
    }

    pub fn story(self) -> String {
        let lines = details(self.result, self.violation);
        // A command that is wrapped cannot be copied.
        let repeat = printable(&self.result.scenario.repeat);
        format!("{}Repeat: {repeat}\n", wrapped(&lines.join("\n")))
    }
}

impl Bug<'_> {
    pub fn is_accepted(&self) -> bool {
        self.first.violation.is_accepted
    }

    /// The sentences that name the other scenarios that have found it.
    pub fn also_found(&self) -> Vec<String> {
        let mut named = BTreeSet::from([self.first.scenario()]);
        let others = self.repeats.iter().filter(|failure| named.insert(failure.scenario()));
        let (sure, likely): (Vec<&Failure<'_>>, Vec<_>) =
            others.partition(|failure| failure.violation.is_awaited);
        let groups =
            [("Also found by", sure), ("Also found, without a wait for late results, by", likely)];
        let groups = groups.into_iter().filter(|(_, failures)| !failures.is_empty());
        groups
            .map(|(words, failures)| {
                let names: Vec<_> = failures.iter().map(|failure| failure.scenario()).collect();
                format!("{words} {}.", names.join(", "))
            })
            .collect()
    }
}

impl PrintedStories {
    /// The corrections and the stories of failures that are due, each as a paragraph.
    pub fn update(&mut self, outcome: &ScenarioOutcome) -> Vec<String> {
        let mut paragraphs = Vec::new();
        for printed in std::mem::take(&mut self.stories) {
            let current = failures(outcome).find(|failure| {
                failure.index == printed.index && failure.violation.finding == printed.finding
            });
            let current = current.map(Failure::as_printed);
            let scenario = &outcome.scenarios[printed.index].scenario.name;
            paragraphs.extend(correction(scenario, &printed, current.as_ref()));
            self.stories.extend(current);
        }
        for bug in bugs(outcome).iter().filter(|bug| !bug.is_accepted()) {
            let story = bug.first.as_printed();
            if !self.stories.contains(&story) {
                paragraphs.push(bug.first.story());
                self.stories.push(story);
            }
        }
        paragraphs
    }
}

fn correction(
    scenario: &str,
    printed: &PrintedStory,
    current: Option<&PrintedStory>,
) -> Option<String> {
    let news = match current {
        Some(current) if current == printed => return None,
        Some(current) if current.cause == printed.cause => current.ending.clone(),
        Some(current) => format!("{} Disregard the cause and the cure.", current.ending),
        None => "Results came after all, so that failure is withdrawn.".to_owned(),
    };
    Some(wrapped(&format!("Correction to the story of {scenario}: {news}")))
}
