//! Checks the demo's promises. Decides what counts as lost, as missing and as equal; reads nothing
//! itself.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use wording::text::thousands;

use super::application::Progress;
use super::load::Acknowledged;

/// A promise and whether it was kept.
#[derive(Debug)]
pub struct Check {
    /// The promise.
    pub promise: &'static str,
    /// Whether it was kept, and the evidence.
    pub outcome: Outcome,
}

/// The result of a check.
#[derive(Debug)]
pub enum Outcome {
    /// The promise was kept; the evidence.
    Kept(String),
    /// The promise was broken; how.
    Broken(String),
    /// The data for the check could not be read; why.
    NotChecked(String),
}

impl From<Result<String>> for Outcome {
    /// For a check whose data could be read.
    fn from(found: Result<String>) -> Outcome {
        match found {
            Ok(found) => Outcome::Kept(found),
            Err(error) => Outcome::Broken(format!("{error:#}")),
        }
    }
}

/// The combined result of all checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every promise was kept.
    Kept,
    /// No promise was broken, but not all could be checked.
    NotChecked,
    /// At least one promise was broken.
    Broken,
}

impl Verdict {
    /// The worst result of the checks.
    pub fn of(checks: &[Check]) -> Verdict {
        let any = |which: fn(&Outcome) -> bool| checks.iter().any(|check| which(&check.outcome));
        if any(|outcome| matches!(outcome, Outcome::Broken(_))) {
            Verdict::Broken
        } else if any(|outcome| matches!(outcome, Outcome::NotChecked(_))) {
            Verdict::NotChecked
        } else {
            Verdict::Kept
        }
    }
}

/// The records of one partition: the number of each by its offset.
pub type RecordNumbers = BTreeMap<i64, u64>;

/// Checks that exactly the acknowledged records above the last mirrored offset are missing: the
/// others are there, each at its own offset, and none of the missing ones turns up elsewhere.
///
/// # Errors
/// The first misplaced record.
pub fn exactly_the_tail_is_missing(
    acknowledged: &Acknowledged,
    standby: &BTreeMap<i32, RecordNumbers>,
    last_mirrored: &BTreeMap<i32, i64>,
) -> Result<String> {
    let (mut kept, mut missing) = (0_u64, 0_u64);
    for (partition, records) in acknowledged {
        let (Some(held), Some(last)) = (standby.get(partition), last_mirrored.get(partition))
        else {
            bail!("partition {partition} was not read");
        };
        let values: BTreeSet<u64> = held.values().copied().collect();
        for (offset, number) in records {
            if offset > last {
                missing += 1;
                if values.contains(number) {
                    bail!("{partition}: offset {offset} is above {last}, but its record exists");
                }
            } else {
                kept += 1;
                if held.get(offset) != Some(number) {
                    bail!("{partition}: the record at offset {offset} is missing, below {last}");
                }
            }
        }
    }
    let [total, kept, missing] = [kept + missing, kept, missing].map(thousands);
    Ok(format!("{kept} of {total} acknowledged orders are present, {missing} are missing"))
}

/// Counts the acknowledged records, and those of them above the last mirrored offset.
pub fn total_and_missing(
    acknowledged: &Acknowledged,
    last_mirrored: &BTreeMap<i32, i64>,
) -> (u64, u64) {
    let (mut total, mut missing) = (0, 0);
    for (partition, records) in acknowledged {
        let last = last_mirrored.get(partition).copied().unwrap_or(-1);
        for (offset, _) in records {
            total += 1;
            missing += u64::from(*offset > last);
        }
    }
    (total, missing)
}

/// Checks that everything reported as mirrored before the source was lost lies within the last
/// mirrored offset.
///
/// # Errors
/// The first partition that lost some of it.
pub fn nothing_reported_is_lost(
    reported: &BTreeMap<i32, i64>,
    last_mirrored: &BTreeMap<i32, i64>,
) -> Result<String> {
    for (partition, end) in reported {
        let last = last_mirrored.get(partition).copied().unwrap_or(-1);
        if last + 1 < *end {
            bail!("{partition}: it had been copied up to {end}, but ends at {last}");
        }
    }
    Ok(format!("{} partitions end at the reported offset, or later", reported.len()))
}

