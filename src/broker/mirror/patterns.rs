//! Compiles the patterns of mirrors, consumers and tools, and matches names against them. Any user
//! can send one, so each step has a limit that applies before its work is done.

mod cache;
pub(crate) mod examples;
mod memo;
mod mistakes;
mod plain;

use std::cell::Cell;
use std::sync::Arc;

use config::java_regex;
use protocol::reader::STRING_BYTES_MAX;
use regex_automata::meta::Regex;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::ast::{self, ErrorKind};
use regex_syntax::hir::translate::TranslatorBuilder;
use regex_syntax::hir::{Hir, Look};

use crate::names;
use cache::PatternCache;
pub use memo::Memo;
pub use mistakes::{ImpossiblePattern, check_possible, matched_by_dots, unmatched};
use plain::PlainNames;

/// Limits on the patterns of a set that are not plain names: for their character classes, and for
/// their compiled form.
const CLASS_COST_MAX: usize = 4096;
const COMPILED_SIZE_MAX: usize = 1 << 20;

/// A match may be slow if the compiled size times the name's length is above this.
const QUICK_MATCH_MAX: usize = 1 << 20;

/// Quick matches add up in a loop over many names, so once their total cost exceeds this, the next
/// one is treated as slow.
const QUICK_MATCHES_MAX: usize = 64 * QUICK_MATCH_MAX;

/// Calls a function that may take long, once and on the same thread.
pub type SlowWorkHook = fn(&mut dyn FnMut());

thread_local! {
    /// Wraps each compilation and each slow match on this thread. An async runtime sets it, to
    /// move its other tasks away first: pure code deep inside a task cannot await a thread pool.
    pub static SLOW_WORK_HOOK: Cell<SlowWorkHook> = const { Cell::new(|work| work()) };

    /// The cost of the matches on this thread since the last slow one.
    static QUICK_COST: Cell<usize> = const { Cell::new(0) };
}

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
    /// A list that does not fit into the value of a setting.
    #[error(
        "the list of names and patterns has {bytes} bytes with its commas, and Kafka's protocol \
         allows {STRING_BYTES_MAX}: replace names that begin alike by a pattern such as orders-.*"
    )]
    TooLong { bytes: usize },
    /// Patterns that are valid one by one, but too large when compiled together.
    #[error("the patterns are too complex together: {reason}")]
    TooComplex {
        /// The regex compiler's message.
        reason: String,
    },
}

/// A set of patterns, one of which must match a whole name; the empty set matches nothing.
#[derive(Clone, Debug, Default)]
pub struct PatternSet(Form);

#[derive(Clone, Debug, Default)]
enum Form {
    #[default]
    Empty,
    Compiled(Matcher),
    Memo(Box<memo::MemoSet>),
}

/// Compiled patterns. Cheap to clone.
#[derive(Clone, Debug)]
struct Matcher {
    plain: Arc<PlainNames>,
    /// All other patterns, if there are any.
    regex: Option<Regex>,
}

impl PatternSet {
    /// Compiles patterns. Empty strings are ignored, and `*` matches everything, as in several of
    /// Kafka's tools.
    ///
    /// # Errors
    /// If a pattern is not a regular expression, or the patterns are too long or too complex.
    pub fn new<S: AsRef<str>>(patterns: &[S]) -> Result<PatternSet, Error> {
        let trimmed = patterns.iter().map(|pattern| pattern.as_ref().trim());
        let patterns: Vec<_> = trimmed.filter(|pattern| !pattern.is_empty()).collect();
        if patterns.is_empty() {
            return Ok(PatternSet(Form::Empty));
        }
        check_length(&patterns)?;
        memo::check(&patterns)
            .unwrap_or_else(|| compile_once(&patterns).map(Form::Compiled).map(PatternSet))
    }

    /// Whether one of the patterns matches the whole of `name`.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        match &self.0 {
            Form::Empty => false,
            Form::Compiled(matcher) => matcher.matches(name),
            Form::Memo(set) => set.matches(name),
        }
    }

    /// Whether the set holds no pattern.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self.0, Form::Empty)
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

