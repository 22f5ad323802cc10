//! Discards a Fetch response that exceeds the limit, and keeps the connection. A correct broker
//! sends such a response for a single large batch, so only that request fails, and its error names
//! the partition.

use protocol::api::ApiKey;
use protocol::fetch_head::LargeRecords;
use tokio::io::AsyncRead;

use super::{Link, Outstanding, Pending, take_request_of};
use crate::error::Error;
use crate::framing::FrameReader;

/// How much of the response is searched: enough for some 100,000 partitions without records.
const HEAD_BYTES_MAX: usize = 4 << 20;

impl Link {
    /// Whether the next response must be that of a Fetch.
    pub(super) fn awaits_fetch(&self) -> bool {
        let outstanding = self.outstanding.lock();
        let Outstanding::Open(queue) = &*outstanding else { return false };
        !self.is_between_nodes && queue.front().is_some_and(|oldest| oldest.key == ApiKey::Fetch)
    }
}

/// Reads past a response of `bytes`, and fails its request.
pub(super) async fn discard<R: AsyncRead + Unpin>(
    link: &Link,
    reader: &mut FrameReader<R>,
    bytes: usize,
    bytes_max: usize,
) -> Result<(), Error> {
    let head = reader.skip(bytes, bytes_max.min(HEAD_BYTES_MAX)).await?;
    let Pending { version, reply, .. } = take_request_of(link, &head)?;

    let cause = LargeRecords::find(head.bytes, version, bytes).map(Box::new);
    let error = Error::FetchTooLarge { peer: link.peer.clone(), bytes, bytes_max, cause };
    // The caller may have given up.
    let _ = reply.send(Err(error));
    Ok(())
}
