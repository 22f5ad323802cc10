//! Drops steps from a history for as long as it violates the same promise.

use super::steps::HistoryStep;

/// Returns steps that still fail, and of which no single one can be dropped. If some steps fail,
/// `attempt` returns those that it has needed for that.
pub fn shrink(
    mut steps: Vec<HistoryStep>,
    mut attempt: impl FnMut(&[HistoryStep]) -> Option<Vec<HistoryStep>>,
) -> Vec<HistoryStep> {
    let mut size = steps.len().div_ceil(4);
    loop {
        let count = steps.len();
        // Later steps come first, because they often need earlier ones.
        let mut end = count;
        while end > 0 {
            let start = end.saturating_sub(size);
            if let Some(needed) = attempt(&[&steps[..start], &steps[end..]].concat()) {
                steps = needed;
            }
            end = start.min(steps.len());
        }
        if size <= 1 && steps.len() == count {
            return steps;
        }
        size = size.div_ceil(2);
    }
}

#[test]
fn only_the_steps_that_fail_together_remain() {
    let steps: Vec<_> = (0..40).map(HistoryStep::Wait).collect();
    let needed = [3, 17, 18, 39].map(HistoryStep::Wait);
    let attempt = |steps: &[HistoryStep]| {
        needed.iter().all(|step| steps.contains(step)).then(|| steps.to_vec())
    };
    assert_eq!(shrink(steps, attempt), needed);
}
