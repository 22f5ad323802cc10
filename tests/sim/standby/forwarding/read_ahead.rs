//! A producer with five large requests in flight, whose batches are fetched back in advance.

use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use protocol::ids::NodeId;
use tokio::join;
use tokio::time::{Instant, sleep, timeout};

use super::producers::plain;
use super::stop;
use super::waiting::{Writer, run, values};
use crate::harness::distant_link::ROUND_TRIP;
use crate::harness::mirroring::operator::TOPIC_RESOURCE;
use crate::harness::mirroring::pair::{Pair, restart};
use crate::harness::mirroring::site::{Records, Site, TOPIC, batches};
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::Crash;

const BATCH_BYTES: usize = 16_000;

/// Enough batches for a reader to begin.
const WARM_UP: u16 = 50;

/// The value of another producer's record.
const FOREIGN: u64 = u64::MAX;

/// Returns the acknowledged records.
async fn produce(site: &Site, sequences: Range<u16>) -> Records {
    let writer = Writer::new(site).await;
    let write = async |sequence| {
        let offset = writer.send(writer.numbered(7, sequence, BATCH_BYTES)).await.unwrap();
        (offset, u64::from(sequence))
    };
    stream::iter(sequences).map(&write).buffered(5).collect().await
}

#[test]
fn five_batches_take_one_round_trip_and_cross_the_link_once() {
    run(0, async |Pair { standby, .. }, link| {
        // One batch takes a tenth of a round trip. Five in one response would add half of one.
        link.state().window = Some(u32::try_from(10 * BATCH_BYTES).unwrap());
        produce(standby, 0..WARM_UP).await;
        let began = Instant::now();
        let bytes_before = link.state().bytes;
        produce(standby, WARM_UP..WARM_UP + 100).await;
        let round_trips = began.elapsed().as_millis() / ROUND_TRIP.as_millis();
        assert!(round_trips <= 24, "{round_trips} round trips");
        let bytes = link.state().bytes - bytes_before;
        assert!(bytes < 110 * BATCH_BYTES, "{bytes} bytes");
    });
}

#[test]
fn producer_that_has_paused_is_soon_as_fast_as_before() {
    run(0, async |Pair { standby, .. }, link| {
        link.state().window = Some(u32::try_from(10 * BATCH_BYTES).unwrap());
        produce(standby, 0..350).await;
        sleep(Duration::from_secs(3)).await;
        produce(standby, 350..400).await;
        let began = Instant::now();
        produce(standby, 400..500).await;
        let round_trips = began.elapsed().as_millis() / ROUND_TRIP.as_millis();
        assert!(round_trips <= 24, "{round_trips} round trips");
    });
}

#[test]
fn source_that_is_restored_under_a_reader_is_detected() {
    run(0, async |Pair { source, standby, .. }, _| {
        produce(standby, 0..WARM_UP).await;
        let snapshot = source.cluster.snapshot(NodeId(1));
        produce(standby, WARM_UP..WARM_UP + 5).await;
        standby.cluster.to_source.cut();
        source.cluster.crash(&[NodeId(1)], Crash::Kill).await;
        source.cluster.restore(&snapshot);
        source.cluster.heal().await;
        while values(source).await.len() < usize::from(WARM_UP) + 10 {
            _ = source.produce(0, plain(FOREIGN).build(), None).await;
            sleep(ROUND_TRIP).await;
        }
        standby.cluster.to_source.heal();
        standby.wait_for("FAILED", |row| row.state == "FAILED").await;
        assert_eq!(values(standby).await, (0..u64::from(WARM_UP) + 5).collect::<Vec<_>>());
    });
}

#[test]
fn silent_connections_are_replaced_while_logs_are_compared() {
    run(0, async |Pair { standby, .. }, link| {
        let writer = Writer::new(standby).await;
        produce(standby, 0..WARM_UP).await;
        link.silence_connections();
        // Another producer ends the reader, so no fetch is left that could notice the silence.
        let write = writer.send(writer.numbered(8, 0, 0));
        let shortest_usual_timeout = Duration::from_secs(10);
        assert_eq!(timeout(shortest_usual_timeout, write).await, Ok(Ok(WARM_UP.into())));
    });
}

fn disturb_a_reader(seed: u64) {
    run(seed, async |Pair { source, standby, .. }, link| {
        if seed.is_multiple_of(3) {
            source.set(TOPIC_RESOURCE, TOPIC, "compression.type", "snappy").await;
        }
        let fails_over = seed % 7 == 6;
        let disturb = async {
            // The moment is before, at or after the reader's start.
            sleep(5 * ROUND_TRIP).await;
            standby.sleep_up_to(1_200).await;
            match seed % 7 {
                0 => _ = Writer::new(source).await.send(plain(FOREIGN)).await.unwrap(),
                1 => _ = Writer::new(standby).await.send(plain(FOREIGN)).await.unwrap(),
                2 => link.silence_connections(),
                3 => restart(source, Crash::Kill).await,
                4 => {
                    standby.pause().await;
                    standby.resume().await;
                }
                5 => {
                    standby.cluster.to_source.cut();
                    standby.cluster.to_source.heal();
                }
                _ => stop(standby).await,
            }
        };
        let (acknowledged, ()) = join!(Box::pin(produce(standby, 0..120)), Box::pin(disturb));
        let mut stored = standby.records(0).await;
        stored.retain(|_, value| *value != FOREIGN);
        assert_eq!(stored, acknowledged);
        assert!(stored.into_values().eq(0..120));
        if !fails_over {
            let headers = async |site: &Site| {
                batches(&site.leader(0).await.1)
                    .iter()
                    .map(|batch| batch.header)
                    .collect::<Vec<_>>()
            };
            assert_eq!(headers(standby).await, headers(source).await);
        }
    });
}

#[test]
fn no_write_fails_or_moves_whatever_ends_a_reader() {
    check_seeds(seeds(7), disturb_a_reader);
}

#[test]
#[ignore = "long: 500 seeds take minutes"]
fn many_seeds_of_reading_ahead() {
    check_seeds(seeds(500), disturb_a_reader);
}
