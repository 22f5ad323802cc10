//! Points where a test can make a debug build crash or hang: the process, as if killed, or one
//! actor, as if by a bug. A release build contains none of them.

use std::fmt::Display;

/// This depends on the profile and not on a feature, so that `cargo run` and `cargo test` share
/// one build.
const HAS_FAIL_POINTS: bool = cfg!(debug_assertions);

/// Sets the fail points that the variable `FAILPOINTS` names, until the result is dropped. If
/// `next-release` is set to `return`, the process acts as the next release.
#[must_use]
pub fn set_from_environment() -> impl Sized {
    let scenario = HAS_FAIL_POINTS.then(fail::FailScenario::setup);
    if evaluate("next-release").is_some() {
        raft::act_as_next_release();
    }
    scenario
}

/// Kills the process if the fail point `name` is set to `return`. If it is set to `return(hold)`,
/// reports on standard error that it was reached, and blocks the thread for ever.
pub fn crash_point(name: impl Display) {
    let Some(argument) = evaluate(&name) else { return };
    if argument == "hold" {
        eprintln!("crash point reached: {name}");
        loop {
            std::thread::park();
        }
    }
    let me = rustix::process::getpid();
    if rustix::process::kill_process(me, rustix::process::Signal::KILL).is_err() {
        std::process::abort();
    }
}

/// Like [`crash_point`], for one of many.
pub(crate) fn crash_point_of(name: &str, subject: impl Display) {
    crash_point(format_args!("{name}-{subject}"));
}

/// Panics if the fail point `name` for `subject` is set to `panic`, like a bug in one actor.
pub(crate) fn panic_point(name: &str, subject: impl Display) {
    evaluate(format_args!("{name}-{subject}"));
}

/// Whether the fail point `name` for `subject` is set to `return`: a test takes periodic work out
/// of a race that way, or makes sure that a missing step is noticed.
pub(crate) fn is_skipped(name: &str, subject: impl Display) -> bool {
    evaluate(format_args!("{name}-{subject}")).is_some()
}

/// Performs the action of a fail point. If that is `return`, returns its argument, which may be
/// empty.
#[inline]
fn evaluate(name: impl Display) -> Option<String> {
    if !HAS_FAIL_POINTS {
        return None;
    }
    fail::eval(&name.to_string(), Option::unwrap_or_default)
}
