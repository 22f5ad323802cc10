//! Finds out whether a broken connection was only a fault of the network. In that case most logs
//! need not be compared again, which would read the last batch of every partition.
//!
//! A broker keeps its fetch sessions in memory, under random ids, and counts their requests. If it
//! still has our session at the expected count, it is the same process, and has not been set back
//! by a snapshot of its memory either. A running broker replaces records only under a new leader
//! epoch or topic id, and every fetch checks both.

use std::time::Duration;

use futures_util::future::try_join;
use mirror::fetching::Ticket;
use net::Connection;
use protocol::api::{Request, Response};
use protocol::messages::FetchRequest;

/// An incremental fetch whose response has not arrived. The broker may not have received it.
#[derive(Debug, Clone, Copy)]
pub(super) struct LostRequest {
    session_id: i32,
    session_epoch: i32,
    /// The ticket of the request before it.
    previous: Ticket,
}

impl LostRequest {
    /// `None` if the request continues no session.
    pub(super) fn of(request: &FetchRequest, previous: Ticket) -> Option<LostRequest> {
        let FetchRequest { session_id, session_epoch, .. } = *request;
        let is_incremental = (1..i32::MAX).contains(&session_epoch);
        is_incremental.then_some(LostRequest { session_id, session_epoch, previous })
    }

    /// The session's survival proves that the broker still has what it had sent before this. The
    /// broker is only known to remember the request before the lost one, so a snapshot could be
    /// older than the last response.
    pub(super) fn proven_before(self) -> Ticket {
        self.previous
    }

    /// Whether the broker expects either this request or the next one. The session cannot be used
    /// afterwards, because the responses are discarded.
    pub(super) async fn has_session_survived(
        self,
        connection: &Connection,
        client_id: &str,
        timeout: Duration,
    ) -> Result<bool, net::Error> {
        let session_id = self.session_id;
        let accepts = |session_epoch| async move {
            let request =
                FetchRequest { session_id, session_epoch, max_bytes: 1, ..Default::default() };
            let request = Request::from(request);
            let response = connection.call_bulk_as(client_id, &request, timeout).await?;
            let Response::Fetch(response) = response else { return Ok(false) };
            Ok::<_, net::Error>(response.error_code == 0 && response.session_id == session_id)
        };
        let (expects_next, expects_lost) =
            try_join(accepts(self.session_epoch + 1), accepts(self.session_epoch)).await?;
        // A source that accepts both in this order does not count requests.
        Ok(expects_next != expects_lost)
    }
}

#[cfg(test)]
mod tests {
    use protocol::error_code::ErrorCode;
    use protocol::messages::FetchResponse;

    use super::*;
    use crate::mirrors::fake_source::{self, BROKER};
    use crate::test_nodes::WAIT_TIMEOUT;

    /// Whether session 3, whose request in epoch 5 was lost, counts as having survived.
    async fn survives(session_id: i32, accepted_epochs: &'static [i32]) -> bool {
        let respond = move |request: &Request| {
            let Request::Fetch(request) = request else { return None };
            let code = if accepted_epochs.contains(&request.session_epoch) {
                ErrorCode::None
            } else {
                ErrorCode::InvalidFetchSessionEpoch
            };
            let error_code = code.code();
            Some(FetchResponse { error_code, session_id, ..Default::default() }.into())
        };
        let client = fake_source::start(|_| unreachable!(), respond).await;
        client.refresh(WAIT_TIMEOUT).await.unwrap();
        let connection = client.reconnecting(BROKER, 1).connection(WAIT_TIMEOUT).await.unwrap();
        let lost = LostRequest { session_id: 3, session_epoch: 5, previous: Ticket::default() };
        lost.has_session_survived(&connection, "test", WAIT_TIMEOUT).await.unwrap()
    }

    #[tokio::test]
    async fn session_survives_only_at_the_lost_request_or_the_next() {
        assert!(survives(3, &[5]).await && survives(3, &[6]).await);
        assert!(!survives(3, &[]).await, "restarted");
        assert!(!survives(3, &[4]).await, "restored from a snapshot of its memory");
        assert!(!survives(3, &[5, 6]).await, "checks no epoch");
        assert!(!survives(0, &[5]).await, "has no sessions");
    }
}
