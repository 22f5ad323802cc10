//! Decodes responses within limits on memory, for peers that cannot be trusted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use protocol::Reader;
use protocol::api::{ApiKey, Response};
use protocol::frame::read_response;

use crate::budget::Account;
use crate::framing::Frame;

/// A response whose lists and strings fit into this size is decoded without waiting for memory.
const PARTS_BYTES_UNGRANTED: usize = 256 * 1024;

/// The most brokers that a Metadata response may list, since a client keeps state for each.
const BROKERS_MAX: usize = 10_000;

/// The memory limits for the responses on one connection.
#[derive(Debug, Clone)]
pub struct ResponseLimits {
    /// Maximum size of a response in bytes.
    pub frame_bytes_max: usize,
    /// Maximum memory for the decoded lists and strings of one response. Records do not count,
    /// because they are not copied out of the frame.
    pub parts_bytes_max: usize,
    /// The account that is charged for the frame and its parts until the response is decoded.
    pub account: Account,
    /// Runs a slow function exactly once. An async runtime can use this hook to move its other
    /// tasks off the thread first.
    pub run_slow: fn(&mut dyn FnMut()),
    /// Is set at each response, including those of the handshake and of a refused login.
    pub has_response: Option<Arc<AtomicBool>>,
}

impl Default for ResponseLimits {
    fn default() -> ResponseLimits {
        ResponseLimits {
            frame_bytes_max: 256 * 1024 * 1024,
            parts_bytes_max: usize::MAX,
            account: Account::unlimited(),
            run_slow: |work| work(),
            has_response: None,
        }
    }
}

impl ResponseLimits {
    /// Decodes the response to a request with this key and version, once there is memory for it.
    pub(crate) async fn decode(
        &self,
        frame: Frame,
        key: ApiKey,
        version: i16,
    ) -> Result<Response, protocol::Error> {
        if let Some(flag) = &self.has_response {
            flag.store(true, Ordering::Relaxed);
        }
        let legal_bytes_max = Reader::new(frame.bytes.clone()).legal_budget();
        let bytes_max = legal_bytes_max.min(self.parts_bytes_max);
        let attempt = |budget| decode(frame.bytes.clone(), budget, key, version);
        let mut decoded = attempt(bytes_max.min(PARTS_BYTES_UNGRANTED));
        if matches!(decoded, Err(protocol::Error::BudgetExceeded { .. })) {
            // The response is large, so reserve memory for it and decode it again.
            let mut parts_grant = frame.grant.sibling();
            parts_grant.grow(bytes_max).await;
            (self.run_slow)(&mut || decoded = attempt(bytes_max));
        }
        decoded
    }
}

fn decode(
    frame: Bytes,
    budget: usize,
    key: ApiKey,
    version: i16,
) -> Result<Response, protocol::Error> {
    let (_, mut response) = read_response(frame, key, version, budget)?;
    if matches!(&response, Response::Metadata(metadata) if metadata.brokers.len() > BROKERS_MAX) {
        return Err(protocol::Error::TooManyEntries { entries_max: BROKERS_MAX });
    }
    crate::versions::drop_unreliable_epochs(&mut response, version);
    Ok(response)
}
