//! An HTTP endpoint of an OAuth server, which serves tokens or public keys as JSON.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use config::{TlsConfig, TlsStore};
use http_body_util::Full;
use hyper::http::request::Builder;
use hyper::{Method, Request, StatusCode, Uri, header};

use crate::http_client;
use crate::stream::Connector;
use crate::tls::TlsConnector;

/// Maximum size of a response in bytes.
pub(super) const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An `http` or `https` URL, and how to connect to it.
pub(super) struct HttpEndpoint {
    url: Uri,
    connector: Arc<dyn Connector>,
}

impl HttpEndpoint {
    /// An `https` endpoint is outside of the Kafka cluster, so it must always prove its name, and
    /// may do so with a certificate that the system trusts.
    pub(super) fn new(
        url: Uri,
        truststore: Option<TlsStore>,
        connector: Arc<dyn Connector>,
    ) -> HttpEndpoint {
        let tls = TlsConfig { truststore, ..TlsConfig::default() };
        let connector = match url.scheme_str() {
            Some("https") => Arc::new(TlsConnector::new(connector, tls).trusting_system()),
            _ => connector,
        };
        HttpEndpoint { url, connector }
    }

    pub(super) fn request(&self, method: Method) -> Builder {
        Request::builder()
            .method(method)
            .uri(self.url.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::HOST, self.url.authority().map_or("", |host| host.as_str()))
            .header(header::ACCEPT, "application/json")
    }

    pub(super) async fn send(
        &self,
        request: Request<Full<Bytes>>,
    ) -> io::Result<(StatusCode, Bytes)> {
        let port = if self.url.scheme_str() == Some("https") { 443 } else { 80 };
        let host = self.url.host().unwrap_or_default();
        let address = format!("{host}:{}", self.url.port_u16().unwrap_or(port));
        let stream = self.connector.connect(&address).await?;
        http_client::exchange(stream, request, RESPONSE_BYTES_MAX).await
    }
}
