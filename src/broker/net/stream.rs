//! The streams that connections run over, and the interface through which a client opens one. A
//! simulation provides its own [`Connector`].

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::dial::{dial, race};
use crate::peer_link::BoxFuture;

/// A stream of bytes in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A boxed stream.
pub type BoxedStream = Box<dyn Stream>;

/// Opens streams to addresses.
pub trait Connector: Send + Sync {
    /// Opens a stream to `host:port`.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>>;
}

impl std::fmt::Debug for dyn Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connector")
    }
}

/// Connects to one of several `host:port`, preferring earlier ones. The caller limits the time.
///
/// # Errors
/// The last attempt's error, if all attempts have failed.
pub async fn connect_any(
    connector: &dyn Connector,
    addresses: Vec<String>,
) -> io::Result<BoxedStream> {
    race(addresses, &|address: String| async move { connector.connect(&address).await }).await
}

/// Opens TCP connections.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpConnector;

impl TcpConnector {
    /// As a shared connector.
    pub fn shared() -> Arc<dyn Connector> {
        Arc::new(TcpConnector)
    }
}

impl Connector for TcpConnector {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move { Ok(Box::new(dial(address).await?) as BoxedStream) })
    }
}
