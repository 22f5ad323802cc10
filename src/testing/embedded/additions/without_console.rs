//! Stands in for `console.rs`. The only page says which feature is missing.

use std::sync::{Arc, OnceLock};

use actors::process::http::{BuildConsole, ConsoleRoutes};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use utoipa::openapi::OpenApi;

use super::registry::Registry;
use super::{CONSOLE, NotBuilt};

#[derive(Debug)]
pub struct ConsoleLink {
    pub name: String,
    pub url: String,
}

#[derive(Debug)]
pub struct Siblings {
    pub own_name: String,
    pub links: Arc<OnceLock<Vec<ConsoleLink>>>,
}

pub fn new(_: Option<Siblings>) -> BuildConsole {
    Arc::new(|_| ConsoleRoutes {
        assets: Router::new().route("/", get(refuse)),
        api: Router::new(),
        viewer_api: Router::new(),
        test_api: Router::new(),
        document,
    })
}

pub fn with_registry(_: Arc<OnceLock<Registry>>) -> BuildConsole {
    new(None)
}

pub fn document() -> OpenApi {
    OpenApi::default()
}

pub fn address(_http_url: &str, _token: Option<&str>) -> Option<String> {
    None
}

async fn refuse() -> (StatusCode, String) {
    (StatusCode::NOT_FOUND, format!("{}\n", NotBuilt::new("the console", CONSOLE.name)))
}
