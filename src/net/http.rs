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
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::stream::Stream;

/// How long a client may take to send the head of its request, and again its body: those that send
/// nothing must not keep others out for long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a client may take to read the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a request's head.
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// Serves one request and closes the connection. The handler has no time limit, but is dropped if
/// the client disconnects. `caller` becomes an extension of the request.
pub async fn serve_http(
    stream: impl Stream,
    router: Router,
    caller: impl Clone + Send + Sync + 'static,
    body_bytes_max: usize,
) {
    let caller = &caller;
    let (router, handled) = (&TowerToHyperService::new(router), &Notify::new());
    let service = service_fn(|request: Request<Incoming>| async move {
        let (mut head, body) = request.into_parts();
        head.extensions.insert(caller.clone());
        let body = timeout(REQUEST_TIMEOUT, to_bytes(Body::new(body), body_bytes_max)).await;
        let response = match body {
            Ok(Ok(body)) => router.call(Request::from_parts(head, Body::from(body))).await,
            Ok(Err(_)) => Ok(too_large(body_bytes_max).into_response()),
            Err(_elapsed) => Ok(StatusCode::REQUEST_TIMEOUT.into_response()),
        };
        handled.notify_one();
        response
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .keep_alive(false)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let unread = async {
        handled.notified().await;
        sleep(RESPONSE_TIMEOUT).await;
    };
    tokio::select! {
        served = connection => tracing::debug!(?served, "an HTTP connection has ended"),
        () = unread => tracing::debug!("an HTTP client does not read its response"),
    }
}

/// An error in the form of the API's own.
fn too_large(bytes_max: usize) -> impl IntoResponse {
    let message = format!("a request has at most {} KiB: send less at once", bytes_max / 1024);
    let error = serde_json::json!({"kind": "invalid", "message": message});
    (StatusCode::PAYLOAD_TOO_LARGE, axum::Json(error))
}

#[cfg(test)]
mod tests {
    use axum::routing::any;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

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
        serve_http(server, slow_echo(), (), HEAD_BYTES_MAX).await;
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
    async fn a_client_that_does_not_read_is_dropped() {
        let (mut client, server) = tokio::io::duplex(4);
        let served = tokio::spawn(serve_http(server, slow_echo(), (), HEAD_BYTES_MAX));
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        timeout(RESPONSE_TIMEOUT * 4, served).await.unwrap().unwrap();
    }
}
