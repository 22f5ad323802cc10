//! Lets a pure function that uses patterns run where it must not take long. It runs with a limit
//! on their work. If that is too low, it runs elsewhere until the memo has all the results, and
//! then once more in its place.

use std::cell::RefCell;
use std::collections::BTreeMap;

use regex_automata::meta::Regex;

use super::{Error, PatternSet};

/// The results of earlier runs. It holds no compiled patterns, which may be large.
#[derive(Debug, Default)]
pub struct Memo {
    /// A number for each valid set.
    sets: BTreeMap<Vec<String>, Result<usize, Error>>,
    matches: BTreeMap<(usize, String), bool>,
}

struct Run {
    memo: Memo,
    /// `None` once it has refused something.
    admit: Option<Box<dyn FnMut(usize) -> bool>>,
}

thread_local! {
    static CURRENT: RefCell<Option<Run>> = const { RefCell::new(None) };
}

/// Ends the current run, also after a panic.
struct RunGuard;

impl Memo {
    /// Runs `work`, which must not keep any [`PatternSet`]. `admit` gets the cost of each step
    /// whose result is unknown: `usize::MAX` for a compilation, and for a match the compiled size
    /// times the name's length. `None` if the result needs another run.
    pub fn run<T>(
        &mut self,
        admit: impl FnMut(usize) -> bool + 'static,
        work: impl FnOnce() -> T,
    ) -> Option<T> {
        let _guard = RunGuard;
        CURRENT.set(Some(Run { memo: std::mem::take(self), admit: Some(Box::new(admit)) }));
        let result = work();
        let Run { memo, admit } = CURRENT.take()?;
        *self = memo;
        admit.map(|_| result)
    }
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}

impl Run {
    fn admits(&mut self, cost: usize) -> bool {
        self.admit.take_if(|admit| !admit(cost));
        self.admit.is_some()
    }

    fn compile(&mut self, patterns: &[&str]) -> Option<Result<Regex, Error>> {
        let cached = super::Cache::lock().get(patterns).map(Ok);
        cached.or_else(|| self.admits(usize::MAX).then(|| super::compile_once(patterns)))
    }
}

/// A set within a run. It is compiled only if a result is missing.
#[derive(Clone, Debug)]
pub(super) struct MemoSet {
    number: usize,
    patterns: Vec<String>,
    regex: std::sync::OnceLock<Regex>,
}

/// Checks patterns for the current run; `None` if there is none.
pub(super) fn check(patterns: &[&str]) -> Option<Result<PatternSet, Error>> {
    CURRENT.with_borrow_mut(|run| {
        let run = run.as_mut()?;
        let owned = Vec::from_iter(patterns.iter().map(|it| (*it).to_owned()));
        if !run.memo.sets.contains_key(&owned) {
            let Some(compiled) = run.compile(patterns) else {
                // Nobody sees this error, but it ends the work early.
                return Some(Err(Error::TooComplex { reason: String::new() }));
            };
            let number = run.memo.sets.len();
            run.memo.sets.insert(owned.clone(), compiled.map(|_| number));
        }
        let checked = run.memo.sets[&owned].clone();
        Some(checked.map(|number| {
            let set = MemoSet { number, patterns: owned, regex: Default::default() };
            PatternSet(super::Form::Memo(Box::new(set)))
        }))
    })
}

impl MemoSet {
    pub(super) fn matches(&self, name: &str) -> bool {
        CURRENT.with_borrow_mut(|run| {
            let run = run.as_mut().expect("a set does not outlive its run");
            self.try_match(run, name).unwrap_or(false)
        })
    }

    fn try_match(&self, run: &mut Run, name: &str) -> Option<bool> {
        run.admit.as_ref()?;
        let key = (self.number, name.to_owned());
        if let Some(known) = run.memo.matches.get(&key) {
            return Some(*known);
        }
        let regex = if let Some(regex) = self.regex.get() {
            regex
        } else {
            let patterns = Vec::from_iter(self.patterns.iter().map(String::as_str));
            let compiled = run.compile(&patterns)?.ok()?;
            self.regex.get_or_init(|| compiled)
        };
        let is_admitted = run.admits(super::match_cost(regex, name));
        let is_match = is_admitted.then(|| super::is_match(regex, name))?;
        run.memo.matches.insert(key, is_match);
        Some(is_match)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limited_runs_add_up_until_one_needs_no_work() {
        let work = || {
            let set = PatternSet::new(&["memo-.*"]).ok()?;
            Some((set.matches("memo-1"), set.matches("x"), PatternSet::new(&["memo["]).err()?))
        };
        let mut memo = Memo::default();
        for is_last in [false, false, false, true] {
            assert_eq!(memo.run(|_| false, work), None);
            let mut is_first = true;
            let one_step = move |_| std::mem::take(&mut is_first);
            assert_eq!(memo.run(one_step, work).is_some(), is_last);
        }
        assert_eq!(memo.run(|_| false, work), Some(work()));
    }
}
