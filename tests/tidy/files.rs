//! Lists the files of the project without git, so that tidy also passes in a source archive.

use std::collections::BTreeSet;
use std::fs;

use wildmatch::WildMatch;

use crate::{root, run};

/// The project is below these. Anything else in the root belongs to whoever is trying it out.
pub const ROOT_ENTRIES: [&str; 21] = [
    ".biome.jsonc",
    ".cargo",
    ".ci",
    ".clippy.toml",
    ".git-blame-ignore-revs",
    ".github",
    ".gitignore",
    ".ruff.toml",
    ".rustfmt.toml",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "README.md",
    "actors",
    "config",
    "deny.toml",
    "raft",
    "rust-toolchain.toml",
    "scripts",
    "src",
    "tests",
];

/// The paths from the root of all files that `.gitignore` does not exclude.
pub fn paths() -> BTreeSet<String> {
    let rules = fs::read_to_string(root().join(".gitignore")).expect(".gitignore exists");
    let rules = rules.lines().filter(|line| !line.starts_with('#'));
    let ignored: Vec<_> = rules.map(pattern).collect();
    let mut files = BTreeSet::new();
    let mut pending = Vec::from(ROOT_ENTRIES.map(str::to_owned));
    while let Some(path) = pending.pop() {
        if ignored.iter().any(|pattern| pattern.matches(&format!("/{path}"))) {
            continue;
        }
        if let Ok(entries) = fs::read_dir(root().join(&path)) {
            let names = entries.map(|entry| entry.expect("the tree is readable").file_name());
            pending.extend(names.map(|name| format!("{path}/{}", name.display())));
        } else {
            files.insert(path);
        }
    }
    files
}

/// Covers the kinds of rule that we use. The test below compares the result with git's.
fn pattern(rule: &str) -> WildMatch {
    let rule = rule.trim_end_matches('/').replace("**/", "*");
    WildMatch::new(&if rule.starts_with('/') { rule } else { format!("*/{rule}") })
}

#[test]
#[ignore = "tidy: needs git and a clone"]
fn git_tracks_only_files_that_tidy_checks() {
    let tracked = run("git", &["ls-files", "-z"]);
    let checked = paths();
    let is_unchecked = |path: &&str| !checked.contains(*path) && root().join(path).is_file();
    let unchecked: Vec<_> = tracked.split('\0').filter(is_unchecked).collect();
    assert_eq!(unchecked, [""; 0], "the root's entries are fixed, and ignored files stay out");
}
