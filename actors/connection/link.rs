//! The server side of a link from another node, which begins with OpenLink (key 1008, version 0).
//! Its requests run concurrently, as they do within a process. Clients on the same listener never
//! send OpenLink, and keep Kafka's order.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use net::keepalive::{self, Silence};
use net::{LINK_REQUESTS_MAX, Owner};
use tokio::io::AsyncWrite;
use tokio::sync::mpsc;

use super::response_writer::ResponseWriter;
use super::traffic::Traffic;
use super::{Error, InFlight};

/// A link is closed when no byte was read for this long. Its caller gives up much sooner, but this
/// side also reads nothing while a request waits for memory.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Runs requests as they arrive and writes each response when it is ready, until the caller closes
/// the link. No request advances during a write, so unread responses cannot pile up.
///
/// # Errors
/// The caller has gone silent, or a response cannot be written.
pub(super) async fn serve<W: AsyncWrite + Unpin>(
    mut writer: ResponseWriter<'_, W>,
    mut requests: mpsc::Receiver<Box<InFlight>>,
) -> Result<(), Error> {
    let (traffic, broker) = (writer.traffic, writer.broker);
    let account = broker.response_budget.account(Owner::Process);
    let responses = async {
        let (mut running, mut ticks) = (FuturesUnordered::new(), keepalive::ticks());
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => writer.write(vec![keepalive::frame()], &account).await?,
                Some(finished) = running.next() => if writer.respond(finished).await?.is_break() {
                    return Ok(());
                },
                request = requests.recv(), if running.len() < LINK_REQUESTS_MAX => match request {
                    Some(mut request) => {
                        // It would keep its turn at the threads while it is not polled.
                        request.charge.is_large = false;
                        running.push(request.finish(broker));
                    }
                    None => return Ok(()),
                },
            }
        }
    };
    tokio::select! {
        biased;
        ended = responses => ended,
        () = until_silent(traffic) => Err(Error::Idle { for_ms: SILENCE_MAX.as_millis() }),
    }
}

async fn until_silent(traffic: &Traffic) {
    let (mut ticks, mut silence) = (keepalive::ticks(), Silence::default());
    while silence.on_tick(traffic.read()) < SILENCE_MAX {
        ticks.tick().await;
    }
}

#[cfg(test)]
mod tests;
