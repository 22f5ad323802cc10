//! The groups and transactional ids that the journal has ever had an entry for. A query for a
//! misspelled name finds nothing, so a test that expects nothing would pass unnoticed.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Clients choose the names. Once there are this many, any other may have been seen too.
const NAMES_MAX: usize = 50_000;

/// The group and the transactional id of an entry or a filter.
type Names<'a> = [&'a Option<String>; 2];

/// Keeps only hashes, because names can be long.
#[derive(Debug, Default)]
pub(super) struct SeenNames(BTreeSet<u64>);

impl SeenNames {
    pub fn add(&mut self, names: Names<'_>) {
        if self.0.len() < NAMES_MAX {
            self.0.extend(with_kinds(names).map(hash));
        }
    }

    /// A warning for each of these names that has certainly not been seen.
    pub fn warnings(&self, names: Names<'_>) -> Vec<String> {
        with_kinds(names)
            .filter(|name| self.0.len() < NAMES_MAX && !self.0.contains(&hash(*name)))
            .map(|(kind, name)| format!("the journal has seen no {kind} '{name}': check the name"))
            .collect()
    }
}

fn with_kinds(names: Names<'_>) -> impl Iterator<Item = (&'static str, &str)> {
    let pairs = ["group", "transactional id"].into_iter().zip(names);
    pairs.filter_map(|(kind, name)| Some((kind, name.as_deref()?)))
}

fn hash(kind_and_name: (&str, &str)) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(kind_and_name)
}
