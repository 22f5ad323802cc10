//! A small HTTP/1.1 client: one connection for each request. Callers set the time limits.

use std::str::FromStr;
use std::{fmt, io};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use config::{Credentials, TlsConfig};
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper::{Method, Request, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;

use crate::secrets::SecretAccess;
use crate::stream::{BoxedStream, Connector, TcpConnector};
use crate::task;
use crate::tls::TlsConnector;

/// Enough for a list of several hundred thousand actors.
const JSON_BYTES_MAX: usize = 128 << 20;

/// A JSON API at `https://HOST:PORT`, `http://HOST:PORT` or `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JsonApi {
    address: String,
    tls: Option<TlsConfig>,
    login: Option<Credentials>,
}

impl JsonApi {
    /// Replaces the system's certificates by these stores, if the URL has `https`.
    pub fn use_stores(&mut self, stores: &TlsConfig) {
        if let Some(tls) = &mut self.tls {
            tls.clone_from(stores);
        }
    }

    /// Uses Basic authentication for the requests that have no bearer token.
    pub fn use_login(&mut self, login: Credentials) {
        self.login = Some(login);
    }

    /// Sends a POST if there is a body, else a GET. Returns the status code and the body.
    ///
    /// # Errors
    /// The server cannot be reached or does not speak HTTP, or the token does not fit a header.
    pub async fn request(
        &self,
        path: &str,
        query: &[(&str, &str)],
        bearer_token: Option<&str>,
        body: Option<String>,
    ) -> io::Result<(u16, Bytes)> {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
        let uri = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
        let mut request = Request::get(uri).header(header::HOST, &self.address);
        if body.is_some() {
            request =
                request.method(Method::POST).header(header::CONTENT_TYPE, "application/json");
        }
        if let Some(token) = bearer_token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        } else if let Some(Credentials { username, password }) = &self.login {
            let login = BASE64_STANDARD.encode(format!("{username}:{}", password.reveal()));
            request = request.header(header::AUTHORIZATION, format!("Basic {login}"));
        }
        let request =
            request.body(Full::from(body.unwrap_or_default())).map_err(io::Error::other)?;
        let stream = match self.tls.clone() {
            Some(tls) => {
                let connector = TlsConnector::new(TcpConnector::shared(), tls);
                connector.with_secrets(SecretAccess::Unrestricted).connect(&self.address).await?
            }
            None => TcpConnector.connect(&self.address).await?,
        };
        let (status, body) = exchange(stream, request, JSON_BYTES_MAX).await?;
        Ok((status.as_u16(), body))
    }
}

impl FromStr for JsonApi {
    type Err = io::Error;

    fn from_str(url: &str) -> io::Result<JsonApi> {
        let secure = url.trim().strip_prefix("https://");
        let address =
            secure.unwrap_or(url.trim().trim_start_matches("http://")).trim_end_matches('/');
        match address.parse::<Uri>() {
            Ok(uri) if uri.port().is_some() && !address.contains(['/', '@']) => Ok(JsonApi {
                address: address.to_owned(),
                tls: secure.map(|_| TlsConfig::default()),
                login: None,
            }),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "expected http://HOST:PORT, or https",
            )),
        }
    }
}

impl fmt::Display for JsonApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }
}

/// Sends one request, and reads a response of at most `bytes_max` bytes.
pub(crate) fn exchange(
    stream: BoxedStream,
    request: Request<Full<Bytes>>,
    bytes_max: usize,
) -> BoxFuture<'static, io::Result<(StatusCode, Bytes)>> {
    // Boxed, or each crate that awaits it would compile the HTTP client.
    Box::pin(async move {
        let opened = http1::handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = opened.map_err(|error| with_cause(&error))?;
        // It ends with the sender.
        task::spawn(connection);
        let response = sender.send_request(request).await.map_err(|error| with_cause(&error))?;
        let status = response.status();
        let body = Limited::new(response.into_body(), bytes_max).collect().await;
        Ok((status, body.map_err(|error| with_cause(&*error))?.to_bytes()))
    })
}

/// Adds the cause, which hyper leaves out of its messages.
fn with_cause(error: &(dyn std::error::Error + 'static)) -> io::Error {
    let cause = error.source().map(|cause| format!(" ({cause})")).unwrap_or_default();
    io::Error::other(format!("{error}{cause}"))
}
