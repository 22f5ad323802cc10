//! Measures what hostile connections cost. Runs as a separate process, because it measures the
//! memory of the whole process.

use std::time::Duration;

use net::{Budget, BudgetOwner, FrameReader};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

const LIMIT: usize = 100 * 1024 * 1024;

/// This process's resident memory, as reported by Linux.
fn resident_kib() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

/// 500 connections that each announce 100 MB, and then send 1,000 bytes or nothing, must cost less
/// than 32 MiB in all.
#[tokio::test]
async fn announced_but_unsent_frames_use_little_memory() {
    for sent in [0, 1000] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let budget = Budget::new(256 * 1024 * 1024).account(BudgetOwner::Process);
        let before = resident_kib().unwrap();
        let mut kept = Vec::new();
        for _ in 0..500 {
            let mut liar = TcpStream::connect(address).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let mut reader = FrameReader::new(stream, LIMIT, budget.clone());
            liar.write_all(&100_000_000_i32.to_be_bytes()).await.unwrap();
            liar.write_all(&vec![1; sent]).await.unwrap();
            let reading = net::task::spawn(async move { reader.next().await.is_ok() });
            kept.push((liar, reading));
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
        let cost = resident_kib().unwrap().saturating_sub(before);
        assert!(kept.iter().all(|(_, reading)| !reading.is_finished()));
        assert!(cost < 32 * 1024, "{cost} KiB");
        assert_eq!(budget.room(), 256 * 1024 * 1024);
    }
}
