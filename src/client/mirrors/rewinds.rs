//! Finds the groups that a start sets back.

use std::collections::{BTreeMap, BTreeSet};

use super::admin::TopicPreview;
use super::note::Note;

/// Notes on the groups that the start of these topics sets back.
pub fn notes<'a>(previews: impl IntoIterator<Item = &'a TopicPreview>) -> Vec<Note> {
    let mut distances: BTreeMap<String, i64> = BTreeMap::new();
    let mut errors = BTreeSet::new();
    for preview in previews {
        match &preview.rewinds {
            Ok(rewinds) => {
                for rewind in rewinds {
                    let distance = distances.entry(rewind.group_id.clone()).or_default();
                    *distance = distance.saturating_add(rewind.distance);
                }
            }
            Err(error) => {
                errors.insert(error.clone());
            }
        }
    }
    let rewound = (!distances.is_empty()).then_some(Note::GroupsRewound(distances));
    let unknown = (!errors.is_empty()).then_some(Note::RewindsUnknown(errors));
    rewound.into_iter().chain(unknown).collect()
}
