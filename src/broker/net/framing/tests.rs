//! Tests of reading frames: split anywhere, with false lengths, many at a time.

use std::time::Duration;

use tokio::io::{AsyncWriteExt, DuplexStream};

use super::*;
use crate::budget::{Budget, BudgetOwner};

const LIMIT: usize = 100 * 1024 * 1024;

fn framed(body: &[u8]) -> Vec<u8> {
    let mut bytes = i32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
    bytes.extend_from_slice(body);
    bytes
}

fn body(length: usize) -> Vec<u8> {
    (0..length).map(|n| u8::try_from(n % 251).unwrap()).collect()
}

fn reader(stream: DuplexStream) -> FrameReader<DuplexStream> {
    FrameReader::new(stream, LIMIT, Account::unlimited())
}

#[tokio::test]
async fn frames_split_at_any_byte_are_reassembled() {
    let mut bytes = framed(&body(40));
    bytes.extend(framed(&[]));
    bytes.extend(framed(&body(3)));
    for split in 0..=bytes.len() {
        let (mut near, far) = tokio::io::duplex(1024);
        let mut reader = reader(far);
        let first = bytes[..split].to_vec();
        let second = bytes[split..].to_vec();
        let writer = tokio::spawn(async move {
            near.write_all(&first).await.unwrap();
            tokio::task::yield_now().await;
            near.write_all(&second).await.unwrap();
        });
        for expected in [40, 0, 3] {
            let frame = reader.next().await.unwrap().unwrap();
            assert_eq!(frame.bytes, body(expected), "cut at {split}");
        }
        assert!(reader.next().await.unwrap().is_none());
        writer.await.unwrap();
    }
}

#[tokio::test]
async fn frame_sent_byte_by_byte_is_reassembled() {
    let (mut near, far) = tokio::io::duplex(1);
    let mut reader = reader(far);
    let writer = tokio::spawn(async move { near.write_all(&framed(&body(300))).await });
    assert_eq!(reader.next().await.unwrap().unwrap().bytes, body(300));
    writer.await.unwrap().unwrap();
}

#[tokio::test]
async fn frames_around_the_buffer_growth_steps_are_reassembled() {
    let sizes = [
        FLOOR_BYTES - 5,
        FLOOR_BYTES - 4,
        FLOOR_BYTES - 3,
        FLOOR_BYTES + 1,
        FLOOR_BYTES * GROWTH - 4,
        FLOOR_BYTES * GROWTH,
        3_000_001,
        10,
        20_000_000,
        TRUST_BYTES_MAX,
    ];
    let (mut near, far) = tokio::io::duplex(100_000);
    let mut reader = reader(far);
    let writer = tokio::spawn(async move {
        for size in sizes {
            near.write_all(&framed(&body(size))).await.unwrap();
        }
    });
    for size in sizes {
        let frame = reader.next().await.unwrap().unwrap();
        assert_eq!(frame.bytes.len(), size);
        assert!(frame.bytes == body(size));
        assert!(frame.grant.amount() >= size || size <= 2 * FLOOR_BYTES, "{size}");
    }
    writer.await.unwrap();
    assert_eq!(reader.grant.account().room(), usize::MAX);
}

#[tokio::test]
async fn hostile_lengths_end_the_stream() {
    for length in [-1, i32::MIN, i32::MAX, i32::try_from(LIMIT).unwrap() + 1] {
        let (mut near, far) = tokio::io::duplex(64);
        near.write_all(&length.to_be_bytes()).await.unwrap();
        let error = reader(far).next().await.unwrap_err();
        assert!(matches!(error, Error::Frame(_)), "{length}: {error:?}");
    }
}

