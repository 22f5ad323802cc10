//! Tests of the staging logs of a standby's failback.

mod seeds;
mod takeovers;

use protocol::ids::PartitionIndex;

use crate::writer::assignment::writer_of;

#[test]
fn staging_log_has_the_writer_of_its_live_log() {
    let long = "n".repeat(249);
    let long_staging = format!("{long:.200}+2");
    for (live, staging) in [("orders", "orders+2"), (&*long, &*long_staging)] {
        for writers in 1..=64 {
            let writer = |topic: &str| writer_of(topic, PartitionIndex(5), writers);
            assert_eq!(writer(live), writer(staging), "{staging}, {writers} writers");
        }
    }
}
