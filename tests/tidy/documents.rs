//! Checks the documentation: its length, its links, and the guides that any file mentions.

use super::files::ROOT_ENTRIES;
use super::*;

const GUIDES: &str = "src/guides/";
const SUMMARY: &str = "src/guides/SUMMARY.md";
const ONE_SCREEN_PAGES: [&str; 2] =
    ["src/guides/additions/standby/kafka-is-down.md", "src/guides/mirroring/promises.md"];
const DECISIONS: &str = "actors/decisions/";
const KIP_IN_THE_CODE: [&str; 2] = ["actors/MIRRORING.md", "actors/KIP_NAMES.md"];
const README_COMMANDS: [&str; 2] = ["cargo run -- demo", "cargo test"];
const README_WORDS_MAX: usize = 1_400;
/// For all pages together, except the generated ones.
const GUIDE_WORDS_MAX: usize = 46_900;
const SCREEN_LINES: usize = 24;
const SCREEN_COLUMNS: usize = 80;

/// The text of each file by its path. That of a binary file is empty.
type Texts<'a> = BTreeMap<&'a str, &'a str>;

fn texts(files: &[File]) -> Texts<'_> {
    files.iter().map(|file| (&*file.path, file.text.as_deref().unwrap_or_default())).collect()
}

fn is_page(path: &str) -> bool {
    path.starts_with(GUIDES) && path.ends_with(".md") && path != SUMMARY
}

/// A page that a golden test writes says so in the paragraph after its title.
fn is_generated(path: &str, text: &str) -> bool {
    let paragraph = text.split("\n\n").nth(1).unwrap_or_default();
    path.contains("/reference/") && paragraph.contains("is generated from")
}

fn line_at(text: &str, offset: usize) -> usize {
    text[..offset].matches('\n').count() + 1
}

// ---- length ----

fn check_readme(text: &str) -> Vec<Fault> {
    let mut faults = Vec::new();
    let words = text.split_whitespace().count();
    if words > README_WORDS_MAX {
        let fix = format!("{words} words, over {README_WORDS_MAX}: move a topic to a guide");
        faults.push(fault("README.md", text.lines().count(), fix));
    }
    let first_block = text.split("```").nth(1).unwrap_or_default().lines().skip(1);
    if first_block.filter_map(|line| line.split('#').next()).map(str::trim).ne(README_COMMANDS) {
        let fix = format!("the first code block must be exactly {README_COMMANDS:?}");
        faults.push(fault("README.md", 1, fix));
    }
    faults
}

fn check_words(texts: &Texts) -> Vec<Fault> {
    let guides = texts.iter().filter(|(path, text)| is_page(path) && !is_generated(path, text));
    let words: usize = guides.map(|(_, text)| text.split_whitespace().count()).sum();
    let fix = format!("{words} words, over {GUIDE_WORDS_MAX}: give each fact one home");
    (words > GUIDE_WORDS_MAX).then(|| fault(GUIDES, 1, fix)).into_iter().collect()
}

fn check_one_screen(path: &str, text: &str) -> Vec<Fault> {
    let fix = format!("keep this page within {SCREEN_LINES} lines of {SCREEN_COLUMNS} columns");
    numbered(text)
        .filter(|(number, line)| *number > SCREEN_LINES || line.chars().count() > SCREEN_COLUMNS)
        .map(|(number, _)| fault(path, number, &fix))
        .collect()
}

// ---- links and paths ----

/// Replaces the matches of a pattern by their line breaks, so that line numbers stay the same.
fn without(pattern: &str, text: &str) -> String {
    let breaks = |hit: &regex::Captures| hit[0].matches('\n').collect::<String>();
    regex(pattern).replace_all(text, breaks).into_owned()
}

fn without_code_blocks(text: &str) -> String {
    without(r"(?ms)^ *```.*?^ *```", text)
}

/// The anchors that GitHub and mdBook give to the headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in regex(r"(?m)^#+ (.*)").captures_iter(&without_code_blocks(text)) {
        let name = without(r"[^\w -]", &heading[1]).to_lowercase().replace(' ', "-");
        let mut anchor = name.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
    anchors
}

/// The path of a link's target from the repository's root, unless the link leaves the repository.
fn resolve(document: &str, target: &str) -> Option<String> {
    let mut parts: Vec<_> = document.split('/').collect();
    if !target.is_empty() {
        parts.pop();
    }
    for part in target.split_terminator('/').filter(|part| *part != ".") {
        if part == ".." {
            parts.pop()?;
        } else {
            parts.push(part);
        }
    }
    Some(parts.join("/"))
}

fn check_links(path: &str, text: &str, texts: &Texts) -> Vec<Fault> {
    let prose = without(r"`[^`]*`", &without_code_blocks(text));
    let links = regex(r"(?m)\]\(([^)\s:]+)\)|^\[[^\]]+\]: +([^\s:]+)$").captures_iter(&prose);
    let check = |link: regex::Match| {
        let (target, anchor) = link.as_str().split_once('#').unwrap_or((link.as_str(), ""));
        let fix = match resolve(path, target).and_then(|file| texts.get(file.as_str())) {
            None => format!("`{target}` is not a file: correct the link"),
            Some(text) if anchor.is_empty() || anchors(text).contains(anchor) => return None,
            Some(_) => format!("`{}` is not a heading: correct the link", link.as_str()),
        };
        Some(fault(path, line_at(&prose, link.start()), fix))
    };
    links.filter_map(|hit| hit.get(1).or(hit.get(2))).filter_map(check).collect()
}

