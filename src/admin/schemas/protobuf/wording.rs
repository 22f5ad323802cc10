//! Notes how a file is written, because Confluent's registry compares text unless it normalizes.
//!
//! That registry ignores comments and whitespace. It does not ignore how a type's name is
//! qualified, whether a map is spelled out as a message, or the order of options.

use std::collections::BTreeMap;

use crate::Spelling;

/// The parts of a file that can be written in several ways, by the names of their declarations.
#[derive(Debug, Default)]
pub(super) struct Wording {
    /// The types of fields and methods, and the messages that are extended.
    pub types: BTreeMap<String, String>,
    pub json_names: BTreeMap<String, String>,
    /// The names and the values of options.
    pub options: BTreeMap<String, Vec<(String, String)>>,
    /// Whether the text came from a descriptor or from normalization. Confluent's registry would
    /// have printed its options in another way.
    pub is_generated: bool,
}

impl Wording {
    /// Compares two files that have the same declarations.
    pub fn compare(&self, other: &Self) -> Spelling {
        let names = |wording: &Self| {
            let lists = wording.options.values();
            lists.flatten().map(|(name, _)| name.clone()).collect::<Vec<_>>()
        };
        let is_written = !self.is_generated && !other.is_generated;
        let has_other_types = self
            .types
            .iter()
            .any(|(place, name)| other.types.get(place).is_some_and(|theirs| theirs != name));
        if has_other_types || (is_written && names(self) != names(other)) {
            return Spelling::Different;
        }
        let has_alike_options = if is_written {
            self.options == other.options
        } else {
            self.options.values().chain(other.options.values()).all(|list| list.len() == 1)
        };
        if has_alike_options && self.types == other.types && self.json_names == other.json_names {
            Spelling::Same
        } else {
            Spelling::Unknown
        }
    }
}
