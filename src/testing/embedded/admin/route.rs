//! `POST /api/admin`, through which the libraries of other languages use the Admin operations.
//! Only development clusters have this route.

use std::sync::{Arc, OnceLock};

use actors::process::chaos::Chaos;
use actors::process::http::{BuildConsole, ConsoleRoutes, ErrorResponse};
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use chaos_api::ErrorKind;
use serde::Serialize;
use utoipa::{OpenApi, ToSchema};

use super::AdminClient;
use super::command::{AdminCommand, AdminReport};
use crate::additions::console;
use crate::error::Error;

#[derive(OpenApi)]
#[openapi(paths(administer))]
struct Document;

/// Why an operation failed.
#[derive(Serialize, ToSchema)]
struct AdminError {
    kind: ErrorKind,
    /// It names each topic that was refused.
    message: String,
    /// Kafka's error code if the operation was refused; with several topics, that of the first.
    code: Option<i16>,
}

/// Adds the route to those of the console. The `client` is set once the nodes have their ports.
pub fn add_to(build: BuildConsole, client: Arc<OnceLock<AdminClient>>) -> BuildConsole {
    Arc::new(move |chaos: &Chaos| ConsoleRoutes {
        test_api: Router::new().route("/admin", post(administer)).with_state(Arc::clone(&client)),
        document: || console::document().merge_from(Document::openapi()),
        ..build(chaos)
    })
}

/// Sends an Admin operation of KIP-1279 to the cluster, as a client with the first user's login.
#[utoipa::path(post, path = "/api/admin", request_body = AdminCommand, responses(
    (status = 200, description = "Its result", body = AdminReport),
    (status = "default", description = "Why it failed", body = AdminError),
))]
async fn administer(
    client: State<Arc<OnceLock<AdminClient>>>,
    command: Result<Json<AdminCommand>, JsonRejection>,
) -> Result<Json<AdminReport>, AdminError> {
    let Json(command) = command.map_err(|rejection| AdminError {
        kind: ErrorKind::Invalid,
        message: rejection.body_text(),
        code: None,
    })?;
    let client = client.get().ok_or_else(|| {
        Error::Unavailable("the cluster is still starting: try again".to_owned())
    })?;
    Ok(Json(Box::pin(client.execute(command)).await?))
}

impl From<Error> for AdminError {
    fn from(error: Error) -> AdminError {
        let is_late = matches!(error, Error::TimedOut(_));
        AdminError {
            kind: if is_late { ErrorKind::TimedOut } else { ErrorKind::Failed },
            message: error.to_string(),
            code: if let Error::Refused { code, .. } = error { Some(code) } else { None },
        }
    }
}

impl IntoResponse for AdminError {
    fn into_response(self) -> Response {
        (ErrorResponse::status(self.kind), Json(self)).into_response()
    }
}
