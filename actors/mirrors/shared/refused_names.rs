//! Remembers the topics that a broker has not created, because a mirror reserves their names.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How many refused names a broker remembers for a mirror, and for how long.
const REFUSED_MAX: usize = 20;
const REFUSED_KEPT_FOR: Duration = Duration::from_secs(600);

/// The reserved names that clients have asked this broker to create automatically, oldest first.
#[derive(Debug, Default)]
pub struct RefusedNames(Mutex<VecDeque<(String, Instant)>>);

impl RefusedNames {
    pub fn insert(&self, name: &str) {
        let mut names = self.0.lock();
        names.retain(|(other, _)| other != name);
        if names.len() >= REFUSED_MAX {
            names.pop_front();
        }
        names.push_back((name.to_owned(), Instant::now()));
    }

    pub fn recent(&self) -> Vec<String> {
        let mut names = self.0.lock();
        names.retain(|(_, refused_at)| refused_at.elapsed() < REFUSED_KEPT_FOR);
        names.iter().map(|(name, _)| name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_refused_names_are_remembered() {
        let refused = RefusedNames::default();
        for number in (0..=REFUSED_MAX).chain([1]) {
            refused.insert(&number.to_string());
        }

        let names = refused.recent();
        assert_eq!(names.len(), REFUSED_MAX);
        assert_eq!([&names[0], &names[REFUSED_MAX - 1]], ["2", "1"]);
    }
}
