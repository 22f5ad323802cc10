//! Helpers for tests whose JSON is written with single quotes, which need no escaping.

use std::fmt::Debug;

use serde_json::Value;

use crate::{Dependency, Error, Format, Policy, Schema};

pub fn value(text: &str) -> Value {
    text.replace('\'', "\"").parse().unwrap()
}

pub fn parse(format: Format, text: &str, dependencies: &[(&str, &str)]) -> Result<Schema, Error> {
    let dependencies: Vec<_> = dependencies
        .iter()
        .map(|(name, text)| Dependency {
            name: (*name).to_owned(),
            text: text.replace('\'', "\""),
        })
        .collect();
    Schema::parse(format, &text.replace('\'', "\""), &dependencies)
}

#[track_caller]
pub fn assert_error(result: Result<impl Debug, Error>, expected: &str) {
    let message = result.expect_err(expected).to_string();
    assert!(message.contains(expected), "{message:?} lacks {expected:?}");
}

/// `expected` is empty for compatible schemas, and otherwise a part of the problem's debug text.
#[track_caller]
pub fn assert_verdict(reader: &Schema, writer: &Schema, expected: &str) {
    let problems = reader.check_reads(writer, Policy::Strict);
    assert!(
        problems.is_empty() == expected.is_empty() && format!("{problems:?}").contains(expected),
        "expected {expected:?}, but found {problems:?}\nreader: {reader:?}\nwriter: {writer:?}"
    );
}
