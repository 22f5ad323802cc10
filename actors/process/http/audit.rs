//! The audit log's lines for the HTTP API: every request whose method may change something, and
//! every refused token. The principal is the name of the token's setting.

use std::net::IpAddr;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use config::BrokerConfig;
use serde_json::Value;

use super::access;
use crate::limits::audit_log::{AuditLine, FailureLimit};
use crate::runtime::clock::Clock;

/// The audit log of one port.
#[derive(Debug, Default)]
pub(super) struct HttpAudit {
    failures: FailureLimit,
}

impl HttpAudit {
    /// Runs a request that has passed its access check.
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
        let mut line = begin(config, address, &request);
        let (head, body) = request.into_parts();
        let (body, command) = read(body).await;
        line.request = command.to_string();
        line.on_authorized();
        let (head, body) = next.run(Request::from_parts(head, body.into())).await.into_parts();
        let ((body, result), status) = (read(body).await, head.status);
        if status.is_client_error() && status != StatusCode::CONFLICT {
            // No command has a field for a secret, but what is not a command may hold anything.
            line.request.clear();
            line.write_failure(status.to_string(), &self.failures, Clock::System.now());
        } else if result["ok"] == false {
            line.write("failed for some or all topics".to_owned());
        } else {
            line.write(if status.is_success() { "ok".to_owned() } else { status.to_string() });
        }
        Response::from_parts(head, body.into())
    }

    /// Logs a refusal, except that of a read without a token: the console begins with one.
    pub fn refused(
        &self,
        config: &BrokerConfig,
        address: IpAddr,
        request: &Request,
        status: StatusCode,
    ) {
        if !request.method().is_safe() || request.headers().contains_key(header::AUTHORIZATION) {
            let line = begin(config, address, request);
            line.write_failure(status.to_string(), &self.failures, Clock::System.now());
        }
    }
}

fn begin(config: &BrokerConfig, address: IpAddr, request: &Request) -> AuditLine {
    let action = format!("{:.10} /api{:.100}", request.method().as_str(), request.uri().path());
    AuditLine::new(access::principal(config, request.headers()), address, &action, String::new())
}

/// A body that is already in memory, and its JSON.
async fn read(body: Body) -> (Bytes, Value) {
    let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let json = serde_json::from_slice(&bytes).unwrap_or_default();
    (bytes, json)
}
