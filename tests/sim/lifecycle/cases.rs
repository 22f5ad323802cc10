//! Reads files with lists of steps. Each list begins with a line `[title]`.

use super::steps::{self, HistoryStep};

pub struct Case {
    pub title: String,
    pub steps: Vec<HistoryStep>,
}

/// Reads a file of `tests/sim/lifecycle/`. A change to it needs no new build.
pub fn read(name: &str) -> Vec<Case> {
    let path = format!("{}/tests/sim/lifecycle/{name}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let case = |text: &str| {
        let (title, steps) = text.split_once("]\n").expect("a title ends with `]`");
        Case { title: title.to_owned(), steps: steps::parse(steps) }
    };
    text.split("\n[").skip(1).map(case).collect()
}
