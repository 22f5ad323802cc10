//! Chooses the seeds of a test, and says how to repeat one that has failed.

use std::cell::Cell;
use std::ops::Range;
use std::panic::{RefUnwindSafe, catch_unwind};

const VARIABLE: &str = "HELIOGRAPH_SIM_SEEDS";

thread_local! {
    /// The seed that the test took last. Many tests derive the seed of their clusters from it.
    static CURRENT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// The seeds that `HELIOGRAPH_SIM_SEEDS` selects, or else only seed 1. A range without an end,
/// which the long tests use, selects `long_count` seeds.
pub fn seeds(long_count: u64) -> impl Iterator<Item = u64> {
    let setting = std::env::var(VARIABLE).unwrap_or_else(|_| "1".to_owned());
    parse(&setting, long_count).inspect(|seed| CURRENT.set(Some(*seed)))
}

fn parse(setting: &str, long_count: u64) -> Range<u64> {
    let number = |text: &str| text.parse().expect("HELIOGRAPH_SIM_SEEDS is a count or a range");
    match setting.split_once("..") {
        Some((from, "")) => number(from)..number(from) + long_count,
        Some((from, to)) => number(from)..number(to),
        None => 1..number(setting) + 1,
    }
}

/// Runs all seeds, and then fails with the list of those that have panicked.
pub fn check_seeds(seeds: impl IntoIterator<Item = u64>, run: impl Fn(u64) + RefUnwindSafe) {
    let fails = |seed: &u64| catch_unwind(|| run(*seed)).is_err();
    let failed: Vec<u64> = seeds.into_iter().filter(fails).collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

/// The command that runs this thread's test with only its current seed.
pub fn command_to_repeat() -> String {
    let setting = CURRENT.get().map(|seed| format!("{VARIABLE}={seed}..{} ", seed + 1));
    format!(
        "{}cargo test --test sim -- --include-ignored --exact {}",
        setting.unwrap_or_default(),
        std::thread::current().name().unwrap_or_default()
    )
}

#[test]
fn setting_is_a_count_a_range_or_a_start() {
    assert_eq!(["3", "7..9", "500.."].map(|setting| parse(setting, 20)), [1..4, 7..9, 500..520]);
}

#[test]
fn command_names_the_test_and_the_seed() {
    let seed = seeds(3).last().unwrap();
    let command = command_to_repeat();
    assert!(command.starts_with(&format!("{VARIABLE}={seed}..{} cargo ", seed + 1)), "{command}");
    assert!(command.ends_with(" harness::seeds::command_names_the_test_and_the_seed"));
}