#[tokio::test]
async fn eof_inside_a_frame_differs_from_eof_between_frames() {
    let (mut near, far) = tokio::io::duplex(64);
    near.write_all(&[0, 0, 0, 9, 1]).await.unwrap();
    drop(near);
    let error = reader(far).next().await.unwrap_err();
    assert!(matches!(error, Error::ClosedInsideFrame { received: 5 }), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn peer_that_stalls_inside_a_frame_times_out() {
    let (mut near, far) = tokio::io::duplex(64);
    near.write_all(&[0, 0, 0, 9, 1]).await.unwrap();
    let mut reader = reader(far).with_stall_timeout(Duration::from_secs(3));
    let error = reader.next().await.unwrap_err();
    assert!(matches!(error, Error::Stalled { received: 5, .. }), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn a_frame_that_trickles_in_holds_no_memory_that_others_need() {
    let budget = Budget::new(1024 * 1024).account(BudgetOwner::Process);
    let (mut near, far) = tokio::io::duplex(4096);
    let mut slow = FrameReader::new(far, LIMIT, budget.clone());
    let trickle = tokio::spawn(async move {
        let mut bytes = framed(&body(900_000));
        let rest = bytes.split_off(FLOOR_BYTES + 1);
        near.write_all(&bytes).await.unwrap();
        for byte in rest {
            tokio::time::sleep(Duration::from_secs(1)).await;
            if near.write_all(&[byte]).await.is_err() {
                return;
            }
        }
    });
    let alone = tokio::time::timeout(Duration::from_secs(600), slow.next()).await;
    assert!(alone.is_err(), "nobody else needs the memory: {alone:?}");
    let mut grants = [budget.clone().grant(), budget.clone().grant()];
    grants[0].grow(1_000_000).await;
    assert!(grants[0].overdraws(), "one reader may overdraw the budget");
    let ends = async move { tokio::time::timeout(Duration::from_secs(600), slow.next()).await };
    let (ended, ()) = tokio::join!(ends, grants[1].grow(1_000_000));
    assert!(matches!(ended, Ok(Err(Error::Overdue { .. }))), "the slow frame must be dropped");
    trickle.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn peer_idle_between_frames_does_not_time_out() {
    let (mut near, far) = tokio::io::duplex(64);
    let mut reader = reader(far).with_stall_timeout(Duration::from_secs(3));
    assert!(tokio::time::timeout(Duration::from_secs(60), reader.next()).await.is_err());
    near.write_all(&framed(&[7])).await.unwrap();
    assert_eq!(reader.next().await.unwrap().unwrap().bytes, [7][..]);
}

#[tokio::test]
async fn cancelled_read_loses_no_bytes() {
    let (mut near, far) = tokio::io::duplex(64);
    let mut reader = reader(far);
    for byte in framed(&body(50)) {
        let moment = Duration::from_micros(10);
        assert!(tokio::time::timeout(moment, reader.next()).await.is_err());
        near.write_all(&[byte]).await.unwrap();
    }
    assert_eq!(reader.next().await.unwrap().unwrap().bytes, body(50));
}

#[tokio::test]
async fn frames_beyond_the_budget_are_read_one_at_a_time() {
    let budget = Budget::new(1024 * 1024).account(BudgetOwner::Process);
    let size = 900_000;
    let mut tasks = Vec::new();
    for _ in 0..6 {
        let (mut near, far) = tokio::io::duplex(4096);
        tokio::spawn(async move { near.write_all(&framed(&body(size))).await });
        let mut reader = FrameReader::new(far, LIMIT, budget.clone());
        tasks.push(tokio::spawn(async move {
            let frame = reader.next().await.unwrap().unwrap();
            tokio::time::sleep(Duration::from_millis(2)).await;
            frame.bytes.len()
        }));
    }
    for task in tasks {
        assert_eq!(task.await.unwrap(), size);
    }
    assert_eq!(budget.room(), 1024 * 1024);
}

#[tokio::test]
async fn an_idle_connection_keeps_no_buffer() {
    let (mut near, far) = tokio::io::duplex(1024);
    let mut reader = reader(far);
    near.write_all(&framed(&body(100))).await.unwrap();
    reader.next().await.unwrap().unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(1), reader.next()).await.is_err());
    assert_eq!(reader.buffer.capacity(), 0);
}

#[tokio::test]
async fn consecutive_large_frames_take_one_read_each() {
    let large = body(2 * FLOOR_BYTES);
    let (mut near, far) = tokio::io::duplex(LIMIT);
    let reads = parking_lot::Mutex::new(Vec::new());
    let far = tokio_util::io::InspectReader::new(far, |bytes| reads.lock().push(bytes.len()));
    let mut reader = FrameReader::new(far, LIMIT, Account::unlimited());
    for count in [1, 3] {
        reads.lock().clear();
        near.write_all(&framed(&large).repeat(count)).await.unwrap();
        for _ in 0..count {
            assert!(reader.next().await.unwrap().unwrap().bytes == large);
        }
    }
    let reads = reads.lock();
    assert_eq!((reads[0], reads[1..].len()), (PROBE_BYTES, 3), "{reads:?}");
}
