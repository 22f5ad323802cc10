//! The files with the output of the application's instances, and what is worth quoting from them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use crate::ids;
use crate::plan::TestPlan;
use crate::process::{last_lines, quoted};

/// Begins our own lines in an instance's output.
const MARK: &str = "--- heliograph:";

/// How much of a file is searched for a quotation, and for its last lines.
const SEARCHED_BYTES: u64 = 64 << 20;
const TAIL_BYTES: u64 = 64 << 10;

/// How many lines about a record are quoted.
const QUOTED_LINES_MAX: usize = 3;

const ERROR_WORDS: [&str; 6] = ["error", "exception", "fatal", "panic", "fail", "cannot"];

#[derive(Debug)]
pub struct Logs {
    /// The file of each instance that the plan can have, in their order.
    paths: Vec<PathBuf>,
    /// For each instance of this run, how long its file was at some times of this round. The
    /// round's beginning has the time 0.
    lengths: BTreeMap<usize, Vec<(f64, u64)>>,
    /// For each instance, where the output of its latest process begins.
    starts: BTreeMap<usize, u64>,
}

impl Logs {
    pub fn new(plan: &TestPlan, directory: &Path) -> Logs {
        Logs {
            paths: file_names(plan).map(|name| directory.join(name)).collect(),
            lengths: BTreeMap::new(),
            starts: BTreeMap::new(),
        }
    }

    /// Opens an instance's file for appending. The first call removes an earlier run's output.
    fn open(&mut self, instance: usize) -> io::Result<File> {
        let file = OpenOptions::new().create(true).append(true).open(&self.paths[instance - 1])?;
        if let Entry::Vacant(entry) = self.lengths.entry(instance) {
            entry.insert(vec![(0.0, 0)]);
            file.set_len(0)?;
        }
        Ok(file)
    }

    /// Opens an instance's file for a new process.
    pub fn begin_process(&mut self, instance: usize) -> io::Result<File> {
        let file = self.open(instance)?;
        self.starts.insert(instance, length(&self.paths[instance - 1]));
        Ok(file)
    }

    /// Adds a line of our own, so that the reader finds the place.
    pub fn append_note(&mut self, instance: usize, text: &str) {
        self.open(instance).and_then(|mut file| writeln!(file, "{MARK} {text}")).ok();
    }

    pub fn begin_round(&mut self) {
        for (instance, lengths) in &mut self.lengths {
            *lengths = vec![(0.0, length(&self.paths[instance - 1]))];
        }
    }

    /// Notes how long the files are, so that their lines can be found by time.
    pub fn measure(&mut self, time_ms: f64) {
        for (instance, lengths) in &mut self.lengths {
            let length = length(&self.paths[instance - 1]);
            if lengths.last().is_some_and(|(_, known)| *known != length) {
                lengths.push((time_ms, length));
            }
        }
    }

    /// What the instances have printed about a record in this round, or else their first error
    /// since the fault.
    pub fn about(&self, id: &str, fault_ms: f64) -> Vec<String> {
        let logs = |since_ms: f64| {
            self.lengths.iter().map(move |(instance, lengths)| {
                let before = lengths.iter().rfind(|(time_ms, _)| *time_ms <= since_ms);
                self.lines(*instance, before.map_or(0, |(_, length)| *length))
            })
        };
        let mut found: Vec<_> = logs(0.0)
            .flatten()
            .filter(|line| ids::is_in(id, line))
            .take(QUOTED_LINES_MAX)
            .collect();
        if found.is_empty() {
            // Nothing shows which instance has printed its error first.
            let errors = logs(fault_ms).filter_map(|mut log| log.find(|line| is_error(line)));
            found.extend(errors.take(QUOTED_LINES_MAX));
        }
        found.dedup();
        found.iter().map(|line| quoted(line)).collect()
    }

    pub fn last_lines(&self, instance: usize) -> Vec<String> {
        self.last_lines_from(instance, 0)
    }

    /// Leaves out what the instance had printed before its latest start.
    pub fn last_lines_of_process(&self, instance: usize) -> Vec<String> {
        self.last_lines_from(instance, self.starts.get(&instance).copied().unwrap_or(0))
    }

    fn last_lines_from(&self, instance: usize, start: u64) -> Vec<String> {
        let start = length(&self.paths[instance - 1]).saturating_sub(TAIL_BYTES).max(start);
        last_lines(self.lines(instance, start).collect::<Vec<_>>().join("\n").as_bytes())
    }

    fn lines(&self, instance: usize, start: u64) -> impl Iterator<Item = String> {
        let file = File::open(&self.paths[instance - 1]);
        let file = file.and_then(|mut file| file.seek(SeekFrom::Start(start)).map(|_| file));
        let lines = file
            .into_iter()
            .flat_map(|file| BufReader::new(file.take(SEARCHED_BYTES)).split(b'\n'));
        let lines =
            lines.map_while(Result::ok).map(|line| String::from_utf8_lossy(&line).into_owned());
        lines.filter(|line| !line.starts_with(MARK))
    }
}

/// Each service can have one more instance, which a scenario starts.
pub fn file_names(plan: &TestPlan) -> impl Iterator<Item = String> {
    let count = (usize::from(plan.instances) + 1) * plan.services.len().max(1);
    (1..=count).map(|instance| plan.log_name(instance))
}

fn length(path: &Path) -> u64 {
    std::fs::metadata(path).map_or(0, |file| file.len())
}

/// Indented lines are the frames of stack traces, or lists of settings. A line that ends with a
/// colon only announces the error.
fn is_error(line: &str) -> bool {
    let lowercase = line.to_lowercase();
    let is_routine = line.contains("INFO") || line.contains("DEBUG");
    ERROR_WORDS.iter().any(|word| lowercase.contains(word))
        && !(is_routine || line.starts_with(char::is_whitespace) || line.ends_with(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotation_has_the_lines_with_the_id_or_else_the_first_error_since_the_fault() {
        let directory = tempfile::tempdir().unwrap();
        let mut logs =
            Logs::new(&TestPlan { instances: 1, ..TestPlan::default() }, directory.path());
        writeln!(logs.open(1).unwrap(), "ERROR in an earlier round").unwrap();
        logs.begin_round();
        writeln!(logs.open(1).unwrap(), "ERROR before the fault").unwrap();
        logs.measure(1.0);
        let trace = "Exception in thread 1:\n  raise error\nValueError: no id\nERROR closing\n}";
        writeln!(logs.open(1).unwrap(), "INFO fail.fast=true\n{trace}").unwrap();
        writeln!(logs.open(2).unwrap(), "skipping 4711").unwrap();
        logs.measure(3.0);
        assert_eq!(logs.about("4711", 2.0), ["| skipping 4711"]);
        assert_eq!(logs.about("4712", 2.0), ["| ValueError: no id"]);
        writeln!(logs.open(2).unwrap(), "fatal: fenced").unwrap();
        assert_eq!(logs.about("4712", 2.0), ["| ValueError: no id", "| fatal: fenced"]);
    }

    #[test]
    fn process_is_not_quoted_with_the_lines_of_its_predecessor() {
        let directory = tempfile::tempdir().unwrap();
        let mut logs =
            Logs::new(&TestPlan { instances: 1, ..TestPlan::default() }, directory.path());
        writeln!(logs.begin_process(1).unwrap(), "first").unwrap();
        writeln!(logs.begin_process(1).unwrap(), "second").unwrap();
        assert_eq!(logs.last_lines_of_process(1), ["| second"]);
        assert_eq!(logs.last_lines(1), ["| first", "| second"]);
    }
}
