//! Chooses the schema that a name stands for, if references lead to several under that name.
//!
//! The one that is reached in the fewest steps wins, then the highest version, and then the
//! highest id. The order of the references therefore does not matter.

use std::collections::BTreeMap;

/// The state of a breadth-first search, in which the caller looks up the schemas. It offers the
/// targets of one level of references, and continues with the references of that level's winners.
#[derive(Debug)]
pub struct NearestTargets<T> {
    chosen: BTreeMap<String, T>,
    /// The best offer for each name in the current level, with its version and id.
    level: BTreeMap<String, ((i64, i64), T)>,
}

impl<T> Default for NearestTargets<T> {
    fn default() -> Self {
        Self { chosen: BTreeMap::new(), level: BTreeMap::new() }
    }
}

impl<T: Clone> NearestTargets<T> {
    /// Whether an earlier level has decided this name, so that its target need not be looked up.
    pub fn is_chosen(&self, name: &str) -> bool {
        self.chosen.contains_key(name)
    }

    pub fn chosen_count(&self) -> usize {
        self.chosen.len()
    }

    pub fn offer(&mut self, name: &str, version: i64, id: i64, target: T) {
        let rank = (version, id);
        if !self.is_chosen(name) && self.level.get(name).is_none_or(|(best, _)| rank > *best) {
            self.level.insert(name.to_owned(), (rank, target));
        }
    }

    /// Returns the winners of the level. The search is complete if there are none.
    pub fn finish_level(&mut self) -> Vec<T> {
        let mut winners = Vec::new();
        for (name, (_, target)) in std::mem::take(&mut self.level) {
            winners.push(target.clone());
            self.chosen.insert(name, target);
        }
        winners
    }

    pub fn into_chosen(self) -> BTreeMap<String, T> {
        self.chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewest_steps_win_over_a_higher_version() {
        let mut nearest = NearestTargets::default();
        nearest.offer("a", 1, 1, "near");
        assert_eq!(nearest.finish_level(), ["near"]);
        nearest.offer("a", 2, 2, "far");
        assert!(nearest.finish_level().is_empty());
        assert_eq!(nearest.into_chosen()["a"], "near");
    }

    #[test]
    fn highest_version_and_then_highest_id_win_in_any_order() {
        let mut offers = [(1, 9, "older"), (2, 3, "lower id"), (2, 4, "best")];
        for _ in 0..offers.len() {
            let mut nearest = NearestTargets::default();
            for (version, id, target) in offers {
                nearest.offer("a", version, id, target);
            }
            assert_eq!(nearest.finish_level(), ["best"]);
            offers.rotate_left(1);
        }
    }
}