/// Every token that looks like a path in this repository, with its line.
fn readme_paths(text: &str) -> Vec<(usize, String)> {
    let token = regex(r"[\w.*-]+(/[\w.*-]+)*/?");
    let quoted = regex(r"`([^`]+)`|\]\(([^)]+)\)");
    let known = regex(r"(/|\.(rs|sh|toml|py|md|java))$");
    let mut found = Vec::new();
    let mut fenced = false;
    for (number, line) in numbered(text) {
        if line.starts_with("```") {
            fenced = !fenced;
            continue;
        }
        let spans: Vec<&str> = if fenced {
            line.split_whitespace().collect()
        } else {
            let captures = quoted.captures_iter(line);
            let span = captures.filter_map(|hit| hit.get(1).or(hit.get(2)));
            span.flat_map(|hit| hit.as_str().split_whitespace()).collect()
        };
        // Neither Kafka's own tools, such as kafka-topics.sh, nor what a command writes to the
        // build directory are files of the repository.
        let is_elsewhere = |span: &&str| {
            span.contains("://") || span.starts_with("kafka-") || span.starts_with("target/")
        };
        for span in spans.into_iter().filter(|span| !is_elsewhere(span)) {
            let span = span.trim_end_matches([',', '.', ';', ':', ')']);
            let span = span.split("::").next().unwrap_or(span);
            let whole = token.find(span).is_some_and(|hit| hit.as_str() == span);
            let rooted = ROOT_ENTRIES.iter().any(|entry| span.starts_with(&format!("{entry}/")));
            if whole && (known.is_match(span) || rooted) {
                found.push((number, span.to_owned()));
            }
        }
    }
    found
}

/// Checks that every path in a document exists.
fn check_paths(document: &str, text: &str, exists: impl Fn(&str) -> bool) -> Vec<Fault> {
    let missing = readme_paths(text).into_iter().filter(|(_, path)| !exists(path));
    missing
        .map(|(number, path)| {
            let fix = format!("`{path}` does not exist: correct it or take it out");
            fault(document, number, fix)
        })
        .collect()
}

// ---- names ----

/// The name under which the binary prints this file, if it does.
fn guide_name(path: &str) -> Option<&str> {
    let is_printed = is_page(path) || path.starts_with("config/samples/");
    is_printed.then_some(path.rsplit('/').next()?.trim_end_matches(".md"))
}

fn check_contents(texts: &Texts) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut names = BTreeSet::new();
    for (path, text) in texts {
        if guide_name(path).is_some_and(|name| !names.insert(name)) {
            faults.push(fault(path, 1, "another page or sample has this name: rename one"));
        }
        if is_page(path) && !texts[SUMMARY].contains(&format!("]({})", &path[GUIDES.len()..])) {
            faults.push(fault(path, 1, format!("add this page to {SUMMARY}")));
        }
        if is_page(path) && !text.starts_with("# ") {
            faults.push(fault(path, 1, "begin with `# ` and the page's title"));
        }
    }
    faults
}

fn check_mentions(path: &str, text: &str, names: &BTreeSet<&str>) -> Vec<Fault> {
    // The command may be wrapped, also inside a comment or a string.
    let gap = r#"(?: |[ "\\]*\n[ #/!*"]*)"#;
    let mention = regex(&format!(r"heliograph{gap}guide{gap}([a-z][\w./-]*\w)"));
    let found = mention.captures_iter(text).filter_map(|hit| hit.get(1));
    // In a list of examples, the next command can follow one that has no name.
    found
        .filter(|name| name.as_str() != "heliograph" && !names.contains(name.as_str()))
        .map(|name| {
            let fix = format!("no guide is called `{}`: see {SUMMARY}", name.as_str());
            fault(path, line_at(text, name.start()), fix)
        })
        .collect()
}

/// Checks the phrases of the form "`function` in `file`".
fn check_named_functions(path: &str, text: &str, texts: &Texts) -> Vec<Fault> {
    let mut faults = Vec::new();
    for hit in regex(r"`([a-z]\w+)`\s+in\s+`([^`]+\.(?:rs|py))`").captures_iter(text) {
        let name = &hit[1];
        let file = &hit[2];
        if !texts.get(file).is_some_and(|code| code.contains(&format!(" {name}("))) {
            let line = line_at(text, hit.get(0).map_or(0, |item| item.start()));
            faults.push(fault(
                path,
                line,
                format!("{file} has no `{name}`: name another function"),
            ));
        }
    }
    faults
}

// ---- the checks on the real tree ----

#[test]
fn readme_and_guides_stay_short() {
    let files = tree();
    let texts = texts(&files);
    let mut faults = check_readme(texts["README.md"]);
    faults.extend(check_words(&texts));
    faults.extend(ONE_SCREEN_PAGES.iter().flat_map(|page| check_one_screen(page, texts[page])));
    assert_tidy(&faults);
}

