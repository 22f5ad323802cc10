//! Makes tasks panic, in all clusters of a run. A task is chosen by the place that started it, so
//! that rare tasks are hit as often as busy ones.

use std::collections::BTreeMap;

use actors::runtime::entropy::Entropy;
use net::task::{self, Origin};

/// The fault lasts until this is dropped.
pub struct TaskPanics;

impl TaskPanics {
    /// One in `chances` of the places has one panic, in one of the next few polls of its tasks.
    pub fn at_random(random: &Entropy, chances: u64) -> TaskPanics {
        let random = Entropy::seeded(random.next_u64());
        TaskPanics::after_polls(move |_| {
            random.next_u64().is_multiple_of(chances).then(|| random.next_u64() % 4)
        })
    }

    /// Each place whose path begins with `prefix` has one panic, in the next poll of its tasks.
    pub fn in_files(prefix: &'static str) -> TaskPanics {
        TaskPanics::after_polls(move |origin| origin.file().starts_with(prefix).then_some(0))
    }

    /// `choose` is asked once for each place, and returns how many polls succeed before its panic.
    fn after_polls(choose: impl Fn(Origin) -> Option<u64> + 'static) -> TaskPanics {
        let mut polls_left = BTreeMap::new();
        task::inject_panics(Some(Box::new(move |origin| {
            let left = polls_left.entry(origin).or_insert_with(|| choose(origin));
            let is_due = *left == Some(0);
            *left = left.and_then(|polls| polls.checked_sub(1));
            is_due
        })));
        TaskPanics
    }
}

impl Drop for TaskPanics {
    fn drop(&mut self) {
        task::inject_panics(None);
    }
}
