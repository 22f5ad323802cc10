//! Limits the size of import cycles in `actors/`: their files can only be understood together.
//!
//! A file's use of the modules that enclose it does not count, because large actors are split into
//! a parent with the state and children with its methods.

use std::collections::{BTreeMap, BTreeSet};

use super::{is_comment, is_test_path, regex, tree, without_tests};

const CYCLE_FILES_MAX: usize = 8;

/// A module's path within its crate.
type Module<'a> = Vec<&'a str>;

/// The modules in the largest import cycle, from the code of all modules.
fn largest_cycle<'a>(sources: &'a BTreeMap<Module<'a>, String>) -> Vec<String> {
    let path = regex(r"((?:\w+::)+)(?:(\w+)|\{([^;]*)\})");
    let mut imports: BTreeMap<&Module<'_>, BTreeSet<&Module<'_>>> = BTreeMap::new();
    for (module, code) in sources {
        let used = imports.entry(module).or_default();
        for found in path.captures_iter(code) {
            let (_, [prefix, items]) = found.extract();
            for item in items.split(',') {
                let segments = prefix.split_terminator("::").chain(item.trim().split("::"));
                let target = absolute(module, segments);
                let mut prefixes = (1..=target.len()).rev().map(|length| &target[..length]);
                let file = prefixes.find_map(|prefix| sources.get_key_value(prefix));
                used.extend(file.map(|(file, _)| file).filter(|file| !module.starts_with(file)));
            }
        }
    }
    let reach: BTreeMap<_, _> =
        sources.keys().map(|module| (module, reachable(&imports, module))).collect();
    let cycles = reach.iter().map(|(module, others)| {
        let members = others.iter().filter(|other| reach[**other].contains(module));
        members.map(|member| member.join("/")).collect::<Vec<_>>()
    });
    cycles.max_by_key(Vec::len).unwrap_or_default()
}

fn absolute<'a>(from: &[&'a str], segments: impl Iterator<Item = &'a str>) -> Module<'a> {
    let mut path = from.to_vec();
    for segment in segments {
        match segment {
            "crate" => path.clear(),
            "super" => path.truncate(path.len().saturating_sub(1)),
            "self" => {}
            name => path.push(name),
        }
    }
    path
}

fn reachable<T: Ord + Copy>(edges: &BTreeMap<T, BTreeSet<T>>, from: T) -> BTreeSet<T> {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![from]);
    while let Some(next) = pending.pop() {
        pending.extend(edges[&next].iter().copied().filter(|target| seen.insert(*target)));
    }
    seen
}

#[test]
fn import_cycles_among_actors_are_small() {
    let files = tree();
    let sources = files.iter().filter(|file| !is_test_path(&file.path)).filter_map(|file| {
        let module = file.path.strip_prefix("actors/")?.strip_suffix(".rs")?;
        let text = without_tests(file.text.as_deref()?);
        let code: Vec<&str> = text.lines().filter(|line| !is_comment(line)).collect();
        Some((module.split('/').collect(), code.join("\n")))
    });
    let cycle = largest_cycle(&sources.collect());
    assert!(
        cycle.len() <= CYCLE_FILES_MAX,
        "{} files import each other: move what they share into a file below them\n{cycle:#?}",
        cycle.len()
    );
}

#[test]
fn import_cycle_is_found_through_every_form_of_path() {
    let sources = [
        ("a", "use self::b::B; use part::Part;"),
        ("a/part", "use super::State;"),
        ("a/b", "use super::{\n    State, c,\n};"),
        ("a/c", "fn f() { crate::d::run(); }"),
        ("d", "use crate::a::{self, State}; use crate::leaf::Leaf;"),
        ("leaf", "use std::d::D;"),
    ];
    let sources = sources.map(|(path, code)| (path.split('/').collect(), code.to_owned()));
    assert_eq!(largest_cycle(&sources.into()), ["a", "a/b", "a/c", "d"]);
}
