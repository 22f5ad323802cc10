//! Limits the size of import cycles in every crate: their files can only be understood together.
//!
//! An import counts for the file that defines the item, whatever re-exports it passes through.
//! A file's use of the modules that enclose it does not count, because large actors and machines
//! are split into a parent with the state and children with its methods.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use super::{File, is_comment, is_test_path, metadata, regex, tree, without_tests};

const CYCLE_FILES_MAX: usize = 8;

/// Each state of the mirror machine has a file, and names the states that follow it.
const MIRROR_STATES: &str = "src/broker/mirror/machine/";
const MIRROR_STATES_MAX: usize = 10;

/// The layers of `actors/` that have no import cycle of any size.
const LAYERS_WITHOUT_CYCLES: [&str; 3] = ["api", "coordinators", "process"];

/// Ends the search for a definition, which a `use` in an inline module could lead in a circle.
const RE_EXPORTS_MAX: usize = 8;

const USE: &str = r"\buse ([\w:{},*\s]+);";

/// A module's path within its crate; empty for lib.rs.
pub type Module<'a> = Vec<&'a str>;

/// The code of a crate's modules.
pub type Sources<'a> = BTreeMap<Module<'a>, String>;

/// One name that a `use` brings into a module.
struct Import<'a> {
    name: &'a str,
    path: Module<'a>,
}

/// The imports of a module, with paths from the crate's root. Those from other crates seem to lead
/// into the module itself.
fn imports<'a>(module: &[&'a str], code: &'a str) -> Vec<Import<'a>> {
    let mut found = Vec::new();
    for statement in regex(USE).captures_iter(code) {
        let (_, [names]) = statement.extract();
        let mut segments = Vec::new();
        let mut braces = Vec::new();
        let mut alias = None;
        let tokens = regex(r"\bas \w+|\w+|[{},*]").find_iter(names).map(|token| token.as_str());
        for token in tokens.chain([","]) {
            match token {
                "{" => braces.push(segments.len()),
                "," | "}" => {
                    if segments.len() > braces.last().copied().unwrap_or(0) {
                        let path = absolute(module, segments.iter().copied());
                        let name = alias.take().or(path.last().copied()).unwrap_or_default();
                        found.push(Import { name, path });
                    }
                    if token == "}" {
                        braces.pop();
                    }
                    segments.truncate(braces.last().copied().unwrap_or(0));
                }
                _ if token.starts_with("as ") => alias = token.strip_prefix("as "),
                _ => segments.push(token),
            }
        }
    }
    found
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

struct Crate<'a> {
    sources: &'a Sources<'a>,
    imports: BTreeMap<Module<'a>, Vec<Import<'a>>>,
}

