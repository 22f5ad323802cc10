//! Slows down a follower that sets the same offsets aside again and again, because its disk or its
//! leader is faulty. Each round may leave other files, which would fill the disk.

use std::ops::Range;
use std::time::Duration;

use protocol::ids::Offset;
use tokio::time::Instant;

use crate::runtime::retries::Retries;

/// From a second to a day.
const PAUSES: Retries = Retries::doubling_ms(1_000, 24 * 60 * 60 * 1_000);

/// The offsets that a follower last set aside, and the backoff before it may do so again.
#[derive(Debug, Clone)]
pub(super) struct SetAsideBackoff {
    offsets: Range<Offset>,
    /// How often the log had been truncated before. If the count has not changed since, the
    /// attempt failed.
    truncations: u64,
    pauses: Retries,
    may_repeat_at: Instant,
}

impl SetAsideBackoff {
    /// The state after a log with this many `truncations` has set `offsets` aside.
    ///
    /// # Errors
    /// The offsets overlap those of `last`, whose backoff has not ended. The error is the time to
    /// wait.
    pub(super) fn after(
        last: Option<&SetAsideBackoff>,
        offsets: Range<Offset>,
        truncations: u64,
        now: Instant,
    ) -> Result<SetAsideBackoff, Duration> {
        let mut pauses = match last {
            Some(last) if last.truncations == truncations => return Ok(last.clone()),
            // A truncation takes one step for each leader epoch.
            Some(last) if offsets.end <= last.offsets.start => {
                let offsets = offsets.start..last.offsets.end;
                return Ok(SetAsideBackoff { offsets, truncations, ..*last });
            }
            Some(last) if offsets.start >= last.offsets.end => PAUSES,
            Some(last) if now < last.may_repeat_at => return Err(last.may_repeat_at - now),
            Some(last) => last.pauses,
            None => PAUSES,
        };
        let may_repeat_at = now + pauses.next_pause();
        Ok(SetAsideBackoff { offsets, truncations, pauses, may_repeat_at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repetition_waits_and_each_one_twice_as_long() {
        let start = Instant::now();
        let mut last = None;
        let mut wait = |offsets: Range<i64>, truncations, seconds| {
            let offsets = Offset(offsets.start)..Offset(offsets.end);
            let now = start + Duration::from_secs(seconds);
            let next = SetAsideBackoff::after(last.as_ref(), offsets, truncations, now);
            next.map(|next| last = Some(next)).err().map(|pause| pause.as_secs())
        };
        assert_eq!(wait(50..90, 0, 0), None);
        assert_eq!(wait(50..90, 0, 0), None, "the first attempt has failed");
        assert_eq!(wait(10..50, 1, 0), None, "the truncation goes on");
        assert_eq!(wait(50..90, 2, 0), Some(1));
        assert_eq!(wait(50..90, 2, 1), None);
        assert_eq!(wait(10..50, 3, 1), None);
        assert_eq!(wait(50..95, 4, 1), Some(2));
        assert_eq!(wait(90..95, 4, 1), None, "these are other offsets");
    }
}
