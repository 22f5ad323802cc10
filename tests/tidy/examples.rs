//! The checks of tidy on small inputs: each one finds what it is there for.

use super::*;

fn fixes(faults: &[Fault]) -> Vec<String> {
    faults.iter().map(Fault::to_string).collect()
}

#[test]
fn unexpected_entry_of_tests_is_found() {
    let tests = ["tests/it/main.rs", "tests/tidy/tidy.rs", "tests/golden.rs"];
    assert_eq!(check_tests_listing(tests.into_iter()).len(), 1);
}

#[test]
fn catch_all_names_and_mod_files_are_found() {
    let drawers = ["src/broker/storage/utils.rs", "actors/common/a.rs", "tests/it/helpers.rs"];
    for path in drawers.into_iter().chain(["raft/mod.rs", "raft/image_tests.rs"]) {
        assert_eq!(check_name(path).len(), 1, "{path}");
    }
    assert!(check_name("src/broker/protocol/common_prefix.rs").is_empty());
}

#[test]
fn stray_files_are_found() {
    let file = |path: &str, text: &str| File {
        path: path.to_owned(),
        text: Some(text.to_owned()),
        bytes: text.len(),
    };
    assert_eq!(check_stray(&file("tests/interop/Admin.class", "")).len(), 1);
    assert_eq!(check_stray(&file("a.sh", concat!("cd /ro", "ot/x"))).len(), 1);
    assert_eq!(check_stray(&file("a.sh", "ls src/root/x https://a.example/work/y")).len(), 0);
    assert_eq!(check_stray(&File { bytes: FILE_BYTES_MAX + 1, ..file("a.bin", "") }).len(), 1);
}

#[test]
fn missing_header_comment_is_found() {
    assert_eq!(check_head("a.rs", "use std::fs;\n").len(), 1);
    assert!(check_head("a.rs", "//! Owns a.\n").is_empty());
    assert_eq!(check_schema_head("a.txt", "request Fetch\n").len(), 1);
    assert!(check_schema_head("a.txt", "# Fetch 4-18: KIP-74\n").is_empty());
}

#[test]
fn long_lines_and_files_are_found() {
    let wide = "x".repeat(LINE_COLUMNS_MAX + 1);
    assert_eq!(check_width("a.rs", &format!("ok\n{wide}\n"))[0].line, 2);
    assert!(check_width("a.rs", &format!("// https://{wide}")).is_empty());

    let code = "fn a() {}\n".repeat(PRODUCTION_LINES_MAX);
    let tests =
        |count: usize| format!("#[cfg(test)]\nmod tests {{\n{}}}\n", "    a();\n".repeat(count));
    assert!(check_length("a.rs", &format!("{code}{}", tests(100))).is_empty());
    assert_eq!(check_length("a.rs", &format!("fn a() {{}}\n{}", tests(300))).len(), 1);
    assert_eq!(check_length("a.rs", &format!("{code}fn b() {{}}\n")).len(), 1);
    assert!(check_length("a/b/tests.rs", &format!("{code}fn b() {{}}\n")).is_empty());
    assert_eq!(check_length("tests/it/a.rs", &"a\n".repeat(FILE_LINES_MAX + 1)).len(), 1);
    assert!(check_length_spread(&[10; 30]).is_empty());
    assert!(check_length_spread(&[700; 3]).is_empty());
    assert_eq!(check_length_spread(&[700; 30]).len(), 2);
}

#[test]
fn leftovers_are_found() {
    for line in [concat!("// FIX", "ME later"), concat!("// TO", "DO: x"), concat!("to", "do!()")]
    {
        assert_eq!(check_leftovers("a.rs", line).len(), 1, "{line}");
    }
    assert!(check_leftovers("a.rs", concat!("// TO", "DO(#12): x")).is_empty());
    assert!(check_leftovers("a.rs", concat!("mastodo", "n!()")).is_empty());
}

