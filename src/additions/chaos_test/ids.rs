//! The ids that input records carry, and by which their results are found.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};

use serde::{Deserialize, Serialize};

const SUFFIX_DIGITS: usize = 7;

/// How many records one run can write.
pub const RECORDS_MAX: usize = 10_000_000;

/// Their product is 1 modulo [`RECORDS_MAX`].
const FACTOR: usize = 6_180_333;
const INVERSE: usize = 1_376_997;

/// The index of an input record.
pub type Number = usize;

/// The ids of one run: nine random digits, and then seven for the record. They are valid both as
/// text and as numbers, also in JavaScript, and do not look like timestamps. They do not ascend,
/// because a table that is read through its index would then always seem to be in order.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Ids {
    prefix: String,
}

impl Ids {
    pub fn random() -> Ids {
        Ids { prefix: (200_000_000 + RandomState::new().hash_one(0) % 700_000_000).to_string() }
    }

    pub fn of(&self, number: Number) -> String {
        format!("{}{:0SUFFIX_DIGITS$}", self.prefix, reversed(number * FACTOR % RECORDS_MAX))
    }

    /// The numbers of all ids in some parts of a result.
    pub fn find<'a>(&self, parts: impl IntoIterator<Item = &'a [u8]>) -> BTreeSet<Number> {
        let windows =
            parts.into_iter().flat_map(|part| part.windows(self.prefix.len() + SUFFIX_DIGITS));
        let suffixes = windows.filter_map(|window| window.strip_prefix(self.prefix.as_bytes()));
        let suffixes = suffixes.filter(|digits| digits.iter().all(u8::is_ascii_digit));
        let suffixes = suffixes.filter_map(|digits| str::from_utf8(digits).ok()?.parse().ok());
        suffixes.map(|suffix| reversed(suffix) * INVERSE % RECORDS_MAX).collect()
    }
}

/// Reverses the digits of a suffix.
fn reversed(suffix: usize) -> usize {
    (0..SUFFIX_DIGITS).fold((0, suffix), |(done, rest), _| (done * 10 + rest % 10, rest / 10)).0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_counts_once_for_a_record_and_not_for_another_run() {
        let ids = Ids { prefix: "234567890".into() };
        let other = Ids { prefix: "834567890".into() };
        let value = format!("{} {}{} 234567890+000003", other.of(1), ids.of(2), ids.of(40));
        let found = ids.find([ids.of(2).as_bytes(), value.as_bytes(), b"\xff"]);
        assert_eq!(found, BTreeSet::from([2, 40]));
    }

    #[test]
    fn ids_of_one_key_neither_ascend_nor_descend() {
        for keys in 1..1000 {
            let ids: Vec<_> = (0..12).map(|turn| Ids::default().of(turn * keys)).collect();
            assert!(!ids.is_sorted() && !ids.iter().rev().is_sorted(), "{keys} keys");
        }
    }
}
