//! Checks that only the failback's state machine runs a backfill.

use super::{assert_tidy, each, fault, is_test_path, numbered, regex};

/// The backfill itself, the state machine, and the controller's record of the same name.
const BACKFILL_USERS: [&str; 3] =
    ["src/additions/standby/backfill", "src/additions/standby/failback", "raft/"];

#[test]
fn only_the_failback_runs_a_backfill() {
    assert_tidy(&each(&[".rs"], |path, text| {
        if is_test_path(path) || BACKFILL_USERS.iter().any(|user| path.starts_with(user)) {
            return Vec::new();
        }
        let uses = numbered(text).filter(|(_, line)| regex(r"\bBackfill(::| as )").is_match(line));
        let fix = "this skips the failback's safety checks: call standby::failback::run";
        uses.map(|(number, _)| fault(path, number, fix)).collect()
    }));
}
