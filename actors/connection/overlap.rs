//! Runs neighbouring requests of a connection together, without changing the order of their
//! effects. A request can wait at several places on its way to a coordinator, so the next one
//! begins only when the coordinator has it.

use futures_util::future::join_all;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::InFlight;
use crate::request::broker::Broker;
use crate::request::started::ClientReply;

/// Runs a request together with the queued ones behind it that may overlap. Also returns the first
/// request that may not.
pub(super) async fn run(
    first: Box<InFlight>,
    requests: &mut mpsc::Receiver<Box<InFlight>>,
    broker: &Broker,
) -> (Vec<InFlight<ClientReply>>, Option<Box<InFlight>>) {
    let mut running = Vec::new();
    let mut next = Some(first);
    while let Some(delivered) = next.as_mut().and_then(|request| request.delivered.take()) {
        running.extend(next.map(|request| (delivered, Box::pin(request.finish(broker)))));
        next = requests.try_recv().ok();
    }
    (in_order(running).await, next)
}

/// Begins each request when the previous one has cancelled its token, or has ended.
async fn in_order<F: Future>(requests: Vec<(CancellationToken, F)>) -> Vec<F::Output> {
    let mut chained = Vec::new();
    let mut last = None;
    for (delivered, request) in requests {
        let previous = last.replace(delivered.clone());
        chained.push(async move {
            if let Some(previous) = previous {
                previous.cancelled().await;
            }
            let _ended = delivered.drop_guard();
            request.await
        });
    }
    join_all(chained).await
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delayed_request_is_not_overtaken_even_behind_a_refused_one() {
        let events = &RefCell::new(Vec::new());
        let requests = [("slow", 50), ("refused", 0), ("quick", 1)].map(|(name, delay_ms)| {
            let delivered = CancellationToken::new();
            (delivered.clone(), async move {
                sleep(Duration::from_millis(delay_ms)).await;
                if name != "refused" {
                    events.borrow_mut().push(name);
                    delivered.cancel();
                    sleep(Duration::from_secs(1)).await;
                    events.borrow_mut().push("response");
                }
                name
            })
        });
        assert_eq!(in_order(Vec::from(requests)).await, ["slow", "refused", "quick"]);
        assert_eq!(events.take(), ["slow", "quick", "response", "response"]);
    }
}