/// Checks that patterns fit into the value of a setting, where commas separate them.
///
/// # Errors
/// They are too long.
pub fn check_length<S: AsRef<str>>(patterns: &[S]) -> Result<(), Error> {
    let commas = patterns.len().saturating_sub(1);
    let bytes = commas + patterns.iter().map(|pattern| pattern.as_ref().len()).sum::<usize>();
    if bytes > STRING_BYTES_MAX { Err(Error::TooLong { bytes }) } else { Ok(()) }
}

/// Whether an argument is one topic's name rather than a pattern.
///
/// A legal topic name is taken literally, so `orders.eu` means that topic and not `ordersXeu`.
#[must_use]
pub fn is_literal(argument: &str) -> bool {
    names::name_fault(argument).is_none()
}

/// Whether stopping the patterns in `stopped` keeps the include pattern `included` from
/// discovering more topics. It does if the stop names that pattern, or covers all topics.
#[must_use]
pub fn ends_discovery(stopped: &[String], included: &str) -> bool {
    stopped.iter().any(|pattern| pattern.trim() == included || is_everything(pattern))
}

/// Whether a pattern is one of the two usual ways to say "all topics".
#[must_use]
pub fn is_everything(pattern: &str) -> bool {
    [".*", "*"].contains(&pattern.trim())
}

impl Matcher {
    fn memory_usage(&self) -> usize {
        self.plain.memory_usage() + self.regex.as_ref().map_or(0, Regex::memory_usage)
    }

    /// An upper bound for the time of a match.
    fn match_cost(&self, name: &str) -> usize {
        let regex_bytes = self.regex.as_ref().map_or(0, Regex::memory_usage);
        regex_bytes.saturating_mul(name.len()).saturating_add(self.plain.memory_usage())
    }

    fn matches(&self, name: &str) -> bool {
        let is_match = || {
            self.plain.matches(name)
                || self.regex.as_ref().is_some_and(|regex| regex.is_match(name))
        };

        let cost = self.match_cost(name);
        let before = QUICK_COST.take();
        if cost > QUICK_MATCH_MAX || before > QUICK_MATCHES_MAX {
            return run_slow(is_match);
        }
        QUICK_COST.set(before + cost);
        is_match()
    }
}

fn compile_once(patterns: &[&str]) -> Result<Matcher, Error> {
    if let Some(matcher) = PatternCache::lock().get(patterns) {
        return Ok(matcher);
    }
    let matcher = run_slow(|| compile(patterns))?;
    PatternCache::lock().insert(patterns, &matcher);
    Ok(matcher)
}

fn run_slow<T>(work: impl Fn() -> T) -> T {
    let mut result = None;
    SLOW_WORK_HOOK.get()(&mut || result = Some(work()));
    result.expect("the hook calls its argument")
}

fn compile(patterns: &[&str]) -> Result<Matcher, Error> {
    let mut plain = Vec::new();
    let mut others = Vec::new();
    for pattern in patterns {
        match plain::parse(&translate(pattern)) {
            Some(names) => plain.extend(names),
            None => others.push(*pattern),
        }
    }

    let regex = if others.is_empty() { None } else { Some(compile_regex(&others)?) };
    Ok(Matcher { plain: Arc::new(PlainNames::new(plain)), regex })
}

/// Compiles patterns into one anchored alternation.
fn compile_regex(patterns: &[&str]) -> Result<Regex, Error> {
    let mut class_cost = 0;
    // Parse each pattern separately, so that none can close a group that another one opened.
    let parsed = patterns.iter().map(|pattern| parse(pattern, &mut class_cost));
    let any = Hir::alternation(parsed.collect::<Result<_, _>>()?);
    let whole = Hir::concat(vec![Hir::look(Look::Start), any, Hir::look(Look::End)]);
    let config = Regex::config()
        .nfa_size_limit(Some(COMPILED_SIZE_MAX))
        .which_captures(WhichCaptures::Implicit)
        // These only cost time and memory for patterns that match short, whole names.
        .auto_prefilter(false)
        .dfa(false)
        .onepass(false);
    Regex::builder().configure(config).build_from_hir(&whole).map_err(|error| {
        let limit =
            error.size_limit().map(|bytes| format!("the size limit is {bytes} compiled bytes"));
        Error::TooComplex { reason: limit.unwrap_or_else(|| error.to_string()) }
    })
}

