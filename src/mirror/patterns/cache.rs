//! Keeps the most recently used patterns in compiled form. No result depends on what it holds.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use regex_automata::meta::Regex;

const ENTRIES_MAX: usize = 512;
const BYTES_MAX: usize = 16 << 20;

/// The least recently used entry comes last.
#[derive(Default)]
pub(super) struct Cache(VecDeque<Entry>);

struct Entry {
    patterns: Vec<String>,
    /// Never used for matching: each clone has its own scratch memory, which is freed with it.
    regex: Regex,
    bytes: usize,
}

impl Cache {
    /// The cache of this process.
    pub(super) fn lock() -> MutexGuard<'static, Cache> {
        static CACHE: Mutex<Cache> = Mutex::new(Cache(VecDeque::new()));
        CACHE.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&mut self, patterns: &[&str]) -> Option<Regex> {
        let entry = self.0.remove(self.0.iter().position(|entry| entry.patterns == patterns)?)?;
        let regex = entry.regex.clone();
        self.0.push_front(entry);
        Some(regex)
    }

    pub(super) fn insert(&mut self, patterns: &[&str], regex: &Regex) {
        let text: usize = patterns.iter().map(|it| it.len() + size_of::<String>()).sum();
        let patterns = patterns.iter().map(|it| (*it).to_owned()).collect();
        self.0.push_front(Entry {
            patterns,
            regex: regex.clone(),
            bytes: text + regex.memory_usage(),
        });
        self.0.truncate(ENTRIES_MAX);
        while self.0.iter().map(|entry| entry.bytes).sum::<usize>() > BYTES_MAX {
            self.0.pop_back();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_entries_are_evicted_by_count_and_by_size() {
        let regex = Regex::new("a").unwrap();
        for (count, length) in [(ENTRIES_MAX, 1), (16, BYTES_MAX / 16)] {
            let mut cache = Cache::default();
            cache.insert(&["used"], &regex);
            cache.insert(&["idle"], &regex);
            for _ in 0..count {
                cache.insert(&[&"x".repeat(length)], &regex);
                assert!(cache.get(&["used"]).is_some());
            }
            assert!(cache.get(&["idle"]).is_none());
        }
    }
}
