//! Shows the progress of comparing topics with their source.

use std::cell::RefCell;
use std::ops::Range;

use operations::verify;

use crate::progress::StepProgress;

/// A callback that shows the progress of a comparison on `bar`.
pub fn show_on(bar: &mut StepProgress) -> impl Fn(verify::VerifyProgress<'_>) {
    let bar = RefCell::new(bar);
    move |progress| {
        let done = i64::try_from(progress.partitions_done).unwrap_or(i64::MAX);
        let total = i64::try_from(progress.partitions_total).unwrap_or(i64::MAX);
        let verify::VerifyProgress { topic, partition, remaining: Range { start, end }, .. } =
            progress;
        let text = format!("{done} of {total} partitions; {topic}-{partition}: {start} of {end}");
        bar.borrow_mut().show(done, total, &text);
    }
}
