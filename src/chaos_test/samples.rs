//! The records that the input is made from, and the ids that they carry.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};

use anyhow::{Context, Result, bail, ensure};

use crate::history::Number;
use crate::options::Options;

const PLACEHOLDER: &str = "{id}";
const DEFAULT_VALUE: &str = r#"{"id":"{id}"}"#;
const NUMBER_DIGITS: usize = 7;

/// How many records one run can write.
pub const RECORDS_MAX: usize = 10_000_000;

/// The pattern for some of the input records.
#[derive(Debug)]
pub struct Sample {
    pub topic: String,
    key: Option<String>,
    value: String,
}

impl Sample {
    /// Reads the samples of all input topics.
    pub fn read_all(options: &Options) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        for input in &options.input {
            let Some((topic, path)) = input.split_once('=') else {
                samples.push(Sample::parse(input, DEFAULT_VALUE));
                continue;
            };
            let text =
                std::fs::read_to_string(path).with_context(|| format!("--input {input}"))?;
            ensure!(!text.trim().is_empty(), "{path} has no records: write one on each line");
            for (line, number) in text.lines().zip(1..).filter(|(it, _)| !it.trim().is_empty()) {
                if !line.contains(PLACEHOLDER) && options.verify.is_none() {
                    bail!(
                        "line {number} of {path} has no {PLACEHOLDER}: each line is one record, \
                         and needs {PLACEHOLDER} in a field that reaches the result"
                    );
                }
                samples.push(Sample::parse(topic, line));
            }
        }
        Ok(samples)
    }

    fn parse(topic: &str, line: &str) -> Sample {
        let (key, value) = line.split_once('\t').map_or((None, line), |(a, b)| (Some(a), b));
        Sample { topic: topic.to_owned(), key: key.map(str::to_owned), value: value.to_owned() }
    }

    /// Its key, if that is the same for all its records.
    pub fn fixed_key(&self) -> Option<&str> {
        self.key.as_deref().filter(|key| !key.contains(PLACEHOLDER))
    }

    pub fn key(&self, id: &str) -> Option<String> {
        self.key.as_ref().map(|key| key.replace(PLACEHOLDER, id))
    }

    pub fn value(&self, id: &str) -> String {
        self.value.replace(PLACEHOLDER, id)
    }
}

/// The ids of one run: nine random digits, and then the record's number. They are valid both as
/// text and as numbers, also in JavaScript, and do not look like timestamps.
#[derive(Debug)]
pub struct Ids {
    prefix: String,
}

impl Ids {
    pub fn random() -> Ids {
        Ids { prefix: (200_000_000 + RandomState::new().hash_one(0) % 700_000_000).to_string() }
    }

    pub fn of(&self, number: Number) -> String {
        format!("{}{number:0NUMBER_DIGITS$}", self.prefix)
    }

    /// The numbers of all ids in some parts of a result.
    pub fn find<'a>(&self, parts: impl IntoIterator<Item = &'a [u8]>) -> BTreeSet<Number> {
        let windows =
            parts.into_iter().flat_map(|it| it.windows(self.prefix.len() + NUMBER_DIGITS));
        let numbers = windows.filter_map(|window| window.strip_prefix(self.prefix.as_bytes()));
        let numbers = numbers.filter(|digits| digits.iter().all(u8::is_ascii_digit));
        numbers.filter_map(|digits| str::from_utf8(digits).ok()?.parse().ok()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_counts_once_for_a_record_and_not_for_another_run() {
        let (ids, other) =
            (Ids { prefix: "234567890".into() }, Ids { prefix: "834567890".into() });
        let value = format!("{} {}{} 234567890+000003", other.of(1), ids.of(2), ids.of(40));
        let found = ids.find([ids.of(2).as_bytes(), value.as_bytes(), b"\xff"]);
        assert_eq!(found, BTreeSet::from([2, 40]));
    }
}
