//! Keeps one command for each job: `kafka-mirrors` and `standby` use nothing of each other, and
//! only the failback's state machine runs a backfill.

use super::cycles::{Sources, crate_directories, crates, edges, example, reachable};
use super::{assert_tidy, each, fault, is_test_path, metadata, numbered, regex, tree};

const TOOLS: [&str; 2] = ["mirrors", "standby"];

/// The backfill itself, the state machine, and the controller's record of the same name.
const BACKFILL_USERS: [&str; 3] =
    ["src/additions/standby/backfill", "src/additions/standby/failback", "raft/"];

/// Each file of one tool that uses a file of the other, directly or through shared files.
fn crossings<'a>(sources: &'a Sources<'a>) -> Vec<String> {
    let tool = |module: &[&str]| TOOLS.into_iter().find(|tool| module.first() == Some(tool));
    let edges = edges(sources);
    let mut found = Vec::new();
    for from in edges.keys() {
        for to in reachable(&edges, from) {
            if tool(from).zip(tool(to)).is_some_and(|(user, used)| user != used) {
                found.push(format!("{} uses {}", from.join("/"), to.join("/")));
            }
        }
    }
    found
}

#[test]
fn kafka_mirrors_and_standby_import_nothing_from_each_other() {
    let (files, directories) = (tree(), crate_directories(&metadata()));
    let tools = &crates(&files, &directories)["src/admin/tools/"];
    assert!(TOOLS.iter().all(|tool| tools.contains_key(&vec![*tool])));
    let found = crossings(tools);
    assert!(found.is_empty(), "move what both tools need into a file beside them\n{found:#?}");
}

#[test]
fn import_between_the_tools_is_found_through_a_shared_file() {
    let sources = example(&[
        ("mirrors", "use standby::Scope;"),
        ("shared", "fn f() { crate::mirrors::run(); }"),
        ("standby", "use crate::{shared};"),
    ]);
    assert_eq!(crossings(&sources), ["standby uses mirrors"]);
}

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
