//! The server side of a link from another node, which begins with OpenLink (key 1008, version 0).
//! Its requests run concurrently, as they do within a process. Clients on the same listener never
//! send OpenLink, and keep Kafka's order.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Fuse, FusedFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use net::keepalive::{self, Silence};
use net::{BoxedStream, BudgetOwner, LINK_REQUESTS_MAX};
use tokio::io::AsyncWrite;
use tokio::sync::mpsc;

use super::pacing::Pacing;
use super::response_writer::ResponseWriter;
use super::traffic::Traffic;
use super::{Error, InFlight, cost, next_request};
use crate::api::records::replication_stream;
use crate::request::context::RequestContext;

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
    let traffic = writer.traffic;
    let broker = writer.broker;
    let account = broker.budgets.response_bytes.account(BudgetOwner::Process);
    let responses = async {
        // Most links have one request at a time. It stays out of the set, which would wake its own
        // task whenever that request waits.
        let mut first = pin!(Fuse::terminated());
        let mut others = FuturesUnordered::new();
        let mut ticks = keepalive::ticks();
        loop {
            let has_room = others.len() + usize::from(!first.is_terminated()) < LINK_REQUESTS_MAX;
            let finished = tokio::select! {
                biased;
                () = ticks.tick() => {
                    writer.write(vec![keepalive::frame()], &account).await?;
                    continue;
                }
                finished = &mut first => finished,
                Some(finished) = others.next() => finished,
                request = next_request(&mut requests), if has_room => {
                    let Some(mut request) = request else { return Ok(()) };
                    // It would keep its turn at the threads while it is not polled.
                    request.charge.is_large = false;
                    if first.is_terminated() && others.is_empty() {
                        first.set(request.finish(broker).fuse());
                    } else {
                        others.push(request.finish(broker));
                    }
                    continue;
                }
            };
            if writer.respond(finished).await?.is_break() {
                return Ok(());
            }
        }
    };
    tokio::select! {
        biased;
        ended = responses => ended,
        () = until_silent(traffic) => Err(Error::Idle { for_ms: SILENCE_MAX.as_millis() }),
    }
}

/// Serves a connection that has become a replication stream. It still counts as a connection.
pub(super) async fn serve_stream(context: RequestContext, stream: BoxedStream) {
    if let Ok(_admitted) =
        cost::admit_connection(&context, &Pacing::default(), cost::Identity::Known)
    {
        replication_stream::serve(context, stream).await;
    }
}

async fn until_silent(traffic: &Traffic) {
    let mut ticks = keepalive::ticks();
    let mut silence = Silence::default();
    while silence.on_tick(traffic.read()) < SILENCE_MAX {
        ticks.tick().await;
    }
}

#[cfg(test)]
mod tests;
