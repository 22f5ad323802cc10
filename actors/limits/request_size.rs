//! How large a request may be, and its price: the bytes of memory that its account is charged.
//!
//! The *parts* of a request are its decoded lists and names. Records and other byte fields do not
//! count as parts, because they stay in their frame, which is charged as it is read.

use protocol::api::ApiKey;

/// Parts up to this size are decoded before any memory is granted.
pub(crate) const PARTS_BYTES_UNGRANTED: usize = 256 * 1024;

/// From this price on, a client's request would hold up an async thread for too long.
pub(crate) const LARGE_PRICE: usize = 1024 * 1024;

/// Memory for the result of one entry with an error message, and for their encoding.
const ENTRY_BYTES: usize = 384;

/// The parts of a request are copied to divide it, and its response repeats them.
const PARTS_COPIES: usize = 4;

/// A request below both limits costs nothing, so that it never waits.
const FREE_PARTS_BYTES: usize = 16 * 1024;
const FREE_ENTRIES: usize = 512;

/// A request that queues behind others is free only below this price, because many connections
/// with full queues would add up.
const FREE_QUEUED_PRICE: usize = 16 * 1024;

/// The sizes that determine the price of a decoded request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestSize {
    pub parts_bytes: usize,
    /// The entries of its lists, and the partitions that its session adds to them.
    pub entries: usize,
    /// If the request queues behind others, the bytes of its frame that are not charged yet.
    pub queued_bytes: Option<usize>,
}

impl RequestSize {
    pub(crate) fn is_free(self) -> bool {
        match self.queued_bytes {
            Some(_) => self.price_for_client() < FREE_QUEUED_PRICE,
            None => self.parts_bytes < FREE_PARTS_BYTES && self.entries < FREE_ENTRIES,
        }
    }

    /// The price for a client, unless the request is free.
    pub(crate) fn price_for_client(self) -> usize {
        self.parts_bytes * PARTS_COPIES
            + self.entries * ENTRY_BYTES
            + self.queued_bytes.unwrap_or(0)
    }

    /// The price for another node. Its fetches are free, because a follower must not queue behind
    /// requests that wait for it.
    pub(crate) fn price_for_node(self, api: ApiKey) -> usize {
        if self.parts_bytes < FREE_PARTS_BYTES || api == ApiKey::Fetch {
            0
        } else {
            self.parts_bytes
        }
    }
}
