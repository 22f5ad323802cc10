//! Keeps the groups of crates apart, so that the core can be read and built without the additions.

use serde_json::Value;

use super::{Fault, assert_tidy, each, fault, is_test_path, metadata, numbered, regex, short};

/// The groups, from the bottom up. A crate may depend on its own group and on those below it.
const GROUPS: [&str; 8] =
    ["config", "src/broker", "raft", "src/admin", "actors", "src/testing", ADDITIONS, "src/cli"];

const ADDITIONS: &str = "src/additions";

/// The crates that assemble the program. They reach an addition only through a Cargo feature.
const ASSEMBLERS: [&str; 3] = ["src/testing/embedded", "src/cli", ROOT];

/// The directory of the root crate's manifest.
const ROOT: &str = "";

/// Libraries that only one of our crates may name, so that each has one owner.
const LIBRARY_OWNERS: [(&str, &str); 4] =
    [("ractor", "actors"), ("openraft", "raft"), ("sled", "raft"), ("socket2", "net")];

/// One of our crates needs another in order to build. Both are named by their directories.
struct Dependency<'a> {
    from: &'a str,
    to: &'a str,
    is_optional: bool,
}

/// The position of a crate's group. The root crate and the tests lie above all groups.
fn level(directory: &str) -> usize {
    GROUPS.iter().position(|group| directory.starts_with(group)).unwrap_or(GROUPS.len())
}

fn check_direction(dependency: &Dependency<'_>) -> Option<Fault> {
    let Dependency { from, to, is_optional } = *dependency;
    let is_allowed = if to.starts_with(ADDITIONS) && !from.starts_with(ADDITIONS) {
        is_optional && ASSEMBLERS.contains(&from)
    } else {
        level(to) <= level(from)
    };
    let fix = format!("{from} may not depend on {to}: see the code map in actors/README.md");
    (!is_allowed).then(|| fault("Cargo.toml", 1, fix))
}

fn check_owner(user: &str, library: &str) -> Option<Fault> {
    let (_, owner) = LIBRARY_OWNERS.iter().find(|(name, _)| *name == library)?;
    let fix = format!("{user} names {library}: only {owner} may, so use its API");
    (user != *owner).then(|| fault("Cargo.toml", 1, fix))
}

/// Features select whole crates, so only the crates that assemble the program test for them.
fn check_feature_tests(path: &str, text: &str) -> Vec<Fault> {
    let is_assembler = ["src/testing/embedded/", "src/cli/", "src/lib.rs", "src/main.rs"]
        .iter()
        .any(|start| path.starts_with(start));
    if is_assembler || is_test_path(path) {
        return Vec::new();
    }
    let feature_test = regex(r"\bcfg(_attr|!)?\(.*\bfeature = ");
    let lines = numbered(text).filter(|(_, line)| feature_test.is_match(line));
    let fix = "only cli, embedded and the root crate may test for a feature";
    lines.map(|(number, _)| fault(path, number, fix)).collect()
}

/// Each of our packages with each of its dependencies, as `cargo metadata` describes them.
fn dependencies(metadata: &Value) -> impl Iterator<Item = (&Value, &Value)> {
    let packages = metadata["packages"].as_array().into_iter().flatten();
    packages.flat_map(|package| {
        let dependencies = package["dependencies"].as_array().into_iter().flatten();
        dependencies.map(move |dependency| (package, dependency))
    })
}

/// The directory of a manifest or a crate, from the root of the workspace.
fn directory<'a>(metadata: &Value, path: &'a Value) -> Option<&'a str> {
    let root = metadata["workspace_root"].as_str()?;
    let inside = path.as_str()?.strip_prefix(root)?;
    Some(inside.trim_end_matches("Cargo.toml").trim_matches('/'))
}

#[test]
fn dependencies_point_one_way() {
    let metadata = metadata();
    let mut ours = Vec::new();
    for (package, dependency) in dependencies(&metadata) {
        if let Some(to) = directory(&metadata, &dependency["path"])
            && dependency["kind"] != "dev"
        {
            let from = directory(&metadata, &package["manifest_path"]).unwrap();
            ours.push(Dependency { from, to, is_optional: dependency["optional"] == true });
        }
    }
    assert!(ours.iter().any(|edge| edge.from == "actors" && edge.to == "raft"));
    assert_tidy(&ours.iter().filter_map(check_direction).collect::<Vec<_>>());
}

#[test]
fn wrong_direction_is_found() {
    for (from, to, is_optional, is_allowed) in [
        ("src/broker/storage", "src/broker/protocol", false, true),
        ("src/broker/storage", "src/admin/client", false, false),
        ("src/admin/tools", "actors", false, false),
        ("src/admin/tools", "src/additions/standby", true, false),
        ("src/additions/console", "src/additions/standby", false, true),
        ("src/testing/embedded", "src/additions/console", true, true),
        ("src/cli", "src/additions/console", false, false),
        (ROOT, "src/cli", true, true),
    ] {
        let found = check_direction(&Dependency { from, to, is_optional });
        assert_eq!(found.is_none(), is_allowed, "from {from} to {to}");
    }
}

#[test]
fn each_confined_library_has_one_owner() {
    let metadata = metadata();
    let faults = dependencies(&metadata).filter_map(|(package, dependency)| {
        check_owner(short(package["name"].as_str()?), dependency["name"].as_str()?)
    });
    assert_tidy(&faults.collect::<Vec<_>>());
    assert!(check_owner("storage", "ractor").is_some());
}

#[test]
fn only_assembling_crates_test_for_features() {
    assert_tidy(&each(&[".rs"], check_feature_tests));
    let code = "#[cfg(not(feature = \"standby\"))]\nmod absent;\n";
    assert_eq!(check_feature_tests("actors/lib.rs", code).len(), 1);
    assert_eq!(check_feature_tests("src/cli/lib.rs", code).len(), 0);
}
