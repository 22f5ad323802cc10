//! The first exchange on a client's connection, which finds out the peer's API versions.

use protocol::api::{ApiKey, Request};
use protocol::frame::request_frame;
use protocol::messages::ApiVersionsResponse;
use tokio::io::{AsyncRead, AsyncWrite};

use super::ConnectionOptions;
use crate::chunks::write_chunks;
use crate::error::Error;
use crate::framing::FrameReader;
use crate::versions::PeerVersions;

/// Kafka's error code for an unsupported version.
const UNSUPPORTED_VERSION: i16 = 35;

pub(super) async fn shake_hands<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    reader: &mut FrameReader<R>,
    writing: &mut W,
    peer: &str,
    ConnectionOptions { client_id, responses, .. }: &ConnectionOptions,
) -> Result<PeerVersions, Error> {
    let request = Request::ApiVersions(crate::versions::versions_request());
    let invalid = |source| Error::Protocol { peer: peer.to_owned(), source };
    let closed = || {
        let reason = "the peer closed it at once: it may need TLS or a login, or have no broker";
        Error::Disconnected { peer: peer.to_owned(), reason: reason.to_owned() }
    };
    let mut version = *ApiKey::ApiVersions.versions().end();
    loop {
        let frame = request_frame(&request, version, 0, Some(client_id)).map_err(invalid)?;
        write_chunks(writing, &mut vec![frame]).await.map_err(Error::Io)?;
        let frame = match reader.next().await {
            Ok(Some(frame)) => frame,
            Ok(None) => return Err(closed()),
            Err(Error::Io(error)) if error.kind() == std::io::ErrorKind::ConnectionReset => {
                return Err(closed());
            }
            // The alert with which a TLS listener responds reads as an impossible length.
            Err(Error::Frame(_)) => {
                let reason = "the listener may require TLS: check the port and security.protocol";
                let peer = peer.to_owned();
                let reason = reason.to_owned();
                return Err(Error::NotAuthenticated { peer, reason, is_peer_unverified: true });
            }
            Err(error) => return Err(error),
        };
        // A peer that does not support the version replies in version 0 with those it does.
        let refused = frame.bytes.get(4..6) == Some(&UNSUPPORTED_VERSION.to_be_bytes());
        let response_version = if refused { 0 } else { version };
        let response = responses.decode(frame, ApiKey::ApiVersions, response_version).await;
        let response = response.and_then(ApiVersionsResponse::try_from).map_err(invalid)?;
        let versions = PeerVersions::from_response(&response);
        if !refused {
            return Ok(versions);
        }
        let lower = versions.pick(ApiKey::ApiVersions).unwrap_or(0);
        if lower >= version {
            return Err(Error::Unsupported { peer: peer.to_owned(), key: ApiKey::ApiVersions });
        }
        version = lower;
    }
}
