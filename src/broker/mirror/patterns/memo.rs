//! Memoizes the results of patterns, so that a pure function which uses them can run on a thread
//! that must not be blocked.
//!
//! The function first runs with a limit on compiling and matching. If it exceeds the limit, the
//! caller repeats it on another thread until the memo has all results. A last run on the original
//! thread then only looks them up.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::{Error, Matcher, PatternSet};

/// The results of earlier runs. It holds no compiled patterns, which may be large.
#[derive(Debug, Default)]
pub struct Memo {
    /// For each list of patterns, the number that identifies it, or why it is invalid.
    sets: BTreeMap<Vec<String>, Result<usize, Error>>,
    /// Whether a set matches a name, by the set's number and that name.
    matches: BTreeMap<(usize, String), bool>,
}

/// The state of a call of [`Memo::run`].
struct Run {
    memo: Memo,
    /// Decides from a step's cost whether it may be computed. Set to `None` after a refusal.
    admit: Option<Box<dyn FnMut(usize) -> bool>>,
}

thread_local! {
    static CURRENT: RefCell<Option<Run>> = const { RefCell::new(None) };
}

/// Ends the current run, also after a panic.
struct RunGuard;

impl Memo {
    /// Runs `work`, which must not keep any [`PatternSet`]. Returns `None` if `admit` has refused
    /// a step, so that another run is needed.
    ///
    /// `admit` is called with the cost of each step that is not in the memo. A compilation costs
    /// `usize::MAX`, and a match at most the compiled size times the length of the name.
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
        admit.is_some().then_some(result)
    }
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}

impl Run {
    fn admits(&mut self, cost: usize) -> bool {
        let Some(admit) = &mut self.admit else { return false };
        let is_admitted = admit(cost);
        if !is_admitted {
            self.admit = None;
        }
        is_admitted
    }

    fn compile(&mut self, patterns: &[&str]) -> Option<Result<Matcher, Error>> {
        if let Some(matcher) = super::PatternCache::lock().get(patterns) {
            return Some(Ok(matcher));
        }
        self.admits(usize::MAX).then(|| super::compile_once(patterns))
    }
}

/// A set of patterns that was created during a run. It is compiled only if a result is missing.
#[derive(Clone, Debug)]
pub(super) struct MemoSet {
    number: usize,
    patterns: Vec<String>,
    matcher: std::sync::OnceLock<Matcher>,
}

/// Validates patterns through the memo. Returns `None` if no run is in progress on this thread.
pub(super) fn check(patterns: &[&str]) -> Option<Result<PatternSet, Error>> {
    CURRENT.with_borrow_mut(|run| {
        let run = run.as_mut()?;
        let owned: Vec<_> = patterns.iter().map(|pattern| (*pattern).to_owned()).collect();
        if !run.memo.sets.contains_key(&owned) {
            let Some(compiled) = run.compile(patterns) else {
                // The run's result is discarded. This error only makes the work end early.
                return Some(Err(Error::TooComplex { reason: String::new() }));
            };
            let number = run.memo.sets.len();
            run.memo.sets.insert(owned.clone(), compiled.map(|_| number));
        }
        let checked = run.memo.sets[&owned].clone();
        Some(checked.map(|number| {
            let set = MemoSet { number, patterns: owned, matcher: Default::default() };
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

    /// Returns `None` once the run has exceeded its limit.
    fn try_match(&self, run: &mut Run, name: &str) -> Option<bool> {
        // Give up if an earlier step was refused.
        run.admit.as_ref()?;
        let key = (self.number, name.to_owned());
        if let Some(known) = run.memo.matches.get(&key) {
            return Some(*known);
        }
        let matcher = if let Some(matcher) = self.matcher.get() {
            matcher
        } else {
            let patterns: Vec<_> = self.patterns.iter().map(String::as_str).collect();
            let compiled = run.compile(&patterns)?.ok()?;
            self.matcher.get_or_init(|| compiled)
        };
        if !run.admits(matcher.match_cost(name)) {
            return None;
        }
        let is_match = matcher.matches(name);
        run.memo.matches.insert(key, is_match);
        Some(is_match)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limited_runs_accumulate_results_until_the_memo_is_complete() {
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
