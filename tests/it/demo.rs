//! The README's first command: a failover and a failback through the real binary and sockets.

use std::process::Command;

#[test]
fn demo_fails_over_and_back_and_keeps_every_promise() {
    let mut demo = Command::new(env!("CARGO_BIN_EXE_heliograph"));
    let output = demo.arg("demo").output().unwrap();
    let [story, errors] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{story}\n{errors}");

    let commands = story.lines().filter_map(|line| line.split_once(": heliograph standby "));
    let commands = Vec::from_iter(commands.map(|(_, command)| command));
    assert_eq!(commands, ["create", "failover", "failback"], "{story}");
    assert!(story.contains("\nPASSED all 10 checks"), "{story}");
    assert!(story.lines().count() + errors.lines().count() <= 30, "{story}\n{errors}");

    let notices = errors.matches("cargo install --path . --locked").count();
    assert_eq!(notices, usize::from(cfg!(debug_assertions)), "{errors}");
}
