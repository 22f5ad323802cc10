//! Finds the patterns that compile, but cannot do what their author meant.

use std::collections::BTreeSet;

use regex_syntax::hir::{Class, Hir, HirKind};

use super::examples::characters;
use super::{PatternSet, is_everything, is_literal, parse};
use crate::names::is_name_character;

/// How many patterns [`unmatched`] tries, because each is compiled and matched on its own.
const TRIED_MAX: usize = 100;

/// A pattern of topics that needs a character which no topic's name can have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "The pattern \"{pattern}\" needs {character:?}, which no topic's name can have: {}.",
    advice(pattern, *character)
)]
pub struct ImpossiblePattern {
    pattern: String,
    character: char,
}

/// Checks that each alternative of a pattern can match a topic. In `a|b # old`, only the first
/// one can. A pattern that does not compile passes, because [`PatternSet::new`] refuses it.
///
/// # Errors
/// An alternative needs a character that no topic's name can have.
pub fn check_possible(pattern: &str) -> Result<(), ImpossiblePattern> {
    let pattern = pattern.trim();
    // A list can have thousands of plain names, which need no parser.
    if pattern.chars().all(|c| is_name_character(c) || "*|".contains(c)) {
        return Ok(());
    }

    match parse(pattern, &mut 0).ok().as_ref().and_then(foreign_character) {
        Some(character) => Err(ImpossiblePattern { pattern: pattern.to_owned(), character }),
        None => Ok(()),
    }
}

/// The patterns that match none of the `names`. The pattern for all names cannot be a typo, and
/// is left out.
pub fn unmatched<'a>(
    patterns: impl IntoIterator<Item = &'a String>,
    names: &BTreeSet<&str>,
) -> Vec<&'a String> {
    let is_doubtful =
        |pattern: &&String| !is_everything(pattern) && !names.contains(pattern.as_str());
    let matches_none = |pattern: &&String| {
        let set = PatternSet::new(&[pattern.as_str()]);
        set.is_ok_and(|set| !names.iter().any(|name| set.matches(name)))
    };

    patterns.into_iter().filter(is_doubtful).take(TRIED_MAX).filter(matches_none).collect()
}

/// The `names` that `patterns` match only because a pattern that looks like another name has a
/// dot, as `pii.raw` matches `pii-raw`.
pub fn matched_by_dots<'a>(
    patterns: &[String],
    names: impl IntoIterator<Item = &'a str>,
) -> Vec<&'a str> {
    let (literals, others): (Vec<&str>, Vec<&str>) =
        patterns.iter().map(String::as_str).partition(|pattern| is_literal(pattern));
    let by_literal = PatternSet::new(&literals).unwrap_or_default();
    let intended = PatternSet::new(&others).unwrap_or_default();
    let literals: BTreeSet<&str> = literals.into_iter().collect();

    let matched = names.into_iter().filter(|name| by_literal.matches(name));
    matched.filter(|name| !literals.contains(name) && !intended.matches(name)).collect()
}

/// The first character that an alternative needs, and that no topic's name can have. The parser
/// bounds the recursion.
fn foreign_character(hir: &Hir) -> Option<char> {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => None,
        HirKind::Literal(literal) => {
            String::from_utf8_lossy(&literal.0).chars().find(|c| !is_name_character(*c))
        }
        HirKind::Class(class) if !characters(class).is_empty() => None,
        HirKind::Class(Class::Unicode(class)) => class.iter().next().map(|range| range.start()),
        HirKind::Class(Class::Bytes(class)) => {
            class.iter().next().map(|range| range.start().into())
        }
        HirKind::Repetition(repetition) if repetition.min == 0 => None,
        HirKind::Repetition(repetition) => foreign_character(&repetition.sub),
        HirKind::Capture(capture) => foreign_character(&capture.sub),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().find_map(foreign_character)
        }
    }
}

/// What the author probably meant.
fn advice(pattern: &str, character: char) -> &'static str {
    let has_comment = ["#", "//", " !"].iter().any(|start| pattern.contains(start));
    match character {
        _ if has_comment => "a comment needs its own line",
        '"' | '\'' | '`' | '“' | '”' | '„' | '‘' | '’' => "leave out the quotes",
        '/' if pattern.starts_with('/') => "leave out the slashes around it",
        '*' | '%' => "write .* for any text",
        '\\' => "write one backslash on the command line, and two in a properties file",
        '=' => "each setting needs its own line",
        ' ' if pattern.contains('|') => "leave out the spaces",
        ';' | ':' | '|' | '，' => "patterns are separated by commas",
        _ if character.is_whitespace() => "patterns are separated by commas",
        _ => "a name has only ASCII letters, digits, '.', '_' and '-'",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_that_needs_a_foreign_character_is_refused_with_advice() {
        for (pattern, advice) in [
            ("pii  # personal data", "a comment needs its own line"),
            ("pii|audit // old", "a comment needs its own line"),
            ("pii;audit", "separated by commas"),
            ("pii.* audit.*", "separated by commas"),
            (r"pii\s+audit", "separated by commas"),
            ("(pii | audit)-.*", "leave out the spaces"),
            ("\"pii\"", "leave out the quotes"),
            ("/pii.*/", "leave out the slashes"),
            ("pii%", "write .*"),
            (r"pii\\.eu", "one backslash"),
            ("bücher", "only ASCII letters"),
            ("pii\u{200b}", "only ASCII letters"),
        ] {
            let error = check_possible(pattern).unwrap_err().to_string();
            assert!(error.contains(advice), "{error}");
        }
    }

    #[test]
    fn pattern_that_only_allows_a_foreign_character_is_accepted() {
        for pattern in ["*", " a.b ", "a ?b", r"a\s*", "[^ ]+", "a[ _]b", r"(?i)^\Qa.b\E\d{1,3}$"]
        {
            assert_eq!(check_possible(pattern), Ok(()), "{pattern}");
        }
    }

    #[test]
    fn name_is_reported_only_if_a_dot_is_all_that_matches_it() {
        let patterns = ["pii.raw", "pii_raw", "a.b", "a-.*", "x[.]y"].map(str::to_owned);
        let names = ["pii.raw", "pii-raw", "pii_raw", "a-b", "x-y", "orders"];

        assert_eq!(matched_by_dots(&patterns, names), ["pii-raw"]);
    }

    #[test]
    fn only_patterns_without_a_match_are_named() {
        let patterns = ["pii", "pi", "aud.*", "tmp-.*", ".*"].map(str::to_owned);

        let found = unmatched(&patterns, &BTreeSet::from(["pii", "audit"]));

        assert_eq!(found, [&patterns[1], &patterns[3]]);
    }
}