/// The pattern in the syntax of the `regex` crate.
fn translate(pattern: &str) -> String {
    java_regex::translate(if pattern == "*" { ".*" } else { pattern })
}

fn parse(pattern: &str, class_cost: &mut usize) -> Result<Hir, Error> {
    let invalid = |reason| Error::Invalid { pattern: pattern.to_owned(), reason };
    let text = translate(pattern);
    let mut ast = ast::parse::Parser::new().parse(&text).map_err(|error| {
        let kind = error.kind();
        if matches!(kind, ErrorKind::UnsupportedLookAround | ErrorKind::UnsupportedBackreference) {
            return Error::Unsupported { pattern: pattern.to_owned() };
        }
        invalid(kind.to_string())
    })?;
    let mut ignores_case = false;
    *class_cost += java_regex::simplify(&mut ast, &mut ignores_case);
    if *class_cost > CLASS_COST_MAX {
        let reason = "the character classes exceed the size limit".to_owned();
        return Err(Error::TooComplex { reason });
    }
    // Unlike in Java, `.*` also matches a name with a line break, which a group may have.
    let mut translator = TranslatorBuilder::new().dot_matches_new_line(true).build();
    translator.translate(&text, &ast).map_err(|error| invalid(error.kind().to_string()))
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
    fn dot_matches_line_breaks() {
        for pattern in [".*", "*", "a.*"] {
            assert!(PatternSet::new(&[pattern]).unwrap().matches("a\r\nb\n"), "{pattern}");
        }
        assert!(!PatternSet::new(&["a"]).unwrap().matches("a\nb"));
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
            ("(?i)äk", "äK", "Äk"),
            ("(?i)[X-c][^k]", "x\u{212a}", "CK"),
            (r"(?i)\p{Lower}[a-z&&[^b]]", "AC", "AB"),
            ("(a(?i)b)c", "aBc", "aBC"),
            ("(?i:a)(?i)b(?-i)c", "ABc", "ABC"),
            ("(?i)a|b", "B", "Z"),
            (r"a\S", "a\u{a0}", "a "),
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
    fn only_the_first_compilation_and_slow_matches_pass_the_hook() {
        thread_local!(static CALLS: Cell<usize> = const { Cell::new(0) });
        SLOW_WORK_HOOK.set(|work| {
            CALLS.set(CALLS.get() + 1);
            work();
        });
        let [_, set] = [(); 2].map(|()| PatternSet::new(&["hook.+"]).unwrap());
        assert_eq!((set.matches("hooked"), CALLS.get()), (true, 1));
        assert_eq!((set.matches(&"hook".repeat(8000)), CALLS.get()), (true, 2));
        assert!((0..100_000).any(|_| set.matches("hooked") && CALLS.get() == 3));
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
    fn plain_names_compile_up_to_the_limit_of_a_list() {
        for (separator, suffix) in [(",", ""), (",", ".*"), ("|", "")] {
            let names: Vec<_> =
                (0..2_000).map(|number| format!("a.b.{number}.v1{suffix}")).collect();
            let list = names.join(separator) + separator;
            let list = format!("{list}{}", "x".repeat(STRING_BYTES_MAX - list.len()));
            let compile = |list: &str| PatternSet::new(&list.split(',').collect::<Vec<_>>());

            let set = compile(&list).unwrap();
            assert!(set.matches("a.b.1999.v1") && set.matches("a-b-0-v1"));
            assert!(!set.matches("a.b.2000.v1") && !set.matches("a.b.1.v"));

            let error = compile(&format!("{list}x")).unwrap_err();
            assert_eq!(error, Error::TooLong { bytes: STRING_BYTES_MAX + 1 });
        }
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
