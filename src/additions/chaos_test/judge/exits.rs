//! The exits of the application that the test has not asked for. None is a finding, because an
//! exit is a correct response to many faults. But the test restarts the application at once, and
//! its user may not.

use client::text::plural;

use crate::history::time_of_day;

#[derive(Debug)]
pub struct OwnExit {
    /// The scenario that was running, or else the one before.
    pub scenario: String,
    pub time_ms: f64,
    /// As the subject of a sentence.
    pub instance: String,
    pub status: String,
    pub last_lines: Vec<String>,
}

impl OwnExit {
    /// A sentence, and then its last lines.
    pub fn describe(&self) -> Vec<String> {
        let OwnExit { scenario, instance, status, .. } = self;
        let time = time_of_day(self.time_ms);
        self.quoted_after(&format!("{time} {instance} exited by itself in {scenario} ({status})"))
    }

    fn quoted_after(&self, sentence: &str) -> Vec<String> {
        if self.last_lines.is_empty() {
            return vec![format!("{sentence}, and had printed nothing.")];
        }
        let quotation = self.last_lines.iter().map(|line| format!("  {line}"));
        [format!("{sentence}:")].into_iter().chain(quotation).collect()
    }

    /// Whether their lines differ only in digits, such as those of times and ids.
    fn resembles(&self, other: &OwnExit) -> bool {
        let words = |exit: &OwnExit| exit.last_lines.concat().replace(char::is_numeric, "");
        self.instance == other.instance
            && self.status == other.status
            && words(self) == words(other)
    }
}

/// Describes the exits that resemble each other only once.
pub fn overview(exits: &[OwnExit]) -> Vec<String> {
    let mut groups: Vec<Vec<&OwnExit>> = Vec::new();
    for exit in exits {
        match groups.iter_mut().find(|group| group[0].resembles(exit)) {
            Some(group) => group.push(exit),
            None => groups.push(vec![exit]),
        }
    }
    let describe = |group: &Vec<&OwnExit>| {
        let OwnExit { instance, status, .. } = group[0];
        group[0].quoted_after(&format!("{instance} {} ({status})", clause(group.iter().copied())))
    };
    groups.iter().flat_map(describe).collect()
}

/// Such as "exited by itself 3 times, in write-fails, outage".
pub fn clause<'a>(exits: impl ExactSizeIterator<Item = &'a OwnExit>) -> String {
    let times = plural(exits.len(), "time");
    let mut scenarios: Vec<&str> = Vec::new();
    for exit in exits {
        if !scenarios.contains(&exit.scenario.as_str()) {
            scenarios.push(&exit.scenario);
        }
    }
    format!("exited by itself {times}, in {}", scenarios.join(", "))
}
