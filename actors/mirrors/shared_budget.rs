//! Limits how much source data is in memory: a budget for each node and one for each mirror. Every
//! fetcher is entitled to an equal share, and may use what the others do not want. It never
//! blocks: shares move whenever a fetcher sends its next request.

use std::sync::Arc;

use parking_lot::Mutex;

/// Fetchers pipeline: at most this many responses each are in memory.
const RESPONSES_PER_FETCHER: usize = 2;

/// Minimum size limit of a request, in bytes; a source sends the first batch whole anyway.
const SHARE_MIN: usize = 64 << 10;

/// A byte budget that fetchers share.
#[derive(Debug)]
pub struct SharedBudget {
    totals: Arc<Mutex<Totals>>,
}

/// The budget, and the sums over all seats. All sizes count one response per fetcher.
#[derive(Debug, Default)]
struct Totals {
    bytes: usize,
    seats: usize,
    held: usize,
    claimed: usize,
}

impl SharedBudget {
    /// A budget of `bytes` without any fetchers.
    pub(crate) fn new(bytes: usize) -> SharedBudget {
        let totals = Totals { bytes: bytes / RESPONSES_PER_FETCHER, ..Totals::default() };
        SharedBudget { totals: Arc::new(Mutex::new(totals)) }
    }

    /// Adds a fetcher until the seat is dropped.
    pub(crate) fn take_seat(&self) -> Seat {
        self.totals.lock().seats += 1;
        Seat { totals: Arc::clone(&self.totals), held: 0, claimed: 0 }
    }
}

/// A fetcher's share of a budget.
#[derive(Debug)]
pub struct Seat {
    totals: Arc<Mutex<Totals>>,
    held: usize,
    /// The bytes that the fetcher holds, or more if it is entitled to more and waits for them.
    claimed: usize,
}

impl Seat {
    /// The bytes of one response that each fetcher is entitled to.
    pub fn equal_share(&self) -> usize {
        let totals = self.totals.lock();
        totals.bytes / totals.seats
    }

    /// Replaces the reservation, and returns how many of the `wanted` bytes the next response may
    /// have. `appending` is the size of the previous one, if that is still in memory.
    pub fn reserve(&mut self, wanted: usize, appending: usize) -> usize {
        let mut totals = self.totals.lock();
        totals.held -= self.held;
        totals.claimed -= self.claimed;
        let equal = totals.bytes / totals.seats;
        let share = equal.max(totals.bytes.saturating_sub(totals.claimed));
        let free = totals.bytes.saturating_sub(totals.held);
        let granted = wanted.min(share.min(free).max(SHARE_MIN));
        self.held = granted.max(appending);
        self.claimed = self.held.max(wanted.min(equal));
        totals.held += self.held;
        totals.claimed += self.claimed;
        granted
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.reserve(0, 0);
        self.totals.lock().seats -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn busy_fetchers_reach_equal_shares_within_the_budget() {
        let budget = SharedBudget::new(128 * MIB);
        let mut seats = Vec::new();
        let mut sizes = [0; 8];
        for fetchers in 1..=8 {
            seats.push(budget.take_seat());
            for at in (0..fetchers).rev().cycle().take(4 * fetchers) {
                sizes[at] = seats[at].reserve(usize::MAX, sizes[at]);
                assert!(sizes.iter().sum::<usize>() <= 64 * MIB + SHARE_MIN, "{sizes:?}");
            }
            assert!(
                sizes[..fetchers].iter().all(|size| *size >= 64 * MIB / fetchers),
                "{sizes:?}"
            );
        }
        seats.truncate(1);
        assert_eq!(seats[0].reserve(usize::MAX, 0), 64 * MIB, "a dropped seat returns its share");
    }

    #[test]
    fn busy_fetcher_gets_what_a_quiet_one_does_not_want() {
        let budget = SharedBudget::new(128 * MIB);
        let mut quiet = budget.take_seat();
        let mut busy = budget.take_seat();
        assert_eq!(quiet.reserve(2 * MIB, 0), 2 * MIB);
        assert_eq!(busy.reserve(usize::MAX, 0), 62 * MIB);
    }

    #[test]
    fn fetch_budget_has_a_minimum() {
        assert_eq!(SharedBudget::new(1).take_seat().reserve(MIB, 0), SHARE_MIN);
    }
}
