//! Guesses which part of a file is in the page cache, for systems that cannot say, such as macOS:
//! what was written a moment ago. That is what followers and most consumers read. A wrong guess
//! only delays the reader's thread.

use std::ops::Range;
use std::time::{Duration, Instant};

/// A run of writes is remembered for twice this time after its start.
const RUN_TIME: Duration = Duration::from_secs(5);

/// A new run begins after this many bytes.
const RUN_BYTES: u64 = 32 << 20;

/// Adjacent writes.
#[derive(Debug)]
struct Run {
    began: Instant,
    bytes: Range<u64>,
}

/// The last two runs of writes to a file.
#[derive(Debug, Default)]
pub(super) struct RecentWrites {
    current: Option<Run>,
    previous: Option<Run>,
}

impl RecentWrites {
    pub(super) fn record(&mut self, bytes: Range<u64>, now: Instant) {
        match &mut self.current {
            Some(run)
                if run.bytes.end == bytes.start
                    && run.bytes.end - run.bytes.start < RUN_BYTES
                    && now.duration_since(run.began) < RUN_TIME =>
            {
                run.bytes.end = bytes.end;
            }
            Some(_) | None => self.previous = self.current.replace(Run { began: now, bytes }),
        }
    }

    /// How many bytes from `position` on were written recently, without a gap.
    pub(super) fn bytes_from(&self, position: u64, now: Instant) -> u64 {
        let runs = [&self.previous, &self.current].into_iter().flatten();
        let recent = runs.filter(|run| now.duration_since(run.began) < RUN_TIME * 2);
        let end = recent
            .fold(position, |end, run| if run.bytes.contains(&end) { run.bytes.end } else { end });
        end - position
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_recent_until_they_are_old_or_far_behind() {
        let mut writes = RecentWrites::default();
        let start = Instant::now();
        writes.record(100..200, start);
        writes.record(200..300, start);
        writes.record(300..400, start + RUN_TIME);
        let from = |position, after| writes.bytes_from(position, start + after);
        assert_eq!([99, 150, 350, 400].map(|at| from(at, RUN_TIME)), [0, 250, 50, 0]);
        assert_eq!([150, 350].map(|at| from(at, RUN_TIME * 2)), [0, 50]);

        let mut writes = RecentWrites::default();
        (0..3).for_each(|run| writes.record(run * RUN_BYTES..(run + 1) * RUN_BYTES, start));
        assert_eq!([0, RUN_BYTES].map(|at| writes.bytes_from(at, start)), [0, 2 * RUN_BYTES]);
    }
}
