//! An LRU cache of compiled patterns. It only saves time: no result depends on its contents.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Matcher;

const ENTRIES_MAX: usize = 512;
const BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
pub(super) struct PatternCache {
    /// The least recently used entry comes last.
    entries: VecDeque<Entry>,
}

struct Entry {
    patterns: Vec<String>,
    /// Only clones are used for matching, so that their scratch memory is freed with them.
    matcher: Matcher,
    bytes: usize,
}

impl PatternCache {
    /// The cache of this process.
    pub(super) fn lock() -> MutexGuard<'static, PatternCache> {
        static CACHE: Mutex<PatternCache> = Mutex::new(PatternCache { entries: VecDeque::new() });
        CACHE.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&mut self, patterns: &[&str]) -> Option<Matcher> {
        let index = self.entries.iter().position(|entry| entry.patterns == patterns)?;
        let entry = self.entries.remove(index)?;
        let matcher = entry.matcher.clone();
        self.entries.push_front(entry);
        Some(matcher)
    }

    pub(super) fn insert(&mut self, patterns: &[&str], matcher: &Matcher) {
        let text_bytes: usize =
            patterns.iter().map(|pattern| pattern.len() + size_of::<String>()).sum();
        let patterns = patterns.iter().map(|pattern| (*pattern).to_owned()).collect();
        self.entries.push_front(Entry {
            patterns,
            matcher: matcher.clone(),
            bytes: text_bytes + matcher.memory_usage(),
        });
        self.entries.truncate(ENTRIES_MAX);
        while self.entries.iter().map(|entry| entry.bytes).sum::<usize>() > BYTES_MAX {
            self.entries.pop_back();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_entries_are_evicted_by_count_and_by_size() {
        let matcher = super::super::compile(&["a+"]).unwrap();
        for (count, length) in [(ENTRIES_MAX, 1), (16, BYTES_MAX / 16)] {
            let mut cache = PatternCache::default();
            cache.insert(&["used"], &matcher);
            cache.insert(&["idle"], &matcher);
            for _ in 0..count {
                cache.insert(&[&"x".repeat(length)], &matcher);
                assert!(cache.get(&["used"]).is_some());
            }
            assert!(cache.get(&["idle"]).is_none());
        }
    }
}
