//! Writes the audit log for the HTTP API. It logs every request whose method may change something,
//! and every refused token. The logged principal is the name of the setting that holds the token.

use std::net::IpAddr;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use config::BrokerConfig;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::access;
use crate::limits::audit_log::{AuditLine, FailureLimit};
use crate::runtime::clock::Clock;

/// The only field of a response that is logged. The others can be large.
#[derive(Default, Deserialize)]
struct Outcome {
    ok: Option<bool>,
}

/// The audit log of one port.
#[derive(Debug, Default)]
pub(super) struct HttpAudit {
    failures: FailureLimit,
}

impl HttpAudit {
    /// Runs a request that has passed its access check, and logs it unless it only reads.
    pub async fn run(
        &self,
        config: &BrokerConfig,
        address: IpAddr,
        request: Request,
        next: Next,
    ) -> Response {
        if request.method().is_safe() {
            return next.run(request).await;
        }
        let mut line = start_line(config, address, &request);
        let (head, body) = request.into_parts();
        let (body, mut command) = read_json::<Value>(body).await;
        if let Some(records) = command.get_mut("records") {
            *records = records.as_array().map_or(0, Vec::len).into();
        }
        // A mirror's settings can contain the password for its source, so only names are logged.
        if let Some(configs) = command.get_mut("configs") {
            *configs = configs.as_object().into_iter().flat_map(Map::keys).cloned().collect();
        }
        line.request = command.to_string();
        line.on_authorized();
        let response = next.run(Request::from_parts(head, body.into())).await;
        let (head, body) = response.into_parts();
        let (body, outcome) = read_json::<Outcome>(body).await;
        let status = head.status;
        if status.is_client_error() && status != StatusCode::CONFLICT {
            // A malformed body can have a secret in any field, so it is not logged.
            line.request.clear();
            line.write_failure(status.to_string(), &self.failures, Clock::System.now());
        } else if outcome.ok == Some(false) {
            line.write("failed for some or all topics".to_owned());
        } else {
            line.write(if status.is_success() { "ok".to_owned() } else { status.to_string() });
        }
        Response::from_parts(head, body.into())
    }

    /// Logs a refused request. A read without a token is not logged, because the console sends
    /// one whenever it is opened.
    pub fn refused(
        &self,
        config: &BrokerConfig,
        address: IpAddr,
        request: &Request,
        status: StatusCode,
    ) {
        if !request.method().is_safe() || request.headers().contains_key(header::AUTHORIZATION) {
            let line = start_line(config, address, request);
            line.write_failure(status.to_string(), &self.failures, Clock::System.now());
        }
    }
}

/// Starts the line for a request. The client chooses the method and the path, so both are
/// truncated.
fn start_line(config: &BrokerConfig, address: IpAddr, request: &Request) -> AuditLine {
    let action = format!("{:.10} /api{:.100}", request.method().as_str(), request.uri().path());
    AuditLine::new(access::principal(config, request.headers()), address, &action, String::new())
}

/// Reads a body that is already in memory. Returns its bytes and its parsed JSON, which is null if
/// the body is not valid JSON.
async fn read_json<T: DeserializeOwned + Default>(body: Body) -> (Bytes, T) {
    let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let json = serde_json::from_slice(&bytes).unwrap_or_default();
    (bytes, json)
}