/// Checks that each write accepted after the failover is at its acknowledged offset, above the
/// mirrored records.
///
/// # Errors
/// The first missing write.
pub fn new_writes_are_kept(
    written: &BTreeMap<i32, (i64, u64)>,
    standby: &BTreeMap<i32, RecordNumbers>,
    last_mirrored: &BTreeMap<i32, i64>,
) -> Result<String> {
    for (partition, (offset, number)) in written {
        let last = last_mirrored.get(partition).copied().unwrap_or(-1);
        if *offset <= last {
            bail!("{partition}: a write was acknowledged at {offset}, not above {last}");
        }
        if standby.get(partition).and_then(|held| held.get(offset)) != Some(number) {
            bail!("{partition}: the write acknowledged at {offset} is missing");
        }
    }
    Ok(format!("{} partitions have their new order", written.len()))
}

/// Checks that a cluster has `stored` a producer's records once and in order, and that its
/// consumer has `read` them all up to the `last` one that it committed.
///
/// # Errors
/// The first record that is repeated, missing or skipped.
pub fn clients_followed(stored: &[u64], read: &BTreeSet<u64>, last: u64) -> Result<String> {
    if let Some(pair) = stored.windows(2).find(|pair| pair[0] >= pair[1]) {
        bail!("record {} is stored after record {}", pair[1], pair[0]);
    }
    let Ok(end) = stored.binary_search(&last) else {
        bail!("record {last} is missing");
    };
    if let Some(number) = stored[..=end].iter().find(|number| !read.contains(number)) {
        bail!("the consumer skipped record {number}");
    }
    Ok(format!("{} payments, none stored twice or skipped", end + 1))
}

/// Checks that the acknowledged records above the last mirrored offset are among the `saved`
/// partitions and offsets. The evidence also accounts for the saved orders that were never
/// acknowledged and for the `saved_payments`, because the failback's own count includes them.
///
/// # Errors
/// The first record that was not saved.
pub fn tail_is_saved(
    acknowledged: &Acknowledged,
    last_mirrored: &BTreeMap<i32, i64>,
    saved: &BTreeSet<(i32, i64)>,
    saved_payments: usize,
) -> Result<String> {
    for (partition, records) in acknowledged {
        let last = last_mirrored.get(partition).copied().unwrap_or(-1);
        for (offset, _) in records {
            if *offset > last && !saved.contains(&(*partition, *offset)) {
                bail!("{partition}: the record at offset {offset} was not saved");
            }
        }
    }
    let (_, missing) = total_and_missing(acknowledged, last_mirrored);
    let others = u64::try_from(saved.len())?.saturating_sub(missing);
    Ok(format!(
        "{} records: {missing} acknowledged orders, {others} orders that Kafka never \
         acknowledged, and {saved_payments} payments",
        saved.len() + saved_payments
    ))
}

/// Checks that the source has the records that it `acknowledged` at their offsets, and those that
/// were `written` to the standby at any offset: a failback may shift them.
///
/// # Errors
/// The first missing record.
pub fn source_has_everything(
    acknowledged: &Acknowledged,
    written: &BTreeMap<i32, (i64, u64)>,
    source: &BTreeMap<i32, RecordNumbers>,
) -> Result<String> {
    for (partition, records) in acknowledged {
        for (offset, number) in records {
            if source.get(partition).and_then(|held| held.get(offset)) != Some(number) {
                bail!("{partition}: the record at offset {offset} is missing");
            }
        }
    }
    for (partition, (offset, number)) in written {
        if !source.get(partition).is_some_and(|held| held.values().any(|found| found == number)) {
            bail!("{partition}: the standby's record at offset {offset} is missing");
        }
    }
    let own: usize = acknowledged.values().map(Vec::len).sum();
    Ok(format!("{} orders of its own, {} of the standby", thousands(own), written.len()))
}

/// Counts the records `written` to the standby that the source does not have at the same offset.
pub fn count_moved(
    written: &BTreeMap<i32, (i64, u64)>,
    source: &BTreeMap<i32, RecordNumbers>,
) -> usize {
    let moved = written.iter().filter(|(partition, (offset, number))| {
        source.get(partition).and_then(|held| held.get(offset)) != Some(number)
    });
    moved.count()
}

