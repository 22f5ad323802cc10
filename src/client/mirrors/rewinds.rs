//! Names the groups that a start sets back.

use std::collections::{BTreeMap, BTreeSet};

use super::admin::TopicPreview;
use super::problems::some_of;
use crate::text::plural;

/// Notes on the groups that the start of these topics sets back. `sets` is the verb: `sets` or
/// `would set`.
pub fn notes<'a>(previews: impl IntoIterator<Item = &'a TopicPreview>, sets: &str) -> Vec<String> {
    let mut distances: BTreeMap<&str, i64> = BTreeMap::new();
    let mut errors = BTreeSet::new();
    for preview in previews {
        match &preview.rewinds {
            Ok(rewinds) => {
                for rewind in rewinds {
                    let distance = distances.entry(&rewind.group_id).or_default();
                    *distance = distance.saturating_add(rewind.distance);
                }
            }
            Err(error) => {
                errors.insert(error);
            }
        }
    }
    let groups = distances.into_iter().map(|(group, distance)| {
        let group = if group.is_empty() { "groups that you may not describe" } else { group };
        format!("{group} (by {})", plural(distance, "offset"))
    });
    let groups = Vec::from_iter(groups);
    let named = (!groups.is_empty()).then(|| {
        format!(
            "Warning: the start {sets} back groups that have read further on this cluster, so \
             that they read records again: {}.",
            groups.join(", ")
        )
    });
    let unknown = (!errors.is_empty()).then(|| {
        let errors = some_of(&Vec::from_iter(errors.into_iter().map(String::as_str)));
        format!("Warning: it is not known which groups the start {sets} back: {errors}.")
    });
    named.into_iter().chain(unknown).collect()
}
