//! The write half of a connection: encodes and sends responses.
//!
//! Decides when to drop a client that does not read: its response holds memory that others need.
//! Never inspects requests.

use std::mem;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use net::{Account, Grant};
use protocol::api::{ApiKey, Response};
use protocol::error_code::ErrorCode;
use protocol::fetch_response::{fetch_response_chunks, share_fetch_response_chunks};
use protocol::frame::{put_frame, response_frame};
use tokio::io::AsyncWrite;

use super::sasl::BARE_VERSION;
use super::traffic::Traffic;
use super::{Error, InFlight, cost};
use crate::api::callers;
use crate::request::broker::Broker;
use crate::request::started::ClientReply;

/// How often to check that a write makes progress.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Responses of at least this size count against the memory budget for unread responses.
const COUNTED_BYTES_MIN: usize = 64 * 1024;

/// The write half of a connection.
pub(super) struct ResponseWriter<'a, W> {
    pub(super) writing: W,
    pub(super) traffic: &'a Arc<Traffic>,
    pub(super) broker: &'a Broker,
}

impl<W: AsyncWrite + Unpin> ResponseWriter<'_, W> {
    /// Writes the response to a request, if it has one. Breaks if the connection is to be closed.
    ///
    /// # Errors
    /// The socket failed, the client does not read, or not even an error can be encoded.
    pub(super) async fn respond(
        &mut self,
        finished: InFlight<ClientReply>,
    ) -> Result<ControlFlow<()>, Error> {
        let InFlight { key, version, correlation_id, since, started: reply, charge, .. } =
            finished;
        let response = match reply {
            ClientReply::Response(response) => response,
            ClientReply::Nothing => return Ok(ControlFlow::Continue(())),
            ClientReply::Close => return Ok(ControlFlow::Break(())),
        };
        let broker = self.broker;
        let account = &broker.budgets.response_bytes.account(charge.owner.clone());
        let encode = move || {
            let admitted = admit(&response, version, correlation_id, account);
            // Only the encoding waits for the client.
            drop(response);
            admitted
        };
        let admitted = if charge.is_large {
            cost::run_large(broker, charge.owner.clone(), async { encode() }).await
        } else {
            encode()
        };
        let Admitted { chunks, loan: _loan, fault } =
            admitted.map_err(|error| Error::Unencodable { key, version, error })?;
        if let Some(error) = fault {
            broker.host.log_limits.responses.admit(broker.host.clock.now(), |suppressed| {
                tracing::error!(?key, version, %error, suppressed, "a response cannot be encoded");
            });
        }
        let bytes = chunks.iter().map(Bytes::len).sum();
        broker.request_totals.on_response(key, bytes, since.elapsed());
        self.write(chunks, account).await.map(ControlFlow::Continue)
    }

    /// Writes one frame.
    pub(super) async fn write(
        &mut self,
        chunks: Vec<Bytes>,
        account: &Account,
    ) -> Result<(), Error> {
        write(&mut self.writing, chunks, self.traffic, account).await
    }
}

/// An encoded response.
#[derive(Debug)]
struct Admitted {
    chunks: Vec<Bytes>,
    /// The response's share of the budget for unread responses. `None` if it is small, holds
    /// records, whose memory was reserved on reading, or goes to a broker, which clients must not
    /// hold up.
    loan: Option<Grant>,
    /// Why an error replaced the original response.
    fault: Option<protocol::Error>,
}

/// Encodes a response. If it cannot be encoded or does not fit the budget, it becomes an error:
/// the client learns of it, and the connection's other requests still get their responses.
fn admit(
    response: &Response,
    version: i16,
    correlation_id: i32,
    account: &Account,
) -> Result<Admitted, protocol::Error> {
    let refuse = |code: ErrorCode, fault: Option<protocol::Error>| {
        let refused = response.refused(code.code(), version);
        let chunks = encode(&refused, version, correlation_id)?;
        Ok(Admitted { chunks, loan: None, fault })
    };
    let chunks = match encode(response, version, correlation_id) {
        Ok(chunks) => chunks,
        Err(error) => return refuse(ErrorCode::UnknownServerError, Some(error)),
    };
    let bytes = chunks.iter().map(Bytes::len).sum();
    let key = response.api_key();
    if matches!(key, ApiKey::Fetch | ApiKey::ShareFetch)
        || callers(key).are_nodes()
        || bytes < COUNTED_BYTES_MIN
    {
        return Ok(Admitted { chunks, loan: None, fault: None });
    }
    match account.clone().try_take(bytes) {
        Some(loan) => Ok(Admitted { chunks, loan: Some(loan), fault: None }),
        None => refuse(ErrorCode::RequestTimedOut, None),
    }
}

