//! Tests of injected faults, over a link that only counts calls.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::connection::tests::{echo, request};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Counting {
    calls: AtomicUsize,
    slow: Option<Duration>,
}

impl PeerLink for Counting {
    fn call(&self, _: Request, _: Duration) -> BoxFuture<'_, Result<Response, LinkError>> {
        Box::pin(async move {
            self.calls.fetch_add(1, Ordering::SeqCst);
            if let Some(slow) = self.slow {
                sleep(slow).await;
            }
            Ok(echo("").into())
        })
    }

    /// The peer echoes the bytes.
    fn open_stream(&self) -> BoxFuture<'_, Result<BoxedStream, LinkError>> {
        let (near, far) = tokio::io::duplex(64);
        let (mut reading, mut writing) = tokio::io::split(far);
        tokio::spawn(async move { tokio::io::copy(&mut reading, &mut writing).await });
        Box::pin(async { Ok(Box::new(near) as BoxedStream) })
    }
}

fn faulty(slow: Option<Duration>) -> (Arc<Counting>, LinkFaults, FaultyLink) {
    let counting = Arc::new(Counting { slow, ..Counting::default() });
    let faults = LinkFaults::new(11);
    let link = FaultyLink::new(counting.clone(), faults.clone());
    (counting, faults, link)
}

#[tokio::test(start_paused = true)]
async fn calls_fail_on_a_cut_link_and_succeed_once_it_heals() {
    let (counting, faults, link) = faulty(Some(SECOND));
    let call = link.call(request(), 5 * SECOND);
    let cut = async {
        sleep(Duration::from_millis(10)).await;
        faults.cut();
    };
    let (response, ()) = tokio::join!(call, cut);
    assert!(matches!(response, Err(LinkError::Lost { .. })));
    let refused = link.call(request(), SECOND).await.unwrap_err();
    assert!(matches!(refused, LinkError::Unreachable { .. }), "{refused:?}");
    assert_eq!(counting.calls.load(Ordering::SeqCst), 1);
    faults.mend();
    assert!(link.call(request(), 5 * SECOND).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn delays_lie_between_their_bounds() {
    let (_, faults, link) = faulty(None);
    faults.delay(Duration::from_millis(20), Duration::from_millis(40));
    for _ in 0..20 {
        let began = Instant::now();
        link.call(request(), SECOND).await.unwrap();
        let took = began.elapsed().as_millis();
        assert!((20..=41).contains(&took), "{took} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn lost_calls_time_out_whether_or_not_they_were_delivered() {
    let (counting, faults, link) = faulty(None);
    faults.drop_share(1.0);
    for _ in 0..40 {
        let error = link.call(request(), SECOND).await.unwrap_err();
        assert!(matches!(error, LinkError::TimedOut { .. }));
    }
    let delivered = counting.calls.load(Ordering::SeqCst);
    assert!((5..=35).contains(&delivered), "{delivered}");
}

#[tokio::test(start_paused = true)]
async fn duplicates_arrive_twice() {
    let (counting, faults, link) = faulty(None);
    faults.duplicate_share(1.0);
    link.call(request(), SECOND).await.unwrap();
    assert_eq!(counting.calls.load(Ordering::SeqCst), 2);
    faults.clear();
    link.call(request(), SECOND).await.unwrap();
    assert_eq!(counting.calls.load(Ordering::SeqCst), 3);
}

#[tokio::test(start_paused = true)]
async fn same_seed_gives_the_same_faults() {
    let mut runs = Vec::new();
    for _ in 0..2 {
        let (_, faults, link) = faulty(None);
        faults.drop_share(0.3);
        faults.delay(Duration::ZERO, Duration::from_millis(9));
        let mut seen = Vec::new();
        for _ in 0..50 {
            let began = Instant::now();
            let lost = link.call(request(), SECOND).await.is_err();
            seen.push((lost, began.elapsed()));
        }
        runs.push(seen);
    }
    assert_eq!(runs[0], runs[1]);
}

#[tokio::test(start_paused = true)]
async fn stream_is_delayed_with_the_calls_and_breaks_at_a_cut() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let (_, faults, link) = faulty(None);
    let mut stream = link.open_stream().await.unwrap();
    faults.delay(SECOND, 3 * SECOND);
    let began = Instant::now();
    stream.write_u8(7).await.unwrap();
    assert_eq!((stream.read_u8().await.unwrap(), began.elapsed()), (7, 2 * SECOND));
    faults.cut();
    assert!(link.open_stream().await.is_err());
    faults.clear();
    assert!(stream.read_u8().await.is_err());
    assert!(link.open_stream().await.is_ok());
}