#[test]
fn commented_code_is_found_and_prose_is_not() {
    for line in [
        "    // let x = 1;",
        "// fn a() {",
        "// }",
        "    // self.reply(3)?;",
        "// if a {",
        "// x.y = 3;",
    ] {
        assert_eq!(check_commented_code("a.rs", line).len(), 1, "{line}");
    }
    for line in [
        "// The leader answers first; the follower waits.",
        "/// let x = 1;",
        "// for each partition: its log end",
        "// if it is empty, nothing is cut",
        "let a = 1; // let it be",
    ] {
        assert!(check_commented_code("a.rs", line).is_empty(), "{line}");
    }
}

#[test]
fn impure_code_is_found_outside_of_tests() {
    let text = "//! A.\nfn a() { Instant::now(); }\n#[cfg(test)]\nmod tests {\n  x.await\n}\n";
    assert_eq!(check_pure("src/broker/mirror/a.rs", text).len(), 1);
    assert!(check_pure("actors/a.rs", text).is_empty());
    assert!(check_pure("raft/consensus.rs", text).is_empty());
    assert_eq!(check_pure("raft/topics.rs", &format!("fn decide_a(&self) {{}}\n{text}")).len(), 1);
    assert_eq!(check_decide("a.rs", "fn decide_a(\n    &mut self, b: u8)").len(), 1);
    assert!(check_decide("a.rs", "fn decide_a(&self, b: &mut u8)").is_empty());
}

#[test]
fn actor_names_are_checked() {
    let whole = "impl Actor for Log {}\nenum LogMsg {}\nstruct LogArgs;\nstruct LogState;";
    let files =
        BTreeMap::from([("actors/log.rs", whole), ("actors/log/x.rs", "struct LogHandle;")]);
    assert!(check_actor_names(&files).is_empty());
    assert!(lies_in_its_file("actors/controller/leader.rs", "ControllerLeader"));
    let outside = ("actors/x.rs", "send(LogMsg::Stop)");
    let files = BTreeMap::from([("actors/other.rs", whole), outside]);
    let fixes = fixes(&check_actor_names(&files));
    let expected = [
        "actors/other.rs:1: actor Log belongs in log.rs",
        "actors/other.rs:1: actor Log has no LogHandle: name it so",
    ];
    assert_eq!(fixes, expected);
    let supervisor = whole.replace("Actor for Log", "Supervisor for LogState");
    let files = BTreeMap::from([("actors/other.rs", supervisor.as_str()), outside]);
    assert_eq!(check_actor_names(&files).len(), expected.len());
    assert_eq!(snake_case("MirrorFetcher"), "mirror_fetcher");
}

#[test]
fn runtime_in_a_pure_crate_is_found() {
    assert_eq!(check_runtime_free("log", "log v0.1.0\ntokio v1.54.0\ntokio-util v0.7\n").len(), 1);
}

#[test]
fn manifests_and_licenses_are_checked() {
    assert_eq!(check_crate_manifest("a/Cargo.toml", "[lib]\nname = \"a\"\n").len(), 2);
    let stand_in = "[lints.rust]\nunsafe_code = \"forbid\"\n\n[workspace]\n";
    assert!(check_crate_manifest("a/Cargo.toml", stand_in).is_empty());
    assert_eq!(check_script("a.sh", "#!/bin/sh\nls\n").len(), 1);
    assert!(check_script("a.sh", "#!/usr/bin/env bash\n# Lists.\nset -e\n").is_empty());
    assert_eq!(check_clippy_file("a/clippy.toml", "disallowed-methods = []").len(), 1);
    let allowed = allowed_licenses("[licenses]\nallow = [\n  \"MIT\",\n  \"ISC\",\n]\n");
    assert_eq!(allowed, ["MIT", "ISC"]);
    for fine in ["MIT", "GPL-3.0 OR MIT", "Apache-2.0/MIT", "ISC+", "(GPL-3.0 OR ISC) AND MIT"] {
        assert!(license_allowed(fine, &allowed), "{fine}");
    }
    for wrong in ["GPL-3.0", "MIT AND GPL-3.0", "(GPL-3.0 OR BSD) AND MIT", "none"] {
        assert!(!license_allowed(wrong, &allowed), "{wrong}");
    }
}