#[test]
fn links_lead_to_files_and_headings() {
    let files = tree();
    let texts = texts(&files);
    assert_tidy(&each(&[".md"], |path, text| check_links(path, text, &texts)));
}

#[test]
fn paths_in_readmes_exist() {
    let names = ["README.md", "CONTRIBUTING.md", "SECURITY.md", "kip-1279.md"];
    assert_tidy(&each(&[".md"], |path, text| {
        if !path.starts_with("actors/") && !names.iter().any(|name| path.ends_with(name)) {
            return Vec::new();
        }
        check_paths(path, text, |target| {
            root().join(target).exists() || root().join(path).with_file_name(target).exists()
        })
    }));
}

#[test]
fn named_tests_and_functions_exist() {
    let files = tree();
    let texts = texts(&files);
    assert_tidy(&each(&[".md"], |path, text| {
        if path.starts_with(DECISIONS) || KIP_IN_THE_CODE.contains(&path) {
            check_named_functions(path, text, &texts)
        } else {
            Vec::new()
        }
    }));
}

#[test]
fn every_page_is_listed_under_a_unique_name() {
    assert_tidy(&check_contents(&texts(&tree())));
}

#[test]
fn mentioned_guides_exist() {
    let files = tree();
    let names = files.iter().filter_map(|file| guide_name(&file.path)).collect();
    assert_tidy(&each(&[""], |path, text| check_mentions(path, text, &names)));
}

// ---- the checks on small inputs ----

fn lines(faults: &[Fault]) -> Vec<usize> {
    faults.iter().map(|fault| fault.line).collect()
}

#[test]
fn long_readme_and_third_command_are_found() {
    let text = format!("```sh\n{} # all tests\n```\n", README_COMMANDS.join("\n"));
    let full = text.clone() + &"word ".repeat(README_WORDS_MAX - text.split_whitespace().count());
    assert!(check_readme(&full).is_empty());
    assert_eq!(lines(&check_readme(&format!("{full}more"))), [5]);
    assert_eq!(lines(&check_readme(&text.replace("# all tests", "\nls"))), [1]);
}

#[test]
fn words_of_written_pages_count_but_not_those_of_generated_ones() {
    let full = "word ".repeat(GUIDE_WORDS_MAX);
    let with =
        |path, text| check_words(&Texts::from([("src/guides/a.md", &*full), (path, text)])).len();
    let marked = "# B\n\nThis page is generated from code.";
    assert_eq!(with("src/guides/reference/b.md", marked), 0);
    assert_eq!(with("src/guides/reference/b.md", "# B\n\nText.\n\nIt is generated from it."), 1);
    assert_eq!(with("src/guides/a/b.md", marked), 1);
    assert_eq!(with("actors/decisions/b.md", "more"), 0);
}

#[test]
fn lines_outside_the_screen_are_found() {
    let text = format!("{}\n{}{}", "é".repeat(80), "e".repeat(81), "\n".repeat(24));
    assert_eq!(lines(&check_one_screen("a.md", &text)), [2, 25]);
}

#[test]
fn broken_links_are_found() {
    let texts = Texts::from([("b.md", "# Use `--x`, now\n# A\n# A\n```\n# code\n```\n")]);
    let text = "[a](../b.md#use---x-now) [a](../b.md#a-1) [a](https://a.example) `[a](c)`\n\
                [a](b.md)\n[a](../b.md#code)\n[a](../../b.md)\n[a]: c.md\n";
    assert_eq!(lines(&check_links("d/a.md", text, &texts)), [2, 3, 4, 5]);
}

#[test]
fn readme_paths_are_found() {
    let text = "See `src/a.rs::on_x` and [b](raft/), not `a/b/c` or `https://x.example/y.rs`.\n\
                ```\nsrc/main.rs   CRATE heliograph\ncargo run --release -- demo\n\
                kafka-topics.sh --list\n```\n";
    let found: Vec<String> = readme_paths(text).into_iter().map(|(_, path)| path).collect();
    assert_eq!(found, ["src/a.rs", "raft/", "src/main.rs"]);
    let faults = check_paths("README.md", text, |path| path == "raft/");
    assert_eq!(faults.len(), 2);
}

#[test]
fn unlisted_page_with_a_taken_name_and_no_title_is_found() {
    let mut texts = Texts::from([(SUMMARY, "- [A](a.md)"), ("src/guides/a.md", "# A")]);
    assert_eq!(check_contents(&texts).len(), 0);
    texts.insert("src/guides/reference/a.md", "A");
    assert_eq!(check_contents(&texts).len(), 3);
}

#[test]
fn mentions_of_missing_guides_are_found_across_lines() {
    let text = "@ guide known. @ guide NAME\n@ guide gone\n@ \\\n  guide gone\n# @ guide\n# gone";
    let faults = check_mentions("a", &text.replace('@', "heliograph"), &["known"].into());
    assert_eq!(lines(&faults), [2, 4, 6]);
}
