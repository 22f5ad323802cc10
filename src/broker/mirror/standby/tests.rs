//! Runs the scripts in `testscripts/`, which show the mirror state machine during a failback.

use golden::Golden;

use crate::machine::tests::scripted::run_scripts;

const GOLDEN: Golden = Golden::of(concat!(env!("CARGO_MANIFEST_DIR"), "/standby"));

#[test]
fn failback_scripts_match_their_golden_output() {
    run_scripts(GOLDEN);
}
