//! Points where a test build can be made to crash or hang: the process, as if killed, or one
//! actor, as if by a bug. Other builds ignore them.

/// Kills the process if the fail point `name` is set to `return`. If it is set to `return(hold)`,
/// reports on standard error that it was reached, and blocks the thread for ever.
#[cfg(feature = "failpoints")]
pub fn crash_point(name: &str) {
    fail::fail_point!(name, |order: Option<String>| {
        if order.as_deref() == Some("hold") {
            hold(name);
        }
        let me = rustix::process::getpid();
        if rustix::process::kill_process(me, rustix::process::Signal::KILL).is_err() {
            std::process::abort();
        }
    });
}

/// Does nothing: this build has no fail points.
#[cfg(not(feature = "failpoints"))]
pub fn crash_point(_name: &str) {}

/// Makes the process act as the next release if the fail point `next-release` is set to `return`.
#[cfg(feature = "failpoints")]
pub fn choose_release() {
    if fail::eval("next-release", drop).is_some() {
        raft::act_as_next_release();
    }
}

/// Does nothing: this build has no fail points.
#[cfg(not(feature = "failpoints"))]
pub fn choose_release() {}

/// Like [`crash_point`], for one of many.
#[cfg(feature = "failpoints")]
pub(crate) fn crash_point_of(name: &str, of: impl std::fmt::Display) {
    crash_point(&format!("{name}-{of}"));
}

/// Does nothing: this build has no fail points.
#[cfg(not(feature = "failpoints"))]
pub(crate) fn crash_point_of(_name: &str, _of: impl std::fmt::Display) {}

#[cfg(feature = "failpoints")]
fn hold(name: &str) {
    eprintln!("crash point reached: {name}");
    loop {
        std::thread::park();
    }
}

/// Panics if the fail point `name` for `of` is set to `panic`, like a bug in one actor of many.
#[cfg(feature = "failpoints")]
pub(crate) fn panic_point(name: &str, of: impl std::fmt::Display) {
    fail::fail_point!(&format!("{name}-{of}"));
}

/// Does nothing: this build has no fail points.
#[cfg(not(feature = "failpoints"))]
pub(crate) fn panic_point(_name: &str, _of: impl std::fmt::Display) {}

/// Whether the fail point `name` for `of` is set to `return`: a test takes periodic work out of a
/// race that way.
#[cfg(feature = "failpoints")]
pub(crate) fn is_skipped(name: &str, of: impl std::fmt::Display) -> bool {
    fail::eval(&format!("{name}-{of}"), drop).is_some()
}

/// Always false: this build has no fail points.
#[cfg(not(feature = "failpoints"))]
pub(crate) fn is_skipped(_name: &str, _of: impl std::fmt::Display) -> bool {
    false
}
