//! Lets the fetches of a distant mirror that forwards writes linger at the source.
//!
//! A fetch response causes forwarded writes to be acknowledged, and their producers send more at
//! once. The new writes reach the source just after the next fetch does. They would lose a round
//! trip unless that fetch lingers at the source.
//!
//! Blocked producers replace each acknowledged batch, so it is known how much will come. That is
//! worth a longer wait, which ends as soon as the source has it.

use std::time::Duration;

use config::MirrorFetchConfig;

use crate::mirrors::mirror_fetcher::sizing::Sizing;
use crate::replicas::fetch_session::FetchLimits;

/// A fetch lingers only after a response of at least this size, which suggests that the producers
/// of forwarded writes had all their requests in flight. The size equals two batches of the Java
/// client's default size.
const LINGER_FROM_BYTES: usize = 32 << 10;

/// The longest that a fetch lingers at the source. It is enough to commit the previous response
/// here, and for producers to send their next batches.
const LINGER_MAX: Duration = Duration::from_millis(10);

/// The writes that are expected to follow the last response.
#[derive(Debug, Default)]
pub struct Linger {
    /// The pending bytes of the blocked producers that write to the last response's partitions.
    blocked_bytes: usize,
}

impl Linger {
    pub fn on_response(&mut self) {
        self.blocked_bytes = 0;
    }

    /// Records the pending bytes of the blocked producers of one partition in the last response.
    pub fn add_blocked_bytes(&mut self, bytes: usize) {
        self.blocked_bytes += bytes;
    }

    /// Changes how long the source may delay the next response, if more writes are expected.
    pub fn apply(&self, limits: &mut FetchLimits, sizing: &Sizing, config: &MirrorFetchConfig) {
        let last_bytes = sizing.last_bytes();
        let lingers = config.forwards_writes
            && limits.min_bytes == 1
            && last_bytes >= LINGER_FROM_BYTES
            && !sizing.is_behind();
        let Some(round_trip) = sizing.distant_round_trip().filter(|_| lingers) else { return };
        let (expected_bytes, linger) = if self.blocked_bytes >= last_bytes / 4 * 3 {
            // The new batches may be a little smaller.
            (self.blocked_bytes / 8 * 7, round_trip)
        } else {
            (2 * last_bytes, round_trip / 4)
        };
        let linger_ms = i32::try_from(linger.min(LINGER_MAX).as_millis()).unwrap_or(0);
        limits.min_bytes = i32::try_from(expected_bytes).unwrap_or(i32::MAX);
        limits.wait_max_ms = linger_ms.min(limits.wait_max_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirrors::mirror_fetcher::sizing::tests::{catching_up, defaults};

    /// The minimum size and the maximum wait of the next fetch.
    fn next_wait(linger: &Linger, sizing: &Sizing, config: &MirrorFetchConfig) -> (i32, i32) {
        let mut limits = FetchLimits::from(&config.fetch);
        linger.apply(&mut limits, sizing, config);
        (limits.min_bytes, limits.wait_max_ms)
    }

    #[test]
    fn fetch_lingers_only_for_busy_producers_that_write_through_a_distant_mirror() {
        let wait = |config, round_trip_ms, behind, bytes| {
            let mut sizing = catching_up(round_trip_ms, 100, behind);
            sizing.on_response(bytes, Duration::from_millis(round_trip_ms));
            next_wait(&Linger::default(), &sizing, config)
        };
        let read_only = defaults();
        let forwarding = MirrorFetchConfig { forwards_writes: true, ..defaults() };
        let mut tuned = defaults();
        tuned.forwards_writes = true;
        tuned.fetch.min_bytes = 7;
        assert_eq!(wait(&forwarding, 12, 0, 50_000), (100_000, 3));
        assert_eq!(wait(&forwarding, 80, 0, 50_000), (100_000, 10));
        assert_eq!(wait(&forwarding, 1, 0, 50_000), (1, 1_000), "near");
        assert_eq!(wait(&forwarding, 80, 1, 50_000), (1, 1_000), "behind");
        assert_eq!(wait(&forwarding, 80, 0, 500), (1, 1_000), "quiet");
        assert_eq!(wait(&read_only, 80, 0, 50_000), (1, 1_000));
        assert_eq!(wait(&tuned, 80, 0, 50_000), (7, 1_000));
    }

    #[test]
    fn fetch_lingers_until_blocked_producers_have_replaced_their_batches() {
        let config = MirrorFetchConfig { forwards_writes: true, ..defaults() };
        let mut sizing = catching_up(8, 100, 0);
        let mut linger = Linger::default();
        let waits = [80_000, 8_000].map(|blocked_bytes| {
            sizing.on_response(48_000, Duration::from_millis(8));
            linger.on_response();
            linger.add_blocked_bytes(blocked_bytes);
            next_wait(&linger, &sizing, &config)
        });
        assert_eq!(waits, [(70_000, 8), (96_000, 2)]);
    }
}
