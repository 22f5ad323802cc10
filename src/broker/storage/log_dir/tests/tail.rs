//! Tests of the uncommitted batches that a log keeps in memory.

use bytes::Bytes;
use protocol::ids::Offset;

use super::{Bench, advance, produced, read};
use crate::lease::Lease;
use crate::read_view::{Tail, TailBudget};

const AMPLE: usize = 1 << 20;

/// The tail's batches from an offset on, and the offset after them.
fn from_tail(tail: &Tail, lease: &Lease, from: i64, bytes_max: usize) -> (Bytes, i64) {
    let mut batches = Vec::new();
    let next = tail.read(&lease.view, Offset(from), bytes_max, &mut batches);
    (batches.concat().into(), next.0)
}

#[test]
fn tail_has_the_bytes_of_the_file_until_they_are_committed() {
    let bench = Bench::new();
    let budget = TailBudget::new(AMPLE);
    let lease = bench.lease();
    bench.produce(&lease, produced(1)).unwrap();
    let tail = lease.view.keep_tail(&budget);
    bench.produce(&lease, produced(2)).unwrap();
    bench.produce(&lease, produced(3)).unwrap();
    assert_eq!(from_tail(&tail, &lease, 0, AMPLE).1, 0, "it was written before");
    assert_eq!(from_tail(&tail, &lease, 1, AMPLE), (read(&lease, 1).unwrap().bytes, 6));
    assert_eq!(from_tail(&tail, &lease, 1, produced(2).len()).1, 3, "only one write fits");
    advance(&lease, 3);
    assert_eq!([1, 3].map(|from| from_tail(&tail, &lease, from, AMPLE).1), [1, 6]);
    advance(&lease, 6);
    assert_eq!(budget.left(), AMPLE);
}

#[test]
fn truncation_invalidates_the_tail() {
    let bench = Bench::new();
    let lease = bench.lease();
    let tail = lease.view.keep_tail(&TailBudget::new(AMPLE));
    bench.produce(&lease, produced(1)).unwrap();
    bench.produce(&lease, produced(1)).unwrap();
    bench.truncate(&lease, 1).unwrap();
    assert_eq!(from_tail(&tail, &lease, 0, AMPLE).1, 0);
    bench.produce(&lease, produced(3)).unwrap();
    assert_eq!(from_tail(&tail, &lease, 1, AMPLE), (read(&lease, 1).unwrap().bytes, 4));
}

#[test]
fn write_beyond_the_budget_leaves_a_hole_and_the_last_reader_frees_the_tail() {
    let bench = Bench::new();
    let budget = TailBudget::new(512);
    let lease = bench.lease();
    let tail = lease.view.keep_tail(&budget);
    for count in [1, 8, 1] {
        bench.produce(&lease, produced(count)).unwrap();
    }
    assert_eq!([0, 1, 9].map(|from| from_tail(&tail, &lease, from, AMPLE).1), [1, 1, 10]);
    drop(tail);
    bench.produce(&lease, produced(1)).unwrap();
    assert_eq!(budget.left(), 512);
}