/// Checks that the source has `stored` every record from `first` on, once and in order, and that
/// the consumer has continued `after` its restart where it had committed `before`.
///
/// # Errors
/// The first record that is repeated, missing or skipped.
pub fn clients_resumed(
    stored: &[u64],
    first: u64,
    before: &Progress,
    after: &Progress,
) -> Result<String> {
    if let Some(number) = (first..after.written).find(|number| !stored.contains(number)) {
        bail!("record {number} is missing");
    }
    if let Some(number) = after.read.first().filter(|number| **number <= before.committed) {
        bail!("the consumer read record {number} again");
    }
    clients_followed(stored, &(&before.read | &after.read), after.committed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one<T>(value: T) -> BTreeMap<i32, T> {
        BTreeMap::from([(0, value)])
    }

    #[test]
    fn unchecked_promise_is_neither_kept_nor_broken() {
        let check = |outcome| Check { promise: "a promise", outcome };
        let kept = || check(Outcome::from(Ok("found".to_owned())));
        let broken = || check(Outcome::from(Err(anyhow::anyhow!("not found"))));
        let unknown = || check(Outcome::NotChecked("the source does not answer".to_owned()));
        assert_eq!(Verdict::of(&[kept(), kept()]), Verdict::Kept);
        assert_eq!(Verdict::of(&[kept(), unknown()]), Verdict::NotChecked);
        assert_eq!(Verdict::of(&[broken(), unknown()]), Verdict::Broken);
    }

    #[test]
    fn exactly_the_uncopied_tail_may_be_missing() {
        let acknowledged = one(vec![(0, 10), (1, 11), (2, 12), (3, 13)]);
        let held = one(RecordNumbers::from([(0, 10), (1, 11), (4, 99)]));
        let found = exactly_the_tail_is_missing(&acknowledged, &held, &one(1)).unwrap();
        assert_eq!(found, "2 of 4 acknowledged orders are present, 2 are missing");
        assert!(exactly_the_tail_is_missing(&acknowledged, &held, &one(2)).is_err());
        assert_eq!(total_and_missing(&acknowledged, &one(1)), (4, 2));
        let moved = one(RecordNumbers::from([(0, 10), (1, 11), (4, 12)]));
        assert!(exactly_the_tail_is_missing(&acknowledged, &moved, &one(1)).is_err());
        let swapped = one(RecordNumbers::from([(0, 11), (1, 10)]));
        assert!(exactly_the_tail_is_missing(&acknowledged, &swapped, &one(1)).is_err());
    }

    #[test]
    fn running_clients_may_lose_the_uncopied_tail_but_not_repeat_or_skip_a_record() {
        let follows = |stored: &[u64]| clients_followed(stored, &[0, 1, 3].into(), 3).is_ok();
        assert!(follows(&[0, 3, 4]));
        assert!(!follows(&[0, 1, 1, 3]) && !follows(&[0, 1, 2, 3]) && !follows(&[0, 1]));
    }

    #[test]
    fn failback_must_save_the_tail_and_leave_the_source_with_every_record() {
        let acknowledged = one(vec![(0, 10), (1, 11)]);
        assert!(tail_is_saved(&acknowledged, &one(0), &[(0, 1)].into(), 0).is_ok());
        assert!(tail_is_saved(&acknowledged, &one(0), &[(0, 0)].into(), 0).is_err());
        let is_complete = |numbers: &[u64]| {
            let source = one((0..).zip(numbers.iter().copied()).collect());
            source_has_everything(&acknowledged, &one((1, 70)), &source).is_ok()
        };
        assert!(is_complete(&[10, 11, 70]));
        let source = one(RecordNumbers::from([(1, 11), (2, 70)]));
        assert_eq!([1, 2].map(|offset| count_moved(&one((offset, 70)), &source)), [1, 0]);
        assert!(!is_complete(&[10, 11]) && !is_complete(&[10, 70]));
    }

    #[test]
    fn restarted_clients_must_not_lose_repeat_or_skip_a_record() {
        let progress = |read: &[u64], committed| Progress {
            written: committed + 1,
            committed,
            read: read.iter().copied().collect(),
            ..Progress::default()
        };
        let resumes = |stored: &[u64], read: &[u64]| {
            clients_resumed(stored, 5, &progress(&[5], 5), &progress(read, 7)).is_ok()
        };
        assert!(resumes(&[5, 6, 7], &[6, 7]));
        assert!(!resumes(&[6, 7], &[6, 7]) && !resumes(&[5, 5, 6, 7], &[6, 7]));
        assert!(!resumes(&[5, 6, 7], &[5, 6, 7]) && !resumes(&[5, 6, 7], &[7]));
    }

    #[test]
    fn offsets_reported_as_copied_must_be_present() {
        assert!(nothing_reported_is_lost(&one(5), &one(4)).is_ok());
        assert!(nothing_reported_is_lost(&one(6), &one(4)).is_err());
        assert!(nothing_reported_is_lost(&one(1), &BTreeMap::new()).is_err());
    }

    #[test]
    fn new_writes_must_follow_the_mirrored_records() {
        let held = one(RecordNumbers::from([(7, 70)]));
        assert!(new_writes_are_kept(&one((7, 70)), &held, &one(4)).is_ok());
        assert!(new_writes_are_kept(&one((7, 71)), &held, &one(4)).is_err());
        assert!(new_writes_are_kept(&one((7, 70)), &held, &one(7)).is_err());
    }
}
