//! Decodes responses within limits on memory, for peers that cannot be trusted.

use bytes::Bytes;
use protocol::Reader;
use protocol::api::{ApiKey, Response};
use protocol::frame::read_response;

use crate::budget::Account;
use crate::framing::Frame;

/// Lists and names up to this size are decoded at once, before any memory is granted.
const PARTS_BYTES_UNGRANTED: usize = 256 * 1024;

/// A client keeps state for each broker that a Metadata response lists.
const BROKERS_MAX: usize = 10_000;

/// What the responses of a connection may take.
#[derive(Debug, Clone)]
pub struct ResponseLimits {
    /// Maximum size of a response in bytes.
    pub frame_bytes_max: usize,
    /// Maximum memory for the lists and names of one response. Records stay in their frame.
    pub parts_bytes_max: usize,
    /// Pays for both until the response is decoded.
    pub account: Account,
    /// Calls a function that takes long, once. An async runtime can move its other tasks away.
    pub run_slow: fn(&mut dyn FnMut()),
}

impl Default for ResponseLimits {
    fn default() -> ResponseLimits {
        ResponseLimits {
            frame_bytes_max: 256 * 1024 * 1024,
            parts_bytes_max: usize::MAX,
            account: Account::unlimited(),
            run_slow: |work| work(),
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
        let bytes_max = Reader::new(frame.bytes.clone()).legal_budget().min(self.parts_bytes_max);
        let attempt = |budget| decode(frame.bytes.clone(), budget, key, version);
        let mut decoded = attempt(bytes_max.min(PARTS_BYTES_UNGRANTED));
        if matches!(decoded, Err(protocol::Error::BudgetExceeded { .. })) {
            let mut parts = frame.grant.sibling();
            parts.grow(bytes_max).await;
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
    let (_, response) = read_response(frame, key, version, budget)?;
    if matches!(&response, Response::Metadata(metadata) if metadata.brokers.len() > BROKERS_MAX) {
        return Err(protocol::Error::TooManyEntries { entries_max: BROKERS_MAX });
    }
    Ok(response)
}
