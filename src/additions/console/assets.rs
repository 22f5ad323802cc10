//! Serves the page and its files from the binary. They hold no data, and need no token.

use axum::Router;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

/// The name, media type and content of each file in `assets/`.
const FILES: &[(&str, &str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));

pub fn routes() -> Router {
    Router::new()
        .route("/", get(async || file("index.html")))
        .route("/assets/{name}", get(async |Path(name): Path<String>| file(&name)))
}

fn file(wanted: &str) -> Response {
    match FILES.iter().find(|(name, ..)| *name == wanted) {
        Some(&(_, media_type, content)) => {
            ([(header::CONTENT_TYPE, media_type)], content).into_response()
        }
        None => (StatusCode::NOT_FOUND, "the console has no such file\n").into_response(),
    }
}
