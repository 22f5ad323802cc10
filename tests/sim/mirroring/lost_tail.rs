//! The source loses acknowledged records, and hides that behind a new batch and a deletion. The
//! standby has their last copy, and keeps it until an operator decides.

use std::time::Duration;

use mirror::problem::Problem;

use crate::harness::faults::nemesis;
use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::Records;

/// Long enough for several syncs and retries.
const QUIET: Duration = Duration::from_secs(3);

async fn assert_kept(pair: &Pair, held: &Records, from: i64) {
    tokio::time::sleep(QUIET).await;
    pair.standby_holds(held).expect("the standby dropped the last copy");
    let row = pair.row("FAILED", |row| row.state == "FAILED" && row.attempt < 0).await;
    let records = held.range(from..).count().try_into().unwrap();
    let expected = Problem::Diverged { offset: from, records, minimum: false };
    assert_eq!(row.reason.map(Problem::decode), Some(expected));
}

/// The source loses three of six copied records, writes a batch with the offsets 3 to 10, and
/// deletes up to `log_start`.
async fn write_over_lost_records(pair: &mut Pair, log_start: i64) {
    pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.deletion.delay.ms", "86400000").await;
    pair.write(3).await;
    let backup = pair.source.cluster.snapshot(pair.source.leader(0).await.0);
    pair.write(3).await;
    let held = pair.converge().await;

    pair.standby.pause().await;
    pair.row("PAUSED", |row| row.state == "PAUSED").await;
    nemesis::restore(&mut pair.source.cluster, &backup).await;
    let values: Vec<u64> = (100..108).collect();
    assert_eq!(Producer::default().write(&pair.source, 0, &values).await, 3);
    pair.source.delete_records(0, log_start).await;
    pair.standby.resume().await;

    // Nothing is left at the source to prove that the first three records are common.
    assert_kept(pair, &held, 0).await;
    // The KIP's own request cannot give consent.
    pair.standby.start(Start::Untagged).await;
    assert_kept(pair, &held, 0).await;
    assert_eq!(pair.standby.start(Start::DryRun).await, 6);

    pair.standby.start(Start::Discard).await;
    pair.converge().await;
}

#[test]
fn batch_over_lost_records_shows_a_divergence_that_the_source_has_deleted() {
    for log_start in [6, 8] {
        pair::run(1, async |pair| write_over_lost_records(pair, log_start).await);
    }
}
