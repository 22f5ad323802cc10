//! Serves one HTTP/1 connection, as a relay or as a stub.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};
use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use net::task;
use tokio::net::TcpStream;
use tokio::sync::SemaphorePermit;

use super::bodies;
use super::gate::{CallExchange, CallPart, Fate, Gate, GateSide, Notice};
use crate::ids::Number;

/// The headers that are about one connection. Some clients offer HTTP/2 in them.
const NOT_RELAYED: [&str; 5] =
    ["connection", "upgrade", "http2-settings", "expect", "transfer-encoding"];

/// How much of a request's path a story shows.
const SEGMENTS_MAX: usize = 8;
const SEGMENT_BYTES_MAX: usize = 40;

const NOT_HTTP: &str = "was no plain HTTP/1 request. For TLS, gRPC, WebSockets or unusual URLs, \
                        use --dependency NAME=HOST:PORT without http://";

/// A response of our own, or that of the real service.
type Reply = Response<Either<Full<Bytes>, Incoming>>;

/// Without the `address` of a real service, it is a stub.
pub async fn serve(client: &mut TcpStream, address: Option<&str>, gate: &Gate) -> io::Result<()> {
    let service = service_fn(|request| Box::pin(respond(request, address, gate)));
    let mut builder = hyper::server::conn::http1::Builder::new();
    // A server that hangs still executes a request whose client has given up.
    builder.half_close(true).preserve_header_case(true);
    match builder.serve_connection(TokioIo::new(client), service).await {
        Err(error) if error.is_parse() => {
            gate.warn(NOT_HTTP).await;
            Ok(())
        }
        outcome => outcome.map_err(io::Error::other),
    }
}

async fn respond(
    request: Request<Incoming>,
    address: Option<&str>,
    gate: &Gate,
) -> io::Result<Reply> {
    let (mut head, body) = request.into_parts();
    let Some((body, _permits)) = read(body, gate).await? else {
        gate.notify(Notice::Overload("has exceeded the 128 MiB that the test keeps of requests"))
            .await;
        return Ok(own_reply(StatusCode::PAYLOAD_TOO_LARGE));
    };
    if head.headers.get(header::UPGRADE).is_some_and(|protocol| protocol != "h2c") {
        gate.warn(NOT_HTTP).await;
    }
    let target = head.uri.to_string();
    let route = route_of(&head.method, head.uri.path());
    let Contents { records, body_hash } = inspect(&head, &body, address, gate).await;
    let mut exchange = CallExchange::of_route(route);
    gate.note_call_part(&mut exchange, CallPart::Start, records);
    if let Some(reply) = apply(gate.pass(&exchange, GateSide::Request).await)? {
        return Ok(reply);
    }
    let reply = if let Some(address) = address {
        // `Host` stays, so that signatures hold, and the service's links lead through the relay.
        for name in NOT_RELAYED {
            head.headers.remove(name);
        }
        let request = Request::from_parts(head, Full::from(body));
        gate.reach(send(address, request)).await?.map(Either::Right)
    } else {
        let key = head.headers.iter().find(|(name, _)| is_idempotency_header(name.as_str()));
        let key = key.map(|(_, value)| value.as_bytes());
        // A repeated PUT or GET changes nothing.
        let content =
            (key.is_none() && head.method.is_idempotent()).then_some((&target, body_hash));
        let key = (key.is_some() || content.is_some()).then_some((
            &head.method,
            head.uri.path(),
            key,
            content,
        ));
        gate.accept(&exchange.records, key).await;
        own_reply(StatusCode::OK)
    };
    Ok(apply(gate.pass(&exchange, GateSide::Response).await)?.unwrap_or(reply))
}

/// What remains of a request's decompressed body, which is not kept while a call is held.
struct Contents {
    /// Those whose ids are anywhere in the request.
    records: BTreeSet<Number>,
    /// Equal bodies can differ once they are compressed, because gzip adds the time.
    body_hash: u64,
}

/// Searches a request for ids, and reports a body that cannot be read.
async fn inspect(head: &Parts, body: &[u8], address: Option<&str>, gate: &Gate) -> Contents {
    let (contents, obstacle) = match bodies::plain(&head.headers, body) {
        Ok(plain) => return contents_of(head, &plain, gate),
        Err(obstacle) => (contents_of(head, body, gate), obstacle),
    };
    if address.is_none() && contents.records.is_empty() {
        // The results that a stub overlooks would count as lost.
        gate.notify(Notice::Overload(obstacle.text())).await;
    } else {
        gate.warn(obstacle.text()).await;
    }
    contents
}

fn contents_of(head: &Parts, body: &[u8], gate: &Gate) -> Contents {
    let target = head.uri.to_string();
    let values = head.headers.values().map(HeaderValue::as_bytes);
    let records = gate.ids.find(values.chain([target.as_bytes(), body]));
    let mut hasher = DefaultHasher::new();
    hasher.write(body);
    Contents { records, body_hash: hasher.finish() }
}

/// Such as `PUT /v1/orders/*`. The segments that look like ids or tokens are left out.
fn route_of(method: &Method, path: &str) -> String {
    let shown = path.split('/').take(SEGMENTS_MAX).map(|segment| {
        let has_digit = segment.contains(|letter: char| letter.is_ascii_digit());
        let is_version = segment.starts_with('v') && segment.len() <= 3;
        if (has_digit && !is_version) || segment.len() > SEGMENT_BYTES_MAX { "*" } else { segment }
    });
    format!("{method} {}", shown.collect::<Vec<_>>().join("/"))
}

/// Reads a body, unless that exceeds the gate's budget.
async fn read(
    mut body: Incoming,
    gate: &Gate,
) -> io::Result<Option<(Vec<u8>, SemaphorePermit<'_>)>> {
    let take = |bytes: usize| gate.body_budget.try_acquire_many(bytes.try_into().ok()?).ok();
    let mut bytes = Vec::new();
    let mut permits = take(0).expect("the budget is never closed");
    while let Some(frame) = body.frame().await {
        let data = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
        let Some(more) = take(data.len()) else { return Ok(None) };
        permits.merge(more);
        bytes.extend_from_slice(&data);
    }
    Ok(Some((bytes, permits)))
}

/// The reply that replaces the real one, if any. An error resets the connection.
fn apply(fate: Fate) -> io::Result<Option<Reply>> {
    match fate {
        Fate::Pass => Ok(None),
        Fate::Reset => Err(io::ErrorKind::ConnectionReset.into()),
        Fate::Status(code) => Ok(Some(own_reply(code.try_into().map_err(io::Error::other)?))),
    }
}

fn own_reply(status: StatusCode) -> Reply {
    let mut reply = Response::new(Either::Left(Full::from("{}")));
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if status == StatusCode::TOO_MANY_REQUESTS {
        reply.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(1));
    }
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static(r#"Bearer error="invalid_token""#);
        reply.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    reply
}

/// Sends a request on a connection of its own, which ends with the response.
pub async fn send(address: &str, request: Request<Full<Bytes>>) -> io::Result<Response<Incoming>> {
    let stream = TokioIo::new(super::connect(address).await?);
    let mut builder = hyper::client::conn::http1::Builder::new();
    let opened = builder.preserve_header_case(true).handshake(stream).await;
    let (mut sender, connection) = opened.map_err(io::Error::other)?;
    task::spawn(connection);
    sender.send_request(request).await.map_err(io::Error::other)
}

fn is_idempotency_header(name: &str) -> bool {
    name.contains("idempotency") || name == "paypal-request-id"
}
