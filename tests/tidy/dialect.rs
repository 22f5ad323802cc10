//! Keeps out two habits that make code harder to read, and for which clippy has no lint.

use super::*;

/// Blanks comments and the contents of literals, but for the names that a format string captures.
fn code_of(text: &str) -> String {
    let pattern = concat!(
        r"//.*",
        r###"|\bb?r(?s:##".*?"##|#".*?"#|".*?")"###,
        r#"|"(?s:[^"\\]|\\.)*""#,
        r"|'(?:[^'\\]|\\.)'",
    );
    let blank = |found: &regex::Captures<'_>| {
        let mut code = "\n".repeat(found[0].matches('\n').count());
        if !found[0].starts_with("//") {
            code.push_str("\"\"");
            for name in regex(r"\{(\w+)[:}]").captures_iter(&found[0]) {
                code.push_str(&format!(" {} ", &name[1]));
            }
        }
        code
    };
    regex(pattern).replace_all(text, blank).into_owned()
}

fn line_at(code: &str, position: usize) -> usize {
    code[..position].matches('\n').count() + 1
}

fn check_closure_parameters(path: &str, text: &str) -> Vec<Fault> {
    let code = code_of(text);
    let parameter = regex(r"\|(?:[\w&(\[][\w&()\[\]<>:,.' ]*)?\bit\b[\w&()\[\]<>:,.' ]*\|");
    let fix = "name the closure's parameter after what it is, not `it`";
    let found = parameter.find_iter(&code);
    found.map(|found| fault(path, line_at(&code, found.start()), fix)).collect()
}

/// Given the code after an opening parenthesis, returns the items up to the closing one, and the
/// code after that.
fn split_tuple(code: &str) -> Option<(Vec<&str>, &str)> {
    let mut items = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    for (position, character) in code.char_indices() {
        match character {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' if depth > 0 => depth -= 1,
            ',' | ')' if depth == 0 => {
                items.push(&code[start..position]);
                start = position + 1;
                if character == ')' {
                    return Some((items, &code[start..]));
                }
            }
            _ => {}
        }
    }
    None
}

/// The words that may be variables: neither fields, methods, nor parts of a path.
fn variables(code: &str) -> BTreeSet<&str> {
    let words = regex(r"(\.\.|\.|::)?\b([a-z_]\w*)").captures_iter(code);
    words
        .filter(|word| word.get(1).is_none_or(|before| before.as_str() == ".."))
        .filter_map(|word| Some(word.get(2)?.as_str()))
        .filter(|word| !["mut", "ref", "_"].contains(word))
        .collect()
}

/// Whether the code after `let (` binds a tuple whose values could each have their own `let`.
fn is_needless_tuple(code: &str) -> Option<bool> {
    let (patterns, rest) = split_tuple(code)?;
    if rest.starts_with(" = Default::default();") {
        return Some(true);
    }
    let assignment = regex(r"^(:[^=;]*)?\s*=\s*\(").find(rest)?;
    let (values, rest) = split_tuple(&rest[assignment.end()..])?;
    let is_used_later = |(index, pattern): (usize, &&str)| {
        let bound = variables(pattern);
        values.iter().skip(index + 1).any(|value| !bound.is_disjoint(&variables(value)))
    };
    let is_tuple = values.len() > 1 && rest.starts_with(';');
    Some(is_tuple && !patterns.iter().enumerate().any(is_used_later))
}

fn check_tuples(path: &str, text: &str) -> Vec<Fault> {
    let code = code_of(text);
    let fix = "give each value of the tuple its own `let`";
    regex(r"\blet \(")
        .find_iter(&code)
        .filter(|found| is_needless_tuple(&code[found.end()..]) == Some(true))
        .map(|found| fault(path, line_at(&code, found.start()), fix))
        .collect()
}

#[test]
fn closure_parameters_have_meaningful_names() {
    assert_tidy(&each(&[".rs"], check_closure_parameters));
}

#[test]
fn independent_values_are_bound_separately() {
    assert_tidy(&each(&[".rs"], check_tuples));
}

#[test]
fn parameter_called_it_is_found_only_in_code() {
    for code in ["map(|it| it.id)", "any(|&it| it)", "map(|(_, it)| it)", "|sum, it: &Row| sum"] {
        assert_eq!(check_closure_parameters("a.rs", code).len(), 1, "{code}");
    }
    for code in ["map(|item| item.id)", "// |it| it", "emit(\"|it| it\")", "a || it || b"] {
        assert!(check_closure_parameters("a.rs", code).is_empty(), "{code}");
    }
}

#[test]
fn tuple_is_allowed_only_if_its_values_belong_together() {
    for code in [
        "let (a, b) = (1, 2);",
        "let (a, b) = Default::default();",
        "let (mut a, b): (u8, _) =\n    (f(x, y), \")\");",
        "let (a, b) = (a.clone(), row.a);",
    ] {
        assert_eq!(check_tuples("a.rs", code).len(), 1, "{code}");
    }
    for code in [
        "let (a, b) = (b, a);",
        "let (a, b) = (a.next(), format!(\"{a}\"));",
        "let (a, b) = pair();",
        "let (a, b) = (0..9).partition(is_even);",
        "let (Some(a), Some(b)) = (x, y) else { return };",
        "if let (Some(a), true) = (x, y) {}",
    ] {
        assert!(check_tuples("a.rs", code).is_empty(), "{code}");
    }
}
