//! Matches plain names without a regular expression. A compiled dot takes about 1 KiB, so a few
//! hundred names such as `billing.events.v1` would exceed the limit on the compiled size.
//!
//! A plain name consists of literal characters and dots, and may end in `.*`. It matches exactly
//! what it would match as a regular expression: a dot stands for any character.

use std::str::Chars;

use regex_syntax::is_meta_character;

/// The characters that have a meaning outside a character class, apart from those that are parsed.
const OPERATORS: &str = "*+?()[]{}^$";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Token {
    /// A final `.*`.
    AnyRest,
    AnyChar,
    Char(char),
}

/// A plain name.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PlainName(Box<[Token]>);

/// Plain names in sorted order, so that those with a common prefix are neighbours.
#[derive(Debug, Default)]
pub(super) struct PlainNames {
    names: Vec<PlainName>,
    bytes: usize,
}

/// Parses a pattern in the syntax of the `regex` crate that is one plain name, or several that are
/// separated by `|`. Returns `None` for any other pattern, valid or not.
pub(super) fn parse(pattern: &str) -> Option<Vec<PlainName>> {
    let mut names = Vec::new();
    let mut tokens = Vec::new();
    let mut chars = pattern.chars().peekable();
    while let Some(next) = chars.next() {
        match next {
            '|' => names.push(PlainName(std::mem::take(&mut tokens).into())),
            _ if tokens.last() == Some(&Token::AnyRest) => return None,
            '.' if chars.next_if_eq(&'*').is_some() => tokens.push(Token::AnyRest),
            '.' => tokens.push(Token::AnyChar),
            '\\' => tokens.push(Token::Char(chars.next_if(|next| is_meta_character(*next))?)),
            _ if OPERATORS.contains(next) => return None,
            _ => tokens.push(Token::Char(next)),
        }
    }

    names.push(PlainName(tokens.into()));
    Some(names)
}

impl PlainNames {
    pub(super) fn new(mut names: Vec<PlainName>) -> PlainNames {
        names.sort_unstable();
        names.dedup();

        let bytes = names.iter().map(|name| size_of::<PlainName>() + size_of_val(&*name.0)).sum();
        PlainNames { names, bytes }
    }

    /// The memory of the names. It also bounds the time of a match, which visits each of their
    /// prefixes at most once.
    pub(super) fn memory_usage(&self) -> usize {
        self.bytes
    }

    /// Whether one of the names matches the whole of `text`.
    pub(super) fn matches(&self, text: &str) -> bool {
        // Each entry has the names with one prefix that has matched, its length, and the text
        // after it.
        let mut branches: Vec<(&[PlainName], usize, Chars<'_>)> =
            vec![(self.names.as_slice(), 0, text.chars())];
        while let Some((names, depth, mut rest)) = branches.pop() {
            if !with_token(names, depth, Some(Token::AnyRest)).is_empty() {
                return true;
            }
            let Some(next) = rest.next() else {
                if with_token(names, depth, None).is_empty() {
                    continue;
                }
                return true;
            };

            for token in [Token::AnyChar, Token::Char(next)] {
                let matching = with_token(names, depth, Some(token));
                if !matching.is_empty() {
                    branches.push((matching, depth + 1, rest.clone()));
                }
            }
        }
        false
    }
}

/// Of sorted names whose first `depth` tokens are equal, those that continue with `token`. `None`
/// selects those that end there.
fn with_token(names: &[PlainName], depth: usize, token: Option<Token>) -> &[PlainName] {
    let start = names.partition_point(|name| name.0.get(depth).copied() < token);
    let end = names.partition_point(|name| name.0.get(depth).copied() <= token);
    &names[start..end]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::super::{PatternSet, compile_regex};

    /// Few letters, so that names often match. The first eight make plain names.
    const PIECES: [&str; 26] = [
        "a", "b", ".", "ä", r"\.", "-", "|", ".*", r"\-", r"\\", r"\|", r"\*", r"\Qa.\E", "#",
        " ", "\n", "*", "+", "?", r"\", r"\n", "]", "}", "(a)", "(?i)", "$",
    ];
    const LETTERS: [&str; 13] =
        ["a", "b", ".", "ä", "-", "A", "\n", r"\", "|", "*", "#", " ", "]"];

    fn text(pieces: &'static [&'static str], common: usize) -> impl Strategy<Value = String> {
        let piece = prop_oneof![6 => select(&pieces[..common]), 1 => select(pieces)];
        prop::collection::vec(piece, 0..5).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 1_000,
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn set_with_plain_names_matches_what_its_regular_expression_matches(
            patterns in prop::collection::vec(text(&PIECES, 8), 1..6),
            names in prop::collection::vec(text(&LETTERS, 4), 30),
        ) {
            let trimmed = patterns.iter().map(|pattern| pattern.trim());
            let trimmed: Vec<_> = trimmed.filter(|pattern| !pattern.is_empty()).collect();

            let set = PatternSet::new(&patterns);
            let regex = compile_regex(&trimmed);

            prop_assert_eq!(set.as_ref().err(), regex.as_ref().err());
            if let (Ok(set), Ok(regex)) = (set, regex) {
                for name in names.iter().chain(&patterns) {
                    prop_assert_eq!(set.matches(name), regex.is_match(name), "{:?}", name);
                }
            }
        }
    }
}