/// Writes one response. A client that reads nothing is dropped if its account runs short.
async fn write<W: AsyncWrite + Unpin>(
    writing: &mut W,
    mut chunks: Vec<Bytes>,
    traffic: &Traffic,
    account: &Account,
) -> Result<(), Error> {
    let mut stalled = Duration::ZERO;
    let mut seen = traffic.written();
    let mut write = pin!(net::write_chunks(writing, &mut chunks));
    loop {
        tokio::select! {
            biased;
            done = &mut write => return done.map_err(|error| net::Error::Io(error).into()),
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let now = traffic.written();
        let is_stalled = mem::replace(&mut seen, now) == now;
        stalled = if is_stalled { stalled + CHECK_INTERVAL } else { Duration::ZERO };
        let is_short = account.room() < account.capacity() / 4 || account.is_contended();
        if is_stalled && is_short {
            return Err(Error::NotRead { for_ms: stalled.as_millis() });
        }
    }
}

fn encode(
    response: &Response,
    version: i16,
    correlation_id: i32,
) -> Result<Vec<Bytes>, protocol::Error> {
    match response {
        Response::Fetch(fetch) => fetch_response_chunks(fetch, version, correlation_id),
        Response::ShareFetch(fetch) => share_fetch_response_chunks(fetch, version, correlation_id),
        // Clients read this error in version 0, whichever they have sent (KIP-511).
        Response::ApiVersions(versions)
            if versions.error_code == ErrorCode::UnsupportedVersion.code() =>
        {
            response_frame(response, 0, correlation_id).map(|frame| vec![frame])
        }
        Response::SaslAuthenticate(sasl) if version == BARE_VERSION => {
            let mut frame = BytesMut::new();
            put_frame(&mut frame, |out| {
                out.extend_from_slice(&sasl.auth_bytes);
                Ok(())
            })?;
            Ok(vec![frame.freeze()])
        }
        other => response_frame(other, version, correlation_id).map(|frame| vec![frame]),
    }
}

#[cfg(test)]
mod tests {
    use protocol::frame::{PREFIX_BYTES, read_response};
    use protocol::messages::ListMirrorsResponse;
    use protocol::messages::list_mirrors_response::ListedMirror;

    use super::*;

    fn code_after(response: &ListMirrorsResponse, budget: &Account) -> i16 {
        let admitted = admit(&Response::from(response.clone()), 0, 5, budget).unwrap();
        let frame = Bytes::from(admitted.chunks.concat()).slice(PREFIX_BYTES..);
        let (header, read) = read_response(frame, ApiKey::ListMirrors, 0, usize::MAX).unwrap();
        assert_eq!(header.correlation_id, 5);
        ListMirrorsResponse::try_from(read).unwrap().error_code
    }

    #[test]
    fn unencodable_or_over_budget_response_becomes_an_error() {
        let budget = net::Budget::new(COUNTED_BYTES_MIN * 2).account(net::BudgetOwner::Process);
        let listed = |bytes: usize, count: usize| {
            let mirror =
                ListedMirror { source_bootstrap: "x".repeat(bytes), ..ListedMirror::default() };
            ListMirrorsResponse { mirrors: vec![mirror; count], ..ListMirrorsResponse::default() }
        };
        assert_eq!(code_after(&listed(30_000, 3), &budget), 0);
        assert_eq!(code_after(&listed(40_000, 1), &budget), -1);
        assert_eq!(code_after(&listed(30_000, 5), &budget), 7);
    }
}
