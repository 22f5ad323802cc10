//! The README's first command: KIP-1279's story through the real binary and sockets.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus};

struct Run {
    status: ExitStatus,
    story: String,
    errors: String,
}

/// Runs the demo under the name that `cargo run` gives it.
fn demo(fail_points: &str) -> Run {
    let output = Command::new(env!("CARGO_BIN_EXE_heliograph"))
        .arg0("target/debug/heliograph")
        .arg("demo")
        .env("FAILPOINTS", fail_points)
        .output()
        .unwrap();
    Run {
        status: output.status,
        story: String::from_utf8(output.stdout).unwrap(),
        errors: String::from_utf8(output.stderr).unwrap(),
    }
}

#[test]
fn demo_mirrors_fails_over_and_fails_back_in_30_lines_of_80_columns() {
    let Run { status, story, errors } = demo("");
    assert!(status.success(), "{story}\n{errors}");

    let actions: Vec<&str> = story
        .lines()
        .filter_map(|line| line.strip_prefix("  $ heliograph kafka-mirrors "))
        .filter_map(|arguments| arguments.split_once(" --mirror "))
        .map(|(action, _)| action)
        .collect();
    assert_eq!(actions, ["$B --create", "$B --start", "$B --stop", "$A --create", "$A --start"]);
    assert_eq!(story.matches(" kill ").count(), 4, "{story}");
    assert!(story.contains("The last 50 were not copied."), "{story}");
    assert!(story.contains("\nPASSED all 7 checks"), "{story}");
    assert!(!story.contains("standby"), "{story}");

    let lines: Vec<&str> = errors.lines().chain(story.lines()).collect();
    assert!(lines.len() <= 30, "{story}\n{errors}");
    assert!(lines.iter().all(|line| line.chars().count() <= 80), "{story}\n{errors}");
    let notices = errors.matches("cargo install --path . --locked").count();
    assert_eq!(notices, usize::from(cfg!(debug_assertions)), "{errors}");
}

/// Only a debug build has fail points.
#[cfg(debug_assertions)]
#[test]
fn demo_fails_if_the_stop_does_not_abort_the_open_transaction() {
    let Run { status, story, errors } = demo("mirror-stop-skips-aborts-orders=return");
    assert_eq!(status.code(), Some(1), "{story}\n{errors}");
    let reason = "heliograph demo: a check has failed: the transaction has no ABORT marker\n";
    assert!(errors.ends_with(reason), "{story}\n{errors}");
    assert!(!story.contains("is aborted") && !story.contains("PASSED"), "{story}");
}
