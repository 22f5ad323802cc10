//! Serves an axum router on one HTTP/1 connection, with the limits that `axum::serve` lacks.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::response::IntoResponse;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::stream::Stream;

/// How long a client may take to send the head of its request, and again its body. A browser on a
/// busy machine needs long. It is up to the port to displace silent clients when it is full.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a client may take to read the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a request's head.
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// The limits for the clients of a port.
#[derive(Debug, Clone, Copy)]
pub struct HttpLimits {
    pub body_bytes_max: usize,
    /// Turns the message about a larger body into an error in the form of the port's API.
    pub too_large: fn(&str) -> serde_json::Value,
    /// How long a connection stays open for a further request. It replaces the timeouts
    /// for sending and reading. With `None`, a connection serves one request.
    pub keep_alive: Option<Duration>,
}

/// Serves a connection until it is closed. A handler has no time limit, but is dropped if the
/// client disconnects. `caller` becomes an extension of each request.
pub async fn serve_http(
    stream: impl Stream,
    router: Router,
    caller: impl Clone + Send + Sync + 'static,
    limits: HttpLimits,
) {
    let caller = &caller;
    let request_timeout = limits.keep_alive.unwrap_or(REQUEST_TIMEOUT);
    let router = &TowerToHyperService::new(router);
    let is_handled = &watch::Sender::new(false);
    let service = service_fn(|request: Request<Incoming>| async move {
        is_handled.send_replace(false);
        let (mut head, body) = request.into_parts();
        head.extensions.insert(caller.clone());
        let body = to_bytes(Body::new(body), limits.body_bytes_max);
        let response = match timeout(request_timeout, body).await {
            Ok(Ok(body)) => router.call(Request::from_parts(head, Body::from(body))).await,
            Ok(Err(_)) => Ok(too_large(limits).into_response()),
            Err(_elapsed) => Ok(StatusCode::REQUEST_TIMEOUT.into_response()),
        };
        is_handled.send_replace(true);
        response
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(request_timeout)
        .keep_alive(limits.keep_alive.is_some())
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let silent = async {
        let mut changes = is_handled.subscribe();
        let limit = limits.keep_alive.unwrap_or(RESPONSE_TIMEOUT);
        while timeout(limit, changes.changed()).await.is_ok() || !*is_handled.borrow() {}
    };
    tokio::select! {
        served = connection => tracing::debug!(?served, "an HTTP connection has ended"),
        () = silent => tracing::debug!("an HTTP client is idle, or does not read its response"),
    }
}

fn too_large(limits: HttpLimits) -> impl IntoResponse {
    let kibibytes = limits.body_bytes_max / 1024;
    let message = format!("a request has at most {kibibytes} KiB: send less at once");
    (StatusCode::PAYLOAD_TOO_LARGE, axum::Json((limits.too_large)(&message)))
}

#[cfg(test)]
mod tests {
    use axum::routing::any;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::sleep;

    use super::*;

    const LIMITS: HttpLimits = HttpLimits {
        body_bytes_max: HEAD_BYTES_MAX,
        too_large: |message| message.into(),
        keep_alive: None,
    };

    fn slow_echo() -> Router {
        let echo = |body: String| async {
            sleep(RESPONSE_TIMEOUT * 2).await;
            body
        };
        Router::new().route("/", any(echo))
    }

    /// What the server sends until it closes the connection.
    async fn exchange(request: &str) -> String {
        let (mut client, server) = tokio::io::duplex(HEAD_BYTES_MAX * 2);
        client.write_all(request.as_bytes()).await.unwrap();
        serve_http(server, slow_echo(), (), LIMITS).await;
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    async fn post(length: usize, body: &str) -> String {
        exchange(&format!("POST / HTTP/1.1\r\nContent-Length: {length}\r\n\r\n{body}")).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_handler_is_not_cut_off() {
        assert!(post(2, "hi").await.ends_with("\r\n\r\nhi"));
    }

    #[tokio::test(start_paused = true)]
    async fn malformed_unfinished_and_oversized_requests_are_refused() {
        assert!(exchange("\0\u{1}\r\n\r\n").await.starts_with("HTTP/1.1 400 "));
        assert_eq!(exchange("GET / HTTP/1.1\r\n").await, "");
        assert!(post(3, "hi").await.starts_with("HTTP/1.1 408 "));
        let large = "x".repeat(HEAD_BYTES_MAX + 1);
        assert!(post(large.len(), &large).await.starts_with("HTTP/1.1 413 "));
    }

    #[tokio::test(start_paused = true)]
    async fn keep_alive_serves_slow_requests_and_ends_when_idle() {
        let (mut client, server) = tokio::io::duplex(HEAD_BYTES_MAX);
        client.write_all(&b"GET / HTTP/1.1\r\n\r\n".repeat(2)).await.unwrap();
        let limits = HttpLimits { keep_alive: Some(RESPONSE_TIMEOUT), ..LIMITS };
        serve_http(server, slow_echo(), (), limits).await;
        let mut responses = String::new();
        client.read_to_string(&mut responses).await.unwrap();
        assert_eq!(responses.matches("200 OK").count(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_does_not_read_is_dropped() {
        let (mut client, server) = tokio::io::duplex(4);
        let served = tokio::spawn(serve_http(server, slow_echo(), (), LIMITS));
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        timeout(RESPONSE_TIMEOUT * 4, served).await.unwrap().unwrap();
    }
}
