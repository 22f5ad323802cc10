//! Finds the groups whose offsets are rewound when a mirror starts to copy a topic.

use std::collections::{BTreeMap, BTreeSet};

use super::admin::TopicPreview;
use super::note::Note;

/// Returns a note with the total distance by which starting these topics rewinds each group, and
/// a note with the errors of the previews that could not determine it. Empty notes are left out.
pub fn notes<'a>(previews: impl IntoIterator<Item = &'a TopicPreview>) -> Vec<Note> {
    let mut distances: BTreeMap<String, i64> = BTreeMap::new();
    let mut hidden = None;
    let mut errors = BTreeSet::new();
    for preview in previews {
        match &preview.rewinds {
            Ok(rewinds) => {
                for rewind in rewinds.iter().filter(|rewind| rewind.distance > 0) {
                    let distance = match &rewind.group_id {
                        Some(group) => distances.entry(group.clone()).or_default(),
                        None => hidden.get_or_insert(0),
                    };
                    *distance = distance.saturating_add(rewind.distance);
                }
            }
            Err(error) => {
                errors.insert(error.clone());
            }
        }
    }
    let rewound = (!distances.is_empty() || hidden.is_some())
        .then_some(Note::GroupsRewound { distances, hidden });
    let unknown = (!errors.is_empty()).then_some(Note::RewindsUnknown(errors));
    rewound.into_iter().chain(unknown).collect()
}
