//! Faults on streams in memory and on calls, in simulated time.

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn connected() -> (LinkRoute, RoutedStream, DuplexStream) {
    let (near, far) = tokio::io::duplex(4096);
    let route = LinkRoute::default();
    let (near, slot) = RoutedStream::new(Box::new(near));
    slot.set(route.clone());
    (route, near, far)
}

fn set_cut(direction: &Direction, cut: Option<Cut>) {
    direction.change(|condition| condition.cut = cut);
}

#[tokio::test(start_paused = true)]
async fn cut_link_holds_one_direction_until_it_heals() {
    let (route, mut near, mut far) = connected();
    set_cut(&route.outbound, Some(Cut::Silent));
    near.write_u8(1).await.unwrap();
    far.write_u8(2).await.unwrap();
    assert_eq!(near.read_u8().await.unwrap(), 2);
    assert!(timeout(60 * SECOND, far.read_u8()).await.is_err());
    set_cut(&route.outbound, None);
    assert_eq!(timeout(SECOND, far.read_u8()).await.unwrap().unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn cut_link_buffers_a_bounded_amount_and_drops_it_with_the_stream() {
    let (route, mut near, mut far) = connected();
    set_cut(&route.outbound, Some(Cut::Silent));
    assert!(timeout(SECOND, near.write_all(&vec![0; 8 << 20])).await.is_err());
    drop(near);
    assert_eq!(timeout(SECOND, far.read(&mut [0])).await.unwrap().unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_reset_closes_an_idle_stream_even_if_it_heals_at_once() {
    let (route, mut near, mut far) = connected();
    let reader = tokio::spawn(async move { near.read_u8().await });
    tokio::time::sleep(SECOND).await;
    set_cut(&route.inbound, Some(Cut::Reset));
    set_cut(&route.inbound, None);
    assert!(timeout(SECOND, far.read_u8()).await.unwrap().is_err());
    assert!(reader.await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_thousand_writes_share_one_delay_and_outlive_their_stream() {
    let (route, mut near, mut far) = connected();
    route.outbound.change(|condition| condition.delay = SECOND);
    let began = Instant::now();
    let mut received = Vec::new();
    let sent: Vec<u8> = (0..=250).cycle().take(1_000_000).collect();
    for chunk in sent.chunks(1000) {
        near.write_all(chunk).await.unwrap();
        near.flush().await.unwrap();
    }
    drop(near);
    far.read_to_end(&mut received).await.unwrap();
    assert!(received == sent);
    assert_eq!(began.elapsed(), SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_one_way_cut_loses_the_request_or_the_response_of_a_call() {
    for loses_request in [true, false] {
        let route = LinkRoute::default();
        let mut served = false;
        set_cut(if loses_request { &route.outbound } else { &route.inbound }, Some(Cut::Silent));
        let began = Instant::now();
        let serve = async {
            served = true;
            Ok(())
        };
        assert!(matches!(route.call(serve).await, Err(LinkError::Lost { .. })));
        assert_eq!((served, began.elapsed()), (!loses_request, SILENCE_MAX));
    }
}