impl<'a> Crate<'a> {
    fn new(sources: &'a Sources<'a>) -> Crate<'a> {
        let of_each = sources.iter().map(|(module, code)| (module.clone(), imports(module, code)));
        Crate { sources, imports: of_each.collect() }
    }

    /// The longest prefix of `path` that is a file.
    fn file_of(&self, path: &[&'a str]) -> Module<'a> {
        let mut prefixes = (1..=path.len()).rev().map(|length| &path[..length]);
        prefixes.find(|prefix| self.sources.contains_key(*prefix)).unwrap_or_default().to_vec()
    }

    /// Where the item comes from, if the file that `path` leads to only imports it.
    fn follow(&self, path: &[&'a str]) -> Option<Module<'a>> {
        let file = self.file_of(path);
        let (name, rest) = path[file.len()..].split_first()?;
        let all = self.imports.get(&file)?.iter();
        let ours: Vec<_> = all.filter(|import| self.file_of(&import.path) != file).collect();
        if let Some(import) = ours.iter().find(|import| import.name == *name) {
            return Some([import.path.as_slice(), rest].concat());
        }
        let globs = ours.iter().filter(|import| import.name == "*");
        let mut files = globs.map(|glob| self.file_of(&glob.path));
        files.find(|file| self.sources.get(file).is_some_and(|code| code.contains(*name)))
    }

    fn defining_file(&self, path: Module<'a>) -> Module<'a> {
        let paths = std::iter::successors(Some(path), |path| self.follow(path));
        self.file_of(&paths.take(RE_EXPORTS_MAX).last().unwrap_or_default())
    }

    /// The files whose items a module names, in a `use` or by a path in its code.
    fn used_by(&self, module: &[&'a str], code: &'a str) -> BTreeSet<Module<'a>> {
        let imported = self.imports[module].iter().map(|import| import.path.clone());
        let named = regex(USE)
            .split(code)
            .flat_map(|between| regex(r"(?:\w+::)+\w+").find_iter(between))
            .map(|path| absolute(module, path.as_str().split("::")));
        let files = imported.chain(named).map(|path| self.defining_file(path));
        files.filter(|file| !module.starts_with(file)).collect()
    }
}

/// For each module, the files that it uses.
pub fn edges<'a>(sources: &'a Sources<'a>) -> BTreeMap<Module<'a>, BTreeSet<Module<'a>>> {
    let whole = Crate::new(sources);
    sources.iter().map(|(module, code)| (module.clone(), whole.used_by(module, code))).collect()
}

/// The modules of each import cycle.
fn cycles<'a>(sources: &'a Sources<'a>) -> BTreeSet<Vec<String>> {
    let edges = edges(sources);
    let reach: BTreeMap<_, _> =
        edges.keys().map(|module| (module, reachable(&edges, module))).collect();
    let cycles = reach.iter().map(|(module, others)| {
        let members = others.iter().filter(|other| reach[**other].contains(*module));
        members.map(|member| member.join("/")).collect::<Vec<_>>()
    });
    cycles.filter(|cycle| !cycle.is_empty()).collect()
}

pub fn reachable<'a, T: Ord>(edges: &'a BTreeMap<T, BTreeSet<T>>, from: &'a T) -> BTreeSet<&'a T> {
    let mut seen = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(next) = pending.pop() {
        pending.extend(edges[next].iter().filter(|target| seen.insert(*target)));
    }
    seen
}

/// The directories with the lib.rs or main.rs of our crates, each with a slash at its end.
pub fn crate_directories(metadata: &Value) -> BTreeSet<String> {
    let root = metadata["workspace_root"].as_str().expect("cargo names the workspace");
    let packages = metadata["packages"].as_array().into_iter().flatten();
    packages
        .filter(|package| package["source"].is_null())
        .flat_map(|package| package["targets"].as_array().into_iter().flatten())
        .filter(|target| matches!(target["kind"][0].as_str(), Some("lib" | "bin")))
        .filter_map(|target| Path::new(target["src_path"].as_str()?).parent())
        .filter_map(|directory| Some(format!("{}/", directory.strip_prefix(root).ok()?.display())))
        .collect()
}

/// The production code of each crate, by its directory.
pub fn crates<'a>(
    files: &'a [File],
    directories: &'a BTreeSet<String>,
) -> BTreeMap<&'a str, Sources<'a>> {
    let mut crates: BTreeMap<&str, Sources<'_>> = BTreeMap::new();
    for file in files.iter().filter(|file| !is_test_path(&file.path)) {
        let Some(path) = file.path.strip_suffix(".rs") else {
            continue;
        };
        let Some(text) = &file.text else {
            continue;
        };
        // One crate may lie in the directory of another, and then sorts after it.
        let Some(directory) =
            directories.iter().rfind(|directory| path.starts_with(directory.as_str()))
        else {
            continue;
        };
        let module = path[directory.len()..].split('/').filter(|name| *name != "lib");
        let text = without_tests(text);
        let code: Vec<&str> = text.lines().filter(|line| !is_comment(line)).collect();
        crates.entry(directory.as_str()).or_default().insert(module.collect(), code.join("\n"));
    }
    assert!(
        ["actors/", "src/", "src/broker/storage/"].iter().all(|known| crates.contains_key(known))
    );
    crates
}

#[test]
fn import_cycles_are_small_in_every_crate() {
    let files = tree();
    let directories = crate_directories(&metadata());
    let crates = crates(&files, &directories);
    let mut large = Vec::new();
    for (directory, sources) in &crates {
        for cycle in cycles(sources) {
            let paths: Vec<_> =
                cycle.iter().map(|module| format!("{directory}{module}.rs")).collect();
            let are_states = paths.iter().all(|path| path.starts_with(MIRROR_STATES));
            let files_max = if are_states { MIRROR_STATES_MAX } else { CYCLE_FILES_MAX };
            if paths.len() > files_max {
                large.push(paths);
            }
        }
    }
    assert!(
        large.is_empty(),
        "too many files import each other: move what they share into a file below them\n{large:#?}"
    );
}

#[test]
fn some_layers_have_no_import_cycle() {
    let files = tree();
    let directories = crate_directories(&metadata());
    let mut found = cycles(&crates(&files, &directories)["actors/"]);
    found.retain(|cycle| {
        let mut layers = cycle.iter().filter_map(|module| module.split('/').next());
        layers.any(|layer| LAYERS_WITHOUT_CYCLES.contains(&layer))
    });
    assert!(
        found.is_empty(),
        "these files import each other: move what they share into a file below them\n{found:#?}"
    );
}

#[test]
fn copying_of_offsets_does_not_depend_on_the_sync() {
    let files = tree();
    let directories = crate_directories(&metadata());
    let crates = crates(&files, &directories);
    let edges = edges(&crates["actors/"]);
    for module in edges.keys().filter(|module| module.starts_with(&["mirrors", "offsets"])) {
        let used = reachable(&edges, module);
        let sync = used.iter().find(|file| file.starts_with(&["mirrors", "sync"]));
        assert!(sync.is_none(), "{module:?} depends on {sync:?}: move what they share below both");
    }
}

pub fn example(files: &[(&'static str, &str)]) -> Sources<'static> {
    let module = |path: &'static str| path.split_terminator('/').collect::<Module<'static>>();
    files.iter().map(|&(path, code)| (module(path), code.to_owned())).collect()
}

#[test]
fn import_cycle_is_found_through_every_form_of_path() {
    let sources = example(&[
        ("a", "use self::b::B; use part::Part;"),
        ("a/part", "use super::State;"),
        ("a/b", "use super::{\n    State, c,\n};"),
        ("a/c", "fn f() { crate::d::run(); }"),
        ("d", "use crate::a::{self, State}; use crate::leaf::Leaf;"),
        ("leaf", "use std::d::D;"),
    ]);
    assert_eq!(cycles(&sources).into_iter().collect::<Vec<_>>(), [["a", "a/b", "a/c", "d"]]);
}

#[test]
fn import_cycle_is_found_through_re_exports() {
    let sources = example(&[
        ("", "pub use a::{A, Other}; pub use b::Inner as B; pub use c::*; pub use leaf::Leaf;"),
        ("a", "use crate::{B, Leaf};"),
        ("b", "fn f() { crate::C::new(); }"),
        ("c", "use crate::A; pub struct C;"),
        ("leaf", "pub struct Leaf;"),
    ]);
    assert_eq!(cycles(&sources).into_iter().collect::<Vec<_>>(), [["a", "b", "c"]]);
}
