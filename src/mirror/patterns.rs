//! Compiles a mirror's patterns and matches topic names against them.

use regex::{Regex, RegexBuilder};

use crate::{java_regex, names};

/// Maximum size of a compiled pattern set, which bounds the cost of a hostile one.
const COMPILED_SIZE_MAX: usize = 1 << 20;

/// Why patterns are refused (INVALID_CONFIG, 40).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A pattern that does not compile.
    #[error("pattern \"{pattern}\" is not a valid regular expression: {reason}")]
    Invalid {
        /// The refused pattern.
        pattern: String,
        /// The regex compiler's message, in one line.
        reason: String,
    },
    /// A pattern that cannot be matched in linear time.
    #[error(
        "pattern \"{pattern}\" uses look-around or a back-reference, which are not supported: to \
         leave names out, use --exclude, mirror.topics.exclude or mirror.groups.exclude"
    )]
    Unsupported {
        /// The refused pattern.
        pattern: String,
    },
    /// Patterns that are valid one by one, but too large when compiled together.
    #[error("the patterns are too complex together: {reason}")]
    TooComplex {
        /// The regex compiler's message.
        reason: String,
    },
}

/// A set of patterns, one of which must match a whole name; the empty set matches nothing.
#[derive(Clone, Debug, Default)]
pub struct PatternSet {
    /// `None` for the empty set.
    regex: Option<Regex>,
}

impl PatternSet {
    /// Compiles patterns into one anchored alternation. Empty strings are ignored, and `*` matches
    /// everything, as in several of Kafka's tools.
    ///
    /// # Errors
    /// If a pattern is not a regular expression, or the patterns are too complex together.
    pub fn new<S: AsRef<str>>(patterns: &[S]) -> Result<PatternSet, Error> {
        let patterns: Vec<String> = patterns
            .iter()
            .map(|pattern| pattern.as_ref().trim().to_owned())
            .filter(|pattern| !pattern.is_empty())
            .collect();
        // Each on its own, so that none can close a group that another one opened.
        patterns.iter().try_for_each(|pattern| check_syntax(pattern))?;
        if patterns.is_empty() {
            return Ok(PatternSet { regex: None });
        }
        let groups = patterns.iter().map(|pattern| format!("(?:{})", expression(pattern)));
        let alternation = groups.collect::<Vec<_>>().join("|");
        let regex = RegexBuilder::new(&format!("^(?:{alternation})$"))
            .size_limit(COMPILED_SIZE_MAX)
            .build()
            .map_err(|error| Error::TooComplex { reason: last_line(&error.to_string()) })?;
        Ok(PatternSet { regex: Some(regex) })
    }

    /// Whether one of the patterns matches the whole of `name`.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.regex.as_ref().is_some_and(|regex| regex.is_match(name))
    }

    /// Whether the set holds no pattern.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.regex.is_none()
    }
}

/// Include and exclude patterns of a mirror: exclusion wins.
#[derive(Clone, Debug)]
pub struct TopicPatterns {
    /// The topics to mirror.
    pub include: PatternSet,
    /// The topics to leave out, even if `include` matches them.
    pub exclude: PatternSet,
}

impl TopicPatterns {
    /// Compiles both sets.
    ///
    /// # Errors
    /// As [`PatternSet::new`].
    pub fn new<S: AsRef<str>>(include: &[S], exclude: &[S]) -> Result<TopicPatterns, Error> {
        Ok(TopicPatterns {
            include: PatternSet::new(include)?,
            exclude: PatternSet::new(exclude)?,
        })
    }

    /// Whether a topic is included and not excluded.
    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        self.include.matches(topic) && !self.exclude.matches(topic)
    }
}

/// Whether an argument is one topic's name rather than a pattern.
///
/// A legal topic name is taken literally, so `orders.eu` means that topic and not `ordersXeu`.
#[must_use]
pub fn is_literal(argument: &str) -> bool {
    names::name_fault(argument).is_none()
}

/// Whether a stop of these patterns ends the discovery of topics by `included`: it names that
/// pattern, or stops everything.
#[must_use]
pub fn ends_discovery(stopped: &[String], included: &str) -> bool {
    stopped.iter().any(|pattern| [included, ".*", "*"].contains(&pattern.trim()))
}

/// The regular expression that a pattern stands for.
fn expression(pattern: &str) -> String {
    java_regex::translate(if pattern == "*" { ".*" } else { pattern })
}

