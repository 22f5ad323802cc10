//! The throttle and the progress that all partitions of a push-back share.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::Instant;

use crate::progress::Progress;

/// Interval between lines of progress.
const LINE_PERIOD: Duration = Duration::from_secs(5);
/// Work that is over by then shows no progress.
const SILENCE: Duration = Duration::from_secs(1);

/// Measures one pass over the partitions.
pub struct Meter {
    label: &'static str,
    rate_mb: Option<u32>,
    began: Instant,
    /// When the throttle has let all earlier batches through.
    due: Cell<Instant>,
    total_offsets: i64,
    offsets: Cell<i64>,
    bytes: Cell<usize>,
    progress: RefCell<Option<Progress>>,
}

impl Meter {
    pub fn new(label: &'static str, total_offsets: i64, rate_mb: Option<u32>) -> Meter {
        let (began, (offsets, bytes, progress)) = (Instant::now(), Default::default());
        Meter { label, rate_mb, began, due: began.into(), total_offsets, offsets, bytes, progress }
    }

    /// Waits until a batch of this size may be sent.
    pub async fn throttle(&self, bytes: usize) {
        let Some(rate) = self.rate_mb else { return };
        let time = Duration::from_micros(u64::try_from(bytes).unwrap_or(u64::MAX)) / rate;
        let turn = self.due.get().max(Instant::now());
        self.due.set(turn + time);
        tokio::time::sleep_until(turn).await;
    }

    pub fn add(&self, offsets: i64, bytes: usize) {
        if offsets > 0 {
            self.offsets.update(|done| done + offsets);
            self.bytes.update(|done| done + bytes);
            let (done, total) = (self.offsets.get(), self.total_offsets);
            self.show(&format!("{done} of {total} offsets, {} MB", self.bytes.get() / 1_000_000));
        }
    }

    pub fn show_retry(&self, why: &str) {
        self.show(&format!("retrying {}", client::text::printable(why)));
    }

    fn show(&self, text: &str) {
        if self.began.elapsed() >= SILENCE {
            let begin = || Progress::new(self.label, LINE_PERIOD, |line| eprint!("{line}"));
            let mut progress = self.progress.borrow_mut();
            progress.get_or_insert_with(begin).show(self.offsets.get(), self.total_offsets, text);
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.progress.take().into_iter().for_each(Progress::finish);
    }
}