/// Checks a pattern's syntax only: the size limit of 0 stops the compiler right after parsing.
fn check_syntax(pattern: &str) -> Result<(), Error> {
    match RegexBuilder::new(&expression(pattern)).size_limit(0).build() {
        Err(regex::Error::Syntax(text)) => {
            let (pattern, reason) = (pattern.to_owned(), last_line(&text));
            if reason.starts_with("look-around") || reason.starts_with("backreferences") {
                return Err(Error::Unsupported { pattern });
            }
            Err(Error::Invalid { pattern, reason })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The message at the end of a regex error, below the excerpt of the pattern.
fn last_line(text: &str) -> String {
    let last = text.lines().last().unwrap_or_default();
    last.trim_start_matches("error: ").trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_must_match_the_whole_name() {
        let set = PatternSet::new(&["orders", "pay.*"]).unwrap();
        assert!(set.matches("orders"));
        assert!(!set.matches("orders-2"));
        assert!(!set.matches("old-orders"));
        assert!(set.matches("payments"));
    }

    #[test]
    fn alternation_is_scoped_to_its_pattern() {
        let set = PatternSet::new(&["a|b", "c"]).unwrap();
        assert!(set.matches("a") && set.matches("b") && set.matches("c"));
        assert!(!set.matches("ac"));
    }

    #[test]
    fn a_star_matches_everything() {
        for patterns in [&["*"][..], &["a", " * "]] {
            let set = PatternSet::new(patterns).unwrap();
            assert!(set.matches("a") && set.matches("orders.eu"), "{patterns:?}");
        }
        assert!(PatternSet::new(&["**"]).is_err());
    }

    #[test]
    fn java_syntax_has_javas_meaning() {
        for (pattern, matching, other) in [
            (r"\Qa.b\E-.*", "a.b-1", "axb-1"),
            (r"\Qa.b", "a.b", "axb"),
            (r"\p{Alnum}+\P{Alpha}", "a1-", "a1b"),
            (r"[\p{XDigit}\-]+\Z", "ab-9", "ag"),
            (r"\p{javaLowerCase}+\p{IsAlphabetic}", "abC", "Abc"),
            (r"\w{1,249}", "a_1", "ä"),
            (r"[^\d.]+\D", "ab-", "a1-"),
            (r"a?+\d{2}+", "a12", "aa1234"),
            (r"(?>eu|us)[*+]\++", "eu+++", "eu"),
            (r"(?i)^(?<region>eu)\_x$", "EU_x", "us_x"),
        ] {
            let set = PatternSet::new(&[pattern, "z"]).unwrap();
            assert!(set.matches(matching) && !set.matches(other), "{pattern}");
        }
        for invalid in [r"a\", r"\p{Alpha", r"\p{}"] {
            assert!(PatternSet::new(&[invalid]).is_err(), "{invalid}");
        }
    }

    #[test]
    fn look_around_and_back_references_get_a_hint_at_exclude() {
        for pattern in ["(?!tmp).*", ".*(?<=x)", r"(a)\1", r"(?<n>a)\k<n>"] {
            let error = PatternSet::new(&[pattern]).unwrap_err().to_string();
            assert!(error.contains("--exclude") && error.contains(pattern), "{error}");
        }
    }

    #[test]
    fn exclude_overrides_include() {
        let patterns = TopicPatterns::new(&[".*"], &["tmp-.*"]).unwrap();
        assert!(patterns.matches("orders"));
        assert!(!patterns.matches("tmp-1"));
    }

    #[test]
    fn the_empty_set_matches_nothing() {
        let set = PatternSet::new(&["", " "]).unwrap();
        assert!(set.is_empty());
        assert!(!set.matches(""));
    }

    #[test]
    fn invalid_pattern_is_named_in_the_error() {
        let error = PatternSet::new(&["ok", "a["]).unwrap_err();
        assert!(error.to_string().starts_with("pattern \"a[\""), "{error}");
        let error = PatternSet::new(&["(?!x).*"]).unwrap_err();
        assert!(error.to_string().contains("look-around"), "{error}");
        let huge = PatternSet::new(&["(a{1000}){1000}"]).unwrap_err();
        assert!(huge.to_string().contains("size limit"), "{huge}");
    }

    #[test]
    fn unbalanced_groups_do_not_escape_the_alternation() {
        assert!(PatternSet::new(&["a)|(b"]).is_err());
    }

    #[test]
    fn names_are_literal_and_the_rest_are_patterns() {
        assert!(is_literal("orders.eu-1"));
        assert!(!is_literal("orders.*"));
        assert!(!is_literal("."));
        assert!(!is_literal(""));
    }

    #[test]
    fn expensive_patterns_are_refused_before_compilation() {
        // Each fits alone; compiled one by one they would take minutes.
        for (pattern, count) in [(r"\pL{9}", 1_000), ("((a{9}){9}){9}", 500)] {
            assert!(PatternSet::new(&[pattern]).is_ok(), "{pattern}");
            let error = PatternSet::new(&vec![pattern; count]).unwrap_err();
            assert!(matches!(error, Error::TooComplex { .. }), "{error}");
        }
    }
}
